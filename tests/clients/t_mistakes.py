"""A lost file or a wrong name does not make a command destroy data."""
import re
import shutil
from pathlib import Path

import rados
import rbd
from cluster import Cluster

TESTS = []


def test(f):
    f.own_cluster = True
    TESTS.append(f)
    return f


def write(c):
    c.pool('p', pgs=1)
    c.rados('-p', 'p', 'put', 'o', '-', data=b'kept')


def check(c):
    assert c.rados('-p', 'p', 'get', 'o', '-').out == b'kept'


@test
def a_cluster_survives_the_loss_of_its_conf(t):
    with Cluster(t.binary) as c:
        write(c)
        c.down()
        Path(c.conf).unlink()
        assert 'ceph.conf is missing' in c.up(*c.options, rc=1).errors
        # As the manual says.
        other = Path(c.folder, 'other')
        c.run(t.binary, 'up', '--dir', other, *c.options)
        c.run(t.binary, 'down', '--dir', other)
        fsid = re.search(r'fsid\W+(\S+)', Path(c.dir, 'mon.a/store/superblock').read_text())[1]
        Path(c.conf).write_text(re.sub(r'fsid = \S+', f'fsid = {fsid}', (other / 'ceph.conf').read_text()))
        c.up()
        check(c)


@test
def a_monitor_that_the_quorum_needs_is_not_removed(t):
    with Cluster(t.binary, ['--mons', '3', '--osds', '1']) as c:
        c.kill('mon.c')
        c.wait('mon.c leaves the quorum', lambda: c.json('quorum_status')['quorum_names'] == ['a', 'b'])
        assert 'would break quorum' in c.spirula('rm-mon', 'mon.b', rc=1).errors
        c.spirula('rm-mon', 'mon.c')
        assert [mon['name'] for mon in c.json('mon', 'dump')['mons']] == ['a', 'b']


@test
def a_monitor_is_rebuilt_only_if_the_others_have_no_majority(t):
    with Cluster(t.binary, ['--mons', '3']) as c:
        write(c)
        c.down()
        rebuild = ['mon', 'rebuild', '--from-osds', *Path(c.dir).glob('osd.*')]
        shutil.rmtree(Path(c.dir, 'mon.a/store'))
        assert 'not necessary' in c.spirula(*rebuild, rc=1).errors
        shutil.rmtree(Path(c.dir, 'mon.b'))
        shutil.rmtree(Path(c.dir, 'mon.c'))
        # It fails at its last step, and can be repeated.
        obstacle = Path(c.dir, 'ceph.new')
        obstacle.mkdir()
        assert 'cannot write' in c.spirula(*rebuild, rc=1).errors
        obstacle.rmdir()
        c.spirula(*rebuild)
        c.up()
        check(c)


@test
def rbd_destroys_nothing_that_debians_would_not(t):
    with Cluster(t.binary) as c:
        c.pool('rbd', pgs=1, app='rbd')
        c.run('rbd', 'create', 'disk', '--size', '8')
        with rados.Rados(conffile=c.conf) as client, client.open_ioctx('rbd') as io, rbd.Image(io, 'disk') as image:
            image.create_snap('s')
            image.write(b'kept', 0)
            for program in ['rbd'], [t.binary, 'rbd']:
                c.run(*program, 'snap', 'rollback', 'disk@s', rc=30)
                c.run(*program, 'resize', 'disk', '--allow-shrink', '--size', '4096b', rc=1)
                c.run(*program, 'snap', 'purge', '--rbd-pool', 'other', 'disk', rc=1)
            assert (image.read(0, 4), image.size(), len(list(image.list_snaps()))) == (b'kept', 8 << 20, 1)


@test
def up_with_one_osd_says_what_a_new_pool_needs(t):
    with Cluster(t.binary, ['--osds', '1']) as c:
        c.down()
        assert 'spirula add-osd' in c.up().text
        c.spirula('add-osd')
        c.ceph('osd', 'pool', 'create', 'data')
        c.rados('-p', 'data', 'put', 'greeting', c.conf)


@test
def tools_use_the_cluster_that_is_named(t):
    with Cluster(t.binary, ['--osds', '1']) as c:
        ceph = ['env', '-C', c.folder, '-u', 'CEPH_CONF', f'SPIRULA_DIR={c.dir}', t.binary, 'ceph', 'fsid']
        assert 'spare.conf does not exist' in c.run(*ceph, '--cluster', 'spare', rc=1).errors
        shutil.copy(c.conf, Path(c.folder, 'spare.conf'))
        c.run(*ceph, '--cluster', 'spare')
        assert 'mon_host_override' in c.run(*ceph, '--mon-host-override', '[', rc=1).errors


@test
def store_tools_leave_the_wrong_store_alone(t):
    with Cluster(t.binary) as c:
        write(c)
        pg = c.json('osd', 'map', 'p', 'o')['pgid']
        store = Path(c.dir, 'osd.0/store')
        assert 'not a disk' in c.run(t.binary, 'store', 'wipe', store / 'kv', '--yes', rc=1).errors
        c.kill('osd.0')
        swapped = Path(c.folder, 'osd.1')
        swapped.symlink_to(store.parent)
        assert 'store of osd.0' in c.run(t.binary, 'store', 'remove-pg', '--dir', swapped, pg, '--yes', rc=1).errors
        for command in 'fsck', 'list':
            assert 'store of osd.0' in c.run(t.binary, 'store', command, '--dir', swapped).errors
        before = (store / 'kv').read_bytes()
        c.run(t.binary, 'store', 'remove-pg', '--dir', store, pg)
        assert (store / 'kv').read_bytes() == before


@test
def a_copied_folder_neither_joins_nor_changes_the_running_cluster(t):
    with Cluster(t.binary) as c:
        write(c)
        c.down()
        copy = Path(c.folder, 'copy')
        c.run('cp', '-a', '--sparse=always', c.dir, copy)
        c.up()
        c.stop('osd.1')
        try:
            for args in ['rados', '-p', 'p', 'rm', 'o'], ['start', 'osd.1'], ['up']:
                assert 'a copy of this cluster' in c.run(t.binary, *args, '--dir', copy, rc=1).errors
        finally:
            c.run(t.binary, 'down', '--dir', copy)
        check(c)


@test
def a_cluster_that_is_renamed_while_it_runs_can_be_stopped(t):
    with Cluster(t.binary) as c:
        write(c)
        moved = Path(c.dir).rename(Path(c.folder, 'moved'))
        try:
            assert 'stopped 4 daemons' in c.run(t.binary, 'down', '--dir', moved).text
        finally:
            moved.rename(c.dir)
        c.up()
        check(c)
