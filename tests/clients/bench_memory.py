#!/usr/bin/python3
"""The OSDs' memory when one of three returns after so many writes that the logs of the others are full.

    bench_memory.py [--spirula BINARY] [--pgs 240] [--objects 330000] [--victim 2]

The peaks are the kernel's own (`VmHWM`), so they include moments that sampling would miss.
"""
import argparse
import re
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


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument('--spirula', default=default_binary('release'))
    parser.add_argument('--pgs', type=int, default=240)
    parser.add_argument('--objects', type=int, default=330_000)
    parser.add_argument('--victim', type=int, default=2)
    args = parser.parse_args()
    with Cluster(args.spirula, ['--osds', '3'], fast=False) as cluster:
        cluster.pool('data', pgs=args.pgs)
        cluster.ceph('osd', 'pool', 'set', 'data', 'pg_autoscale_mode', 'off')
        cluster.ceph('osd', 'set', 'noout')
        cluster.wait_clean()
        cluster.kill(f'osd.{args.victim}')
        bench = ['bench', 900, 'write', '-b', 4096, '-t', 64, '--max-objects', args.objects, '--no-cleanup']
        cluster.rados('-p', 'data', *bench, timeout=900)
        print('while writing:', peaks(cluster), flush=True)
        cluster.start(f'osd.{args.victim}')
        began = time.monotonic()
        time.sleep(10)
        print('in the first 10 s after its return:', peaks(cluster), flush=True)
        cluster.wait_clean(limit=900)
        print(f'until all PGs are clean, after {time.monotonic() - began:.0f} s:', peaks(cluster))


if __name__ == '__main__':
    main()
