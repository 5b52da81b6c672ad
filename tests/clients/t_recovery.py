"""An OSD that returns gets only the data that has changed, and keeps the rest in its store. What cannot be recovered
does not harm the rest."""
import os
import random

import rados
import rbd
from cluster import Cluster, run

TESTS = []
BLOCK = 4096
#: The last block is not full.
SIZE = (2 << 20) + 1000


def test(f):
    f.own_cluster = True
    TESTS.append(f)
    return f


def content(seed: str, size: int) -> bytes:
    """Compressible data in which no two blocks are equal."""
    rng = random.Random(seed)
    return b''.join(rng.randbytes(64) * (BLOCK // 64) for _ in range(size // BLOCK + 1))[:size]


def pgs(c: Cluster) -> list[dict]:
    return c.json('pg', 'ls')['pg_stats']


def total(c: Cluster, counter: str) -> int:
    return sum(pg['stat_sum'][counter] for pg in pgs(c))


def assert_copies_are_intact(c: Cluster) -> None:
    before = {pg['pgid']: pg['last_deep_scrub_stamp'] for pg in pgs(c)}
    for pgid in before:
        c.ask('pg', 'deep-scrub', pgid)
    c.wait('deep scrubs', lambda: all(pg['last_deep_scrub_stamp'] != before[pg['pgid']] for pg in pgs(c)), 120)
    assert total(c, 'num_scrub_errors') == 0, c.ceph('log', 'last', '20').text


def damage_block(c: Cluster, osd: int, data: bytes) -> None:
    """Flips a bit in the block of a stopped OSD that begins with this data."""
    with open(os.path.join(c.dir, f'osd.{osd}', 'store', 'block'), 'r+b') as f:
        at = 0
        while True:
            at = os.lseek(f.fileno(), at, os.SEEK_DATA)
            if os.pread(f.fileno(), len(data), at) == data:
                os.pwrite(f.fileno(), bytes([data[0] ^ 1]), at)
                return
            at += BLOCK


@test
def changed_ranges_are_recovered_in_plain_and_compressed_pools(t):
    with Cluster(t.binary) as c, rados.Rados(conffile=c.conf) as client:
        for pool in ('plain', 'compressed'):
            c.pool(pool, pgs=8)
        c.ask('osd', 'pool', 'set', 'compressed', 'compression_mode', 'force')
        c.wait_clean()
        ios = [client.open_ioctx(pool) for pool in ('plain', 'compressed')]
        old = {f'o{n}': content(f'o{n}', SIZE) for n in range(16)}
        for io in ios:
            for name, data in old.items():
                io.write_full(name, data)
        # It pulls the objects of the PGs that it leads, and the others are pushed to it.
        away = pgs(c)[0]['acting_primary']
        assert any(pg['acting_primary'] != away for pg in pgs(c))
        c.kill(f'osd.{away}')

        new = {}
        for io in ios:
            for n, (name, data) in enumerate(old.items()):
                if n == len(old) // 2:
                    io.create_snap('s')
                changed = bytearray(data)
                for off in (100, 300_000 + n, 1_000_000):
                    io.write(name, b'x' * 5000, off)
                    changed[off:off + 5000] = b'x' * 5000
                if n % 2:
                    io.trunc(name, SIZE - 100_000)
                    del changed[SIZE - 100_000:]
                io.append(name, b'end')
                new[name] = bytes(changed) + b'end'
        c.start(f'osd.{away}')
        c.wait_clean()

        assert_copies_are_intact(c)
        assert 0 < total(c, 'num_bytes_recovered') < len(ios) * len(old) * SIZE // 20
        for io in ios:
            assert all(io.read(name, 2 * SIZE) == data for name, data in new.items())
            io.set_read(io.lookup_snap('s').snap_id)
            assert io.read('o15', 2 * SIZE) == old['o15']
        c.stop(f'osd.{away}')
        checked = run([c.binary, 'store', 'fsck', '--dir', os.path.join(c.dir, f'osd.{away}')])
        assert checked.rc == 0, checked


@test
def an_unreadable_last_block_is_replaced_when_a_part_of_it_has_changed(t):
    with Cluster(t.binary) as c, rados.Rados(conffile=c.conf) as client:
        c.pool('p', pgs=1)
        c.wait_clean()
        io, data = client.open_ioctx('p'), content('o', SIZE)
        io.write_full('o', data)
        replica = pgs(c)[0]['acting'][1]
        c.stop(f'osd.{replica}')
        damage_block(c, replica, data[SIZE - SIZE % BLOCK:])
        io.write('o', b'x', SIZE - 1)
        c.start(f'osd.{replica}')
        c.wait_clean()

        assert_copies_are_intact(c)
        assert 0 < total(c, 'num_bytes_recovered') <= BLOCK


@test
def with_a_bad_block_in_the_only_copy_a_read_and_a_backfill_wait_for_the_osd_that_is_down(t):
    short_log = [x for name in ('osd_min_pg_log_entries', 'osd_max_pg_log_entries', 'osd_pg_log_trim_min')
                 for x in ('--set', f'{name}=2')]
    with Cluster(t.binary, options=short_log) as c, rados.Rados(conffile=c.conf) as client:
        c.pool('p', pgs=1, size=2, min_size=1)
        c.ask('osd', 'set', 'noout')
        c.wait_clean()
        io = client.open_ioctx('p')
        objects = {name: content(name, SIZE) for name in ('moved', 'read', *'abcdefgh')}
        for name, data in objects.items():
            io.write_full(name, data)
        pg = pgs(c)[0]
        primary, replica = pg['acting']
        c.stop(f'osd.{replica}')
        c.stop(f'osd.{primary}')
        for name in ('moved', 'read'):
            damage_block(c, primary, objects[name][BLOCK:2 * BLOCK])
        c.start(f'osd.{primary}')

        results = []
        reading = io.aio_read('read', SIZE, 0, lambda _, data: results.append(data))
        c.wait('an unfound object', lambda: total(c, 'num_objects_unfound') == 1, 30)
        assert not reading.is_complete()
        c.start(f'osd.{replica}')
        reading.wait_for_complete_and_cb()
        assert results == [objects['read']]
        c.wait_clean()

        c.stop(f'osd.{replica}')
        c.ask('osd', 'out', replica)
        c.wait('backfill to stop', lambda: 'backfill_unfound' in pgs(c)[0]['state'], 30)
        assert f'osd.{replica} may have it, but is down' in c.spirula('explain', rc=None).text
        c.ceph('pg', pg['pgid'], 'mark_unfound_lost', 'delete', rc=22)
        c.start(f'osd.{replica}')
        c.wait_clean()
        assert_copies_are_intact(c)
        assert all(io.read(name, SIZE) == data for name, data in objects.items())


def salvage(c: Cluster, pgid: str, *flags: str) -> str:
    """Runs a salvage, and returns what it has logged."""
    def lines():
        return [line for line in c.ceph('log', 'last', '1000').text.splitlines() if f'{pgid} salvage' in line]

    before = len(lines())
    # Both programs must know the command.
    if flags:
        c.spirula('ceph', 'tell', pgid, 'salvage', *flags)
    else:
        c.ceph('tell', pgid, 'salvage')
    c.wait('the salvage', lambda: any('salvage:' not in line for line in lines()[before:]), 60)
    return '\n'.join(lines()[before:])


@test
def a_salvage_keeps_all_of_an_object_and_its_snapshot_but_the_bad_block_of_the_last_copy(t):
    with Cluster(t.binary) as c, rados.Rados(conffile=c.conf) as client:
        c.pool('p', pgs=1, size=2, min_size=1)
        c.wait_clean()
        io = client.open_ioctx('p')
        data, bad = content('o', SIZE), 300 * BLOCK
        io.write_full('o', data)
        io.create_snap('before')
        io.write('o', b'new', 0)
        pg = pgs(c)[0]
        lost, last = pg['acting']
        c.stop(f'osd.{lost}')
        c.stop(f'osd.{last}')
        damage_block(c, last, data[bad:bad + BLOCK])
        c.start(f'osd.{last}')
        c.ask('osd', 'out', lost)
        c.wait('recovery to stop', lambda: 'unfound' in pgs(c)[0]['state'], 30)
        c.ceph('tell', pg['pgid'], 'salvage', '--yes-i-really-mean-it', rc=22)
        c.ceph('osd', 'lost', str(lost), '--yes-i-really-mean-it')
        assert f'tell {pg["pgid"]} salvage' in c.spirula('explain', rc=None).text

        said = salvage(c, pg['pgid'])
        assert said.count(f'4096 bytes ({bad}~4096) unreadable') == 2, said
        writing = io.aio_append('o', b'end')
        said = salvage(c, pg['pgid'], '--yes-i-really-mean-it')
        assert said.count(f'4096 bytes ({bad}~4096) replaced by zeros') == 2, said
        writing.wait_for_complete()
        c.wait('recovery', lambda: pgs(c)[0]['state'] == 'active+clean', 30)
        assert_copies_are_intact(c)
        kept = data[:bad] + bytes(BLOCK) + data[bad + BLOCK:]
        assert io.read('o', 2 * SIZE) == b'new' + kept[3:] + b'end'
        io.set_read(io.lookup_snap('before').snap_id)
        assert io.read('o', 2 * SIZE) == kept


@test
def a_salvage_makes_a_whole_object_of_copies_with_different_bad_blocks(t):
    with Cluster(t.binary) as c, rados.Rados(conffile=c.conf) as client:
        c.pool('p', pgs=1)
        c.wait_clean()
        io = client.open_ioctx('p')
        data, pgid = content('o', SIZE), pgs(c)[0]['pgid']
        io.write_full('o', data)
        for osd in range(3):
            c.stop(f'osd.{osd}')
            damage_block(c, osd, data[osd * BLOCK:][:BLOCK])
            c.start(f'osd.{osd}')
        c.wait_clean()
        c.ask('pg', 'repair', pgid)
        c.wait('the repair to fail', lambda: 'failed_repair' in pgs(c)[0]['state'], 30)
        assert f'tell {pgid} salvage' in c.spirula('explain', rc=None).text
        assert '1 restored without loss' in salvage(c, pgid)
        c.wait('no errors', lambda: pgs(c)[0]['state'] == 'active+clean', 30)
        assert io.read('o', SIZE) == data


@test
def a_snapshot_of_an_image_is_intact_after_its_newest_data_was_given_up(t):
    with Cluster(t.binary) as c:
        c.pool('p', pgs=1, size=2, min_size=1, app='rbd')
        c.wait_clean()
        c.ask('osd', 'set', 'noout')
        [pg] = pgs(c)
        lost, survivor = pg['acting']
        data = content('snapshot', SIZE)
        c.run('rbd', 'import', '--image-feature', 'layering', '--object-size', '1M', '-', 'p/i', data=data)
        c.run('rbd', 'snap', 'create', 'p/i@s')
        with rados.Rados(conffile=c.conf) as client, client.open_ioctx('p') as io, rbd.Image(io, 'i') as image:
            image.write(b'on both', 0)
            image.flush()
            c.kill(f'osd.{survivor}')
            image.write(b'on one', 0)
            image.flush()
        c.ask('osd', 'set', 'norecover')
        c.start(f'osd.{survivor}')
        c.wait('peering', lambda: 'recover' in pgs(c)[0]['state'] and len(pgs(c)[0]['acting']) == 2, 30)
        # This writes to the image's header, which is recovered for that.
        c.run('rbd', 'image-meta', 'set', 'p/i', 'key', 'value')
        c.kill(f'osd.{lost}')
        c.wait('the loss', lambda: c.ceph('osd', 'lost', lost, '--yes-i-really-mean-it'), 30)
        c.ask('osd', 'out', lost)
        c.ask('osd', 'unset', 'norecover')
        c.wait('an unfound object', lambda: total(c, 'num_objects_unfound') == 1, 60)
        c.wait('the deletion', lambda: c.ceph('pg', pg['pgid'], 'mark_unfound_lost', 'delete'), 30)
        assert c.run('rbd', 'export', 'p/i@s', '-').out == data
        c.run('rbd', 'snap', 'rollback', 'p/i@s')
        c.run('rbd', 'snap', 'rm', 'p/i@s')
        c.wait('trimming', lambda: total(c, 'num_object_clones') == 0 and pgs(c)[0]['state'] == 'active+clean', 30)
        assert c.run('rbd', 'export', 'p/i', '-').out == data
        assert_copies_are_intact(c)
