#!/usr/bin/python3
"""Writes to an image in a compressed pool, and how long another client waits beside them.

    bench_compression.py [--spirula BINARY...] [--algorithms zlib zstd] [--sizes-kib 4096 128] [--seconds 5] [--reps 3]

The other client reads and writes 4 KiB in a pool without compression, one request at a time. Each program has a cluster of its
own, and they take turns. Needs python3-rbd.
"""
import argparse
import contextlib
import itertools
import os
import statistics
import time
from collections import deque
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

import rados
import rbd
from cluster import Cluster, default_binary
from t_compression import MIB, text

IMAGE_BYTES = 256 * MIB
IN_FLIGHT = 16
SMALL_OBJECTS = 8


def write(cluster: Cluster, data: bytes, until: float) -> float:
    """Writes the image from front to back, again and again; returns MiB/s."""
    with rados.Rados(conffile=cluster.conf, conf={'rbd_cache': 'false', 'rbd_io_scheduler': 'none'}) as client, \
            client.open_ioctx('packed') as pool, rbd.Image(pool, 'i') as image:
        start, written = time.monotonic(), 0
        in_flight: deque[rbd.Completion] = deque()
        while in_flight or time.monotonic() < until:
            while len(in_flight) < IN_FLIGHT and time.monotonic() < until:
                in_flight.append(image.aio_write(data, written % IMAGE_BYTES, lambda _: None))
                written += len(data)
            in_flight[0].wait_for_complete_and_cb()
            assert in_flight.popleft().get_return_value() >= 0
        return written / MIB / (time.monotonic() - start)


def latencies_ms(request: Callable[[int], object], until: float) -> list[float]:
    times: list[float] = []
    while (start := time.monotonic()) < until:
        request(len(times) % SMALL_OBJECTS)
        times.append((time.monotonic() - start) * 1000)
        time.sleep(0.01)
    return times


def measure(cluster: Cluster, data: bytes, seconds: int) -> dict[str, float]:
    with rados.Rados(conffile=cluster.conf) as client, client.open_ioctx('plain') as pool, ThreadPoolExecutor() as threads:
        for n in range(SMALL_OBJECTS):
            pool.write_full(f'r{n}', data[:4096])
        until = time.monotonic() + seconds
        others = {'read': threads.submit(latencies_ms, lambda n: pool.read(f'r{n}'), until),
                  'write': threads.submit(latencies_ms, lambda n: pool.write(f'w{n}', data[:4096]), until)}
        figures = {'MiB/s': write(cluster, data, until)}
        for name, times in others.items():
            figures |= {f'ms {name} mean': statistics.mean(times.result()), f'ms {name} worst': max(times.result())}
        return figures


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.split('\n')[0])
    parser.add_argument('--spirula', nargs='+', default=[default_binary('release')])
    parser.add_argument('--algorithms', nargs='+', default=['zlib', 'zstd', 'snappy'])
    parser.add_argument('--sizes-kib', nargs='+', type=int, default=[4096, 128])
    parser.add_argument('--seconds', type=int, default=5)
    parser.add_argument('--reps', type=int, default=3)
    args = parser.parse_args()
    with contextlib.ExitStack() as stack:
        clusters = [stack.enter_context(Cluster(os.path.abspath(program), fast=False)) for program in args.spirula]
        for cluster in clusters:
            cluster.pool('plain', pgs=16, app='rados')
            cluster.pool('packed', pgs=16, app='rbd')
            cluster.ceph('osd', 'pool', 'set', 'packed', 'compression_mode', 'force')
            cluster.run('rbd', 'create', '--size', f'{IMAGE_BYTES // MIB}M', 'packed/i')
        for algorithm, kib in itertools.product(args.algorithms, args.sizes_kib):
            for cluster in clusters:
                cluster.ceph('osd', 'pool', 'set', 'packed', 'compression_algorithm', algorithm)
            data = text(kib * 1024 // 64, 3)
            rounds = [[measure(cluster, data, args.seconds) for cluster in clusters] for _ in range(args.reps)]
            for cluster, *runs in zip(clusters, *rounds, strict=True):
                medians = ', '.join(f'{statistics.median(run[row] for run in runs):.1f} {row}' for row in runs[0])
                print(f'{cluster.binary}: {algorithm}, {kib} KiB: {medians}', flush=True)


if __name__ == '__main__':
    main()
