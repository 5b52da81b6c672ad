#!/usr/bin/python3
"""One OSD whose metadata and data are not in memory, as on a disk that is far larger than that.

    bench_cold.py [--spirula BINARY...] [--delay-ms 0 2] [--seconds 5] [--reps 3]

The OSD is on a loop device, with the smallest caches, and the device's page cache is emptied ten times a second. With a
delay, nbdkit adds that to each read. Several programs take turns on the same store. Needs root, fio, nbdkit and nbdfuse.
"""
import argparse
import contextlib
import os
import re
import shutil
import statistics
import subprocess
import tempfile
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

from bench_rbd import IMAGE, POOL, fio
from cluster import Cluster, default_binary, run

OBJECTS = 300_000
IN_FLIGHT = 32
OPTIONS = ['--osds', '1', '--set=mon_allow_pool_size_one=true', f'--set=osd_memory_target={128 << 20}']
ROWS = ('4 KiB random reads of objects per second', '512-byte random writes to an image per second',
        'mean latency of one other writer beside the reads, ms')


def ok(*args: str) -> str:
    done = run(list(args))
    assert done.rc == 0, done
    return done.text.strip()


def move_to_file(cluster: Cluster, disk: str) -> None:
    folder = os.path.join(cluster.dir, 'osd.0')
    cluster.stop('osd.0')
    shutil.rmtree(os.path.join(folder, 'store'))
    ok('truncate', '--size=8G', disk)
    ok(cluster.binary, 'store', 'mkfs', '--dir', folder, '--block', disk)
    cluster.start('osd.0')
    with open(cluster.conf, 'a') as conf:
        conf.write('\n[client]\nrbd_cache = false\n')


def fill(cluster: Cluster, disk: str) -> None:
    """Moves the OSD to a file, and writes small objects and an image."""
    move_to_file(cluster, disk)
    for pool in POOL, 'other':
        cluster.pool(pool, pgs=32, size=1, min_size=1, app='rbd')
    cluster.rados('-p', POOL, 'bench', 600, 'write', '-b', 4096, '-t', 64, '--max-objects', OBJECTS, '--no-cleanup',
                  timeout=700)
    cluster.run('rbd', 'create', '--size', '1G', '--thick-provision', '--image-feature', 'layering', IMAGE, timeout=300)
    cluster.stop('osd.0')


@contextlib.contextmanager
def device_for(cluster: Cluster, disk: str, delay_ms: int) -> Iterator[str]:
    """A block device with the contents of the file."""
    with contextlib.ExitStack() as stack:
        if delay_ms:
            mount = stack.enter_context(tempfile.TemporaryDirectory())
            server = ['nbdkit', '--exit-with-parent', '--filter=delay', 'file', disk, f'rdelay={delay_ms}ms']
            disk = os.path.join(mount, 'disk')
            stack.enter_context(subprocess.Popen(['nbdfuse', '-C', '1', disk, '--socket-activation', *server]))
            stack.callback(ok, 'umount', '--lazy', mount)
            cluster.wait('the slow disk', lambda: os.path.exists(disk))
        device = ok('losetup', '--find', '--show', '--direct-io=on', disk)
        stack.callback(ok, 'losetup', '--detach', device)
        yield device


@contextlib.contextmanager
def never_cached(device: str) -> Iterator[None]:
    def evict() -> None:
        with open(device, 'rb') as file:
            while not done.wait(0.1):
                os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)

    done, thread = threading.Event(), threading.Thread(target=evict)
    thread.start()
    try:
        yield
    finally:
        done.set()
        thread.join()


def rados_bench(cluster: Cluster, figure: str, pool: str, *args: object) -> float:
    text = cluster.rados('-p', pool, 'bench', *args, timeout=300).text
    found = re.search(rf'{figure}:\s+([\d.]+)', text)
    assert found, text
    return float(found.group(1))


def measure(cluster: Cluster, seconds: int) -> list[float]:
    def reads() -> float:
        return rados_bench(cluster, 'Average IOPS', POOL, seconds, 'rand', '-t', IN_FLIGHT)

    cluster.start('osd.0')
    try:
        cluster.wait_clean()
        figures = [reads(), fio(cluster, seconds, 'IOPS', 'randwrite', '512', IN_FLIGHT)]
        with ThreadPoolExecutor() as threads:
            threads.submit(reads)
            write = (seconds, 'write', '-b', 4096, '-t', 1, '--no-cleanup')
            return [*figures, 1000 * rados_bench(cluster, r'Average Latency\(s\)', 'other', *write)]
    finally:
        cluster.stop('osd.0')


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.split('\n')[0])
    parser.add_argument('--spirula', nargs='+', default=[default_binary('release')])
    parser.add_argument('--delay-ms', type=int, nargs='+', default=[0, 2])
    parser.add_argument('--seconds', type=int, default=5)
    parser.add_argument('--reps', type=int, default=3)
    args = parser.parse_args()
    programs = [os.path.abspath(program) for program in args.spirula]
    with Cluster(programs[0], OPTIONS, fast=False) as cluster:
        disk, link = os.path.join(cluster.folder, 'disk'), os.path.join(cluster.dir, 'osd.0', 'block')
        fill(cluster, disk)
        for delay_ms in args.delay_ms:
            results: dict[str, list[list[float]]] = {program: [] for program in programs}
            with device_for(cluster, disk, delay_ms) as device, never_cached(device):
                ok('ln', '--symbolic', '--force', device, link)
                for program in programs * args.reps:
                    cluster.binary = program
                    results[program].append(measure(cluster, args.seconds))
            for program, runs in results.items():
                for row, figures in zip(ROWS, zip(*runs, strict=True), strict=True):
                    each = ', '.join(f'{figure:.1f}' for figure in figures)
                    print(f'{program}, {delay_ms} ms: {row}: {statistics.median(figures):.1f} ({each})', flush=True)


if __name__ == '__main__':
    main()
