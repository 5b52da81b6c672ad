#!/usr/bin/python3
"""Starts each cluster that an earlier release has left, and checks that it still has all its data.

    released.py FOLDER [--spirula BINARY] [--power-cuts SECONDS] [--seed N]

FOLDER has the program `released`, and a folder for each release with `cluster.tar.xz` and `manifest.json`.

With --power-cuts (needs root and /dev/fuse), the power first fails twice while the stores are converted. Each round takes
a new copy of the cluster, and other steps of the conversion, until all have been tried or the time is over.
"""
import argparse
import random
import sys
import time
from collections import Counter
from pathlib import Path

import crash_snapshots
from cluster import Cluster, built, default_binary
from crash import Torn

#: A store is converted after fewer syncs and renames than this.
STEPS = 36


def unpack(binary: str, release: Path) -> Cluster:
    cluster = Cluster(binary)
    # It has its settings and ports already.
    cluster.options = []
    Path(cluster.dir).mkdir()
    cluster.run('tar', '-xJf', release / 'cluster.tar.xz', '-C', cluster.dir, '--strip-components=1')
    return cluster


def check(cluster: Cluster, release: Path) -> str:
    """Starts the cluster, checks data and stores, and removes it. Returns what the release's own check says."""
    checker = release.parent / 'released'
    with cluster:
        said = cluster.run(checker, 'check', cluster.conf, release / 'manifest.json', timeout=120).text.strip()
        wrong = crash_snapshots.check_stores(cluster)
        assert not wrong, '\n'.join(wrong)
    return said


def stage(store: Path) -> str:
    """How far the conversion of a store has come."""
    if (store / 'kv.new').exists():
        return 'during'
    with (store / 'kv').open('rb') as kv:
        return 'before' if kv.read(4) == b'redb' else 'after'


def cut_power(cluster: Cluster, steps: list[list[int]], seed: int) -> list[str]:
    """Starts all daemons once for each list, which says after how many steps the power of each one fails. Returns the
    stages at which it did."""
    torn = Torn(cluster, built('examples/spirula-tornfs'), [], seed)
    folder, stages = Path(cluster.folder), []
    try:
        for attempt, steps_of_daemons in enumerate(steps):
            if attempt == 0:
                torn.adopt()
            else:
                torn.mount()
            for (daemon, mount), step in zip(torn.mounts, steps_of_daemons, strict=True):
                print(f'off {step}', file=mount.stdin, flush=True)
                assert mount.stdout.readline() == 'done\n'
                cluster.start(daemon, rc=None, timeout=30)
            cluster.kill_all()
            torn.cut()
            stages += [stage(folder / f'backing.{daemon}' / 'store') for daemon in torn.daemons]
    finally:
        cluster.kill_all()
        torn.unmount()
    for daemon in torn.daemons:
        (folder / f'backing.{daemon}').replace(Path(cluster.dir, daemon))
    return stages


def check_power_cuts(binary: str, release: Path, seconds: float, seed: int) -> None:
    rng, end = random.Random(seed), time.monotonic() + seconds
    untried = rng.sample(range(STEPS), STEPS)
    stages: Counter[str] = Counter()
    # Otherwise nothing would be proven.
    while untried and (time.monotonic() < end or not stages['during']):
        # The monitor, then three OSDs.
        first, untried = [rng.randrange(STEPS), *untried[:3]], untried[3:]
        steps = [first, rng.choices(range(STEPS), k=4)]
        print(f'{release.name}, seed {seed}: the power fails after {steps} steps', flush=True)
        cluster = unpack(binary, release)
        cut_at = cut_power(cluster, steps, rng.randrange(1_000_000))
        stages.update(cut_at[:len(first)])
        print(f'  {", ".join(cut_at)} the conversion: {check(cluster, release)}', flush=True)
    assert stages['during'], 'the power never failed during a conversion'
    assert untried or stages['after'], f'a conversion takes more than {STEPS} steps'


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument('folder', type=Path)
    parser.add_argument('--spirula', default=default_binary())
    parser.add_argument('--power-cuts', type=float, metavar='SECONDS')
    parser.add_argument('--seed', type=int, default=random.randrange(1_000_000))
    args = parser.parse_args()
    releases = sorted(archive.parent for archive in args.folder.glob('*/cluster.tar.xz'))
    if not releases:
        sys.exit(f'{args.folder} has no clusters')
    for release in releases:
        print(release.name, check(unpack(args.spirula, release), release), flush=True)
        if args.power_cuts:
            check_power_cuts(args.spirula, release, args.power_cuts, args.seed)
    return 0


if __name__ == '__main__':
    sys.exit(main())
