"""Benchmarks of images for bench.py: unmodified `fio --ioengine=rbd` and `rbd bench`, without librbd's cache."""
from __future__ import annotations

import itertools
import json
import re
import statistics
import time
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from cluster import Clients

POOL, IMAGE = 'images', 'images/i'
SIZE_MIB = 1024


class Row(NamedTuple):
    name: str
    unit: str
    #: The required ratio to real Ceph's result, as a minimum or maximum; or a maximum value.
    least: float | None = None
    most: float | None = None
    below: float | None = None

    @property
    def target(self) -> str:
        if self.below is not None:
            return f'≤ {self.below:g} {self.unit}'
        return f'≥ {self.least:g} ×' if self.least is not None else f'≤ {self.most:g} ×'

    def is_met(self, real: float | None, ours: float) -> bool | None:
        if self.below is not None:
            return ours <= self.below
        if not real:
            return None
        return ours >= self.least * real if self.least is not None else ours <= (self.most or 0) * real


#: fio's pattern, block size and I/O depth.
FIO = {
    Row('image, fio: 4 KiB random write, 16 in flight', 'IOPS', least=4): ('randwrite', '4k', 16),
    Row('image, fio: 4 KiB random write, one in flight: mean latency', 'ms', most=0.6): ('randwrite', '4k', 1),
    Row('image, fio: 4 KiB random read, 16 in flight', 'IOPS', least=2): ('randread', '4k', 16),
    Row('image, fio: 1 MiB sequential write', 'MiB/s', least=1.5): ('write', '1m', 16),
}
#: Pattern, block size and total size for `rbd bench`.
BENCH = {
    Row('image, rbd bench: 4 KiB random write, 16 in flight', 'IOPS', least=4): ('rand', '4K', '32M'),
    Row('image, rbd bench: 1 MiB sequential write', 'MiB/s', least=1.5): ('seq', '1M', '512M'),
}
REMOVAL = Row('removing a sparse image of 100 GiB with an object map', 's', below=2)
ROWS = (*FIO, *BENCH, REMOVAL)


def fio(cluster: Clients, seconds: int, unit: str, pattern: str, block: str, depth: int) -> float:
    done = cluster.run(
        'fio', '--name=x', '--ioengine=rbd', '--clientname=admin', '--pool=' + POOL, '--rbdname=i', f'--rw={pattern}', f'--bs={block}',
        f'--iodepth={depth}', '--time_based', f'--runtime={seconds}', '--output-format=json', timeout=seconds * 6 + 60)
    job = json.loads(done.text[done.text.index('{'):])['jobs'][0]['read' if 'read' in pattern else 'write']
    return float({'IOPS': job['iops'], 'ms': job['lat_ns']['mean'] / 1e6, 'MiB/s': job['bw_bytes'] / (1 << 20)}[unit])


def rbd_bench(cluster: Clients, pattern: str, size: str, total: str) -> float:
    done = cluster.run('rbd', 'bench', '--io-type', 'write', '--io-pattern', pattern, '--io-size', size, '--io-total', total, '--io-threads',
                       16, IMAGE, timeout=600)
    found = re.search(r'ops/sec: ([\d.]+)', done.text)
    assert found, f'rbd bench did not print ops/sec: {done}'
    # 1 MiB each, where the result is in MiB/s.
    return float(found.group(1))


def removal(cluster: Clients) -> float:
    cluster.run('rbd', 'create', '--size', '100G', POOL + '/sparse')
    started = time.monotonic()
    cluster.run('rbd', 'rm', POOL + '/sparse', timeout=600)
    return time.monotonic() - started


def prepare(cluster: Clients) -> None:
    """Creates the image, and fills it."""
    with open(cluster.conf, 'a') as conf:
        conf.write('\n[client]\nrbd_cache = false\n')
    cluster.pool(POOL, pgs=32, app='rbd')
    cluster.wait_clean()
    cluster.run('rbd', 'create', '--size', SIZE_MIB, IMAGE)
    cluster.run('rbd', 'bench', '--io-type', 'write', '--io-size', '4M', '--io-total', f'{SIZE_MIB}M', IMAGE, timeout=600)


def run_once(cluster: Clients, row: Row, seconds: int) -> float:
    if row in FIO:
        return fio(cluster, seconds, row.unit, *FIO[row])
    return rbd_bench(cluster, *BENCH[row]) if row in BENCH else removal(cluster)


def measure(sides: dict[str, Clients], seconds: int, reps: int) -> dict[str, dict[str, float]]:
    """The medians of each side. The sides take turns in each row, since a machine's speed can change within a minute."""
    for cluster in sides.values():
        prepare(cluster)
    found: dict[str, dict[str, list[float]]] = {label: {row.name: [] for row in ROWS} for label in sides}
    for row, rep in itertools.product(ROWS, range(reps)):
        for label in sorted(sides, reverse=rep % 2 == 0):
            value = run_once(sides[label], row, seconds)
            found[label][row.name].append(value)
            print(f'{label:5} {rep + 1}  {row.name}: {value:.2f} {row.unit}', flush=True)
    return {label: {name: statistics.median(values) for name, values in rows.items()} for label, rows in found.items()}
