"""`spirula rados` copies, exports, imports and removes exactly what it is told to. Debian's clients check the results."""
import os
import subprocess
import tempfile
from pathlib import Path

import rados

TESTS = []
REALLY = '--yes-i-really-really-mean-it'


def test(f):
    TESTS.append(f)
    return f


def ours(t, io, *args, **k):
    return t.clients.run(t.binary, 'rados', '-p', io.name, *args, **k)


def put(io, name, data, tag, keys=1):
    io.write_full(name, data)
    io.set_xattr(name, tag, b'1')
    with rados.WriteOpCtx() as op:
        io.set_omap(op, tuple(f'{tag}{n}' for n in range(keys)), (b'1',) * keys)
        io.operate_write_op(op, name)


def contents(io, name):
    with rados.ReadOpCtx() as op:
        pairs, _ = io.get_omap_vals(op, '', '', 1000)
        io.operate_read_op(op, name)
        return io.read(name, 32 << 20), dict(io.get_xattrs(name)), dict(pairs)


@test
def rados_refuses_a_removal_that_may_be_meant_otherwise(t):
    io = t.io(pgs=1)
    io.write_full('o', b'this is not the record of a benchmark')
    for args in [
        ['purge', 'another', REALLY],
        ['purge', io.name, '--dry-run', REALLY],
        ['rm', 'o', '--dry-run'],
        ['put', 'o', '-', '--no-overwrite'],
        ['put', 'o', '-', '-b', '0'],
        ['bench', '1', 'write', '-b', '4096', '--run-name', 'o'],
        ['cleanup', '--run-name', 'o'],
    ]:
        ours(t, io, *args, rc=1)
        assert io.read('o').startswith(b'this'), args


@test
def rados_cleanup_removes_what_an_interrupted_bench_has_left(t):
    io = t.io(pgs=1)
    io.write_full('benchmark_data_elsewhere_1_object0', b'of another host')
    ours(t, io, 'bench', '1', 'write', '-b', '4096', '-t', '1', '--no-cleanup')
    io.remove_object('benchmark_last_metadata')
    ours(t, io, 'cleanup')
    assert [o.key for o in io.list_objects()] == ['benchmark_data_elsewhere_1_object0']


@test
def rados_put_at_offset_0_keeps_the_rest(t):
    io = t.io(pgs=1)
    io.write_full('o', b'0123')
    ours(t, io, 'put', 'o', '-', '--offset', '0', data=b'AB')
    assert io.read('o') == b'AB23'


@test
def rados_cp_and_import_leave_nothing_of_the_old_object(t):
    io = t.io(pgs=1)
    for data, keys in [(b'', 1), (os.urandom(13 << 20), 600)]:
        put(io, 'a', data, 'new', keys)
        put(io, 'b', b'old', 'old')
        expected = contents(io, 'a')
        t.clients.rados('-p', io.name, 'setomapheader', 'b', 'old')
        with io.watch('b', lambda *_: None):
            ours(t, io, 'cp', 'a', 'b')
            assert t.clients.rados('-p', io.name, 'listwatchers', 'b').out
        assert '(0 bytes)' in t.clients.rados('-p', io.name, 'getomapheader', 'b').text
        assert contents(io, 'b') == expected
        export = ours(t, io, 'export').out
        put(io, 'b', b'old', 'old')
        ours(t, io, 'import', '-', data=export)
        assert contents(io, 'b') == expected


@test
def rados_import_of_a_truncated_file_keeps_the_object(t):
    io = t.io(pgs=1)
    put(io, 'o', b'x' * 100_000, 'tag')
    before = contents(io, 'o')
    ours(t, io, 'import', '-', data=t.clients.rados('-p', io.name, 'export').out[:50_000], rc=1)
    assert contents(io, 'o') == before


@test
def rados_exports_a_snapshot_and_skips_objects_that_do_not_exist(t):
    io, other = t.io(pgs=1), t.io(pgs=1)
    for name in 'changed', 'removed':
        io.write_full(name, b'old')
    io.create_snap('s')
    for name in 'changed', 'added':
        io.write_full(name, b'new')
    io.remove_object('removed')
    for args, expected in [(['-s', 's'], {'changed': b'old', 'removed': b'old'}), ([], {'changed': b'new', 'added': b'new'})]:
        t.clients.rados('-p', other.name, 'import', '-', data=ours(t, io, *args, 'export').out)
        assert {o.key: other.read(o.key) for o in other.list_objects()} == expected
        ours(t, other, 'purge', other.name, REALLY)
    ours(t, io, 'cppool', io.name, other.name)
    ours(t, io, 'purge', io.name, REALLY)


@test
def rados_export_that_fails_keeps_the_last_backup(t):
    io = t.io(pgs=1)
    io.write_full('o', b'x' * 100_000)
    with tempfile.TemporaryDirectory() as folder:
        backup = Path(folder, 'backup')
        backup.write_bytes(b'last')
        limited = ['sh', '-c', 'trap "" XFSZ; ulimit -f 10; exec "$@"', 'sh']
        t.clients.run(*limited, t.binary, 'rados', '-p', io.name, 'export', backup, rc=1)
        assert (backup.read_bytes(), os.listdir(folder)) == (b'last', ['backup'])


@test
def rados_export_fails_if_its_snapshot_or_pool_is_removed_meanwhile(t):
    io = t.io(pgs=1)
    for name in 'abc':
        io.write_full(name, b'x' * (2 << 20))
    io.create_snap('s')
    for args, remove in [(['-s', 's'], lambda: io.remove_snap('s')), ([], lambda: t.clients.remove_pool(t.pools.pop()))]:
        command = [t.binary, 'rados', '-p', io.name, *args, 'export']
        with subprocess.Popen(command, env=t.clients.env, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as export:
            # Its first object does not fit into the pipe.
            export.stdout.read(1)
            remove()
            _, errors = export.communicate(timeout=60)
        assert export.returncode == 1 and b'was removed' in errors, (args, export.returncode, errors)


@test
def rados_cppool_does_not_drop_the_snapshots_of_images_unasked(t):
    io, other = t.io(pgs=1), t.io(pgs=1)
    io.write_full('o', b'old')
    io.set_self_managed_snap_write([io.create_self_managed_snap()])
    ours(t, io, 'cppool', io.name, other.name)
    io.write_full('o', b'new')
    assert '--yes-i-really-mean-it' in ours(t, io, 'cppool', io.name, other.name, rc=1).errors
    assert other.read('o') == b'old'
    ours(t, io, 'cppool', io.name, other.name, '--yes-i-really-mean-it')
    assert other.read('o') == b'new'


@test
def rados_cleanup_reaches_other_namespaces(t):
    io = t.io(pgs=1)
    io.set_namespace('n')
    io.write_full('benchmark_data_x', b'x')
    ours(t, io, 'cleanup', '--all', '--prefix', 'benchmark_data')
    assert not list(io.list_objects())
