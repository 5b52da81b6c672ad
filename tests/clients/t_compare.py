"""Random requests get the answers that were recorded from Ceph 16.2.15 (compare.py)."""
import json

import compare
from differential.session import Session

TESTS = []


def test(f):
    f.own_cluster = True
    TESTS.append(f)
    return f


def replay(t, kind):
    with compare.spirula(t.binary) as cluster:
        session = Session(cluster)
        for seed, expected in json.loads(compare.recorded(kind).read_text()).items():
            found = compare.digest(compare.play(kind, session, int(seed)))
            assert found == expected, f'`tests/clients/compare.py {kind} --seed {seed} --seeds 1` shows the difference'


@test
def random_operations_on_objects_with_snapshots(t):
    replay(t, 'objects')


@test
def random_commands(t):
    replay(t, 'commands')
