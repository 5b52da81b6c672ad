"""The disk's own speed, for bench.py: about what a cluster with all copies on it can reach with large writes."""
from __future__ import annotations

import json
import tempfile

from cluster import run

COPIES = 3
ROW = 'the disk alone: synced sequential writes, a third'


def write_limit(folder: str) -> float:
    """MiB/s for each of three writers, which overwrite 1 MiB at a time past the page cache, and sync after every 16."""
    with tempfile.TemporaryDirectory(dir=folder) as files:
        fio = ['fio', '--name=disk', f'--directory={files}', f'--numjobs={COPIES}', '--size=1g', '--rw=write', '--bs=1m',
               '--direct=1', '--fdatasync=16', '--group_reporting', '--output-format=json']
        # Blocks that were never written are slower on some disks.
        run(fio, timeout=600)
        done = run(fio, timeout=600)
    assert done.rc == 0, done
    return float(json.loads(done.text[done.text.index('{'):])['jobs'][0]['write']['bw_bytes'] / (1 << 20) / COPIES)
