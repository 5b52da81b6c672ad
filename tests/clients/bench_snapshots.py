#!/usr/bin/python3
"""An image with many snapshots: small writes and reads, and a deep scrub.

    bench_snapshots.py [--spirula BINARY...] [--snapshots 100] [--size-mib 64] [--seconds 5] [--reps 3]

Between two snapshots, each object of the image gets about 50 random writes of 4 KiB. Each program has a cluster of its own,
and they take turns. Needs fio and python3-rbd.
"""
import argparse
import contextlib
import os
import random
import statistics
import time
from collections.abc import Callable
from pathlib import Path

import rados
import rbd
from bench import cpu_of
from bench_rbd import IMAGE, POOL, fio
from cluster import Cluster, default_binary

BLOCK = 4096
OBJECT_MIB = 4
WRITES_PER_OBJECT = 50
IN_FLIGHT = 16

Figures = dict[str, float]


def fill(cluster: Cluster, size_mib: int, snapshots: int) -> None:
    with open(cluster.conf, 'a') as conf:
        conf.write('\n[client]\nrbd_cache = false\n')
    cluster.pool(POOL, pgs=16, app='rbd')
    cluster.run('rbd', 'create', '--size', f'{size_mib}M', '--thick-provision', IMAGE, timeout=300)
    dice = random.Random(1)
    with rados.Rados(conffile=cluster.conf) as client, client.open_ioctx(POOL) as pool, rbd.Image(pool, 'i') as image:
        for n in range(snapshots):
            image.create_snap(str(n))
            for _ in range(size_mib // OBJECT_MIB):
                offsets = (dice.randrange(0, size_mib << 20, BLOCK) for _ in range(WRITES_PER_OBJECT))
                for write in [image.aio_write(dice.randbytes(BLOCK), offset, lambda _: None) for offset in offsets]:
                    write.wait_for_complete_and_cb()
                    assert write.get_return_value() >= 0


def used(cluster: Cluster) -> tuple[float, ...]:
    """CPU seconds, and bytes read from and written to the disk, of all OSDs so far."""
    files = (Path(f'/proc/{pid}/io') for name, pid in cluster.pids().items() if name.startswith('osd'))
    counters = [dict(line.split(': ') for line in file.read_text().splitlines()) for file in files]
    return cpu_of(cluster), *(sum(int(osd[name]) for osd in counters) for name in ('read_bytes', 'write_bytes'))


def with_cost(cluster: Cluster, work: Callable[[], float]) -> tuple[float, ...]:
    before, result = used(cluster), work()
    return result, *(now - then for now, then in zip(used(cluster), before, strict=True))


def load(cluster: Cluster, seconds: int) -> Figures:
    figures = {}
    for pattern in 'randwrite', 'randread':
        rate, cpu, _, written = with_cost(cluster, lambda rw=pattern: fio(cluster, seconds, 'IOPS', rw, '4k', IN_FLIGHT))
        figures[f'{pattern}, per second'] = rate
        figures[f'{pattern}, µs of CPU time each'] = cpu * 1e6 / (rate * seconds)
        figures[f'{pattern}, KiB written for each'] = written / 1024 / (rate * seconds)
    return figures


def deep_scrub(cluster: Cluster) -> Figures:
    def stamps() -> set[tuple[str, str]]:
        return {(pg['pgid'], pg['last_deep_scrub_stamp']) for pg in cluster.json('pg', 'ls-by-pool', POOL)['pg_stats']}

    def scrub() -> float:
        old, start = stamps(), time.monotonic()
        cluster.ceph('osd', 'pool', 'deep-scrub', POOL)
        cluster.wait('the deep scrubs', lambda: not old & stamps(), limit=3600, poll=1)
        return time.monotonic() - start

    seconds, cpu, read, _ = with_cost(cluster, scrub)
    cluster.wait_clean()
    return {'deep scrub, s': seconds, 'deep scrub, s of CPU time': cpu, 'deep scrub, MiB read': read / (1 << 20)}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.split('\n')[0])
    parser.add_argument('--spirula', nargs='+', default=[default_binary('release')])
    parser.add_argument('--snapshots', type=int, default=100)
    parser.add_argument('--size-mib', type=int, default=64)
    parser.add_argument('--seconds', type=int, default=5)
    parser.add_argument('--reps', type=int, default=3)
    args = parser.parse_args()
    with contextlib.ExitStack() as stack:
        clusters = [stack.enter_context(Cluster(os.path.abspath(program), fast=False)) for program in args.spirula]
        results: dict[Cluster, list[Figures]] = {}
        for cluster in clusters:
            fill(cluster, args.size_mib, args.snapshots)
            results[cluster] = [deep_scrub(cluster)]
        for rep in range(args.reps):
            for cluster in clusters:
                # So that every repetition begins with objects that share all their blocks.
                cluster.run('rbd', 'snap', 'create', '--no-progress', f'{IMAGE}@rep-{rep}')
                results[cluster].append(load(cluster, args.seconds))
        for cluster, runs in results.items():
            for row in dict.fromkeys(row for run in runs for row in run):
                figures = [run[row] for run in runs if row in run]
                each = ', '.join(f'{figure:.1f}' for figure in figures)
                print(f'{cluster.binary}: {row}: {statistics.median(figures):.1f} ({each})', flush=True)


if __name__ == '__main__':
    main()
