"""Faults and changes for busy_images.py. Each ends with all daemons running, but does not wait for recovery."""
from __future__ import annotations

import errno
import mmap
import os
import random
import shutil
import signal
import time
from pathlib import Path

from ask import CommandFailed
from busy_image import MARK
from cluster import Cluster

OSDS, MONS = 5, 'abc'
#: Only this OSD's disk goes bad, so each object always has an intact copy.
SICK = 0


class Faults:
    def __init__(self, cluster: Cluster, pool: str, seed: int, damages: bool) -> None:
        self.cluster, self.pool, self.rng = cluster, pool, random.Random(seed)
        self.out: set[int] = set()
        self.weights = {self.kill_osds: 4, self.kill_all: 1, self.kill_monitor: 1, self.freeze_osd: 1,
                        self.mark_out_or_in: 4, self.replace_disk: 2, self.change_pg_num: 2, self.change_primaries: 1,
                        self.change_compression: 2, self.scrub: 4, self.damage_disk: 4 * damages}

    def next(self) -> None:
        fault = self.rng.choices(list(self.weights), list(self.weights.values()))[0]
        print(f'{time.time():.3f}', fault.__name__, end=' ', flush=True)
        print(fault(), flush=True)
        self.pause()

    def pause(self) -> None:
        time.sleep(self.rng.choice([0, 0.2, 1, 3]))

    def set(self, name: str, *values: object) -> str:
        value = self.rng.choice(values)
        self.cluster.ask('osd', 'pool', 'set', self.pool, name, value)
        return f'{name}={value}'

    def restart(self, daemons: list[str]) -> list[str]:
        self.cluster.kill_all(daemons)
        self.pause()
        for daemon in daemons:
            self.cluster.start(daemon)
        return daemons

    def kill_osds(self) -> list[str]:
        return self.restart([f'osd.{osd}' for osd in self.rng.sample(range(OSDS), self.rng.choice([1, 1, 2, 3]))])

    def kill_monitor(self) -> list[str]:
        return self.restart([f'mon.{self.rng.choice(MONS)}'])

    def kill_all(self) -> list[str]:
        return self.restart(sorted(self.cluster.pids()))

    def freeze_osd(self) -> str:
        """At times for so long that it is marked down."""
        osd = f'osd.{self.rng.randrange(OSDS)}'
        pid = self.cluster.pids()[osd]
        os.kill(pid, signal.SIGSTOP)
        time.sleep(self.rng.choice([1, 9]))
        os.kill(pid, signal.SIGCONT)
        return osd

    def mark_out_or_in(self) -> set[int]:
        osd = self.rng.choice(sorted(self.out) if len(self.out) == OSDS - 3 else range(OSDS))
        self.out ^= {osd}
        self.cluster.ask('osd', 'out' if osd in self.out else 'in', osd)
        return self.out

    def replace_disk(self) -> str:
        """Only while no copy is missing."""
        if not all(state.startswith('active+clean') for state in self.cluster.pg_states()):
            return 'not now'
        osd = f'osd.{self.rng.randrange(OSDS)}'
        self.cluster.stop(osd)
        self.cluster.wait('all PGs to be active without it', lambda: self.is_active_without(int(osd[4:])))
        shutil.rmtree(Path(self.cluster.dir, osd, 'store'))
        self.cluster.start(osd)
        return osd

    def is_active_without(self, osd: int) -> bool:
        pgs = self.cluster.json('pg', 'ls-by-pool', self.pool)['pg_stats']
        return all('active' in pg['state'].split('+') and osd not in pg['acting'] for pg in pgs)

    def change_pg_num(self) -> str:
        return self.set('pg_num', 5, 8, 12, 16)

    def change_primaries(self) -> str:
        osd, affinity = self.rng.randrange(OSDS), self.rng.choice([0, 1])
        self.cluster.ask('osd', 'primary-affinity', osd, affinity)
        return f'osd.{osd} {affinity}'

    def change_compression(self) -> list[str]:
        return [self.set('compression_mode', 'none', 'aggressive', 'force'),
                self.set('compression_algorithm', 'lz4', 'zstd', 'snappy', 'zlib')]

    def scrub(self) -> str:
        how = self.rng.choice(['deep-scrub', 'repair'])
        try:
            self.cluster.ask('osd', 'pool', how, self.pool)
        except CommandFailed as error:
            # A primary has only just started.
            if error.rc != errno.EAGAIN:
                raise
            return 'not now'
        return how

    def damage_disk(self) -> str:
        """Flips bits in clients' data. Most of what is on the disk is no longer in use."""
        osd = f'osd.{SICK}'
        self.cluster.kill_all([osd])
        flipped = flip_bits(Path(self.cluster.dir, osd, 'store', 'block'), self.rng)
        self.cluster.start(osd)
        return f'{flipped} bits'


def flip_bits(path: Path, rng: random.Random) -> int:
    if path.stat().st_size == 0:
        return 0
    flipped = 0
    with path.open('r+b') as file, mmap.mmap(file.fileno(), 0) as disk:
        for _ in range(100):
            start = rng.randrange(min(len(disk), 256 << 20))
            if (at := disk.find(MARK, start, start + (1 << 20))) >= 0:
                disk[at] ^= 1
                flipped += 1
        disk.flush()
    return flipped
