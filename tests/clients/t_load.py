"""Heavy load never blocks the cluster: the short parts of `load.py` and `busy_images.py`."""
import os
import signal
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

from cluster import Cluster, alone
from load import KIB, MIB, OURS, Scenario, cluster, crowd, paused, play, writers
from load_clients import Group
from run import Context

TESTS: list[Callable[[Context], None]] = []


def bears(t: Context, scenario: Scenario, seconds: float) -> None:
    with cluster(OURS, t.binary) as c:
        wrong = play(c, scenario, seconds).wrong
        assert not wrong, '\n'.join(wrong)


def test(f: Callable[[Context], None]) -> Callable[[Context], None]:
    f.own_cluster = True  # type: ignore[attr-defined]
    TESTS.append(alone(f))
    return f


@test
def six_writers_with_deep_queues_leave_room_for_a_small_write(t: Context) -> None:
    bears(t, writers(Group(6, 4 * MIB, 32)), 3)


@test
def writes_go_on_when_a_replica_stood_still(t: Context) -> None:
    bears(t, writers(Group(4, MIB, 16), Group(4, 4 * KIB, 16), fault=paused), 3)


@test
def busy_clients_are_served_beside_many_idle_ones(t: Context) -> None:
    bears(t, crowd(busy=20, idle=200), 2)


@test
def busy_images_keep_their_data_while_daemons_die_and_pgs_move(t: Context) -> None:
    script = Path(__file__).with_name('busy_images.py')
    subprocess.run([sys.executable, script, '--spirula', t.binary, '--seconds', '15', '--seed', '1'], check=True)


@test
def a_repair_ends_soon_beside_busy_clients_and_the_deep_scrub_of_a_pool(t: Context) -> None:
    with Cluster(t.binary) as c:
        def pgs(pool: str) -> list[dict]:
            return c.json('pg', 'ls-by-pool', pool)['pg_stats']

        def scrubbing() -> list[str]:
            return [pg['pgid'] for pg in pgs('busy') if 'scrubbing' in pg['state']]

        c.pool('damaged', pgs=1)
        c.pool('busy', pgs=16)
        c.wait_clean()
        c.rados('-p', 'damaged', 'bench', 60, 'write', '-b', 4096, '--max-objects', 3000, '--no-cleanup')
        before = pgs('damaged')[0]
        bench = ['rados', '-p', 'busy', 'bench', '120', 'write', '-b', '4096', '--no-cleanup']
        with subprocess.Popen(bench, env=c.env, stdout=subprocess.DEVNULL) as load:
            try:
                c.wait('the load', lambda: sum(pg['stat_sum']['num_objects'] for pg in pgs('busy')) > 10_000)
                c.ceph('osd', 'pool', 'deep-scrub', 'busy')
                c.ceph('pg', 'repair', before['pgid'])
                started = c.wait('deep scrubs', scrubbing)
                # One for each primary, and the next one if it has just begun.
                assert len(started) <= 6, started
                stamp = 'last_deep_scrub_stamp'
                c.wait('the repair', lambda: pgs('damaged')[0][stamp] != before[stamp], 45)
                assert load.poll() is None
            finally:
                load.terminate()


def in_flight(c: Cluster, osd: str) -> int:
    return int(c.json('tell', osd, 'dump_ops_in_flight', timeout=10)['num_ops'])


@test
def an_osd_that_reads_no_more_requests_still_answers_commands(t: Context) -> None:
    import rados
    for threads in (1, 2):
        options = ['--osds', '2', '--set', 'osd_client_message_cap=4', '--set', f'ms_async_op_threads={threads}']
        with Cluster(t.binary, options) as c:
            c.pool('p', pgs=1, size=2, min_size=1)
            c.wait_clean()
            c.ceph('osd', 'set', 'nodown')
            where = c.json('osd', 'map', 'p', 'any')
            primary, replica = (f'osd.{osd}' for osd in where['acting'])
            with rados.Rados(conffile=str(c.conf)) as client, client.open_ioctx('p') as io:
                frozen = c.pids()[replica]
                os.kill(frozen, signal.SIGSTOP)
                writes = [io.aio_write_full(str(n), bytes(64 * KIB)) for n in range(100)]
                try:
                    c.wait('three times the cap', lambda c=c, osd=primary: in_flight(c, osd) >= 12)
                    assert c.json('pg', where['pgid'], 'query', timeout=10)['acting'] == where['acting']
                    assert in_flight(c, primary) < len(writes)
                finally:
                    os.kill(frozen, signal.SIGCONT)
                for write in writes:
                    write.wait_for_complete()
                    assert write.get_return_value() == 0
