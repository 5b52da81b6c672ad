"""Compressed pools: the options of Debian's `ceph`, data of `rados` and `rbd`, and the space in `ceph df detail`."""
import json
import tempfile

TESTS = []
MIB = 1 << 20
COPIES = 3


def test(f):
    TESTS.append(f)
    return f


def text(lines: int, seed: int) -> bytes:
    """Lines of 64 bytes that take about a third of their space when compressed."""
    return b''.join(b'%016x %-46d\n' % ((i * seed * 0x9E3779B97F4A7C15) % (1 << 64), i) for i in range(lines))


def compressed(t, pool: str) -> tuple[int, int]:
    """What compressed data takes in all copies, and what it was."""
    pools = json.loads(t.clients.ceph('df', 'detail', '--format', 'json').text)['pools']
    stats = next(p['stats'] for p in pools if p['name'] == pool)
    return stats['compress_bytes_used'], stats['compress_under_bytes']


def wait_for(t, pool: str, holds) -> tuple[int, int]:
    t.clients.wait('compressed data in `ceph df detail`', lambda: holds(*compressed(t, pool)), 30)
    return compressed(t, pool)


@test
def a_pools_data_is_compressed_as_its_options_say(t):
    pool, data = t.pool(), text(8 * MIB // 64, 3)
    with tempfile.NamedTemporaryFile() as f:
        f.write(data)
        f.flush()
        t.clients.rados('-p', pool, 'put', 'before', f.name)
        for algorithm in ('lz4', 'zstd', 'zlib', 'snappy'):
            t.clients.ceph('osd', 'pool', 'set', pool, 'compression_algorithm', algorithm)
            t.clients.ceph('osd', 'pool', 'set', pool, 'compression_mode', 'force')
            t.clients.rados('-p', pool, 'put', algorithm, f.name)
            assert t.clients.rados('-p', pool, 'get', algorithm, '-').out == data
            used, was = wait_for(t, pool, lambda _, was: was == COPIES * len(data))
            assert used <= was * 0.6, (algorithm, used, was)
            t.clients.rados('-p', pool, 'rm', algorithm)
            wait_for(t, pool, lambda used, was: used == was == 0)
        t.clients.ceph('osd', 'pool', 'set', pool, 'compression_mode', 'none')
        t.clients.rados('-p', pool, 'put', 'after', f.name)
    assert t.clients.rados('-p', pool, 'get', 'before', '-').out == data
    assert compressed(t, pool) == (0, 0)


@test
def an_image_in_a_compressed_pool_keeps_its_data_while_parts_are_overwritten(t):
    pool, data = t.pool(app='rbd'), text(16 * MIB // 64, 5)
    t.clients.ceph('osd', 'pool', 'set', pool, 'compression_mode', 'aggressive')

    def rbd(*args, **k):
        return t.clients.run('rbd', '-p', pool, *args, **k)

    rbd('import', '-', 'image', data=data)
    rbd('snap', 'create', 'image@before')
    used, was = wait_for(t, pool, lambda _, was: was >= COPIES * len(data))
    assert used <= was * 0.6, (used, was)
    rbd('bench', '--io-type', 'write', '--io-size', 4096, '--io-pattern', 'rand', '--io-total', 2 * MIB, 'image')
    assert rbd('export', 'image@before', '-').out == data
    now = rbd('export', 'image', '-').out
    pages = range(0, len(data), 4096)
    kept = sum(now[i : i + 4096] == data[i : i + 4096] for i in pages)
    assert len(pages) * 3 // 4 <= kept < len(pages), '%d of %d pages are as before' % (kept, len(pages))


@test
def our_rbd_heeds_the_compression_hint_of_the_pool(t):
    pool, data = t.pool(app='rbd'), text(4 * MIB // 64, 6)
    t.clients.ceph('osd', 'pool', 'set', pool, 'compression_mode', 'passive')
    t.clients.run('rbd', 'config', 'pool', 'set', pool, 'rbd_compression_hint', 'compressible')
    t.clients.run(t.binary, 'rbd', '-p', pool, 'import', '-', 'image', data=data)
    wait_for(t, pool, lambda used, under: under >= 3 * len(data) > used)
    t.clients.run('rbd', '-p', pool, 'snap', 'create', 'image@base')
    t.clients.run('rbd', '-p', pool, 'snap', 'protect', 'image@base')
    for clone in ('plain', 'with_snapshot'):
        t.clients.run('rbd', 'clone', f'{pool}/image@base', f'{pool}/{clone}')
    t.clients.run('rbd', '-p', pool, 'snap', 'create', 'with_snapshot@first')
    for clone in ('plain', 'with_snapshot'):
        t.clients.run(t.binary, 'rbd', '-p', pool, 'flatten', clone)
    wait_for(t, pool, lambda _, under: under >= 9 * len(data))


@test
def data_that_misses_the_required_ratio_is_stored_as_it_is(t):
    pool = t.pool(pgs=1)
    t.clients.ceph('osd', 'pool', 'set', pool, 'compression_mode', 'force')
    # In one PG, figures that include the second object include the first. The sizes tell which was compressed.
    for ratio, size in (('0.1', 2 * MIB), ('0.7', MIB)):
        data = text(size // 64, 7)
        t.clients.ceph('osd', 'pool', 'set', pool, 'compression_required_ratio', ratio)
        t.clients.rados('-p', pool, 'put', ratio, '-', data=data)
        assert t.clients.rados('-p', pool, 'get', ratio, '-').out == data
    used, was = wait_for(t, pool, lambda _, was: was >= COPIES * MIB)
    assert was == COPIES * MIB and used <= was * 0.7, (used, was)


@test
def data_is_compressed_in_pieces_of_the_minimum_blob_size(t):
    pool, data = t.pool(), b'spirula\n' * (MIB // 8)
    t.clients.ceph('osd', 'pool', 'set', pool, 'compression_mode', 'force')
    t.clients.ceph('osd', 'pool', 'set', pool, 'compression_algorithm', 'zstd')
    for blob_size in (8192, 32768, 131072):
        t.clients.ceph('osd', 'pool', 'set', pool, 'compression_min_blob_size', blob_size)
        t.clients.rados('-p', pool, 'put', 'o', '-', data=data)
        assert t.clients.rados('-p', pool, 'get', 'o', '-').out == data
        # Each piece of this data fits in one block of 4 KiB.
        want = (COPIES * len(data) // blob_size * 4096, COPIES * len(data))
        wait_for(t, pool, lambda *figures: figures == want)
