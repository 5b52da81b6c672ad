"""Snapshots for crash.py, so that stores share blocks and give them up while they are killed."""
from __future__ import annotations

import ctypes
import os
import time
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from capi import IoCtx
    from cluster import Cluster
    from rados import Ioctx, Snap

#: How many snapshots the pool keeps.
KEPT = 3
#: Seconds between two snapshots.
PAUSE = 0.4


def names(cluster: Cluster, pool: str) -> list[str]:
    """The snapshots of a pool, oldest first."""
    found = next(p for p in cluster.json('osd', 'pool', 'ls', 'detail') if p['pool_name'] == pool)
    return [snap['name'] for snap in found['pool_snaps']]


def take_for(cluster: Cluster, pool: str, seconds: float) -> list[str]:
    """Takes snapshots of a pool for so long, and removes the oldest ones. Returns those that it must have now."""
    end, kept = time.monotonic() + seconds, names(cluster, pool)
    while (left := end - time.monotonic()) > 0:
        kept.append(f's{time.monotonic_ns()}')
        cluster.ask('osd', 'pool', 'mksnap', pool, kept[-1])
        while len(kept) > KEPT:
            cluster.ask('osd', 'pool', 'rmsnap', pool, kept.pop(0))
        time.sleep(min(left, PAUSE))
    return kept


def began(snap: Snap) -> int:
    """When a snapshot was asked for, by the monotonic clock, which all processes share."""
    return int(snap.name[1:])


def newest_known(io: IoCtx) -> int:
    """The id of the newest snapshot in a client's own map, or 0. This asks nobody."""
    import capi
    ids = (ctypes.c_uint64 * 64)()
    count = capi.L.rados_ioctx_snap_list(io.h, ids, len(ids))
    assert count >= 0, count
    return max(ids[:count], default=0)


def read(io: Ioctx, snap: Snap, name: str, limit: int) -> bytes | None:
    """The data of an object in a snapshot; none if that does not have it."""
    import rados
    io.set_read(snap.snap_id)
    try:
        return io.read(name, limit)
    except rados.ObjectNotFound:
        return None
    finally:
        io.set_read(rados.LIBRADOS_SNAP_HEAD)


def check_stores(cluster: Cluster) -> list[str]:
    """Kills all daemons; returns what `fsck` finds in the OSDs' stores, such as wrong numbers of a block's owners."""
    osds = [name for name in cluster.pids() if name.startswith('osd.')]
    cluster.kill_all()
    results = [cluster.run(cluster.binary, 'store', 'fsck', '--dir', os.path.join(cluster.dir, osd), rc=None) for osd in osds]
    return [str(result) for result in results if result.rc != 0]
