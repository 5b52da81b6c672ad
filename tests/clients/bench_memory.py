#!/usr/bin/python3
"""The OSDs' memory when one of three returns after so many writes that the logs of the others are full.

    bench_memory.py [--spirula BINARY] [--pgs 240] [--objects 330000] [--victim 2]
    bench_memory.py --images [--pgs 32]

With `--images`, `fio` keeps 128 random writes in flight to each of eight images instead. Each OSD is killed in turn, and
snapshots are made while it is away.

The peaks are the kernel's own (`VmHWM`), so they include moments that sampling would miss.
"""
import argparse
import re
import subprocess
import time
from pathlib import Path

from cluster import Cluster, default_binary


def peaks(cluster: Cluster) -> str:
    """The most that each OSD had since the last call, and what it has now."""
    figures = []
    for name, pid in sorted(cluster.pids().items()):
        if name.startswith('osd'):
            status = Path(f'/proc/{pid}/status').read_text()
            peak, now = (int(kib) >> 10 for kib in re.findall(r'Vm(?:HWM|RSS):\s+(\d+)', status))
            # Resets the peak.
            Path(f'/proc/{pid}/clear_refs').write_text('5')
            figures.append(f'{name} {peak} MiB (now {now})')
    return ', '.join(figures)


def with_objects(cluster: Cluster, objects: int, victim: int) -> None:
    cluster.kill(f'osd.{victim}')
    bench = ['bench', 900, 'write', '-b', 4096, '-t', 64, '--max-objects', objects, '--no-cleanup']
    cluster.rados('-p', 'data', *bench, timeout=900)
    # Fills the caches.
    cluster.rados('-p', 'data', 'bench', 20, 'rand', '-t', 64)
    print('while writing and reading:', peaks(cluster), flush=True)
    cluster.start(f'osd.{victim}')
    began = time.monotonic()
    time.sleep(10)
    print('in the first 10 s after its return:', peaks(cluster), flush=True)
    cluster.wait_clean(limit=900)
    print(f'until all PGs are clean, after {time.monotonic() - began:.0f} s:', peaks(cluster))


def with_images(cluster: Cluster) -> None:
    images = [f'image{n}' for n in range(8)]

    def fio(*options: str) -> list[subprocess.Popen[bytes]]:
        command = ['fio', '--name=job', '--ioengine=rbd', '--pool=data', *options]
        env = dict(cluster.env, CEPH_ARGS='--rbd_cache=false')
        return [subprocess.Popen([*command, f'--rbdname={i}'], env=env, stdout=subprocess.DEVNULL) for i in images]

    for image in images:
        cluster.run('rbd', 'create', '--size', '1G', f'data/{image}')
    assert not any([job.wait() for job in fio('--rw=write', '--bs=4M', '--iodepth=2')]), 'fio failed'
    jobs = fio('--rw=randwrite', '--bs=4k', '--iodepth=128', '--time_based', '--runtime=900')
    try:
        time.sleep(8)
        for osd in range(3):
            cluster.kill(f'osd.{osd}')
            time.sleep(4)
            for image in images:
                cluster.run('rbd', 'snap', 'create', f'data/{image}@without{osd}')
            time.sleep(6)
            print(f'while osd.{osd} is away:', peaks(cluster), flush=True)
            cluster.start(f'osd.{osd}')
            time.sleep(8)
            cluster.wait_clean(limit=900)
            print('until all PGs are clean:', peaks(cluster), flush=True)
        assert all(job.poll() is None for job in jobs), 'fio ended early'
    finally:
        for job in jobs:
            job.terminate()
        for job in jobs:
            job.wait()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument('--spirula', default=default_binary('release'))
    parser.add_argument('--pgs', type=int)
    parser.add_argument('--images', action='store_true')
    parser.add_argument('--objects', type=int, default=330_000)
    parser.add_argument('--victim', type=int, default=2)
    args = parser.parse_args()
    with Cluster(args.spirula, ['--osds', '3'], fast=False) as cluster:
        cluster.pool('data', pgs=args.pgs or (32 if args.images else 240))
        cluster.ceph('osd', 'pool', 'set', 'data', 'pg_autoscale_mode', 'off')
        cluster.ceph('osd', 'set', 'noout')
        cluster.wait_clean()
        if args.images:
            with_images(cluster)
        else:
            with_objects(cluster, args.objects, args.victim)


if __name__ == '__main__':
    main()
