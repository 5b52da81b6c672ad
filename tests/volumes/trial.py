"""Shared parts of the tests in this folder: the command line, a cluster with a pool for images, and the exit code."""
from __future__ import annotations

import argparse
import hashlib
import signal
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

import packages

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / 'clients'))
from cluster import Clients, Cluster, default_binary  # noqa: E402

POOL = 'volumes'
MIB = 1 << 20
#: Debian packages that must be installed, each with a file that exists then.
INSTALLED = {
    'ceph-common': '/usr/bin/rbd',
    'e2fsprogs': '/usr/sbin/mke2fs',
    'python3-rados': '/usr/share/doc/python3-rados',
    'python3-rbd': '/usr/share/doc/python3-rbd',
}


def provide() -> None:
    """Installs missing packages; raises `Missing` with the reason if that fails."""
    packages.install(INSTALLED)
    packages.qemu()
    packages.kernel()


class Trial:
    """A cluster, its images, and a folder for the test's files."""

    def __init__(self, clients: Clients, folder: Path, binary: str) -> None:
        self.clients, self.folder, self.binary, self.started = clients, folder, binary, time.time()

    def rbd(self, *args: object) -> str:
        return self.clients.run('rbd', '-p', POOL, *args).text

    def librbd_md5(self, image: str, size: int | None = None) -> str:
        """The checksum of an image or of its first `size` bytes, read by librbd."""
        import rados
        import rbd
        md5 = hashlib.md5()
        with rados.Rados(conffile=self.clients.conf) as cluster, cluster.open_ioctx(POOL) as io:
            with rbd.Image(io, image, read_only=True) as opened:
                end = size or opened.size()
                for start in range(0, end, 4 * MIB):
                    md5.update(opened.read(start, min(4 * MIB, end - start)))
        return md5.hexdigest()

    def say(self, text: str) -> None:
        print(f'{time.time() - self.started:5.1f} s  {text}', flush=True)


def main(about: str, test: Callable[[Trial], None]) -> int:
    parser = argparse.ArgumentParser(description=about, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument('--spirula', default=default_binary(), help='the program under test')
    parser.add_argument('--conf', help='the ceph.conf of a running cluster to use instead')
    given = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit('terminated'))
    started = time.time()
    try:
        provide()
        with ExitStack() as stack:
            clients = Clients(given.conf) if given.conf else stack.enter_context(Cluster(given.spirula))
            stack.callback(clients.asker.close)
            stack.callback(clients.remove_pool, POOL)
            clients.pool(POOL, app='rbd')
            clients.run('rbd', 'pool', 'init', POOL)
            folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix='spirula-volumes-')))
            test(Trial(clients, folder, given.spirula))
    except packages.Missing as why:
        print(f'skipped: {why}')
        return 0
    print(f'passed in {time.time() - started:.0f} s')
    return 0
