#!/usr/bin/python3
"""Eight librbd clients use images, snapshots and clones while daemons die, PGs move and disks are replaced.

    busy_images.py [--spirula BINARY] [--seconds 60] [--seed N] [--damage]

All that they read must match a model, and no request may fail. At the end, a deep scrub compares the copies, and `fsck`
checks each store. With --damage, bits flip on one disk; all must be well after a repair.
After a failure, the cluster and the list of each client's requests are kept.
"""
from __future__ import annotations

import argparse
import contextlib
import multiprocessing
import random
import shutil
import tempfile
import time
from multiprocessing.pool import AsyncResult
from pathlib import Path

import busy_image
import crash
import crash_snapshots
from busy_faults import MONS, OSDS, Faults
from cluster import Cluster, default_binary

POOL, CLIENTS = crash.POOL, 8
#: With logs this short, an OSD that was away for seconds may need a backfill.
SHORT_LOGS = ['--set', 'osd_min_pg_log_entries=200', '--set', 'osd_max_pg_log_entries=200']


def client(conf: str, folder: Path, number: int, seed: int) -> busy_image.Totals:
    with (folder / f'client{number}.log').open('w', buffering=1) as log, contextlib.redirect_stdout(log):
        return busy_image.run(conf, POOL, number, seed, (folder / 'over').exists)


def play(cluster: Cluster, seconds: float, seed: int, damages: bool) -> None:
    folder, faults = Path(cluster.folder), Faults(cluster, POOL, seed, damages)
    with multiprocessing.get_context('spawn').Pool(CLIENTS) as processes:
        clients: list[AsyncResult[busy_image.Totals]] = [
            processes.apply_async(client, (cluster.conf, folder, n, seed * CLIENTS + n)) for n in range(CLIENTS)]
        end = time.monotonic() + seconds
        # A client that ends early has failed.
        while time.monotonic() < end and not any(c.ready() for c in clients):
            faults.next()
        (folder / 'over').touch()
        totals = [c.get(timeout=120) for c in clients]
    assert all(t.requests for t in totals), totals
    print(f'{sum(t.requests for t in totals)} requests, the slowest took {max(t.slowest_secs for t in totals):.1f} s')


def wait_settled(cluster: Cluster) -> None:
    def is_settled() -> bool:
        pool = next(p for p in cluster.json('osd', 'pool', 'ls', 'detail') if p['pool_name'] == POOL)
        is_resized = pool['pg_num'] == pool['pg_num_target'] == pool['pg_placement_num']
        return is_resized and set(cluster.pg_states()) <= {'active+clean', 'active+clean+inconsistent'}

    cluster.wait('the end of recovery, splits and merges', is_settled, 300)


def check(cluster: Cluster, is_damaged: bool) -> None:
    wait_settled(cluster)
    wrong = crash.check_copies(cluster)
    if is_damaged:
        print(cluster.ceph('log', 'last', 10_000, 'error').text.count('crc32c is'), 'checksum errors were logged')
        cluster.ask('osd', 'pool', 'repair', POOL)
        cluster.wait_clean()
        wrong = [line for line in crash.check_copies(cluster) if 'num_objects_repaired' not in line]
    wrong += [f'{log.name} has a panic' for log in Path(cluster.dir, 'log').iterdir() if b'panicked' in log.read_bytes()]
    wrong += crash_snapshots.check_stores(cluster)
    assert not wrong, '\n'.join(wrong)


def run(binary: str, seconds: float, seed: int, damages: bool) -> None:
    folder = tempfile.mkdtemp(prefix='spirula-busy-')
    print(f'seed {seed} in {folder}', flush=True)
    with Cluster(binary, ['--osds', OSDS, '--mons', len(MONS), *SHORT_LOGS], folder) as cluster:
        cluster.pool(POOL, app='rbd')
        cluster.ask('osd', 'pool', 'set', POOL, 'pg_autoscale_mode', 'off')
        cluster.ask('osd', 'set-require-min-compat-client', 'mimic')
        play(cluster, seconds, seed, damages)
        check(cluster, damages)
    shutil.rmtree(folder)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.split('\n')[0])
    parser.add_argument('--spirula', default=default_binary())
    parser.add_argument('--seconds', type=float, default=60)
    parser.add_argument('--seed', type=int, default=random.randrange(1 << 20))
    parser.add_argument('--damage', action='store_true')
    args = parser.parse_args()
    run(args.spirula, args.seconds, args.seed, args.damage)


if __name__ == '__main__':
    main()
