"""Snapshots for crash.py, so that stores share blocks and give them up while they are killed."""
from __future__ import annotations

import os
import time
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterator

    from cluster import Cluster
    from rados import Ioctx

#: How many snapshots the pool keeps.
KEPT = 3
#: Seconds between two snapshots.
PAUSE = 0.4


def take_for(cluster: Cluster, pool: str, seconds: float) -> None:
    """Takes snapshots of a pool for so long, and removes the oldest ones."""
    end = time.monotonic() + seconds
    while (left := end - time.monotonic()) > 0:
        cluster.ask('osd', 'pool', 'mksnap', pool, f's{time.time_ns()}')
        found = next(p for p in cluster.json('osd', 'pool', 'ls', 'detail') if p['pool_name'] == pool)
        for snap in found['pool_snaps'][:-KEPT]:
            cluster.ask('osd', 'pool', 'rmsnap', pool, snap['name'])
        time.sleep(min(left, PAUSE))


def versions(io: Ioctx, name: str) -> Iterator[tuple[str, bytes]]:
    """The data of an object in each snapshot that has it."""
    import rados
    for snap in list(io.list_snaps()):
        io.set_read(snap.snap_id)
        try:
            yield snap.name, io.read(name, io.stat(name)[0] + 1)
        except rados.ObjectNotFound:
            pass
        finally:
            io.set_read(rados.LIBRADOS_SNAP_HEAD)


def check_stores(cluster: Cluster) -> list[str]:
    """Kills all daemons; returns what `fsck` finds in the OSDs' stores, such as wrong numbers of a block's owners."""
    osds = [name for name in cluster.pids() if name.startswith('osd.')]
    cluster.kill_all()
    results = [cluster.run(cluster.binary, 'store', 'fsck', '--dir', os.path.join(cluster.dir, osd), rc=None) for osd in osds]
    return [str(result) for result in results if result.rc != 0]
