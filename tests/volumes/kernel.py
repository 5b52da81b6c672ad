#!/usr/bin/python3
"""Tests the Linux kernel's RBD client, in a virtual machine with Debian's stock kernel.

    kernel.py [--spirula PROGRAM | --conf CEPH.CONF]
"""
from __future__ import annotations

import sys
from pathlib import Path

from guest import NETWORK, Guest, stock_kernel
from initramfs import Initramfs
from trial import MIB, POOL, Trial, main

MODULES = ['virtio_pci', 'virtio_net', 'crc32c_generic', 'ctr', 'ghash_generic', 'gcm', 'rbd', 'ext4']
SIZE, GROWN = 64 * MIB, 80 * MIB
#: What is read of the clone in each mode.
HEAD = 4 * MIB

FUNCTIONS = """
result() { echo "result $*"; }
map() {
  case $2 in *legacy) monitors=$MONITORS_V1;; *) monitors=$MONITORS;; esac
  echo "$monitors name=admin$SECRET,mount_timeout=10,$2 $POOL $1 -" > /sys/bus/rbd/add_single_major
}
unmap() { echo 0 > /sys/bus/rbd/remove_single_major; }
md5() { md5sum < $1 | cut -d ' ' -f 1; }
set -e
"""
#: Each `result` is compared with what librbd reads here.
JOB = """
map disk ms_mode=crc
/usr/sbin/mke2fs -q -t ext4 /dev/rbd0
mount -t ext4 /dev/rbd0 /mnt
dd if=/dev/urandom of=/mnt/large bs=1M count=12 2>&1 | tail -1
for n in $(seq 100); do echo "file $n" > /mnt/$n; done
(cd /mnt && md5sum large [0-9]*) > /sums
umount /mnt
unmap
result written

map disk ms_mode=prefer-crc
mount -t ext4 /dev/rbd0 /mnt
(cd /mnt && md5sum -c /sums | grep -vc OK) && exit 1
rm /mnt/large
fstrim /mnt
umount /mnt
result disk $(md5 /dev/rbd0)

# The host resizes the image, which takes the exclusive lock away from here for a moment.
result resize
until [ $(cat /sys/block/rbd0/size) = $GROWN_SECTORS ]; do sleep 0.1; done
dd if=/dev/urandom of=/dev/rbd0 bs=1M count=2 seek=70 conv=fsync 2>&1 | tail -1
result grown $(md5 /dev/rbd0)
unmap

# A clone: unwritten parts come from the parent, and the first write to an object copies it up.
map clone ms_mode=crc
dd if=/dev/urandom of=/dev/rbd0 bs=4k count=1 seek=1111 conv=fsync 2>&1 | tail -1
result clone $(md5 /dev/rbd0)
unmap

rbd map -o noudev $POOL/clone
rbd unmap -o noudev /dev/rbd0
case $MODES in *legacy*)
  rbd map -o noudev,ms_mode=legacy $POOL/clone
  rbd unmap -o noudev /dev/rbd0;;
esac
result program

for mode in $MODES; do
  map clone ms_mode=$mode
  dd if=/dev/rbd0 bs=1M count=$HEAD of=/head 2>&1 | tail -1
  result $mode $(md5 /head)
  unmap
done
result end
"""


class Access:
    """What the guest needs to connect to the cluster."""

    def __init__(self, t: Trial) -> None:
        def option(*args: str) -> str:
            return t.clients.run('ceph-conf', '-c', t.clients.conf, *args).text.strip()
        self.has_keys = 'cephx' in option('--show-config-value', 'auth_client_required')
        self.keyring = option('-n', 'client.admin', '--lookup', 'keyring') if self.has_keys else ''
        self.key = t.clients.run('ceph', 'auth', 'get-key', 'client.admin').text.strip() if self.has_keys else ''
        monitor = t.clients.json('mon', 'dump')['mons'][0]
        self.addresses = {a['type']: a['addr'] for a in monitor['public_addrs']['addrvec']}

    def initramfs(self, job: str, modules: list[str], **values: object) -> Initramfs:
        """A system that runs this job, with `FUNCTIONS` and these variables."""
        secret = f',secret={self.key}' if self.has_keys else ''
        values |= dict(
            MONITORS=self.addresses['v2'], MONITORS_V1=self.addresses.get('v1', ''), POOL=POOL, SECRET=secret)
        return Initramfs(''.join(f'{name}="{value}"\n' for name, value in values.items()) + FUNCTIONS + job, modules)


def test(t: Trial) -> None:
    cephx = Access(t)
    modes = ['crc', 'prefer-crc', *['secure', 'prefer-secure'] * cephx.has_keys, *['legacy'] * ('v1' in cephx.addresses)]
    t.rbd('create', '--size', f'{SIZE}B', 'disk')
    t.rbd('create', '--size', f'{SIZE}B', 'parent')
    t.rbd('bench', '--io-type', 'write', '--io-size', '64K', '--io-total', '16M', '--io-pattern', 'rand', 'parent')
    t.rbd('snap', 'create', 'parent@s')
    t.rbd('snap', 'protect', 'parent@s')
    t.rbd('clone', 'parent@s', f'{POOL}/clone')

    initramfs = cephx.initramfs(JOB, MODULES, HEAD=HEAD // MIB, GROWN_SECTORS=GROWN // 512, MODES=' '.join(modes))
    initramfs.add_program('/usr/sbin/mke2fs')
    initramfs.add_program('/usr/bin/rbd')
    initramfs.add('etc/ceph/ceph.conf', Path(t.clients.conf).read_bytes())
    if cephx.has_keys:
        initramfs.add(cephx.keyring.removeprefix('/'), Path(cephx.keyring).read_bytes())
    kernel = stock_kernel(initramfs.write(t.folder / 'initramfs'))
    with Guest(t.folder, 'kernel', *kernel, *NETWORK, memory=1024) as guest:
        def same(image: str, result: str) -> None:
            assert guest.wait_result(result) == t.librbd_md5(image), guest.complaint(f'librbd reads other bytes from {image}')

        guest.wait_for('result written')
        t.say('ext4 on a mapped image (ms_mode=crc)')
        same('disk', 'disk')
        t.say('mapped again (ms_mode=prefer-crc), checked and trimmed; librbd reads the same')
        guest.wait_for('result resize')
        t.rbd('snap', 'create', 'disk@while-mapped')
        t.rbd('resize', '--size', f'{GROWN}B', 'disk')
        same('disk', 'grown')
        t.say('a snapshot and a new size while mapped; librbd reads what the kernel wrote after that')
        same('clone', 'clone')
        t.say('a clone')
        guest.wait_for('result program')
        t.say('`rbd map`')
        for mode in modes:
            assert guest.wait_result(mode) == t.librbd_md5('clone', HEAD), guest.complaint(f'other bytes with ms_mode={mode}')
            t.say(f'ms_mode={mode}')
        guest.wait_end()


if __name__ == '__main__':
    sys.exit(main(__doc__ or '', test))
