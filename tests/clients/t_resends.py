"""Writes that librados sends again are applied once, even if more are in flight than a PG normally remembers."""
import os
import signal
import subprocess
import sys
from collections.abc import Callable

from cluster import Cluster
from run import Context
from t_cluster import FULL_TRY

TESTS: list[Callable[[Context], None]] = []
APPENDS = 7000
#: Appends when it gets a line, and finally prints the size of its objects.
APPENDER = f'''
import rados, sys
client = rados.Rados(conffile=sys.argv[1], conf={{'objecter_inflight_ops': '{APPENDS}'}})
client.connect()
io = client.open_ioctx('p')
print('connected', flush=True)
input()
for append in [io.aio_append(str(n % 350), b'x') for n in range({APPENDS})]:
    append.wait_for_complete()
print(sum(io.stat(str(n))[0] for n in range(350)))
'''


def test(f: Callable[[Context], None]) -> Callable[[Context], None]:
    f.own_cluster = True  # type: ignore[attr-defined]
    TESTS.append(f)
    return f


@test
def thousands_of_appends_are_not_doubled_when_their_primary_dies(t: Context) -> None:
    # The length of a PG's log if its OSDs have 100 PGs.
    with Cluster(t.binary, ['--set', 'osd_max_pg_log_entries=3000'], fast=False) as c:
        c.pool('p', pgs=1)
        where = c.json('osd', 'map', 'p', 'any')
        primary, _, slow = (f'osd.{osd}' for osd in where['acting'])
        command = [sys.executable, '-c', APPENDER, c.conf]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as appender:
            try:
                assert appender.stdin and appender.stdout and appender.stdout.readline() == 'connected\n'
                frozen = c.pids()[slow]
                os.kill(frozen, signal.SIGSTOP)
                print(file=appender.stdin, flush=True)
                c.wait('the appends to be logged', lambda: logged(c, where['pgid']) >= APPENDS)
                appender.send_signal(signal.SIGSTOP)
                c.kill(primary)
                os.kill(frozen, signal.SIGCONT)
                # This trims the log before the appends are sent again.
                c.rados('-p', 'p', 'put', 'other', '-', data=b'x')
                appender.send_signal(signal.SIGCONT)
                assert appender.communicate(timeout=120)[0] == f'{APPENDS}\n'
            finally:
                appender.kill()


@test
def nor_are_those_of_a_client_that_waits_while_a_full_pool_is_emptied(t: Context) -> None:
    import rados
    short = ['--set', 'osd_max_pg_log_entries=250', '--set', 'osd_pg_log_dups_tracked=100']
    others = [str(n) for n in range(1000)]
    with Cluster(t.binary, short) as c:
        c.pool('p', pgs=1)
        c.ceph('osd', 'set', 'nodown')
        where = c.json('osd', 'map', 'p', 'any')
        primary, _, slow = (f'osd.{osd}' for osd in where['acting'])
        with rados.Rados(conffile=str(c.conf)) as client, client.open_ioctx('p') as io:
            for write in [io.aio_write_full(name, b'x') for name in ['stays', *others]]:
                write.wait_for_complete()
            frozen = c.pids()[slow]
            os.kill(frozen, signal.SIGSTOP)
            append = io.aio_append('a', b'x')
            c.wait('the append to be logged', lambda: logged(c, where['pgid']) > len(others) + 1)
            c.ceph('osd', 'pool', 'set-quota', 'p', 'max_objects', '1')
            c.wait('the pool to be full', lambda: 'POOL_FULL' in c.json('health')['checks'])
            client.wait_for_latest_osdmap()
            c.ceph('osd', 'unset', 'nodown')
            c.kill(primary)
            os.kill(frozen, signal.SIGCONT)
            for name in others:
                with rados.WriteOpCtx() as removal:
                    removal.remove()
                    io.operate_write_op(removal, name, flags=FULL_TRY)
            assert not append.is_complete()
            c.ceph('osd', 'pool', 'set-quota', 'p', 'max_objects', '0')
            c.wait('the append to be answered', append.is_complete)
            assert io.read('a') == b'x', io.read('a')


def logged(c: Cluster, pgid: str) -> int:
    return int(c.json('pg', pgid, 'query')['info']['last_update'].split("'")[1])
