#!/usr/bin/python3
"""How much a client notices of other work on an OSD whose metadata is not in memory.

    bench_cold_work.py [--spirula BINARY...] [--delay-ms 5] [--seconds 6] [--reps 3]

The OSD is that of bench_cold.py, with large omaps and an image with snapshots as well. Beside each kind of work, one client
asks for the size of an object that is in memory, every 10 ms. Each run begins with a copy of the same cluster.
A second OSD, whose disk is not slowed down, only receives what is recovered.
"""
import argparse
import json
import multiprocessing
import os
import random
import re
import shutil
import statistics
import time
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor

import rados
from bench_cold import OPTIONS, device_for, fill, never_cached, ok
from bench_rbd import POOL
from cluster import Cluster, default_binary

OMAPS, KEYS, KEYS_OF_WRITE = 64, 20_000, 2000
CLIENTS = 8
# Each snapshot is followed by one write to each object of the image.
IMAGE_OBJECTS, SNAPSHOTS = 8192, 12
OBJECT_KIB = 4096
# Until the manager has new statistics.
STATISTICS_SECONDS = 6


def write_image(cluster: Cluster, *args: str) -> float:
    """Returns the number of writes."""
    text = cluster.run('fio', '--name=image', '--ioengine=rbd', '--pool=snaps', '--rbdname=image', '--bs=4k', '--iodepth=32',
                       *args, timeout=600).text
    found = re.search(r'issued rwts: total=\d+,(\d+)', text)
    assert found, text
    return int(found.group(1))


def fill_more(cluster: Cluster) -> None:
    cluster.start('osd.0')
    cluster.ceph('osd', 'set', 'nosnaptrim')
    for pool in 'snaps', 'omaps':
        cluster.pool(pool, pgs=32, size=1, min_size=1, app='rbd')
    cluster.ceph('osd', 'crush', 'rm-device-class', 'osd.0')
    cluster.ceph('osd', 'crush', 'set-device-class', 'cold', 'osd.0')
    cluster.ceph('osd', 'crush', 'rule', 'create-replicated', 'cold', 'default', 'osd', 'cold')
    for pool in cluster.json('osd', 'pool', 'ls'):
        cluster.ceph('osd', 'pool', 'set', pool, 'crush_rule', 'cold')
        cluster.ceph('osd', 'pool', 'set', pool, 'pg_autoscale_mode', 'off')
    cluster.spirula('add-osd')
    cluster.run('rbd', 'create', '--size', f'{IMAGE_OBJECTS * OBJECT_KIB}K', '--image-feature', 'layering', 'snaps/image')
    for n in range(SNAPSHOTS):
        write_image(cluster, f'--rw=write:{OBJECT_KIB - 4}k', f'--offset={256 * (SNAPSHOTS - n)}k',
                    f'--number_ios={IMAGE_OBJECTS}')
        cluster.run('rbd', 'snap', 'create', f'snaps/image@{n}')
    with rados.Rados(conffile=cluster.conf) as client, client.open_ioctx('omaps') as pool:
        for omap in range(OMAPS):
            for first in range(0, KEYS, KEYS_OF_WRITE):
                keys = tuple(f'{key:08}' for key in range(first, first + KEYS_OF_WRITE))
                with rados.WriteOpCtx() as op:
                    pool.set_omap(op, keys, tuple(os.urandom(100) for _ in keys))
                    pool.operate_write_op(op, str(omap))


def read_omaps(cluster: Cluster, seconds: int, keys: int) -> float:
    def read(until: float) -> int:
        count = 0
        with rados.Rados(conffile=cluster.conf) as client, client.open_ioctx('omaps') as pool:
            while time.time() < until:
                with rados.ReadOpCtx() as op:
                    pairs, _ = pool.get_omap_vals(op, f'{random.randrange(KEYS - 1):08}', '', keys)
                    pool.operate_read_op(op, str(random.randrange(OMAPS)))
                    assert next(pairs, None)
                count += 1
        return count

    with ThreadPoolExecutor(CLIENTS) as threads:
        return sum(threads.map(read, [time.time() + seconds] * CLIENTS))


def sum_of(cluster: Cluster, pool: str, figure: str) -> int:
    return sum(pg['stat_sum'][figure] for pg in cluster.json('pg', 'ls-by-pool', pool)['pg_stats'])


def trim(cluster: Cluster, seconds: int) -> float:
    before = sum_of(cluster, 'snaps', 'num_objects')
    cluster.ceph('osd', 'unset', 'nosnaptrim')
    time.sleep(seconds)
    cluster.ceph('osd', 'set', 'nosnaptrim')
    time.sleep(STATISTICS_SECONDS)
    return before - sum_of(cluster, 'snaps', 'num_objects')


def scrub(cluster: Cluster, seconds: int) -> None:
    cluster.ceph('osd', 'pool', 'deep-scrub', 'snaps')
    time.sleep(seconds)


def recover(cluster: Cluster, seconds: int, pool: str) -> float:
    """Begins to copy the pool to the second OSD."""
    cluster.ceph('osd', 'pool', 'set', pool, 'size', 2)
    cluster.ceph('osd', 'pool', 'set', pool, 'crush_rule', 'replicated_rule')
    time.sleep(seconds)
    cluster.ceph('osd', 'set', 'norecover')
    time.sleep(STATISTICS_SECONDS)
    recovered = sum_of(cluster, pool, 'num_objects_recovered')
    cluster.ceph('osd', 'pool', 'set', pool, 'crush_rule', 'cold')
    cluster.ceph('osd', 'pool', 'set', pool, 'size', 1, '--yes-i-really-mean-it')
    cluster.ceph('osd', 'unset', 'norecover')
    return recovered


def roll_back(cluster: Cluster, seconds: int) -> float:
    """Rolls the objects of the image back to its first snapshot, as `rbd snap rollback` does."""
    image = json.loads(cluster.run('rbd', 'info', '--format=json', 'snaps/image').text)
    names = (f"{image['block_name_prefix']}.{n:016x}" for n in range(IMAGE_OBJECTS))
    snaps = [snap['id'] for snap in json.loads(cluster.run('rbd', 'snap', 'ls', '--format=json', 'snaps/image').text)]
    until = time.time() + seconds
    with rados.Rados(conffile=cluster.conf) as client, client.open_ioctx('snaps') as pool:
        def one(name: str) -> bool:
            if in_time := time.time() < until:
                pool.rollback_self_managed_snap(name, snaps[0])
            return in_time

        pool.set_self_managed_snap_write(snaps)
        with ThreadPoolExecutor(CLIENTS) as threads:
            return sum(threads.map(one, names))


def delete(cluster: Cluster, seconds: int) -> None:
    cluster.remove_pool('snaps')
    time.sleep(seconds)


# Each returns how much it has done, if that can be counted.
WORK: dict[str, Callable[[Cluster, int], float | None]] = {
    'nothing': lambda _, seconds: time.sleep(seconds),
    'reads of one omap key': lambda cluster, seconds: read_omaps(cluster, seconds, 1),
    'reads of 1,000 omap keys': lambda cluster, seconds: read_omaps(cluster, seconds, 1000),
    'first writes after a snapshot':
        lambda cluster, seconds: write_image(cluster, '--rw=randwrite', f'--runtime={seconds}', '--time_based'),
    'trimming of clones': trim,
    'a deep scrub': scrub,
    'recovery of small objects': lambda cluster, seconds: recover(cluster, seconds, POOL),
    'recovery of an image with snapshots': lambda cluster, seconds: recover(cluster, seconds, 'snaps'),
    'recovery of omaps': lambda cluster, seconds: recover(cluster, seconds, 'omaps'),
    'rollbacks': roll_back,
    'deleting a pool': delete,
}


def latencies(conf: str, seconds: int) -> list[float]:
    found = []
    with rados.Rados(conffile=conf) as client, client.open_ioctx('other') as pool:
        pool.write_full('warm', b'')
        until = time.monotonic() + seconds
        while (began := time.monotonic()) < until:
            pool.stat('warm')
            found.append(1000 * (time.monotonic() - began))
            time.sleep(0.01)
    return found


def measure(cluster: Cluster, seconds: int, work: Callable[[Cluster, int], float | None]) -> list[float]:
    """The work done in a second, and the mean and the longest latency of the other client in ms."""
    cluster.start('osd.0')
    cluster.wait_clean()
    with ProcessPoolExecutor(1, multiprocessing.get_context('spawn')) as process:
        other = process.submit(latencies, cluster.conf, seconds)
        done = work(cluster, seconds) or 0
    cluster.kill('osd.0')
    return [done / seconds, statistics.mean(other.result()), max(other.result())]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.split('\n')[0])
    parser.add_argument('--spirula', nargs='+', default=[default_binary('release')])
    parser.add_argument('--delay-ms', type=int, default=5)
    parser.add_argument('--seconds', type=int, default=6)
    parser.add_argument('--reps', type=int, default=3)
    args = parser.parse_args()
    programs = [os.path.abspath(program) for program in args.spirula]
    results: dict[tuple[str, str], list[list[float]]] = {(name, program): [] for name in WORK for program in programs}
    with Cluster(programs[0], OPTIONS, fast=False) as cluster:
        disk, saved = os.path.join(cluster.dir, 'disk'), os.path.join(cluster.folder, 'saved')
        fill(cluster, disk)
        fill_more(cluster)
        cluster.run('rbd', 'snap', 'rm', f'snaps/image@{SNAPSHOTS // 2}')
        cluster.down()
        os.rename(cluster.dir, saved)
        for program in programs * args.reps:
            ok('cp', '--archive', '--sparse=always', saved, cluster.dir)
            os.sync()
            cluster.binary = program
            with device_for(cluster, disk, args.delay_ms) as device, never_cached(device):
                ok('ln', '--symbolic', '--force', device, os.path.join(cluster.dir, 'osd.0', 'block'))
                cluster.up()
                cluster.stop('osd.0')
                for name, work in WORK.items():
                    results[name, program].append(measure(cluster, args.seconds, work))
                cluster.down()
            shutil.rmtree(cluster.dir)
    for (name, program), runs in results.items():
        rate, mean, longest = (statistics.median(figures) for figures in zip(*runs, strict=True))
        each_second = f' ({rate:.0f} a second)' if rate else ''
        print(f'{program}: {name}{each_second}: the other client waits {mean:.1f} ms, at most {longest:.0f} ms')


if __name__ == '__main__':
    main()
