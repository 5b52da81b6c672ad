#!/usr/bin/python3
"""Tests mirroring of images between two clusters with Debian's unmodified `rbd-mirror`.

    mirror.py [--spirula BINARY] [--beside-ceph] [--conf CEPH.CONF CEPH.CONF]

Two images, one with journal-based and one with snapshot-based mirroring, are copied and follow later changes. They are
demoted and promoted in both directions, and promoted by force while the source is still in use. Both clusters are created
with `spirula up`. With --beside-ceph, the first one is real Ceph, and the commands of docs/MIGRATING.md are tested as
well. With --conf, two running clusters are used; if both are real Ceph, this verifies the test itself.
"""
from __future__ import annotations

import argparse
import errno
import hashlib
import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack, suppress
from typing import Any

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), '..', 'clients'))

from bench import RealCeph
from cluster import ROOT, Clients, Cluster, default_binary

STARTED = time.monotonic()
POOL = 'mirrored'
#: rbd-mirror checks every 30 s for images with a changed role, and for clusters that it could not reach.
OFTEN = ['--rbd-mirror-image-state-check-interval', '3', '--rbd-mirror-pool-replayers-refresh-interval', '3']
IMAGES = {f'{POOL}/by-journal': 'journal', f'{POOL}/by-snapshot': 'snapshot'}
PAGE = os.path.join(ROOT, 'docs', 'MIGRATING.md')


class Site:
    """A cluster with its own `rbd-mirror`, which copies images to it."""

    def __init__(self, name: str, clients: Clients, folder: str) -> None:
        self.name, self.clients, self.folder = name, clients, folder
        self.daemon: subprocess.Popen[bytes] | None = None

    def rbd(self, *args: str, rc: int | None = 0, data: bytes | None = None) -> str:
        return self.clients.run('rbd', *args, rc=rc, data=data).text

    def told(self, *args: str) -> Any:  # noqa: ANN401  JSON
        return json.loads(self.rbd(*args, '--format', 'json'))

    def start(self) -> None:
        log = os.path.join(self.folder, f'rbd-mirror.{self.name}.log')
        # In the foreground, so that its pid is known. The clusters may use different authentication.
        args = ['rbd-mirror', '-f', '-n', 'client.admin', '--auth-client-required', 'cephx,none',
                '--log-file', log, '--debug-rbd-mirror', '5', *OFTEN]
        self.daemon = subprocess.Popen(args, env=self.clients.env, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)

    def stop(self) -> None:
        if self.daemon:
            self.daemon.terminate()
            try:
                self.daemon.wait(30)
            except subprocess.TimeoutExpired:
                self.daemon.kill()
                self.daemon.wait()
            self.daemon = None

    def status(self, image: str) -> dict[str, Any]:
        """The mirroring status; empty if there is no such image."""
        done = self.clients.run('rbd', 'mirror', 'image', 'status', image, '--format', 'json', rc=None)
        return {'state': '', 'description': done.errors} if done.rc else json.loads(done.out)

    def wait_state(self, image: str, state: str, description: str = '') -> None:
        def reached() -> bool:
            now = self.status(image)
            return now['state'] == state and description in now['description']
        wait(f'{image} to be {state} {description} in {self.name}', reached, lambda: self.status(image))

    def write(self, image: str) -> None:
        """Writes to several places of the image."""
        self.rbd('bench', '--io-type', 'write', '--io-pattern', 'rand', '--io-size', '16K', '--io-total', '1M', image)
        if IMAGES.get(image) == 'snapshot':
            self.rbd('mirror', 'image', 'snapshot', image)

    def digest(self, image: str) -> str:
        """A checksum of the image; empty if there is none."""
        done = self.clients.run('rbd', 'export', '--no-progress', image, '-', rc=None)
        return '' if done.rc else hashlib.sha256(done.out).hexdigest()


def wait(what: str, holds: Callable[[], bool], last: Callable[[], object], limit: float = 120) -> None:
    give_up = time.monotonic() + limit
    while not holds():
        if time.monotonic() > give_up:
            raise AssertionError(f'waited {limit} s in vain for {what}; last: {last()}')
        time.sleep(0.5)


def step(text: str) -> None:
    print(f'{time.monotonic() - STARTED:6.0f} s  {text}', flush=True)


def wait_alike(source: Site, copy: Site, image: str) -> None:
    wanted = source.digest(image)
    assert wanted
    wait(f'{image} to be alike in {copy.name}', lambda: copy.digest(image) == wanted, lambda: copy.status(image))


def connect(a: Site, b: Site) -> None:
    for site in (a, b):
        site.clients.ceph('osd', 'pool', 'create', POOL, '8')
        site.rbd('pool', 'init', POOL)
        site.rbd('mirror', 'pool', 'enable', POOL, 'image', '--site-name', site.name)
    token = a.rbd('mirror', 'pool', 'peer', 'bootstrap', 'create', POOL)
    b.rbd('mirror', 'pool', 'peer', 'bootstrap', 'import', POOL, '-', data=token.encode())
    for site, other in ((a, b), (b, a)):
        (peer,) = site.told('mirror', 'pool', 'info', POOL)['peers']
        assert (peer['site_name'], peer['direction']) == (other.name, 'rx-tx'), peer
        site.start()


def wait_services(site: Site) -> None:
    """Checks that the manager, and through it `rbd`, knows the daemon."""
    def healthy() -> bool:
        pool = site.told('mirror', 'pool', 'status', POOL, '--verbose')
        return pool['summary']['health'] == 'OK' and [d['health'] for d in pool['daemons']] == ['OK']
    wait(f'health in {site.name}', healthy, lambda: site.rbd('mirror', 'pool', 'status', POOL, '--verbose'))
    assert 'rbd-mirror: 1 daemon active (1 hosts)' in site.clients.ceph('-s').text


def move(image: str, source: Site, target: Site) -> None:
    """A planned failover, which loses no write."""
    source.rbd('mirror', 'image', 'demote', image)
    target.wait_state(image, 'up+unknown')
    target.rbd('mirror', 'image', 'promote', image)
    target.write(image)
    source.wait_state(image, 'up+replaying')
    wait_alike(target, source, image)


def play(a: Site, b: Site) -> None:
    connect(a, b)
    for image, mode in IMAGES.items():
        features = ['--image-feature', 'exclusive-lock,journaling'] if mode == 'journal' else []
        a.rbd('create', '--size', '16M', *features, image)
        if mode == 'journal':
            a.write(image)
        a.rbd('mirror', 'image', 'enable', image, mode)
        a.write(image)
    for image in IMAGES:
        b.wait_state(image, 'up+replaying')
        wait_alike(a, b, image)
    step('both images were copied')
    for site in (a, b):
        wait_services(site)
    step('both daemons are shown as healthy')
    for image in IMAGES:
        a.rbd('resize', '--size', '24M', image)
        a.rbd('snap', 'create', f'{image}@kept')
        a.write(image)
        wait_alike(a, b, image)
        assert [s['name'] for s in b.told('snap', 'ls', image)] == ['kept']
        b.rbd('resize', '--size', '32M', image, rc=errno.EROFS)
    step('writes, a new size and a snapshot followed')
    for image in IMAGES:
        move(image, a, b)
        move(image, b, a)
    step('both images moved to the other cluster and back')
    for image in IMAGES:
        b.rbd('mirror', 'image', 'promote', '--force', image)
        b.write(image)
        a.rbd('mirror', 'image', 'demote', image)
        a.wait_state(image, 'up+error', 'split-brain')
        a.rbd('mirror', 'image', 'resync', image)
        wait_alike(b, a, image)
    step('after a forced promotion, the former sources were copied anew')
    for image in IMAGES:
        b.rbd('mirror', 'image', 'disable', image)
        wait(f'{image} to be gone in {a.name}', lambda i=image: not a.digest(i), lambda: a.rbd('ls', POOL))
        assert b.digest(image)
    step('without mirroring, only the last source has the images')
    for site in (a, b):
        site.stop()
        # The manager tells the monitors a moment later, but long before the daemon's reports would be overdue.
        site.clients.wait(f'the daemon that has ended to be gone from the status of {site.name}',
                          lambda s=site: 'rbd-mirror' not in s.clients.ceph('-s').text, 15)
        (peer,) = site.told('mirror', 'pool', 'info', POOL)['peers']
        site.rbd('mirror', 'pool', 'peer', 'remove', POOL, peer['uuid'])
        site.rbd('mirror', 'pool', 'disable', POOL)
    step('mirroring ended')


def manual(old: Site, new: Site) -> None:
    """Runs the commands of docs/MIGRATING.md, with the steps in between."""
    with open(PAGE) as f:
        parts = f.read().split('<!-- ')[1:]
    blocks = {part.split(' -->')[0]: part.split('```')[1].removeprefix('sh') for part in parts}
    conf = f'OLD={old.clients.conf}\nNEW={new.clients.conf}\n'

    def run(name: str) -> None:
        # Replace the paths on the page, which are those of a machine with a single Ceph cluster.
        lines = [line for line in blocks[name].splitlines() if not line.startswith(('OLD=', 'NEW='))]
        done = subprocess.run(['bash', '-e'], input=conf + '\n'.join(lines), cwd=old.folder, text=True,
                              env=dict(os.environ, CEPH_ARGS=''), capture_output=True, timeout=120)
        assert done.returncode == 0, f'{name}: {done.stdout}{done.stderr}'

    old.clients.ceph('osd', 'pool', 'create', 'vms', '8')
    old.rbd('pool', 'init', 'vms')
    old.rbd('create', '--size', '16M', 'vms/disk')
    run('connect')
    try:
        run('daemons')
        old.write('vms/disk')
        wanted = old.digest('vms/disk')
        run('copy')
        new.wait_state('vms/disk', 'up+replaying', 'local_snapshot_timestamp')
        run('demote')
        new.wait_state('vms/disk', 'up+unknown')
        run('promote')
        assert new.digest('vms/disk') == wanted
        run('finish')
        assert old.digest('vms/disk') == new.digest('vms/disk') == wanted
    finally:
        for name in ('old', 'new'):
            end(os.path.join(old.folder, f'mirror-{name}.pid'))


def end(pid_file: str) -> None:
    """Stops the daemon with this pid file, if it is running. That needs its clusters."""
    with suppress(OSError, ValueError):
        with open(pid_file) as f:
            pid = int(f.read())
        for sent in (signal.SIGTERM, signal.SIGKILL):
            give_up = time.monotonic() + 30
            with open(f'/proc/{pid}/cmdline') as f:
                if not f.read().startswith('rbd-mirror'):
                    return
            os.kill(pid, sent)
            while os.path.exists(f'/proc/{pid}') and time.monotonic() < give_up:
                time.sleep(0.2)


def cluster(kind: str, binary: str, folder: str) -> Cluster | RealCeph:
    # With keys, like most Ceph clusters.
    return RealCeph(folder, auth='cephx') if kind == 'Ceph' else Cluster(binary)


def main() -> int:
    ap = argparse.ArgumentParser(description=(__doc__ or '').split('\n')[0])
    ap.add_argument('--spirula', type=os.path.abspath, default=default_binary())
    ap.add_argument('--beside-ceph', action='store_true')
    ap.add_argument('--conf', nargs=2, type=os.path.abspath)
    a = ap.parse_args()
    # Run the clean-up when the process is terminated.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    missing = [program for program in ('rbd', 'rbd-mirror') if not shutil.which(program)]
    missing += RealCeph.missing() if a.beside_ceph else []
    if missing:
        print(f"skipped: {', '.join(missing)} not installed")
        return 0
    with ExitStack() as stack:
        folder = stack.enter_context(tempfile.TemporaryDirectory(prefix='spirula-mirror-', ignore_cleanup_errors=True))
        sites = []
        for i, (name, kind) in enumerate((('here', 'Ceph' if a.beside_ceph else 'Spirula'), ('there', 'Spirula'))):
            if a.conf:
                made = Clients(a.conf[i])
                stack.callback(made.remove_pool, POOL)
            else:
                made = stack.enter_context(cluster(kind, a.spirula, os.path.join(folder, name)))
            sites.append(Site(name, made, folder))
            stack.callback(sites[-1].stop)
        play(*sites)
        if a.beside_ceph:
            manual(*sites)
            step('the commands of docs/MIGRATING.md worked as written')
    return 0


if __name__ == '__main__':
    sys.exit(main())
