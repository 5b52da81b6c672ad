#!/usr/bin/python3
"""Sends the same random requests to real Ceph and to Spirula, and shows where their answers first differ.

    compare.py objects|commands [--spirula BINARY] [--seed N] [--seeds N] [--record]

Starts both clusters, which needs Debian's ceph-mon, ceph-mgr and ceph-osd. `--record` saves a digest of Ceph's answers
for each seed, which `t_compare.py` checks without Ceph. Record again whenever the requests change.
"""
from __future__ import annotations

import argparse
import contextlib
import hashlib
import json
import random
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from bench import RealCeph
from cluster import Cluster, default_binary
from differential import commands, objects
from differential.session import Session

KINDS = {'objects': objects.play, 'commands': commands.play}
CEPH_SETTINGS = {
    'paxos_propose_interval': '0.001', 'paxos_min_wait': '0.001',
    # Ceph computes a wrong digest for an empty write beyond an object's end, and reads then hang.
    'osd_skip_data_digest': 'true',
}
Steps = list[tuple[str, Any]]


def recorded(kind: str) -> Path:
    return Path(__file__).parent / 'differential' / f'{kind}.json'


def spirula(binary: str) -> Cluster:
    settings = ['mon_allow_pool_delete=true', 'osd_pool_default_pg_autoscale_mode=off']
    return Cluster(binary, [f'--set={setting}' for setting in settings], fast=False)


def play(kind: str, session: Session, seed: int) -> Steps:
    return list(KINDS[kind](session, random.Random(seed)))


def digest(steps: Steps) -> str:
    return hashlib.sha256(json.dumps(steps, sort_keys=True, default=bytes.hex).encode()).hexdigest()[:16]


def differences(ceph: object, ours: object, path: str = '') -> Iterator[str]:
    if isinstance(ceph, dict) and isinstance(ours, dict):
        for key in ceph | ours:
            yield from differences(ceph.get(key), ours.get(key), f'{path}/{key}')
    elif ceph != ours:
        yield f'Ceph    {path}: {ceph}\nSpirula {path}: {ours}'


def show_first_difference(ceph: Steps, ours: Steps) -> None:
    for (request, expected), (_, found) in zip(ceph, ours, strict=True):
        print(' ', request)
        if found != expected:
            print(*differences(expected, found), sep='\n', flush=True)
            return


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.split('\n')[0])
    parser.add_argument('kind', choices=KINDS)
    parser.add_argument('--spirula', default=default_binary())
    parser.add_argument('--seed', type=int, default=1)
    parser.add_argument('--seeds', type=int, default=20)
    parser.add_argument('--record', action='store_true')
    args = parser.parse_args()
    if missing := RealCeph.missing():
        sys.exit(f'not installed: {", ".join(missing)}')
    digests, failed = {}, 0
    with contextlib.ExitStack() as stack:
        real = stack.enter_context(RealCeph(stack.enter_context(tempfile.TemporaryDirectory()), auth='cephx'))
        for setting in CEPH_SETTINGS.items():
            real.ceph('config', 'set', 'global', *setting)
        sessions = [Session(real), Session(stack.enter_context(spirula(args.spirula)))]
        for seed in range(args.seed, args.seed + args.seeds):
            ceph, ours = (play(args.kind, session, seed) for session in sessions)
            digests[seed] = digest(ceph)
            if ours != ceph:
                print(f'seed {seed}:')
                show_first_difference(ceph, ours)
                failed += 1
    if args.record:
        recorded(args.kind).write_text(json.dumps(digests, indent=0) + '\n')
    print(f'{args.seeds - failed} passed, {failed} failed')
    sys.exit(failed > 0)


if __name__ == '__main__':
    main()
