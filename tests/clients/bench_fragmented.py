#!/usr/bin/python3
"""Sequential reads and deep scrubs of images whose blocks are scattered over the disk by small writes.

    bench_fragmented.py [--spirula BINARY...] [--delay-ms 0 1] [--size-mib 256] [--seconds 3] [--reps 3]

One OSD is on a loop device whose page cache is emptied ten times a second. With a delay, nbdkit adds that to each read.
A deep scrub defragments, so each run gets a copy of the same store, and measures everything twice. Several programs take
turns. Needs root, fio, nbdkit and nbdfuse.
"""
import argparse
import itertools
import json
import os
import statistics
import time

from bench import cpu_of
from bench_cold import device_for, move_to_file, never_cached, ok
from cluster import Clients, Cluster, default_binary

OPTIONS = ['--osds', '1', '--set=mon_allow_pool_size_one=true']
#: Each image has a pool of its own. Whether it is filled first, and the percentage of its blocks that then get small writes.
IMAGES = {'untouched': (True, 0), 'tenth': (True, 10), 'all': (True, 100), 'thin': (False, 50), 'snapshot': (True, 10)}
#: Block size and requests in flight: a backup, and a guest's readahead.
READS = (('4m', 2), ('128k', 1))

Figures = dict[str, float]


def fio(cluster: Clients, pool: str, *options: str) -> dict[str, dict[str, float]]:
    image = ('--ioengine=rbd', '--clientname=admin', f'--pool={pool}', '--rbdname=image')
    text = cluster.run('fio', '--name=x', *image, '--output-format=json', *options, timeout=900).text
    return json.loads(text[text.index('{'):])['jobs'][0]


def fill(cluster: Clients, size_mib: int) -> None:
    for pool, (is_filled, percent) in IMAGES.items():
        cluster.pool(pool, pgs=1, size=1, min_size=1, app='rbd')
        cluster.run('rbd', 'create', '--size', f'{size_mib}M', '--image-feature', 'layering', f'{pool}/image')
        if is_filled:
            fio(cluster, pool, '--rw=write', '--bs=4m', '--iodepth=2')
        if pool == 'snapshot':
            cluster.run('rbd', 'snap', 'create', f'{pool}/image@full')
        if percent:
            fio(cluster, pool, '--rw=randwrite', '--bs=4k', '--iodepth=32', f'--io_size={size_mib * percent // 100}m')


def deep_scrub(cluster: Clients, pool: str) -> float:
    """How many seconds it takes, up to its report."""
    def stamp() -> str:
        return cluster.json('pg', 'ls-by-pool', pool)['pg_stats'][0]['last_deep_scrub_stamp']

    old, start = stamp(), time.monotonic()
    cluster.ceph('osd', 'pool', 'deep-scrub', pool)
    cluster.wait('the deep scrub', lambda: stamp() != old, limit=3600, poll=0.1)
    return time.monotonic() - start


def measure(cluster: Clients, seconds: int) -> Figures:
    figures = {}
    for pool, when in itertools.product(IMAGES, ('before', 'after')):
        for size, depth in READS:
            cpu = cpu_of(cluster)
            options = (f'--bs={size}', f'--iodepth={depth}', '--time_based', f'--runtime={seconds}')
            read = fio(cluster, pool, '--rw=read', *options)['read']
            figures[f'{pool}, {when}: reads of {size}, MiB/s'] = read['bw_bytes'] / (1 << 20)
            cpu_ms = (cpu_of(cluster) - cpu) * 1e3
            figures[f'{pool}, {when}: reads of {size}, ms of CPU time a MiB'] = cpu_ms / (read['io_bytes'] >> 20)
        figures[f'{pool}, {when}: deep scrub, s'] = deep_scrub(cluster, pool)
    return figures


def measure_on_copy(cluster: Cluster, disk: str, delay_ms: int, seconds: int) -> Figures:
    copy = f'{disk}.copy'
    ok('cp', '--sparse=always', disk, copy)
    ok('sync', copy)
    with device_for(cluster, copy, delay_ms) as device, never_cached(device):
        ok('ln', '--symbolic', '--force', device, os.path.join(cluster.dir, 'osd.0', 'block'))
        cluster.start('osd.0')
        try:
            cluster.wait_clean()
            return measure(cluster, seconds)
        finally:
            cluster.stop('osd.0')


def main() -> None:
    parser = argparse.ArgumentParser(description='Reads and deep scrubs of fragmented images.')
    parser.add_argument('--spirula', nargs='+', default=[default_binary('release')])
    parser.add_argument('--delay-ms', type=int, nargs='+', default=[0, 1])
    parser.add_argument('--size-mib', type=int, default=256)
    parser.add_argument('--seconds', type=int, default=3)
    parser.add_argument('--reps', type=int, default=3)
    args = parser.parse_args()
    programs = [os.path.abspath(program) for program in args.spirula]
    with Cluster(programs[0], OPTIONS, fast=False) as cluster:
        disk = os.path.join(cluster.folder, 'disk')
        move_to_file(cluster, disk)
        fill(cluster, args.size_mib)
        cluster.stop('osd.0')
        for delay_ms in args.delay_ms:
            results: dict[str, list[Figures]] = {program: [] for program in programs}
            for program in programs * args.reps:
                cluster.binary = program
                results[program].append(measure_on_copy(cluster, disk, delay_ms, args.seconds))
            for row in results[programs[0]][0]:
                medians = (statistics.median(run[row] for run in runs) for runs in results.values())
                print(f'{delay_ms} ms, {row}:', ', '.join(f'{median:.1f}' for median in medians), flush=True)


if __name__ == '__main__':
    main()
