"""An RBD image as a mounted ext4, without kernel modules for RBD or NBD.

    ext4 → loop device → a file that `qemu-storage-daemon` exports through FUSE → librbd

Each fsync passes through all of them; `flushes` counts those that reach librbd, which caches other writes. So unflushed
data is lost with the daemon, as it is when the host of a virtual machine dies.
"""
from __future__ import annotations

import ctypes
import json
import os
import subprocess
import time
from pathlib import Path
from typing import TYPE_CHECKING

import packages

if TYPE_CHECKING:
    from cluster import Cluster

LIBRARIES = 'usr/lib/x86_64-linux-gnu'
#: From <sched.h>; `os.unshare` is new in Python 3.12.
CLONE_NEWNS = 0x20000
#: librbd keeps unflushed writes in its cache as long as there is enough memory.
CACHE = ('rbd_cache_policy = writeback', 'rbd_cache_max_dirty_age = 60', 'rbd_cache_writethrough_until_flush = false')
#: Seconds. A dead client's exclusive lock expires after 30, and the OSDs may have to come back first.
ATTACH_MAX = 120


def run(*args: str | Path, timeout: float = 60) -> str:
    done = subprocess.run([str(a) for a in args], capture_output=True, text=True, timeout=timeout)
    if done.returncode:
        raise RuntimeError('`{}` ended with {}: {}'.format(' '.join(map(str, args)), done.returncode, done.stderr.strip()))
    return done.stdout


def isolate() -> None:
    """Gives this process and its children their own mounts, which no other process can keep busy."""
    libc = ctypes.CDLL(None, use_errno=True)
    if libc.unshare(CLONE_NEWNS):
        raise OSError(ctypes.get_errno(), 'cannot make a mount namespace')
    run('mount', '--make-rprivate', '/')


class Volume:
    """An image of a cluster, and its mount point while it is attached."""

    def __init__(self, cluster: Cluster, pool: str, image: str, folder: Path, barrier: bool = True) -> None:
        self.cluster, self.pool, self.image, self.barrier = cluster, pool, image, barrier
        self.file, self.path, self.conf = folder / f'{image}.img', folder / image, folder / f'{image}.conf'
        self.log = folder / f'{image}.log'
        self.daemon: subprocess.Popen[bytes] | None = None
        self.path.mkdir()
        self.file.touch()
        self.conf.write_text('\n'.join([
            Path(cluster.conf).read_text(), '[client]', f'admin_socket = {cluster.dir}/run/{image}.asok', *CACHE, '']))

    def create(self, size: str) -> None:
        """Creates the image with an ext4 file system, and attaches it."""
        self.cluster.run('rbd', 'create', '--size', size, f'{self.pool}/{self.image}')
        self.export()
        run('mkfs.ext4', '-q', '-E', 'nodiscard', self.file, timeout=ATTACH_MAX)
        self.mount()

    def attach(self) -> None:
        self.export()
        self.mount()

    def export(self) -> None:
        node = f'driver=rbd,node-name=image,pool={self.pool},image={self.image},conf={self.conf}'
        export = f'type=fuse,id=export,node-name=image,mountpoint={self.file},writable=on'
        root = packages.qemu()
        env = dict(os.environ, LD_LIBRARY_PATH=str(root / LIBRARIES), QEMU_MODULE_DIR=str(root / LIBRARIES / 'qemu'))
        with self.log.open('ab') as log:
            # In its own session, so that Ctrl-C ends the test, which can then unmount.
            self.daemon = subprocess.Popen(
                [root / 'usr/bin/qemu-storage-daemon', '--blockdev', node, '--export', export],
                stdout=log, stderr=log, env=env, start_new_session=True)
        give_up = time.monotonic() + ATTACH_MAX
        while not self.file.stat().st_size:
            if self.daemon.poll() is not None or time.monotonic() > give_up:
                raise RuntimeError(f'{self.image} is not exported: {self.log.read_text()[-500:]}')
            time.sleep(0.02)

    def mount(self) -> None:
        # `loop` creates a loop device that is removed when unmounting.
        run('mount', '-t', 'ext4', '-o', f'loop,barrier={self.barrier:d}', self.file, self.path, timeout=ATTACH_MAX)

    def detach(self) -> None:
        """Unmounts everything. After `kill`, the file system can no longer write to the image."""
        give_up = time.monotonic() + ATTACH_MAX
        while self.path.is_mount():
            try:
                run('umount', self.path, timeout=ATTACH_MAX)
            except RuntimeError:
                # A killed server's asynchronous I/O can keep files open after the process is gone.
                if time.monotonic() > give_up:
                    raise
                time.sleep(0.1)
        if self.daemon:
            self.daemon.terminate()
            self.daemon.wait(ATTACH_MAX)
            self.daemon = None
        if run('findmnt', '--noheadings', '--output', 'TARGET', '--list').splitlines().count(str(self.file)):
            run('umount', self.file)

    def kill(self) -> None:
        """Kills the daemon, as the death of its host would. All unflushed data is lost."""
        if self.daemon:
            self.daemon.kill()
            self.daemon.wait()

    def check(self) -> None:
        """Checks the unmounted file system."""
        self.export()
        run('e2fsck', '-f', '-n', self.file, timeout=ATTACH_MAX)
        self.detach()

    def owner(self) -> str:
        """The address of the client that holds the exclusive lock."""
        lockers = json.loads(self.cluster.run('rbd', 'lock', 'ls', '--format', 'json', f'{self.pool}/{self.image}').out)
        return lockers[0]['address']

    def flushes(self) -> int:
        """The number of flushes that librbd has received."""
        counters = json.loads(self.cluster.asok(self.image, {'prefix': 'perf dump'}))
        return next(c['flush'] for name, c in counters.items() if name.startswith('librbd-'))

    def prove_flushes(self) -> None:
        """Fails unless each fsync on the file system reaches librbd."""
        before, syncs = self.flushes(), 10
        with (self.path / 'flush').open('wb', buffering=0) as f:
            for _ in range(syncs):
                f.write(b'x')
                os.fsync(f.fileno())
        reached = self.flushes() - before
        assert reached >= syncs, f'{syncs} fsyncs on ext4, and only {reached} flushes of the image'
