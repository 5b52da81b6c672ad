#!/usr/bin/python3
"""Tests QEMU's driver for images: a virtual machine that boots from one, discard, resizing, and `qemu-img`.

    qemu.py [--spirula PROGRAM | --conf CEPH.CONF]
"""
from __future__ import annotations

import hashlib
import json
import subprocess
import sys

import bootable
import packages
from guest import Guest, environment, rbd_disk
from qmp import Qmp
from trial import MIB, POOL, Trial, main

SIZE, GROWN = 128 * MIB, 160 * MIB

JOB = f"""
echo "result booted $(grep ' / ' /proc/mounts)"
dd if=/dev/urandom of=/data/large bs=1M count=60 2>&1 | tail -1
sync
echo "result full"
until [ $(cat /sys/block/vda/size) = {GROWN // 512} ]; do sleep 0.1; done
rm /data/large
fstrim -v /
echo "result kept" > /data/kept
umount /data 2>/dev/null
mount -o remount,ro /
cat /data/kept
poweroff -f
"""


class QemuImg:
    def __init__(self, conf: str) -> None:
        self.conf = conf

    def image(self, name: str) -> str:
        return f'rbd:{POOL}/{name}:conf={self.conf}'

    def run(self, *args: object) -> str:
        program = packages.qemu() / 'usr/bin/qemu-img'
        done = subprocess.run([program, *map(str, args)], env=environment(), capture_output=True, text=True, timeout=300)
        assert done.returncode == 0, f'`qemu-img {" ".join(map(str, args))}` ended with {done.returncode}: {done.stderr}'
        return done.stdout


def used(t: Trial, image: str) -> int:
    """The used size in bytes according to `rbd du`."""
    return json.loads(t.rbd('du', '--format', 'json', image))['images'][0]['used_size']


def test(t: Trial) -> None:
    img = QemuImg(t.clients.conf)
    disk = bootable.make(t.folder, JOB, SIZE)
    img.run('convert', '-f', 'raw', '-O', 'raw', disk, img.image('boot'))
    img.run('compare', '-f', 'raw', '-F', 'raw', disk, img.image('boot'))
    assert t.librbd_md5('boot') == hashlib.md5(disk.read_bytes()).hexdigest()
    t.say(f'`qemu-img convert` made an image; {used(t, "boot") >> 20} MiB used')

    control = t.folder / 'qmp'
    with Guest(t.folder, 'qemu', *rbd_disk(t.clients.conf, POOL, 'boot'), '-qmp', f'unix:{control},server=on,wait=off') as guest:
        guest.wait_for('result booted')
        t.say('booted from its first sector')
        guest.wait_for('result full')
        full = used(t, 'boot')
        t.say(f'60 MiB written; {full >> 20} MiB used')
        Qmp(control).run('block_resize', **{'node-name': 'disk', 'size': GROWN})
        guest.wait_for('result kept')
        guest.wait_end()
    trimmed = used(t, 'boot')
    t.say(f'file removed and discarded; {trimmed >> 20} MiB used')
    assert trimmed <= full - 40 * MIB, 'discards free no space'
    assert json.loads(t.rbd('info', '--format', 'json', 'boot'))['size'] == GROWN

    copy = t.folder / 'copy.qcow2'
    img.run('convert', '-f', 'raw', '-O', 'qcow2', img.image('boot'), copy)
    img.run('convert', '-f', 'qcow2', '-O', 'raw', copy, img.image('copy'))
    for other in (['-F', 'qcow2', copy], ['-F', 'raw', img.image('copy')]):
        assert 'identical' in img.run('compare', '-f', 'raw', img.image('boot'), *other)
    t.say('converted to qcow2 and back; identical')


if __name__ == '__main__':
    sys.exit(main(__doc__ or '', test))
