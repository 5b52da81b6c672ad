"""The commands of the manual, as they are written."""
from __future__ import annotations

import json
import os
import re
import subprocess
import tempfile
import time
from typing import TYPE_CHECKING

from cluster import ROOT, run

if TYPE_CHECKING:
    from run import Context

TESTS = []


def test(f):
    f.own_cluster = True
    TESTS.append(f)
    return f


def blocks(page: str, mark: str = 'tried') -> list[str]:
    """The shell commands of a page that are marked `tried`, block by block."""
    with open(os.path.join(ROOT, page)) as f:
        return re.findall(rf'<!-- {mark} -->\n```sh\n(.*?)```', f.read(), re.DOTALL)


def wait_clean(env: dict[str, str]) -> None:
    """What the next commands ask about may depend on what the last ones have begun, such as a split."""
    states = ['none yet']
    for _ in range(120):
        status = run(['ceph', 'status', '-f', 'json'], timeout=30, env=env)
        assert status.rc == 0, status
        pgs = json.loads(status.text)['pgmap']['pgs_by_state']
        states = [pg['state_name'] for pg in pgs]
        if set(states) <= {'active+clean'}:
            return
        time.sleep(0.5)
    raise AssertionError(f'the PGs are {states}')


@test
def the_daily_work_as_the_manual_tells_it(t: Context) -> None:
    with tempfile.TemporaryDirectory() as folder:
        os.symlink(os.path.abspath(t.binary), os.path.join(folder, 'spirula'))
        env = dict(os.environ, PATH=folder + ':' + os.environ['PATH'], CEPH_CONF=folder + '/spirula-data/ceph.conf')
        try:
            for block in blocks('docs/OPERATING.md'):
                done = run(['bash', '-exc', f'cd {folder}\n{block}'], timeout=200, env=env)
                assert done.rc == 0, done
                wait_clean(env)
            health = run(['ceph', 'health'], timeout=30, env=env)
            assert health.rc == 0 and 'HEALTH_ERR' not in health.text, health
        finally:
            subprocess.run([t.binary, 'down', '--dir', folder + '/spirula-data'], capture_output=True, check=False)


@test
def an_incomplete_pg_goes_on_as_the_manual_tells_it(t: Context) -> None:
    with tempfile.TemporaryDirectory() as folder:
        os.symlink(os.path.abspath(t.binary), os.path.join(folder, 'spirula'))
        env = dict(os.environ, PATH=folder + ':' + os.environ['PATH'], CEPH_CONF=folder + '/spirula-data/ceph.conf')

        def sh(commands: str) -> str:
            done = run(['bash', '-ec', f'cd {folder}\n{commands}'], timeout=200, env=env)
            assert done.rc == 0, done
            return done.text

        def wait_for(state: str) -> dict[str, list[int]]:
            for _ in range(200):
                pg = json.loads(sh('ceph pg ls -f json'))['pg_stats'][0]
                if state in pg['state'].split('+'):
                    return pg
                time.sleep(0.2)
            raise AssertionError(f'the PG is {pg["state"]}, not {state}')

        try:
            # The only complete copy is lost while another one is made.
            sh("""spirula up --osds 2 --set osd_recovery_sleep=0.3 --set osd_min_pg_log_entries=10 \\
                      --set osd_max_pg_log_entries=20 --set osd_pg_log_trim_min=1 --set mon_allow_pool_size_one=true
                  ceph osd pool create data 1
                  ceph osd pool set data size 1 --yes-i-really-mean-it
                  ceph osd pool application enable data rados""")
            old = wait_for('clean')['acting'][0]
            sh(f"""for i in $(seq 60); do echo rados -p data put o$i /etc/hostname; done | bash
                   ceph osd out {old}""")
            pg = wait_for('backfilling')
            sh(f'spirula stop osd.{old}')
            wait_for('down')
            [block] = blocks('docs/OPERATING.md', 'tried on an incomplete PG')
            block = block.replace('2.5', pg['pgid']).replace('lost 3', f'lost {old}')
            lost, rest = block.replace('accept_copy 1', f'accept_copy {1 - old}').split('\n', 1)
            refused = run(['ceph', 'tell', pg['pgid'], 'accept_copy'], timeout=30, env=env)
            assert refused.rc != 0 and 'is not incomplete' in refused.errors, refused
            sh(lost)
            wait_for('incomplete')
            advice = sh('spirula explain')
            assert f'ceph tell {pg["pgid"]} accept_copy' in advice, advice
            said = sh('exec 2>&1\n' + rest)
            assert f'osd.{1 - old} has about' in said and 'goes on with the copy' in said, said
            wait_for('active')
            sh(f'ceph pg {pg["pgid"]} mark_unfound_lost delete')
            wait_for('clean')
            sh('rados -p data put new /etc/hostname && rados -p data get new -')
        finally:
            subprocess.run([t.binary, 'down', '--dir', folder + '/spirula-data'], capture_output=True, check=False)
