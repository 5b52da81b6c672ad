#!/usr/bin/python3
"""Migrates a virtual machine to another QEMU process while it writes to an image.

    migrate.py [--spirula PROGRAM | --conf CEPH.CONF]

The guest writes numbered records, and prints each number on its console once the record is synced. Afterwards the image
must contain all of them, and its exclusive lock must have moved automatically.
"""
from __future__ import annotations

import json
import re
import sys
import time

from guest import Guest, rbd_disk, stock_kernel
from initramfs import Initramfs
from qmp import Qmp
from trial import MIB, POOL, Trial, main

SECTOR = 512
JOB = """
n=0
while n=$((n + 1)); do
    echo "record $n" | dd of=/dev/vda bs=512 seek=$n conv=sync,fsync 2> /dev/null || exit 1
    echo "synced $n"
done
"""


def synced(guest: Guest) -> list[int]:
    return [int(n) for n in re.findall(r'^synced (\d+)$', guest.said(), re.M)]


def wait_for_records(guest: Guest, more: int) -> int:
    """Waits for this many more records; returns the last one."""
    first = len(synced(guest))
    give_up = time.time() + 600
    while len(synced(guest)) < first + more:
        if guest.process.poll() is not None or time.time() > give_up:
            raise guest.complaint('writes no more records')
        time.sleep(0.01)
    return synced(guest)[-1]


def lock_owner(t: Trial) -> str:
    locks = json.loads(t.rbd('lock', 'ls', '--format', 'json', 'disk'))
    assert len(locks) == 1, f'want one lock: {locks}'
    return locks[0]['locker']


def migrate(t: Trial, control: Qmp, target: str) -> int:
    """Waits until the guest runs at the destination; returns the downtime in milliseconds."""
    control.run('migrate', uri=target)
    give_up = time.time() + 600
    while (state := control.run('query-migrate')).get('status') != 'completed':
        assert state.get('status') not in ('failed', 'cancelled') and time.time() < give_up, f'the migration: {state}'
        time.sleep(0.05)
    return state['downtime']


def lost(t: Trial, last: int) -> list[int]:
    import rados
    import rbd
    with rados.Rados(conffile=t.clients.conf) as cluster, cluster.open_ioctx(POOL) as io:
        with rbd.Image(io, 'disk', read_only=True) as image:
            data = image.read(0, (last + 1) * SECTOR)
    return [n for n in range(1, last + 1) if data[n * SECTOR:(n + 1) * SECTOR].rstrip(b'\0') != b'record %d\n' % n]


def test(t: Trial) -> None:
    t.rbd('create', '--size', f'{64 * MIB}B', 'disk')
    initramfs = Initramfs(JOB, ['virtio_pci', 'virtio_blk']).write(t.folder / 'initramfs')
    machine = [*stock_kernel(initramfs), *rbd_disk(t.clients.conf, POOL, 'disk')]
    sockets = {name: t.folder / name for name in ('source.qmp', 'migration')}

    def qmp(name: str) -> list[str]:
        return ['-qmp', f'unix:{sockets[name]},server=on,wait=off']

    with Guest(t.folder, 'source', *machine, *qmp('source.qmp'), memory=256) as source:
        wait_for_records(source, 50)
        before = lock_owner(t)
        t.say(f'the guest writes; {before} has the lock')
        with Guest(t.folder, 'target', *machine, '-incoming', f'unix:{sockets["migration"]}', memory=256) as target:
            while not sockets['migration'].exists():
                time.sleep(0.05)
            downtime = migrate(t, Qmp(sockets['source.qmp']), f'unix:{sockets["migration"]}')
            last_there, stopped = synced(source)[-1], source.console.stat().st_mtime
            wait_for_records(target, 1)
            pause = time.time() - stopped
            t.say(f'moved after record {last_there}: stopped for {downtime} ms, {pause * 1000:.0f} ms without a record')
            last = wait_for_records(target, 50)
            after = lock_owner(t)
            assert after != before, f'{before} still has the lock'
            t.say(f'the guest writes on; {after} has the lock')
    both = synced(source) + synced(target)
    assert both == list(range(1, both[-1] + 1)), f'the console does not show each record once: {both}'
    missing = lost(t, last)
    assert not missing, f'of {last} synced records, {len(missing)} are lost: {missing[:20]}'
    t.say(f'all {last} synced records are there')


if __name__ == '__main__':
    sys.exit(main(__doc__ or '', test))
