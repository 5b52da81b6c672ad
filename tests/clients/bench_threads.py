#!/usr/bin/python3
"""4 KiB random reads from one OSD, with one thread and with two shards. The two take turns.

    cargo build --release -p spirula -p cli --bins --example read_load
    bench_threads.py [--spirula BINARY] [--seconds 3] [--reps 10] [--in-flight 256]

The load comes from `examples/read_load` in the binary's folder. Prints a table in Markdown.
"""
import argparse
import contextlib
import os
import re
import statistics
from typing import NamedTuple

from cluster import Cluster, default_binary, run

POOL = 'bench'
THREADS = (1, 2)
CONNECTIONS = 4
WITHOUT_KEYS = [f'auth_{kind}_required=none' for kind in ('cluster', 'service', 'client')]


class Result(NamedTuple):
    rate: float
    client_cpu: float
    osd_cpu: float


def single_osd(binary: str, threads: int) -> Cluster:
    settings = [*WITHOUT_KEYS, 'mon_allow_pool_size_one=true', f'osd_op_num_shards={threads}']
    return Cluster(binary, ['--osds', '1', *(f'--set={setting}' for setting in settings)], fast=False)


def measure(cluster: Cluster, seconds: int, in_flight: int) -> Result:
    program = os.path.join(os.path.dirname(cluster.binary), 'examples', 'read_load')
    numbers = (seconds, CONNECTIONS, in_flight, cluster.pids()['osd.0'])
    done = run([program, cluster.conf, POOL, *map(str, numbers)], timeout=seconds + 60)
    assert done.rc == 0, done
    return Result(*map(float, re.findall(r'([\d.]+) (?:reads/s|µs)', done.text)))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.split('\n')[0])
    parser.add_argument('--spirula', default=default_binary('release'))
    parser.add_argument('--seconds', type=int, default=3)
    parser.add_argument('--reps', type=int, default=10)
    parser.add_argument('--in-flight', type=int, default=256, help='reads on each connection')
    args = parser.parse_args()
    results: dict[int, list[Result]] = {threads: [] for threads in THREADS}
    with contextlib.ExitStack() as stack:
        clusters = {threads: stack.enter_context(single_osd(args.spirula, threads)) for threads in THREADS}
        for cluster in clusters.values():
            cluster.pool(POOL, pgs=32, size=1, min_size=1)
            cluster.wait_clean()
        for rep in range(args.reps):
            for threads in sorted(THREADS, reverse=rep % 2 == 1):
                results[threads].append(measure(clusters[threads], args.seconds, args.in_flight))
    print('| threads | reads per second | lowest | highest | ratio | OSD CPU a read | client CPU a read |')
    print('|---:|---:|---:|---:|---:|---:|---:|')
    alone = statistics.median(result.rate for result in results[1])
    for threads, runs in results.items():
        median = Result(*(statistics.median(column) for column in zip(*runs, strict=True)))
        print(f'| {threads} | {median.rate:,.0f} | {min(runs).rate:,.0f} | {max(runs).rate:,.0f} '
              f'| {median.rate / alone:.2f} | {median.osd_cpu:.1f} µs | {median.client_cpu:.1f} µs |')


if __name__ == '__main__':
    main()
