"""Disks that fill: clients wait, nobody ends, nothing that was acknowledged is lost, and deleting opens it again."""
import hashlib
import os
import shutil
import signal
import threading
import time

from cluster import Cluster

TESTS = []
SIZE = 4 << 20


def test(f):
    f.own_cluster = f.alone = True
    TESTS.append(f)
    return f


def body(name):
    seed = hashlib.sha256(name.encode()).digest()
    return seed * (SIZE // len(seed))


class Load:
    """Writes objects, several at a time, until told to stop; remembers what was acknowledged."""

    def __init__(self, c, pool, prefix, threads=12):
        import rados
        self.cluster = rados.Rados(conffile=c.conf)
        self.cluster.connect(timeout=30)
        self.io = self.cluster.open_ioctx(pool)
        self.prefix, self.acked, self.last, self.failed, self.ended = prefix, [], time.time(), [], False
        for n in range(threads):
            threading.Thread(target=self.write, args=(n, threads), daemon=True).start()

    def write(self, n, step):
        while not self.ended:
            name = '%s%d' % (self.prefix, n)
            try:
                self.io.write_full(name, body(name))
                self.acked.append(name)
            except Exception as e:
                self.failed.append((name, e))
                return
            self.last = time.time()
            n += step

    def until_it_waits(self, patience=15, limit=150):
        give_up = time.time() + limit
        while time.time() - self.last < patience:
            assert time.time() < give_up, 'still not full after %d s: %d objects' % (limit, len(self.acked))
            time.sleep(0.2)
        assert not self.failed, self.failed
        return list(self.acked)


def verify(c, pool, names):
    import rados
    cluster = rados.Rados(conffile=c.conf)
    cluster.connect(timeout=30)
    with cluster.open_ioctx(pool) as io:
        wrong = [n for n in names if io.read(n, SIZE) != body(n)]
    cluster.shutdown()
    assert not wrong, 'acknowledged and lost: %s' % wrong[:10]


def set_size(c, size):
    """For OSDs that are added from now on."""
    text = open(c.conf).read()
    lines = ['bluestore_block_size = %d' % size if l.startswith('bluestore_block_size') else l for l in text.split('\n')]
    open(c.conf, 'w').write('\n'.join(lines))


def all_run(c, osds=3):
    assert len(c.pids()) == osds + 1, 'a daemon has ended: %s' % c.pids()


@test
def a_cluster_that_fills_waits_and_goes_on_when_objects_are_deleted(t):
    with Cluster(t.binary, options=['--osd-size', '1G']) as c:
        c.pool('p')
        load = Load(c, 'p', 'a')
        acked = load.until_it_waits()
        load.ended = True
        all_run(c)
        c.wait('OSD_FULL', lambda: 'OSD_FULL' in c.ceph('health', 'detail').text, 30)
        verify(c, 'p', acked)
        for name in acked[:40]:
            c.rados('-p', 'p', 'rm', name, '--force-full')
        c.wait('what waited to be written', lambda: len(load.acked) > len(acked) and not load.failed, 60)
        c.wait('no OSD to be full', lambda: 'OSD_FULL' not in c.ceph('health').text, 60)
        verify(c, 'p', acked[40:])
        all_run(c)


@test
def a_cluster_that_is_full_of_omaps_has_space_again_when_some_are_deleted(t):
    import rados
    with Cluster(t.binary, options=['--osd-size', '1G']) as c:
        c.pool('p')
        cluster = rados.Rados(conffile=c.conf, conf=dict(rados_osd_op_timeout='8'))
        cluster.connect(timeout=30)
        io = cluster.open_ioctx('p')
        try:
            for n in range(2000):
                with rados.WriteOpCtx() as op:
                    io.set_omap(op, tuple(os.urandom(1000).hex() for _ in range(500)), (b'',) * 500)
                    io.operate_write_op(op, 'index%d' % (n % 8))
            raise AssertionError('it is never full')
        except rados.TimedOut:
            all_run(c)
        for n in range(3):
            c.rados('-p', 'p', 'rm', 'index%d' % n, '--force-full')

        def has_space():
            # An OSD that still has an eighth free may keep the gaps in its metadata until it needs them.
            osds = c.json('osd', 'df')['nodes']
            return all(osd['kb_avail'] > osd['kb'] // 8 for osd in osds) and any(osd['kb_avail'] > 200 << 10 for osd in osds)

        c.wait('free space', has_space, 60)
        c.wait('no OSD to be full', lambda: 'OSD_FULL' not in c.ceph('health').text, 60)
        io.write_full('data', body('data'))
        all_run(c)


@test
def a_replica_that_is_smaller_than_its_primaries_does_not_end_though_no_monitor_says_that_it_is_full(t):
    with Cluster(t.binary, options=['--osds', '2', '--osd-size', '1G']) as c:
        set_size(c, 384 << 20)
        c.spirula('add-osd')
        c.pool('p')
        load = Load(c, 'p', 'b')
        c.wait('some writes', lambda: len(load.acked) > 10, 60)
        mon = c.pids()['mon.a']
        os.kill(mon, signal.SIGSTOP)
        try:
            acked = load.until_it_waits()
        finally:
            os.kill(mon, signal.SIGCONT)
        load.ended = True
        all_run(c)
        verify(c, 'p', acked)
        c.wait('OSD_FULL', lambda: 'OSD_FULL' in c.ceph('health', 'detail').text, 60)
        for name in acked[:40]:
            c.rados('-p', 'p', 'rm', name, '--force-full')
        c.wait('what waited to be written', lambda: len(load.acked) > len(acked) and not load.failed, 60)
        verify(c, 'p', acked[40:])
        all_run(c)


@test
def recovery_to_an_osd_without_room_stops_and_says_so(t):
    with Cluster(t.binary, options=['--osd-size', '1G']) as c:
        c.pool('p')
        load = Load(c, 'p', 'c')
        c.wait('more data than the small OSD takes', lambda: len(load.acked) > 110, 150)
        load.ended = True
        set_size(c, 384 << 20)
        new = c.spirula('add-osd').text.strip().split()[-1]
        c.ceph('osd', 'out', '0')
        c.wait('a PG to be toofull', lambda: any('toofull' in s for s in c.pg_states()), 150)
        all_run(c, 4)
        # What the full one leads and has no copy of waits until it need not.
        c.ceph('osd', 'in', '0')
        c.ceph('osd', 'out', new)
        c.wait('every PG active+clean', lambda: set(c.pg_states()) == {'active+clean'}, 150)
        verify(c, 'p', list(load.acked))
        all_run(c, 4)


@test
def a_full_osd_that_was_down_carries_out_the_deletions_that_it_has_missed(t):
    with Cluster(t.binary, ['--set', 'bluestore_block_size=%d' % (256 << 20)]) as c:
        c.pool('p', pgs=4)
        load = Load(c, 'p', 'a', threads=2)
        acked = load.until_it_waits(patience=5)
        load.ended = True
        c.stop('osd.2')
        c.rados('-p', 'p', 'rm', *acked[:30], '--force-full')
        c.wait('what waited to be written', lambda: len(load.acked) > len(acked), 60)
        c.start('osd.2')
        c.wait('osd.2 to be up', lambda: c.ceph('osd', 'stat').text.startswith('3 osds: 3 up'))
        c.wait('every PG active+clean', lambda: set(c.pg_states()) == {'active+clean'}, 90)
        assert 'OSD_FULL' not in c.ceph('health', 'detail').text
        verify(c, 'p', load.acked[30:])


@test
def a_nearly_full_osd_recovers_many_objects_that_clients_wait_for(t):
    import rados
    with Cluster(t.binary, ['--set', 'bluestore_block_size=%d' % (256 << 20)]) as c:
        c.pool('p', pgs=4)
        c.wait_clean()
        cluster = rados.Rados(conffile=c.conf)
        cluster.connect(timeout=30)
        io = cluster.open_ioctx('p')
        names = ['o%d' % n for n in range(44)]
        for name in names:
            io.write_full(name, body(name))
        c.ask('osd', 'set', 'norecover')
        c.stop('osd.2')
        for name in names:
            io.write(name, b'missed')
        c.start('osd.2')
        c.wait('active PGs', lambda: all('active' in s and 'undersized' not in s for s in c.pg_states()))
        # The old copies stay until the new ones are complete, and there is no space for all of both.
        writes = [io.aio_write(name, body(name)[:4096]) for name in names]
        c.wait('the writes', lambda: all(w.is_complete() for w in writes), 30)
        assert not any(w.get_return_value() for w in writes)
        verify(c, 'p', names)


@test
def an_osd_without_space_for_the_logs_of_its_pgs_keeps_running(t):
    import rados
    with Cluster(t.binary, options=['--osds', '2', '--osd-size', '2G']) as c:
        c.pool('p', pgs=32, size=2, min_size=1)
        cluster = rados.Rados(conffile=c.conf)
        cluster.connect(timeout=30)
        io = cluster.open_ioctx('p')
        names = [os.urandom(1000).hex() for _ in range(20000)]
        for first in range(0, len(names), 200):
            for write in [io.aio_write_full(name, b'') for name in names[first:first + 200]]:
                write.wait_for_complete()
        c.ask('osd', 'set', 'noin')
        c.spirula('add-osd')
        c.stop('osd.2')
        folder, device = os.path.join(c.dir, 'osd.2'), os.path.join(c.folder, 'device')
        shutil.rmtree(os.path.join(folder, 'store'))
        with open(device, 'wb') as f:
            f.truncate(64 << 20)
        c.run(c.binary, 'store', 'mkfs', '--dir', folder, '--block', device)
        c.ask('osd', 'in', '2')
        c.ask('osd', 'pool', 'set', 'p', 'size', '3')
        for _ in range(2):
            c.start('osd.2')
            c.wait('backfills to wait for space', lambda: any('backfill_toofull' in s for s in c.pg_states()), 90)
            time.sleep(3)
            all_run(c)
            for name in names[::200]:
                io.stat(name)
            c.kill('osd.2')
        os.truncate(device, 2 << 30)
        c.run(c.binary, 'store', 'grow', '--dir', folder)
        c.start('osd.2')
        c.wait_clean(180)
