#!/usr/bin/python3
"""A cluster in a folder on ext4, XFS and Btrfs: power failures, and a file system that becomes full. Needs root.

For power failures, the file system's disk is a file on `tornfs`. So folders and holes can be lost too, not only writes.
"""
from __future__ import annotations

import argparse
import os
import random
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import traceback
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path

import crash
import crash_snapshots
import t_full
import upgrade
from cluster import Cluster, built, default_binary

MIB = 1 << 20
KINDS = ['ext4', 'xfs', 'btrfs']


def call(*args: object) -> str:
    return subprocess.run([str(arg) for arg in args], check=True, stdout=subprocess.PIPE, text=True).stdout


class FileSystem:
    """A file system on a loop device, mounted at `path`."""

    def __init__(self, folder: Path, kind: str, size: int, can_lose_power: bool) -> None:
        self.backing, self.cached, self.path = folder / 'backing', folder / 'cached', folder / 'mounted'
        self.can_lose_power = can_lose_power
        self.tornfs: subprocess.Popen[str] | None = None
        for path in (self.backing, self.cached, self.path):
            path.mkdir()
        call('truncate', '--size', size, self.backing / 'disk')
        call(f'mkfs.{kind}', '-q', self.backing / 'disk')
        self.mount()

    def mount(self) -> None:
        if self.can_lose_power:
            args = [built('examples/spirula-tornfs'), self.backing, self.cached, '--seed', str(random.getrandbits(32))]
            self.tornfs = subprocess.Popen(args, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
            assert self.tornfs.stdout.readline() == 'mounted\n'
        call('mount', '-o', 'loop', (self.cached if self.can_lose_power else self.backing) / 'disk', self.path)

    def close(self) -> None:
        # The threads of a killed daemon keep its files open for a moment.
        give_up = time.monotonic() + 30
        # Not `is_mount`, which fails with EIO once XFS has shut down.
        while subprocess.run(['findmnt', '--mountpoint', self.path], capture_output=True).returncode == 0:
            done = subprocess.run(['umount', self.path], capture_output=True, text=True)
            assert done.returncode == 0 or time.monotonic() < give_up, done.stderr
            time.sleep(0.05)
        if self.tornfs:
            self.tornfs.communicate()
            self.tornfs = None

    def lose_cache(self) -> None:
        print(' ', self.tornfs.communicate('cut\n')[0].splitlines()[-1], flush=True)
        self.tornfs = None

    def cut_power(self, c: Cluster) -> None:
        """The disk loses its cache while the daemons run. Then they are killed, and everything starts again."""
        pids = c.pids()
        # At a flush, when the cache holds the most.
        print('off', random.randrange(4), file=self.tornfs.stdin, flush=True)
        time.sleep(0.5)
        self.lose_cache()
        # Their pid files may be unreadable by now, and some of them have stopped already.
        for pid in pids.values():
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        self.close()
        self.mount()
        c.up()
        assert c.pids().keys() == pids.keys(), c.pids()

    def used(self) -> int:
        call('sync', '--file-system', self.path)
        return shutil.disk_usage(self.path).used


@contextmanager
def cluster_on(program: str, kind: str, size: int, can_lose_power: bool = False) -> Iterator[tuple[FileSystem, Cluster]]:
    with (
        tempfile.TemporaryDirectory(prefix='spirula-fs-') as folder,
        closing(FileSystem(Path(folder), kind, size, can_lose_power)) as fs,
        Cluster(program, ['--osd-size', '10G'], folder=str(fs.path)) as c,
        closing(c.asker),
    ):
        # What clients record must survive the power failures.
        c.folder = folder
        c.pool('p')
        yield fs, c
        assert len(c.pids()) == len(c.osds()) + 1, f'a daemon has stopped: {c.pids()}'
        assert not (wrong := crash_snapshots.check_stores(c)), wrong


def write(c: Cluster, prefix: str, count: int) -> list[str]:
    """Writes objects of 4 MiB, and returns their names."""
    names = [f'{prefix}{n}' for n in range(count)]
    for name in names:
        c.rados('-p', 'p', 'put', name, '-', data=t_full.body(name))
    return names


def remove(c: Cluster, names: list[str]) -> None:
    c.rados('-p', 'p', 'rm', '--force-full', *names)


def new_cluster(program: str, kind: str) -> None:
    """A cluster and an OSD that were created a moment ago survive a power failure."""
    with cluster_on(program, kind, 2048 * MIB, can_lose_power=True) as (fs, c):
        c.spirula('add-osd')
        names = write(c, 'a', 2)
        fs.cut_power(c)
        t_full.verify(c, 'p', names)
        if kind == 'btrfs':
            files = [Path(c.dir, 'osd.3/store', name) for name in ('block', 'wal', 'kv')]
            assert call('lsattr', '-l', *files).count('No_COW') == len(files)


def moved_cluster(program: str, kind: str) -> None:
    """A cluster that was moved from another file system a moment ago survives a power failure once it has started."""
    with (
        tempfile.TemporaryDirectory(prefix='spirula-fs-') as folder,
        closing(FileSystem(Path(folder), kind, 2048 * MIB, can_lose_power=True)) as fs,
    ):
        with Cluster(program, ['--osd-size', '2G']) as old, closing(old.asker):
            old.pool('p')
            names = write(old, 'a', 2)
            old.spirula('down')
            c = Cluster(program, folder=str(fs.path))
            call('cp', '--archive', old.dir, c.dir)
        c.folder, c.options = folder, []
        with c, closing(c.asker):
            fs.cut_power(c)
            t_full.verify(c, 'p', names)


def exports(program: str, kind: str) -> None:
    """Backups that were finished a moment ago survive a power failure."""
    with (
        tempfile.TemporaryDirectory(prefix='spirula-fs-') as folder,
        closing(FileSystem(Path(folder), kind, 512 * MIB, can_lose_power=True)) as fs,
        Cluster(program) as c,
        closing(c.asker),
    ):
        c.pool('p', app='rbd')
        c.run('rbd', 'import', '-', 'p/i', data=t_full.body('i'))
        for n, args in enumerate(['rados -p p export', 'rbd export p/i', 'rbd export --export-format 2 p/i']):
            backup = fs.path / str(n)
            c.run(program, *args.split(), backup)
            written = backup.read_bytes()
            fs.lose_cache()
            fs.close()
            fs.mount()
            assert backup.read_bytes() == written, args


def holes(program: str, kind: str) -> None:
    """The power fails while holes are punched, and several times while they are filled again."""
    with cluster_on(program, kind, 3584 * MIB, can_lose_power=True) as (fs, c):
        names = write(c, 'a', 150)
        block = Path(c.dir, 'osd.0/store/block')
        before = block.stat().st_blocks
        remove(c, [name for n, name in enumerate(names) if n % 10])
        c.wait('a hole', lambda: block.stat().st_blocks < 0.7 * before, 120, poll=0.001)
        fs.cut_power(c)
        c.pool(crash.POOL)
        load = upgrade.Load(c)
        try:
            for _ in range(4):
                load.goes_on()
                names += write(c, f'b{len(names)}.', 10)
                fs.cut_power(c)
            load.end()
        finally:
            for client in load.clients:
                client.kill()
        t_full.verify(c, 'p', names[:150:10] + names[150:])


def fill_and_empty(c: Cluster) -> None:
    """Writes until the cluster is full, and deletes that again. Then what waited must be written."""
    load = t_full.Load(c, 'p', 'full', threads=4)
    names = load.until_it_waits(patience=8)
    load.ended = True
    print(f'  full after {len(names)} objects', flush=True)
    c.wait('OSD_FULL', lambda: 'OSD_FULL' in c.json('health')['checks'], 30)
    t_full.verify(c, 'p', names)
    remove(c, names)
    c.wait('the writes that waited', lambda: len(load.acked) == len(names) + 4, 90)


def full(program: str, kind: str) -> None:
    """Deleting helps on a full file system, also the second time."""
    with cluster_on(program, kind, 2048 * MIB) as (_, c):
        fill_and_empty(c)
        fill_and_empty(c)


def full_with_copy(program: str, kind: str) -> None:
    """The same if a copy shares the stores' free blocks, as a snapshot does. Writing to them then takes new space."""
    with cluster_on(program, kind, 2048 * MIB) as (fs, c):
        names = write(c, 'a', 80)
        if kind == 'btrfs':
            call('btrfs', 'subvolume', 'snapshot', '-r', fs.path, fs.path / 'copy')
        else:
            for osd in c.osds():
                call('cp', '--reflink=always', Path(c.dir, osd, 'store/block'), fs.path / osd)
        remove(c, names)
        fill_and_empty(c)


SCENARIOS = {scenario.__name__: scenario for scenario in (new_cluster, moved_cluster, exports, holes, full, full_with_copy)}


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument('--spirula', default=default_binary())
    parser.add_argument('--on', nargs='+', choices=KINDS, default=KINDS)
    parser.add_argument('--only', nargs='+', choices=SCENARIOS, default=SCENARIOS)
    args = parser.parse_args()
    failed = 0
    for kind in args.on:
        if not (shutil.which(f'mkfs.{kind}') and kind in Path('/proc/filesystems').read_text().split()):
            print(f'skipped {kind}: it needs mkfs.{kind} and `modprobe {kind}`')
            continue
        for name in args.only:
            if (name, kind) == ('full_with_copy', 'ext4'):
                print(f'skipped {name} on {kind}: its files share no blocks')
                continue
            start, result = time.monotonic(), 'ok'
            try:
                SCENARIOS[name](args.spirula, kind)
            except Exception:
                traceback.print_exc()
                failed, result = failed + 1, 'FAILED'
            print(f'{result} {name} on {kind} ({time.monotonic() - start:.0f} s)', flush=True)
    return 1 if failed else 0


if __name__ == '__main__':
    status = main()
    sys.stdout.flush()
    # The threads of a librados connection that is still open, such as that of a load, can crash a normal exit.
    os._exit(status)
