#!/usr/bin/python3
"""How long other clients wait while the snapshots of fragmented objects are trimmed, and while their pool is deleted.

    bench_trim.py [--spirula BINARY] [--objects 256] [--snapshots 16]

One OSD gets objects of 4 MiB in random writes of 4 KiB, and 30 more writes for each object after each snapshot. All snapshots
but the last are then removed at once. Meanwhile a client asks for the size of an object in another pool every 2 ms.
"""
import argparse
import json
import random
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

import rados
from cluster import Cluster, default_binary

BLOCK = 4096
BLOCKS = 1024
WRITES_PER_OBJECT = 30
IN_FLIGHT = 256
#: PGs report their state with a delay.
SECONDS_MIN = 6
OPTIONS = ['osd_pool_default_size=1', 'mon_allow_pool_size_one=true', 'mon_allow_pool_delete=true']


def write_shuffled(pool: rados.Ioctx, places: list[tuple[int, int]]) -> None:
    """`places` has the numbers of objects and of their blocks."""
    random.shuffle(places)
    data = random.randbytes(BLOCK)
    for first in range(0, len(places), IN_FLIGHT):
        for write in [pool.aio_write(str(name), data, block * BLOCK) for name, block in places[first:first + IN_FLIGHT]]:
            write.wait_for_complete()
            assert write.get_return_value() == 0


def measure(name: str, other: rados.Ioctx, work: Callable[[], None]) -> None:
    waits = []
    with ThreadPoolExecutor() as threads:
        working = threads.submit(work)
        while not working.done():
            began = time.monotonic()
            other.stat('probe')
            waits.append(time.monotonic() - began)
            time.sleep(0.002)
        working.result()
    slow = sum(wait > 0.05 for wait in waits)
    print(f'{name}: longest wait {max(waits) * 1000:.0f} ms, {slow} of {len(waits)} above 50 ms', flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument('--spirula', default=default_binary('release'))
    parser.add_argument('--objects', type=int, default=256)
    parser.add_argument('--snapshots', type=int, default=16)
    args = parser.parse_args()
    options = ['--osds', '1', *(word for option in OPTIONS for word in ('--set', option))]
    with Cluster(args.spirula, options, fast=False) as cluster, rados.Rados(conffile=str(cluster.conf)) as client:
        for name in ('data', 'other'):
            cluster.pool(name, size=1, min_size=1)

        def ask(**command: str) -> bytes:
            result, output, message = client.mon_command(json.dumps(command), b'')
            assert result == 0, message
            return bytes(output)

        def trim() -> None:
            ask(prefix='osd unset', key='nosnaptrim')
            time.sleep(SECONDS_MIN)
            while b'snaptrim' in ask(prefix='pg stat'):
                time.sleep(1)

        def delete() -> None:
            client.delete_pool('data')
            time.sleep(SECONDS_MIN)

        with client.open_ioctx('data') as pool, client.open_ioctx('other') as other:
            objects = range(args.objects)
            write_shuffled(pool, [(name, block) for name in objects for block in range(BLOCKS)])
            for snapshot in range(args.snapshots):
                pool.create_snap(str(snapshot))
                write_shuffled(pool, [(name, random.randrange(BLOCKS)) for name in list(objects) * WRITES_PER_OBJECT])
            other.write_full('probe', b'x')
            ask(prefix='osd set', key='nosnaptrim')
            for snapshot in range(args.snapshots - 1):
                pool.remove_snap(str(snapshot))
            measure('idle', other, lambda: time.sleep(SECONDS_MIN))
            measure('trimming', other, trim)
            measure('deleting', other, delete)


if __name__ == '__main__':
    main()
