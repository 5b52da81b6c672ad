"""`spirula store`: what can be done with a stopped OSD's store."""
import gzip
import json
import os
import pathlib
import shutil
import tempfile

from cluster import Cluster, run

TESTS = []
#: So that a member that was replaced has to be backfilled.
SHORT_LOG = [x for name in ('osd_min_pg_log_entries', 'osd_max_pg_log_entries', 'osd_pg_log_trim_min')
             for x in ('--set', name + '=2')]


def test(f):
    f.own_cluster = True
    TESTS.append(f)
    return f


class Lab(Cluster):
    def store(self, verb, osd, *args, rc=0):
        done = run([self.binary, 'store', verb, '--dir', os.path.join(self.dir, 'osd.%d' % osd), *map(str, args)])
        assert rc is None or done.rc == rc, done
        return done

    def where(self, pool, name):
        found = self.json('osd', 'map', pool, name)
        return found['pgid'], found['acting']

    def pg_state(self, pgid):
        return {pg['pgid']: pg['state'] for pg in self.json('pg', 'ls')['pg_stats']}[pgid]

    def put(self, pool, name, data):
        self.rados('-p', pool, 'put', name, '-', data=data)

    def get(self, pool, name):
        return self.rados('-p', pool, 'get', name, '-', timeout=30).out


def one_line(done, *words):
    lines = done.errors.strip().splitlines()
    assert len(lines) == 1 and all(word in lines[0] for word in words), done


@test
def an_incomplete_pg_comes_back_from_a_copy_on_an_osd_that_does_not_start(t):
    with Lab(t.binary, ['--osds', '4', *SHORT_LOG]) as c, tempfile.TemporaryDirectory() as d:
        c.pool('p', pgs=1, size=2, min_size=1)
        for n in range(20):
            c.put('p', 'o%d' % n, b'first' * 1000)
        c.wait_clean()
        pgid, (dies, old) = c.where('p', 'o0')
        # One member is replaced, but the new one is not filled before the only whole copy is lost.
        c.ceph('osd', 'set', 'nobackfill')
        c.stop('osd.%d' % old)
        c.ceph('osd', 'out', old)
        c.wait('the PG to go on', lambda: 'backfill' in c.pg_state(pgid))
        up = [pg for pg in c.json('pg', 'ls')['pg_stats'] if pg['pgid'] == pgid][0]['up']
        spare, = {0, 1, 2, 3} - {dies, old} - set(up)
        for n in range(0, 20, 2):
            c.put('p', 'o%d' % n, b'second' * 1000)
        c.rados('-p', 'p', 'setomapval', 'o1', 'key', 'value')
        c.rados('-p', 'p', 'mksnap', 's')
        c.put('p', 'o3', b'after the snapshot')
        file = os.path.join(d, 'pg')
        one_line(c.store('export', dies, pgid, file, rc=1), 'must be stopped', 'lock')
        c.ceph('osd', 'set', 'noout')
        c.stop('osd.%d' % dies)
        for osd in (dies, old):
            c.ceph('osd', 'lost', osd, '--yes-i-really-mean-it')
        c.wait('the PG to be incomplete', lambda: 'incomplete' in c.pg_state(pgid))
        # The way out.
        out = c.store('export', dies, pgid, file)
        assert '20 objects' in out.text or '21 objects' in out.text, out
        one_line(c.store('export', dies, pgid, file, rc=1), 'already exists')
        one_line(c.store('import', spare, file, rc=1), 'must be stopped')
        c.stop('osd.%d' % spare)
        assert 'can be imported into osd.%d' % spare in c.store('import', spare, file, '--dry-run').text
        data = open(file, 'rb').read()
        open(file + '.bad', 'wb').write(data[:5000] + b'?' + data[5001:])
        one_line(c.store('import', spare, file + '.bad', rc=1), 'damaged', 'export again')
        c.store('import', spare, file)
        one_line(c.store('import', spare, file, rc=1), 'already has a copy of the PG', 'remove-pg')
        c.start('osd.%d' % spare)
        c.wait('the PG to be active', lambda: c.pg_state(pgid).startswith('active'))
        for n in range(20):
            want = b'after the snapshot' if n == 3 else (b'first', b'second')[n % 2 == 0] * 1000
            assert c.get('p', 'o%d' % n) == want, n
        assert 'value' in c.rados('-p', 'p', 'getomapval', 'o1', 'key').text
        old = c.rados('-p', 'p', '-s', 's', 'get', 'o3', '-')
        assert old.out.endswith(b'first' * 1000), old
        c.ceph('osd', 'unset', 'nobackfill')
        c.ceph('osd', 'out', dies)
        c.wait('the PG to be clean', lambda: c.pg_state(pgid) == 'active+clean')
        c.ceph('pg', 'deep-scrub', pgid)


@test
def a_removed_copy_does_not_stand_in_for_the_other_one_with_the_newest_writes(t):
    with Lab(t.binary) as c:
        c.pool('p', pgs=1)
        c.put('p', 'o', b'old')
        pgid, _ = c.where('p', 'o')
        c.stop('osd.2')
        c.put('p', 'o', b'new')
        c.stop('osd.0')
        c.store('remove-pg', 0, pgid, '--yes')
        c.stop('osd.1')
        c.start('osd.0')
        c.start('osd.2')
        c.wait('the PG to be down', lambda: 'down' in c.pg_state(pgid))
        c.start('osd.1')
        assert c.get('p', 'o') == b'new'


@test
def partial_copies_are_not_taken_for_whole_ones(t):
    with Lab(t.binary, SHORT_LOG) as c, tempfile.TemporaryDirectory() as d:
        c.pool('p', pgs=1, size=2, min_size=1)
        for n in range(20):
            c.put('p', 'o%d' % n, b'data')
        c.wait_clean()
        pgid, (whole, old) = c.where('p', 'o0')
        new = 3 - whole - old
        c.ceph('osd', 'set', 'nobackfill')
        c.stop('osd.%d' % old)
        c.ceph('osd', 'out', old)
        c.wait('the PG to go on', lambda: 'backfill' in c.pg_state(pgid))
        c.put('p', 'o0', b'newer')
        for osd in (new, whole):
            c.stop('osd.%d' % osd)
        assert 'only part' not in c.store('export', whole, pgid, os.path.join(d, 'whole')).errors
        part = os.path.join(d, 'part')
        one_line(c.store('export', new, pgid, part), 'only part of PG ' + pgid, 'backfilled')
        for osd in (new, whole):
            assert 'may be the last copy' in c.store('remove-pg', osd, pgid).text
        c.store('remove-pg', new, pgid, '--yes')
        one_line(c.store('import', new, part), 'only part of PG ' + pgid)


@test
def a_refused_command_does_not_convert_an_old_store(t):
    recorded = pathlib.Path(__file__).parents[2] / 'crates/store/testdata/format-2'
    with tempfile.TemporaryDirectory() as d:
        files = {name: gzip.decompress((recorded / (name + '.gz')).read_bytes()) for name in ('block', 'kv', 'wal')}
        files['superblock'] = (recorded / 'superblock').read_bytes()
        for name, data in files.items():
            pathlib.Path(d, name).write_bytes(data)
        for verb, *args in (['remove-pg', '9.9'], ['remove-object', '9.9', 'o']):
            one_line(run([t.binary, 'store', verb, '--dir', d, *args, '--yes']), 'no PG 9.9')
            assert all(pathlib.Path(d, name).read_bytes() == data for name, data in files.items()), verb


@test
def a_pg_that_was_split_after_its_export_comes_back_with_all_its_parts(t):
    with Lab(t.binary) as c, tempfile.TemporaryDirectory() as d:
        c.pool('p', pgs=1, size=2, min_size=1)
        names = ['o%d' % n for n in range(8)]
        for name in names:
            c.put('p', name, name.encode())
        pgid, holders = c.where('p', 'o0')
        spare, child = 3 - sum(holders), pgid[:-1] + '3'
        whole, part = os.path.join(d, 'whole'), os.path.join(d, 'part')
        c.ceph('osd', 'out', spare)
        c.stop('osd.%d' % holders[0])
        c.store('export', holders[0], pgid, whole)
        c.start('osd.%d' % holders[0])
        c.ceph('osd', 'pool', 'set', 'p', 'pg_num', 4)
        c.wait('four PGs', lambda: len(c.json('pg', 'ls-by-pool', 'p')['pg_stats']) == 4)
        c.wait_clean()
        for osd in (*holders, spare):
            c.ceph('tell', 'osd.%d' % osd, 'get_latest_osdmap')
            c.stop('osd.%d' % osd)
        c.store('export', holders[0], child, part)
        c.store('import', spare, part)
        one_line(c.store('import', spare, whole, rc=1), 'has PG ' + child, 'overlaps')
        c.store('remove-pg', spare, child, '--yes')
        c.store('import', spare, whole)
        one_line(c.store('import', spare, part, rc=1), 'has PG ' + pgid, 'overlaps')
        c.ceph('osd', 'in', spare)
        for osd in holders:
            c.ceph('osd', 'out', osd)
            c.ceph('osd', 'lost', osd, '--yes-i-really-mean-it')
        c.start('osd.%d' % spare)
        assert [c.get('p', name).decode() for name in names] == names
        assert sorted(c.rados('-p', 'p', 'ls').text.split()) == names
        c.stop('osd.%d' % spare)
        c.store('fsck', spare)


@test
def an_osd_that_is_filled_again_shares_the_data_of_snapshots(t: Cluster) -> None:
    mib = 1 << 20
    with Lab(t.binary) as c:
        c.pool('p', pgs=1)
        for n in range(4):
            c.put('p', 'o%d' % n, os.urandom(4 * mib))
        c.rados('-p', 'p', 'mksnap', 's')
        for n in range(4):
            c.rados('-p', 'p', 'put', 'o%d' % n, '-', '--offset', mib, data=b'new' * 1000)
        c.stop('osd.2')
        os.rename(os.path.join(c.dir, 'osd.2', 'store'), os.path.join(c.dir, 'old'))
        c.start('osd.2')
        c.wait('osd.2 to be up', lambda: c.json('osd', 'stat')['num_up_osds'] == 3)
        c.wait_clean()
        taken = lambda: {osd['id']: osd['kb_used_data'] << 10 for osd in c.json('osd', 'df')['nodes']}
        c.wait('statistics', lambda: taken()[2] >= 16 * mib)
        assert taken()[2] < 18 * mib, taken()


@test
def an_osd_that_is_filled_again_shares_the_last_blocks_of_small_objects(t: Cluster) -> None:
    with Lab(t.binary) as c:
        c.pool('p', pgs=1)
        c.put('p', 'o', os.urandom(5000))
        for n in range(5):
            c.rados('-p', 'p', 'mksnap', 's%d' % n)
            c.rados('-p', 'p', 'setxattr', 'o', 'n', n)
        c.stop('osd.2')
        os.rename(os.path.join(c.dir, 'osd.2', 'store'), os.path.join(c.dir, 'old'))
        c.start('osd.2')
        c.wait('osd.2 to be up', lambda: c.json('osd', 'stat')['num_up_osds'] == 3)
        c.wait_clean()
        stats = lambda: next(pool['stats'] for pool in c.json('df', 'detail')['pools'] if pool['name'] == 'p')
        c.wait('statistics', lambda: stats()['stored_raw'] == 3 * 6 * 5000)
        assert stats()['data_bytes_used'] == 3 * 8192, stats()


@test
def an_osd_that_missed_scattered_writes_after_snapshots_keeps_their_data_shared(t: Cluster) -> None:
    import rados
    mib = 1 << 20
    with Lab(t.binary) as c:
        c.pool('p', pgs=8)
        data = {'o%d' % n: bytearray(os.urandom(mib)) for n in range(12)}
        assert 0 < sum(c.where('p', name)[1][0] == 2 for name in data) < len(data), 'osd.2 pulls some, and is sent others'
        with rados.Rados(conffile=c.conf) as cluster, cluster.open_ioctx('p') as io:
            def change(snapshot: str, first: int) -> None:
                io.create_snap(snapshot)
                for name, whole in data.items():
                    for at in range(first, mib, mib // 16):
                        whole[at:at + 4096] = os.urandom(4096)
                        io.write(name, bytes(whole[at:at + 4096]), at)

            for name, whole in data.items():
                io.write_full(name, bytes(whole))
            change('before', 0)
            c.stop('osd.2')
            change('meanwhile', 32768)
        c.start('osd.2')
        c.wait('osd.2 to be up', lambda: c.json('osd', 'stat')['num_up_osds'] == 3)
        c.wait_clean()
        least = len(data) * (mib + 2 * 16 * 4096)
        taken = lambda: next(osd['kb_used_data'] << 10 for osd in c.json('osd', 'df')['nodes'] if osd['id'] == 2)
        c.wait('statistics', lambda: taken() >= least)
        assert taken() < least + mib, (taken(), least)
        assert all(c.get('p', name) == whole for name, whole in data.items())


@test
def a_deep_scrub_defragments_each_copy_once_and_a_kill_afterwards_loses_nothing(t: Cluster) -> None:
    import rados
    mib = 1 << 20
    with Lab(t.binary) as c:
        c.pool('p', pgs=1)
        data = {'o%d' % n: os.urandom(mib) for n in range(8)}
        with rados.Rados(conffile=c.conf) as cluster, cluster.open_ioctx('p') as io:
            for at in range(0, mib, 4096):
                writes = [io.aio_write(name, whole[at:at + 4096], at) for name, whole in data.items()]
                for write in writes:
                    write.wait_for_complete()

        def moved_by_now() -> list[int]:
            stamp = lambda: c.json('pg', 'ls-by-pool', 'p')['pg_stats'][0]['last_deep_scrub_stamp']
            old = stamp()
            c.ceph('osd', 'pool', 'deep-scrub', 'p')
            c.wait('the deep scrub', lambda: stamp() != old)
            return [c.json('tell', osd, 'perf', 'dump')['bluestore']['defragmented_bytes'] for osd in c.osds()]

        assert moved_by_now() == moved_by_now() == [8 * mib] * 3
        c.kill_all()
        c.up()
        c.wait_clean()
        assert moved_by_now() == [0] * 3 and c.pg_state(c.where('p', 'o0')[0]) == 'active+clean'
        assert all(c.get('p', name) == whole for name, whole in data.items())


@test
def the_file_system_gets_back_the_space_of_deleted_objects(t: Cluster) -> None:
    mib = 1 << 20
    with Lab(t.binary) as c:
        c.pool('p', pgs=1)
        c.rados('-p', 'p', 'bench', 60, 'write', '--max-objects', 64, '--no-cleanup')
        kept = os.urandom(mib)
        c.put('p', 'kept', kept)
        osd = c.where('p', 'kept')[1][0]
        block = os.path.join(c.dir, f'osd.{osd}', 'store', 'block')
        assert os.stat(block).st_blocks * 512 > 256 * mib
        c.rados('-p', 'p', 'cleanup')
        c.stop(f'osd.{osd}')
        assert os.stat(block).st_blocks * 512 < 200 * mib
        c.store('fsck', osd)
        c.start(f'osd.{osd}')
        c.wait_clean()
        assert c.get('p', 'kept') == kept


@test
def what_does_not_fit_is_refused_in_one_line_that_says_what_to_do(t):
    with Lab(t.binary) as c, Lab(t.binary) as stranger, tempfile.TemporaryDirectory() as d:
        c.pool('p', pgs=1, size=2, min_size=1)
        c.put('p', 'o', b'data')
        pgid, (holder, second) = c.where('p', 'o')
        spare = 3 - holder - second
        c.stop('osd.%d' % holder)
        file = os.path.join(d, 'pg')
        c.store('export', holder, pgid, file)
        stranger.stop('osd.0')
        one_line(stranger.store('import', 0, file, rc=1), 'another cluster')
        c.start('osd.%d' % holder)
        c.wait_clean()
        c.ceph('osd', 'pool', 'set', 'p', 'pg_num', 2)
        c.wait('two PGs', lambda: len(c.json('pg', 'ls-by-pool', 'p')['pg_stats']) == 2)
        c.wait_clean()
        c.ceph('osd', 'pool', 'set', 'p', 'pg_num', 1)
        c.wait('one PG', lambda: len(c.json('pg', 'ls-by-pool', 'p')['pg_stats']) == 1)
        c.wait_clean()
        c.ceph('tell', 'osd.%d' % spare, 'get_latest_osdmap')
        c.stop('osd.%d' % spare)
        one_line(c.store('import', spare, file, rc=1), 'was merged', 'start the OSD that it came from')
        c.start('osd.%d' % spare)
        c.wait_clean()
        c.remove_pool('p')
        c.wait('the PGs to go', lambda: not c.json('pg', 'ls').get('pg_stats'))
        c.stop('osd.%d' % spare)
        one_line(c.store('import', spare, file, rc=1), 'no longer exists')


@test
def an_object_is_removed_only_when_told_twice_and_comes_back_by_repair(t):
    with Lab(t.binary) as c:
        c.pool('p', pgs=1)
        c.put('p', 'o', b'x' * 10000)
        pgid, acting = c.where('p', 'o')
        victim = acting[1]
        c.stop('osd.%d' % victim)
        said = c.store('remove-object', victim, pgid, 'o')
        assert '10000 bytes' in said.text and 'nothing was removed' in said.text and 'pg repair' in said.text, said
        assert 'head# 10000' in c.store('list', victim, pgid).text, c.store('list', victim, pgid)
        assert pgid in c.store('list', victim).text
        c.store('remove-object', victim, pgid, 'o', '--yes')
        one_line(c.store('remove-object', victim, pgid, 'o', rc=1), 'no object')
        assert 'no problems found' in c.store('fsck', victim).text
        assert 'nothing to do' in c.store('repair', victim).text
        for verb in ('fsck', 'repair'):
            assert 'no problems found in the metadata' in c.store(verb, victim, '--metadata-only').text
        c.start('osd.%d' % victim)
        c.wait_clean()
        c.ceph('pg', 'deep-scrub', pgid)
        c.wait('the loss to be seen', lambda: 'inconsistent' in c.pg_state(pgid))
        c.ceph('pg', 'repair', pgid)
        c.wait('the lost object to be recovered', lambda: c.pg_state(pgid) == 'active+clean')
        found = json.loads(c.rados('list-inconsistent-obj', pgid, '--format=json').text)
        assert not found['inconsistents'], found


@test
def an_osd_that_ends_because_it_cannot_read_its_store_has_not_started(t):
    with Lab(t.binary, ['--osds', '2']) as c:
        c.stop('osd.1')
        os.truncate(os.path.join(c.dir, 'osd.1', 'store', 'block'), 65536)
        one_line(c.start('osd.1', rc=1), 'cannot use its store', 'its end is lost')


@test
def an_import_shares_the_data_of_clones_and_leaves_a_full_osd_as_it_was(t):
    import_too_much(t, as_omaps=False)


@test
def omaps_that_did_not_fit_leave_space_for_another_import(t):
    import_too_much(t, as_omaps=True)


def import_too_much(t, as_omaps):
    with Lab(t.binary, ['--set', 'bluestore_block_size=200M']) as c, tempfile.TemporaryDirectory() as d:
        c.ceph('config', 'set', 'global', 'mon_allow_pool_size_one', 'true')
        pools = {}
        while len(pools) < 3:
            name = 'p%d' % len(c.json('osd', 'pool', 'ls'))
            c.ceph('osd', 'pool', 'create', name, 1, 1, '--autoscale-mode', 'off')
            c.ceph('osd', 'pool', 'set', name, 'size', 1, '--yes-i-really-mean-it')
            pgid, [osd] = c.wait('one copy', lambda: len(c.where(name, 'o')[1]) == 1 and c.where(name, 'o'))
            pools.setdefault(osd, (name, pgid))
        data = os.urandom(20 << 20)
        for n in range(5):
            c.put(pools[0][0], 'o%d' % n, data)
            if not as_omaps:
                c.put(pools[1][0], 'o%d' % n, data)
        for n in range(100 if as_omaps else 0):
            c.rados('-p', pools[1][0], 'setomapval', 'o%d' % (n % 5), 'k%d' % n, data=data[:900_000])
        # 200 MiB in the file, and 20 on the disk.
        c.put(pools[2][0], 'o', data)
        for n in range(9):
            c.rados('-p', pools[2][0], 'mksnap', 's%d' % n)
            c.rados('-p', pools[2][0], 'append', 'o', '-', data=b'more')
        # The target last, because it needs the newest map.
        for osd in 2, 1, 0:
            c.stop('osd.%d' % osd)
        other_export = os.path.join(d, 'pg-%s.unfinished' % pools[1][1].split('.')[0])
        open(other_export, 'x').close()
        files = {osd: os.path.join(d, 'pg-' + pools[osd][1]) for osd in (1, 2)}
        for osd, file in files.items():
            c.store('export', osd, pools[osd][1], file)
        assert os.path.exists(other_export)
        one_line(c.store('import', 0, files[1], rc=1), 'does not fit on osd.0')
        c.store('import', 0, files[2])
        c.store('fsck', 0)
        c.start('osd.0')
        assert c.get(pools[0][0], 'o4') == data


@test
def a_pg_is_exported_as_it_was_before_a_damaged_batch_of_the_log(t):
    with Lab(t.binary, ['--set', 'mon_allow_pool_size_one=true']) as c, tempfile.TemporaryDirectory() as d:
        c.pool('p', pgs=1, size=1, min_size=1)
        data = {name: os.urandom(8192) for name in ('before', 'damaged', 'after')}
        for name in data:
            c.put('p', name, data[name])
        pgid, (osd,) = c.where('p', 'before')
        spare, file = (osd + 1) % 3, os.path.join(d, 'pg')
        c.kill('osd.%d' % osd)
        with open(os.path.join(c.dir, 'osd.%d' % osd, 'store', 'wal'), 'r+b') as wal:
            wal.seek(wal.read().index(data['damaged'][100:200]))
            wal.write(bytes(100))
        one_line(c.store('export', osd, pgid, file, rc=1), 'the log is damaged', '--skip-unreadable')
        one_line(c.store('export', osd, pgid, file, '--skip-unreadable'), 'lacks the newest writes')
        c.ceph('tell', 'osd.%d' % spare, 'get_latest_osdmap')
        c.stop('osd.%d' % spare)
        c.store('import', spare, file)
        c.start('osd.%d' % spare)
        c.wait('the OSD to be down', lambda: not c.json('osd', 'dump')['osds'][osd]['up'])
        c.ceph('osd', 'out', osd)
        c.ceph('osd', 'lost', osd, '--yes-i-really-mean-it')
        assert c.get('p', 'before') == data['before']
        assert c.rados('-p', 'p', 'ls').text.split() == ['before']


@test
def a_copy_that_lacks_writes_is_not_imported_where_it_would_replace_an_intact_one(t):
    with Lab(t.binary) as c, tempfile.TemporaryDirectory() as d:
        c.pool('p', pgs=1, size=2, min_size=1)
        data = {name: os.urandom(8192) for name in ('before', 'damaged', 'after')}
        for name in data:
            c.put('p', name, data[name])
        pgid, (osd, intact) = c.where('p', 'before')
        store, file = os.path.join(c.dir, 'osd.%d' % osd, 'store'), os.path.join(d, 'pg')
        for member in (osd, intact):
            c.kill('osd.%d' % member)
        with open(os.path.join(store, 'wal'), 'r+b') as wal:
            wal.seek(wal.read().index(data['damaged'][100:200]))
            wal.write(bytes(100))
        c.store('export', osd, pgid, file, '--skip-unreadable')
        shutil.rmtree(store)
        c.start('osd.%d' % osd)
        c.stop('osd.%d' % osd)
        c.store('remove-pg', osd, pgid, '--yes', rc=None)
        one_line(c.store('import', osd, file, rc=1), 'lacks', 'osd.%d' % intact, 'another OSD', '--force')
        c.store('import', osd, file, '--force', '--dry-run')
        for member in (osd, intact):
            c.start('osd.%d' % member)
        assert {name: c.get('p', name) for name in data} == data
