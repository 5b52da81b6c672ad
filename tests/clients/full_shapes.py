#!/usr/bin/python3
"""Eight librados clients keep small raw devices full with metadata of unusual shapes, while OSDs are killed.

    full_shapes.py [--spirula BINARY] [--seconds 60] [--seed N] [--disk-mib 1024]

No OSD may stop by itself or fail to start, all that was acknowledged must be read back, and deleting it must work.
At the end, `fsck` checks each store. After a failure, the cluster is kept.
Writes may time out: they wait for the recovery of their objects, for which an OSD may have no space.
"""
from __future__ import annotations

import argparse
import collections
import hashlib
import multiprocessing
import random
import shutil
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

import rados
from cluster import Cluster, default_binary

POOL, CLIENTS, OSDS = 'shapes', 8, 3
MIB = 1 << 20
#: The lengths of omap keys and values, and how many a write has.
ROWS = [(MIB - 20, 0, 4), (100_000, 0, 20), (16_000, 0, 200), (4000, 4200, 300), (0, 0, 20_000), (10, 3 * MIB, 1)]


def digest(*parts: bytes) -> bytes:
    return hashlib.md5(b'\0'.join(parts)).digest()


class Client:
    """Each write adds an object or more to one. The model has a digest of each row, attribute and piece of data."""

    def __init__(self, conf: str, number: int, seed: int) -> None:
        self.cluster = rados.Rados(conffile=conf, conf={'rados_osd_op_timeout': '20'})
        self.cluster.connect(timeout=30)
        self.io = self.cluster.open_ioctx(POOL)
        self.io.set_osdmap_full_try()
        self.rng, self.number = random.Random(seed * CLIENTS + number), number
        self.model: dict[str, set[bytes]] = {}
        #: Objects with a request that timed out, and may yet happen.
        self.unknown: set[str] = set()
        self.snaps: list[int] = []
        self.counts: collections.Counter[str] = collections.Counter()

    def set_rows(self, op: rados.WriteOp) -> set[bytes]:
        key_len, value_len, count = self.rng.choice(ROWS)
        common = self.rng.randbytes(key_len // 2).hex()
        are_alike = self.rng.random() < 0.5
        ends = [self.rng.randbytes(6).hex() for _ in range(count)]
        keys = [common + end if are_alike else end + common for end in ends]
        values = [self.rng.randbytes(value_len) for _ in keys]
        self.io.set_omap(op, keys, values)
        return {digest(key.encode(), value) for key, value in zip(keys, values, strict=True)}

    def set_attrs(self, op: rados.WriteOp) -> set[bytes]:
        length, count = self.rng.choice([(1, 2000), (5000, 50), (MIB, 1)])
        attrs = {self.rng.randbytes(8).hex(): self.rng.randbytes(length) for _ in range(count)}
        for name, value in attrs.items():
            op.set_xattr(name, value)
        return {digest(name.encode(), value) for name, value in attrs.items()}

    def append(self, op: rados.WriteOp) -> set[bytes]:
        data = self.rng.randbytes(MIB)
        op.append(data)
        return {digest(data)}

    def write(self, name: str, fill: Callable[[rados.WriteOp], set[bytes]]) -> None:
        with rados.WriteOpCtx() as op:
            added = fill(op)
            self.io.operate_write_op(op, name)
        self.model.setdefault(name, set()).update(added)

    def remove_rows(self, name: str) -> None:
        """Half of them, as a range."""
        kept = self.rows(name, '8')
        removed = self.rows(name) - kept
        with rados.WriteOpCtx() as op:
            self.io.remove_omap_range2(op, '', '8')
            self.io.operate_write_op(op, name)
        self.model[name] -= removed

    def replace_snapshots(self) -> None:
        old, self.snaps = self.snaps, [self.io.create_self_managed_snap() for _ in range(self.rng.randrange(3))]
        self.io.set_self_managed_snap_write(self.snaps)
        for snap in old:
            self.io.remove_self_managed_snap(snap)

    def remove(self, name: str) -> None:
        self.io.remove_object(name)
        del self.model[name]

    def rows(self, name: str, last: str = '') -> set[bytes]:
        found: set[bytes] = set()
        while True:
            with rados.ReadOpCtx() as op:
                page, _ = self.io.get_omap_vals(op, last, '', 1000)
                self.io.operate_read_op(op, name)
                rows = list(page)
            if not rows:
                return found
            found.update(digest(key.encode(), value or b'') for key, value in rows)
            last = rows[-1][0]

    def check(self, name: str) -> None:
        found = self.rows(name) | {digest(key.encode(), value) for key, value in self.io.get_xattrs(name)}
        found.update(digest(self.io.read(name, MIB, at)) for at in range(0, self.io.stat(name)[0], MIB))
        assert found == self.model[name], f'{name[:20]}: {len(found ^ self.model[name])} differences'

    def step(self) -> None:
        name = f'{self.number}.{self.rng.randrange(60)}'
        name += '_' * (2000 if name.endswith('7') else 0)
        if name in self.unknown:
            return
        choice = self.rng.random()
        try:
            if choice < 0.01:
                self.replace_snapshots()
            elif name in self.model and choice < 0.04:
                self.remove_rows(name)
            elif name in self.model and choice < 0.12:
                self.check(name)
                self.remove(name)
                self.counts['removed'] += 1
            else:
                self.write(name, self.rng.choice([self.set_rows, self.set_rows, self.set_attrs, self.append]))
                self.counts['written'] += 1
        except rados.NoSpace:
            self.counts['refused'] += 1
        except rados.TimedOut:
            self.counts['timed out'] += 1
            self.unknown.add(name)
            self.model.pop(name, None)


def client(conf: str, folder: Path, number: int, seed: int) -> collections.Counter[str]:
    me = Client(conf, number, seed)
    while not (folder / 'over').exists():
        me.step()
    me.io.set_self_managed_snap_write([])
    for snap in me.snaps:
        me.io.remove_self_managed_snap(snap)
    for name in list(me.model):
        me.check(name)
        me.remove(name)
    return me.counts


def use_raw_devices(cluster: Cluster, size: int) -> None:
    for osd in range(OSDS):
        data, disk = Path(cluster.dir, f'osd.{osd}'), Path(cluster.folder, f'disk{osd}')
        cluster.stop(f'osd.{osd}')
        shutil.rmtree(data / 'store')
        with disk.open('wb') as file:
            file.truncate(size)
        cluster.run(cluster.binary, 'store', 'mkfs', '--dir', data, '--block', disk)
        cluster.start(f'osd.{osd}')
        cluster.wait_clean()


def play(cluster: Cluster, seconds: float, seed: int) -> collections.Counter[str]:
    folder, rng, end = Path(cluster.folder), random.Random(seed), time.monotonic() + seconds
    with multiprocessing.get_context('spawn').Pool(CLIENTS) as processes:
        results = [processes.apply_async(client, (cluster.conf, folder, n, seed)) for n in range(CLIENTS)]
        while time.monotonic() < end and not any(result.ready() for result in results):
            time.sleep(rng.uniform(3, 12))
            assert len(cluster.pids()) == OSDS + 1, f'a daemon has stopped: {cluster.pids()}'
            osd = f'osd.{rng.randrange(OSDS)}'
            cluster.kill(osd)
            time.sleep(rng.choice([0, 1, 6]))
            cluster.start(osd)
        (folder / 'over').touch()
        return sum((result.get(300) for result in results), collections.Counter())


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.split('\n')[0])
    parser.add_argument('--spirula', default=default_binary())
    parser.add_argument('--seconds', type=float, default=60)
    parser.add_argument('--seed', type=int, default=random.randrange(1 << 20))
    parser.add_argument('--disk-mib', type=int, default=1024)
    args = parser.parse_args()
    folder = tempfile.mkdtemp(prefix='spirula-shapes-')
    print(f'seed {args.seed}, in {folder}', flush=True)
    with Cluster(args.spirula, folder=folder) as cluster:
        cluster.pool(POOL)
        use_raw_devices(cluster, args.disk_mib * MIB)
        counts = play(cluster, args.seconds, args.seed)
        cluster.wait('recovery', lambda: all(state.startswith('active+clean') for state in cluster.pg_states()), 90)
        # Trimming that had no space continues after a scrub.
        cluster.ceph('osd', 'deep-scrub', 'all')
        cluster.wait_clean()
        cluster.down()
        for osd in range(OSDS):
            cluster.run(cluster.binary, 'store', 'fsck', '--dir', Path(cluster.dir, f'osd.{osd}'))
    shutil.rmtree(folder)
    assert counts['refused'], 'the disks were never full'
    print(', '.join(f'{count} {what}' for what, count in counts.items()))


if __name__ == '__main__':
    main()
