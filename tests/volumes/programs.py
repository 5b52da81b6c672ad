#!/usr/bin/python3
"""Tests further programs that use images: libvirt, rbd-fuse, nbdcopy, nbd-client, `rbd watch`, one in C, and rbd-nbd with encryption.

    programs.py [--spirula PROGRAM | --conf CEPH.CONF]
"""
from __future__ import annotations

import hashlib
import os
import re
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import packages
from guest import NETWORK, Guest, stock_kernel
from kernel import Access
from trial import MIB, POOL, Trial, main

INSTALLED = {
    'gcc': '/usr/bin/cc',
    'libc6-dev': '/usr/include/stdio.h',
    'libnbd-bin': '/usr/bin/nbdcopy',
    'librados-dev': '/usr/include/rados/librados.h',
    'librbd-dev': '/usr/include/rbd/librbd.h',
    'libvirt-clients': '/usr/bin/virsh',
    'libvirt-daemon': '/usr/sbin/libvirtd',
    'libvirt-daemon-driver-storage-rbd': '/usr/share/doc/libvirt-daemon-driver-storage-rbd',
    'nbd-client': '/usr/sbin/nbd-client',
    'rbd-fuse': '/usr/bin/rbd-fuse',
    'rbd-nbd': '/usr/bin/rbd-nbd',
}
SIZE = 8 * MIB

NBD_JOB = """
fill() { dd if=/dev/urandom of=/data bs=1M count=$MIB 2>/dev/null; dd if=/data of=$1 bs=1M conv=fsync 2>/dev/null; }
mkdir -p /var/run/ceph /var/log/ceph
device=$(rbd-nbd map $POOL/plain)
fill $device
rbd-nbd unmap $device
result plain $(md5 /data)

encrypted="--encryption-format luks2 --encryption-passphrase-file /passphrase"
device=$(rbd-nbd map $encrypted $POOL/encrypted)
fill $device
rbd-nbd unmap $device
device=$(rbd-nbd map $encrypted $POOL/encrypted)
head -c $((MIB << 20)) $device | cmp - /data
rbd-nbd unmap $device
result encrypted $(md5 /data)
"""
#: With its path, because busybox has an `nbd-client` too.
NBD_CLIENT_JOB = """
dd if=/dev/urandom of=/data bs=1M count=$MIB 2>/dev/null
/usr/sbin/nbd-client 127.0.0.1 $PORT /dev/nbd0
dd if=/data of=/dev/nbd0 bs=1M conv=fsync 2>/dev/null
dd if=/dev/nbd0 bs=1M iflag=direct 2>/dev/null | cmp - /data
/usr/sbin/nbd-client -d /dev/nbd0
result written $(md5 /data)
"""


@contextmanager
def running(t: Trial, *args: object, **env: object) -> Iterator[Path]:
    """Runs a program in the background; gives the file with its output."""
    output = t.folder / 'output'
    env = t.clients.env | {name: str(value) for name, value in env.items()}
    with output.open('w') as out, subprocess.Popen(list(map(str, args)), env=env, stdin=subprocess.PIPE, stdout=out, stderr=out) as process:
        try:
            yield output
        finally:
            process.terminate()


def libvirt(t: Trial, access: Access) -> None:
    """A daemon of its own, whose sockets and settings are in the test's folder."""
    home = t.folder / 'libvirt'
    home.mkdir()
    os.chown(home, 65534, 65534)
    t.folder.chmod(0o711)
    socket = home / 'libvirt/libvirt-sock'
    as_nobody = ['setpriv', '--reuid=65534', '--regid=65534', '--clear-groups']

    def virsh(*args: object) -> str:
        driver = 'secret' if str(args[0]).startswith('secret') else 'storage'
        return t.clients.run(*as_nobody, 'virsh', '-c', f'{driver}+unix:///session?socket={socket}', *args).text.strip()

    def define(command: str, xml: str) -> str:
        (home / 'new.xml').write_text(xml)
        return virsh(command, home / 'new.xml')

    with running(t, *as_nobody, '/usr/sbin/libvirtd', HOME=home, XDG_RUNTIME_DIR=home):
        t.clients.wait('libvirtd', socket.exists)
        auth = ''
        if access.has_keys:
            secret = define('secret-define', "<secret><usage type='ceph'><name>admin</name></usage></secret>").split()[1]
            (home / 'key').write_text(access.key)
            virsh('secret-set-value', secret, '--file', home / 'key')
            auth = f"<auth type='ceph' username='admin'><secret uuid='{secret}'/></auth>"
        host, port = access.addresses['v2'].split(':')
        source = f"<name>{POOL}</name><host name='{host}' port='{port}'/>{auth}"
        define('pool-create', f"<pool type='rbd'><name>images</name><source>{source}</source></pool>")
        virsh('vol-create-as', 'images', 'first', SIZE)
        t.rbd('bench', '--io-type', 'write', '--io-total', SIZE, 'first')
        virsh('vol-clone', '--pool', 'images', 'first', 'second')
        assert t.librbd_md5('second') == t.librbd_md5('first')
        virsh('vol-resize', '--pool', 'images', 'second', 2 * SIZE)
        virsh('pool-refresh', 'images')
        assert f'Capacity:       {2 * SIZE} bytes' in virsh('vol-info', '--bytes', '--pool', 'images', 'second')
        virsh('vol-delete', '--pool', 'images', 'second')
        virsh('vol-delete', '--pool', 'images', '--delete-snapshots', 'first')
        assert t.rbd('ls') == ''


def fuse(t: Trial) -> None:
    data, folder = os.urandom(SIZE), t.folder / 'fuse'
    folder.mkdir()
    t.rbd('create', '--size', f'{SIZE}B', 'file')
    with running(t, 'rbd-fuse', '-f', '-c', t.clients.conf, '-p', POOL, folder):
        t.clients.wait('the mount', lambda: os.listdir(folder) == ['file'])
        with (folder / 'file').open('r+b') as file:
            file.write(data)
        assert (folder / 'file').read_bytes() == data
    assert t.librbd_md5('file') == hashlib.md5(data).hexdigest()


def nbdcopy(t: Trial) -> None:
    data, socket = os.urandom(SIZE // 2) + bytes(SIZE // 2), t.folder / 'nbd'
    (t.folder / 'raw').write_bytes(data)
    t.rbd('create', '--size', f'{SIZE}B', 'served')
    with running(t, t.binary, 'rbd', '-p', POOL, 'serve', '--socket', socket, 'served'):
        t.clients.wait('the socket', socket.exists)
        t.clients.run('nbdcopy', t.folder / 'raw', f'nbd+unix:///?socket={socket}')
        assert t.clients.run('nbdcopy', f'nbd+unix:///?socket={socket}', '-').out == data
    assert t.librbd_md5('served') == hashlib.md5(data).hexdigest()


def watch(t: Trial) -> None:
    t.rbd('create', '--size', '1M', 'watched')
    with running(t, 'rbd', '-p', POOL, 'watch', 'watched') as output:
        t.clients.wait('the watch', lambda: 'press enter' in output.read_text())
        t.rbd('resize', '--size', '2M', 'watched')
        t.clients.wait('a notification', lambda: 'received notification' in output.read_text())


def c_program(t: Trial) -> None:
    program = t.folder / 'librbd'
    t.clients.run('cc', '-Wall', '-o', program, Path(__file__).with_name('librbd.c'), '-lrbd', '-lrados')
    for cache in ('true', 'false'):
        t.clients.run(program, t.clients.conf, POOL, cache)


def rbd_nbd(t: Trial, access: Access) -> None:
    """In a virtual machine, whose kernel has the module `nbd`."""
    (t.folder / 'passphrase').write_text('secret')
    t.rbd('create', '--size', f'{SIZE}B', 'plain')
    t.rbd('create', '--size', '64M', 'encrypted')
    t.rbd('encryption', 'format', 'encrypted', 'luks2', t.folder / 'passphrase')
    initramfs = access.initramfs(NBD_JOB, ['virtio_pci', 'virtio_net', 'nbd'], MIB=SIZE // MIB)
    initramfs.add_program('/usr/bin/rbd-nbd')
    initramfs.add('passphrase', b'secret')
    initramfs.add('etc/ceph/ceph.conf', Path(t.clients.conf).read_bytes())
    if access.has_keys:
        initramfs.add(access.keyring.removeprefix('/'), Path(access.keyring).read_bytes())
    kernel = stock_kernel(initramfs.write(t.folder / 'initramfs'))
    with Guest(t.folder, 'rbd-nbd', *kernel, *NETWORK, memory=2048) as guest:
        assert guest.wait_result('plain') == t.librbd_md5('plain')
        assert guest.wait_result('encrypted') != t.librbd_md5('encrypted', SIZE)


def nbd_client(t: Trial, access: Access) -> None:
    """In a virtual machine too, and over a port: the guest cannot reach a Unix socket of this machine."""
    t.rbd('create', '--size', f'{SIZE}B', 'device')
    with running(t, t.binary, 'rbd', '-p', POOL, 'serve', '--port', 0, 'device') as output:
        address = re.compile(r'nbd://127\.0\.0\.1:(\d+)\s')
        t.clients.wait('the address', lambda: address.search(output.read_text()))
        port = address.findall(output.read_text())[0]
        initramfs = access.initramfs(NBD_CLIENT_JOB, ['virtio_pci', 'virtio_net', 'nbd'], MIB=SIZE // MIB, PORT=port)
        initramfs.add_program('/usr/sbin/nbd-client')
        kernel = stock_kernel(initramfs.write(t.folder / 'initramfs'))
        with Guest(t.folder, 'nbd-client', *kernel, *NETWORK) as guest:
            assert guest.wait_result('written') == t.librbd_md5('device')


def test(t: Trial) -> None:
    if os.geteuid() != 0 or not os.path.exists('/dev/fuse'):
        raise packages.Missing('this needs root and /dev/fuse')
    packages.install(INSTALLED)
    access = Access(t)
    libvirt(t, access)
    t.say('a storage pool of libvirt: volumes are created, cloned, resized and deleted')
    fuse(t)
    t.say('rbd-fuse')
    nbdcopy(t)
    t.say('nbdcopy to and from `spirula rbd serve`')
    watch(t)
    t.say('`rbd watch`')
    c_program(t)
    t.say('a C program that uses librbd, with and without its cache')
    rbd_nbd(t, access)
    t.say('rbd-nbd, also with encryption')
    nbd_client(t, access)
    t.say('nbd-client on `spirula rbd serve`')


if __name__ == '__main__':
    sys.exit(main(__doc__ or '', test))
