"""A sequence of calls of the classes `rbd` and `journal`. t_rbd.py runs them on a cluster, and compares the results with
those recorded from Ceph (crates/cls/testdata/calls.txt).

    rbd_calls.py --conf CEPH.CONF --pool POOL [--record]

prints the results that differ from the recorded ones, or records new ones.
"""
from __future__ import annotations

import argparse
import os
import re
import struct
import sys
import time
from collections.abc import Iterator
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from rados import Ioctx

FILE = os.path.join(os.path.dirname(os.path.abspath(__file__)), '../../crates/cls/testdata/calls.txt')
HEAD = 2**64 - 2
NO_POOL = -1
#: Longer outputs are compared by checksum. Object maps are the longest.
LENGTH_MAX = 1 << 20


def u8(v: int) -> bytes:
    return struct.pack('<B', v)


def u32(v: int) -> bytes:
    return struct.pack('<I', v)


def u64(*v: int) -> bytes:
    return b''.join(struct.pack('<Q', one) for one in v)


def i64(v: int) -> bytes:
    return struct.pack('<q', v)


def s(*texts: str | bytes) -> bytes:
    raw = [t.encode() if isinstance(t, str) else t for t in texts]
    return b''.join(u32(len(t)) + t for t in raw)


def seq(*items: bytes) -> bytes:
    return u32(len(items)) + b''.join(items)


def frame(version: int, compat: int, *fields: bytes) -> bytes:
    body = b''.join(fields)
    return u8(version) + u8(compat) + u32(len(body)) + body


class Call(NamedTuple):
    """Adds a call. Without a class, `method` may also be `write`, for the object's data."""
    oid: str
    cls: str
    method: str
    data: bytes = b''


def images() -> Iterator[Call]:
    """Creates a header, and uses all its methods."""
    def call(method: str, data: bytes = b'', oid: str = 'header') -> Call:
        return Call(oid, 'rbd', method, data)

    getters = ('get_features', 'get_size', 'get_flags', 'get_snapcontext', 'get_object_prefix', 'get_data_pool',
               'get_create_timestamp', 'get_access_timestamp', 'get_modify_timestamp', 'op_features_get', 'parent_get',
               'get_stripe_unit_count', 'snapshot_get_limit', 'image_group_get', 'migration_get', 'get_all_features')
    for method in getters:
        yield call(method, u64(HEAD), 'nothing')
    new = u64(10 << 20) + u8(22)
    yield call('create', new + u64(1 << 40) + s('p'))
    yield call('create', new + u64(1) + s(''))
    yield call('create', new + u64(1 << 8) + s('p'))
    yield call('create', new + u64(1 << 7) + s('p'))
    yield call('create', new + u64(1) + s('p') + i64(3))
    yield call('create', new + u64(1) + s('p')[:-1])
    yield call('create', new + u64(1 | 2 | 4 | 8 | 16) + s('rbd_data.1'))
    yield call('create', new + u64(1) + s('other'))
    yield call('create', new + u64(1 | 128) + s('rbd_data.2') + i64(3), 'header2')
    yield call('get_data_pool', b'', 'header2')
    for method in getters:
        yield call(method, u64(HEAD))
        yield call(method)
    yield call('get_features', u64(HEAD) + u8(1))
    for values, mask in ((64, 64), (0, 64), (1, 1), (0, 1), (32, 32), (0, 32), (256, 256), (512, 512), (1 << 40, 1 << 40)):
        yield call('set_features', u64(values, mask))
        yield call('get_features', u64(HEAD))
    yield call('set_features', u64(1))
    yield call('set_features', u64(8, 8), 'nothing2')
    for unit, count in ((0, 1), (1, 0), (3, 1), (8 << 20, 1), (65536, 4)):
        yield call('set_stripe_unit_count', u64(unit, count))
    yield call('get_stripe_unit_count')
    yield call('set_stripe_unit_count', u64(65536, 4), 'header2')
    yield call('set_size', u64(20 << 20))
    yield call('set_size', u64(1), 'nothing')
    yield call('set_flags', u64(3, 1))
    yield call('get_flags', u64(HEAD))
    yield call('set_flags', u64(1, 1, 77))
    yield call('op_features_set', u64(1, 16))
    yield call('op_features_set', u64(5, 5))
    yield call('op_features_get')
    yield call('get_features', u64(HEAD))
    yield call('op_features_set', u64(0, 5))
    yield call('get_features', u64(HEAD))
    for method in ('set_access_timestamp', 'set_modify_timestamp'):
        yield call(method, b'', 'nothing3')
        yield call(method)
    yield call('metadata_get', s('k'))
    yield call('metadata_remove', s('k'))
    yield call('metadata_remove', s('k'), 'nothing3')
    yield call('metadata_set', seq(*(s(f'k{i:03}', 'v' * i) for i in range(130))))
    yield call('metadata_set', b'\xff\xff\xff\xff')
    for after, count in (('', 0), ('', 3), ('k003', 2), ('k100', 1000), ('z', 5)):
        yield call('metadata_list', s(after) + u64(count))
    yield call('metadata_get', s('k005'))
    yield call('metadata_remove', s('k005'))
    yield call('metadata_get', s('k005'))


def snapshots() -> Iterator[Call]:
    def call(method: str, data: bytes = b'') -> Call:
        return Call('snaps', 'rbd', method, data)

    user = frame(1, 1, u32(0))
    group = frame(1, 1, u32(1), i64(3), s('group', 'snap'))
    trash = frame(1, 1, u32(2), s('old'), u32(0))
    mirror = frame(1, 1, u32(3), u8(0), u8(0), seq(s('peer')), s(''), u64(HEAD, 0), seq())
    copied = frame(1, 1, u32(3), u8(2), u8(0), seq(s('a'), s('b')), s('uuid'), u64(8, 0), seq(u64(1, 2)))
    future = frame(1, 1, u32(9), s('what'))

    def show() -> Iterator[Call]:
        yield call('get_snapcontext')
        yield call('op_features_get')
        for snap in (0, 4, 7, 10, 20, HEAD):
            for method in ('snapshot_get', 'get_snapshot_name', 'get_size', 'get_flags', 'get_protection_status',
                           'parent_overlap_get', 'get_snapshot_timestamp', 'get_parent'):
                yield call(method, u64(snap))

    yield call('snapshot_add', s('s') + u64(4))
    yield call('create', u64(10 << 20) + u8(22) + u64(1 | 4) + s('rbd_data.9'))
    yield call('snapshot_add', s('s') + u64(4))
    yield call('snapshot_add', s('s') + u64(7))
    yield call('snapshot_add', s('t') + u64(4))
    yield call('snapshot_add', s('t') + u64(3))
    yield call('snapshot_add', s('t') + u64(2**64 - 1))
    yield call('snapshot_add', s('t') + u64(7) + future)
    yield call('snapshot_add', s('t') + u64(7) + user)
    yield call('snapshot_add', s('s') + u64(10) + group)
    yield call('snapshot_add', s('m') + u64(20) + mirror)
    yield call('snapshot_add', s('m') + u64(21) + copied)
    yield call('snapshot_add', s('m') + u64(22) + trash)
    yield call('snapshot_add', s('m') + u64(23) + frame(1, 1, u32(2), s('other'), u32(0)))
    yield from show()
    yield call('snapshot_rename', u64(4) + s('t'))
    yield call('snapshot_rename', u64(4) + s('s'))
    yield call('snapshot_rename', u64(4) + s('u'))
    yield call('snapshot_rename', u64(10) + s('v'))
    yield call('snapshot_rename', u64(99) + s('v'))
    for snap, status in ((HEAD, 0), (4, 3), (4, 2), (99, 1)):
        yield call('set_protection_status', u64(snap) + u8(status))
    yield call('set_flags', u64(1, 1, 4))
    yield from show()
    yield call('snapshot_remove', u64(4))
    yield call('snapshot_trash_add', u64(4))
    yield call('set_protection_status', u64(4) + u8(0))
    yield call('snapshot_trash_add', u64(4))
    yield call('snapshot_trash_add', u64(4))
    yield call('snapshot_trash_add', u64(99))
    yield call('snapshot_remove', u64(99))
    for limit in (2, 50, 6):
        yield call('snapshot_set_limit', u64(limit))
        yield call('snapshot_get_limit')
    yield call('snapshot_add', s('w') + u64(30))
    yield call('snapshot_set_limit', u64(2**64 - 1))
    yield call('snapshot_get_limit')
    for peer, snap in (('peer', 4), ('x', 20), ('peer', 20), ('a', 21), ('b', 21), ('b', 21), ('b', 99)):
        yield call('mirror_image_snapshot_unlink_peer', u64(snap) + s(peer))
    for snap in (4, 20, 21, 99):
        yield call('mirror_image_snapshot_set_copy_progress', u64(snap) + u8(1) + u64(77))
        yield call('snapshot_get', u64(snap))
    # Clones of a snapshot.
    child, other = frame(2, 1, i64(3), s('child', 'ns')), frame(1, 1, i64(3), s('child'))
    yield call('children_list', u64(7))
    for method in ('child_attach', 'child_attach', 'children_list', 'child_detach', 'child_detach', 'children_list'):
        for snap in (7, 4, 99):
            yield call(method, u64(snap) + child)
        yield call(method, u64(7) + other)
        yield call('op_features_get')
        yield call('snapshot_get', u64(7))
        yield call('snapshot_remove', u64(7)) if method == 'children_list' else call(method)
    for snap in (22, 4, 10, 20, 21):
        yield call('snapshot_remove', u64(snap))
        yield call('op_features_get')
    yield call('get_features', u64(HEAD))
    yield from show()


def parents() -> Iterator[Call]:
    spec = frame(1, 1, i64(2), s('', 'parent'), u64(5))
    in_namespace = frame(1, 1, i64(2), s('ns', 'parent'), u64(5))
    for oid, features in (('plain', 0), ('shallow', 1), ('deep', 33)):
        def call(method: str, data: bytes = b'', oid: str = oid) -> Call:
            return Call(oid, 'rbd', method, data)

        def show() -> Iterator[Call]:
            for snap in (HEAD, 3, 6, 9):
                yield call('get_parent', u64(snap))
                yield call('parent_overlap_get', u64(snap))
            yield call('parent_get')
            yield call('op_features_get')

        yield call('parent_attach', spec + u64(1 << 20))
        yield call('parent_detach')
        yield call('create', u64(10 << 20) + u8(22) + u64(features) + s('rbd_data.1'))
        yield call('parent_detach')
        yield call('parent_attach', spec + u64(0))
        yield call('parent_attach', frame(1, 1, i64(-1), s('', 'parent'), u64(5)) + u64(5))
        yield call('parent_attach', frame(1, 1, i64(2), s('', ''), u64(5)) + u64(5))
        yield call('parent_attach', spec + u64(64 << 20))
        yield call('parent_attach', spec + u64(64 << 20))
        yield from show()
        yield call('snapshot_add', s('a') + u64(3))
        yield call('set_size', u64(4 << 20))
        yield call('snapshot_add', s('b') + u64(6))
        yield call('set_size', u64(40 << 20))
        yield call('op_features_set', u64(2, 2))
        yield from show()
        yield call('parent_detach')
        yield from show()
        yield call('parent_attach', in_namespace + u64(7))
        yield call('parent_attach', in_namespace + u64(7) + u8(1))
        yield from show()
        yield call('remove_parent')
        yield call('parent_detach')
        yield call('snapshot_remove', u64(3))
        yield from show()
        yield call('snapshot_remove', u64(6))
        yield from show()
        yield call('set_parent', i64(2) + s('parent') + u64(5, 1 << 20))
        yield call('get_parent', u64(HEAD))
        yield call('remove_parent')
        yield call('remove_parent')
    one, two = i64(2) + s('parent') + u64(5), i64(2) + s('parent') + u64(6)
    for method in ('get_children', 'remove_child', 'add_child', 'add_child', 'get_children', 'remove_child', 'remove_child',
                   'get_children'):
        for parent in (one, two):
            for child in ('x', 'y'):
                yield Call('rbd_children', 'rbd', method, parent + s(child))


def directories() -> Iterator[Call]:
    for oid, prefix, suffix in (('rbd_directory', 'dir_', '_image'), ('rbd_group_directory', 'group_dir_', '')):
        def call(method: str, data: bytes = b'', oid: str = oid) -> Call:
            return Call(oid, 'rbd', method, data)

        add, remove, rename = prefix + 'add' + suffix, prefix + 'remove' + suffix, prefix + 'rename' + suffix
        yield call(prefix + 'list', s('') + u64(10))
        yield call(remove, s('a', '1'))
        for name, entry in (('a', '1'), ('a', '2'), ('b', '1'), ('', '3'), ('c', ''), ('c', 'x y'), ('b', '2')):
            yield call(add, s(name, entry))
        yield call(add, s('a'))
        for i in range(70):
            yield call(add, s(f'n{i}', f'i{i}'))
        for after, count in (('', 0), ('', 2), ('a', 2), ('', 1000), ('zz', 2)):
            yield call(prefix + 'list', s(after) + u64(count))
        for names in (('a', 'b', '1'), ('x', 'y', '1'), ('a', 'c', '2'), ('a', 'c', '1'), ('c', '', '1')):
            yield call(rename, s(*names))
        for name, entry in (('a', '1'), ('c', '2'), ('c', '9'), ('c', '1'), ('c', '1')):
            yield call(remove, s(name, entry))
        yield call(prefix + 'list', s('') + u64(3))
    for name in ('b', 'zz', ''):
        yield Call('rbd_directory', 'rbd', 'dir_get_id', s(name))
    for entry in ('2', 'zz', ''):
        yield Call('rbd_directory', 'rbd', 'dir_get_name', s(entry))
    for oid in ('rbd_directory', 'empty_directory'):
        for state in (0, 1, 2):
            yield Call(oid, 'rbd', 'dir_state_assert', u8(state))
            yield Call(oid, 'rbd', 'dir_state_set', u8(state))
            yield Call(oid, 'rbd', 'dir_state_assert', u8(state))
    for method, data in (('get_id', b''), ('set_id', s('abc'))):
        yield Call('rbd_id.x', 'rbd', method, data)
    yield Call('rbd_id.x', '', 'write', b'')
    for method, data in (('get_id', b''), ('set_id', s('a-c')), ('set_id', s('')), ('set_id', b'a'), ('set_id', s('abc')),
                         ('set_id', s('def')), ('get_id', b'')):
        yield Call('rbd_id.x', 'rbd', method, data)
    yield Call('rbd_id.x', '', 'write', b'\x09\0\0\0abc')
    yield Call('rbd_id.x', 'rbd', 'get_id')


def pools() -> Iterator[Call]:
    """Trash and namespaces."""
    def call(method: str, data: bytes = b'') -> Call:
        return Call('rbd_trash' if 'trash' in method else 'rbd_namespace', 'rbd', method, data)

    spec = frame(2, 1, u8(0), s('name'), u32(7) + u32(0), u32(9) + u32(1), u8(1))
    old = frame(1, 1, u8(1), s('old'), u32(7) + u32(0), u32(9) + u32(1))
    yield call('trash_list', s('') + u64(10))
    yield call('trash_get', s('1'))
    for entry, value in (('1', spec), ('1', spec), ('2', old), ('x-y', spec), ('', spec), ('3', b'')):
        yield call('trash_add', s(entry) + value)
    for i in range(70):
        yield call('trash_add', s(f't{i}') + old)
    for after, count in (('', 0), ('', 1), ('1', 1), ('', 1000)):
        yield call('trash_list', s(after) + u64(count))
    for entry in ('1', '2', '9'):
        yield call('trash_get', s(entry))
        for state, expected in ((2, 0), (2, 1), (2, 1), (3, 1)):
            yield call('trash_state_set', s(entry) + u8(state) + u8(expected))
        yield call('trash_remove', s(entry))
        yield call('trash_remove', s(entry))
    yield call('namespace_list', s('') + u64(10))
    yield call('namespace_remove', s('a'))
    for name in ('a', 'a', 'b', '', *(f'n{i}' for i in range(70))):
        yield call('namespace_add', s(name))
    for after, count in (('', 0), ('', 1), ('a', 1), ('', 1000)):
        yield call('namespace_list', s(after) + u64(count))
    for name in ('a', 'a', ''):
        yield call('namespace_remove', s(name))


def object_maps() -> Iterator[Call]:
    def call(method: str, data: bytes = b'') -> Call:
        return Call('map', 'rbd', 'object_map_' + method, data)

    def update(start: int, end: int, state: int, only: int | None = None) -> Call:
        return call('update', u64(start, end) + u8(state) + (b'\0' if only is None else b'\1' + u8(only)))

    yield call('load')
    yield call('snap_add')
    yield update(0, 1, 1)
    yield call('resize', u64(300_000_000) + u8(0))
    yield call('resize', u64(10) + u8(1))
    yield call('load')
    for count, state in ((8, 0), (8, 1), (21, 0), (21, 2), (20_001, 0), (20_001, 0)):
        yield call('resize', u64(count) + u8(state))
        yield call('load')
    for start, end, state, only in (
            (0, 1, 2, None), (1, 1, 2, None), (2, 1, 2, None), (3, 9, 3, 1), (5, 20_001, 1, 0), (0, 20_002, 0, None),
            (16_380, 16_390, 3, None), (16_384, 16_385, 0, 1), (0, 20_001, 2, 1), (20_000, 20_001, 1, None), (4, 6, 7, None)):
        yield update(start, end, state, only)
        yield call('load')
    yield call('snap_add')
    yield call('load')
    bits = frame(1, 1, u64(6))
    small = u32(len(bits)) + bits + bytes((0b01_11_00_01, 0b01_00_00_00)) + u32(0)
    yield call('snap_remove', small)
    yield call('load')
    yield call('snap_remove', small[:-5])
    yield call('save', small[:-5])
    yield call('save', small)
    yield call('load')
    yield call('save', u32(len(bits)) + bits + b'ab' + u32(12) + u32(1) + u32(1) + u32(1))
    yield Call('map', '', 'write', b'nonsense that is no map at all')
    yield call('load')
    yield update(0, 1, 1)


def data() -> Iterator[Call]:
    yield Call('data', 'rbd', 'copyup', b'data of the parent')
    yield Call('data', 'rbd', 'copyup', b'other')
    yield Call('data', 'hello', 'replay')
    extents = seq(u64(2, 3), u64(10, 2))
    yield Call('sparse', 'rbd', 'sparse_copyup', extents)
    yield Call('sparse', 'rbd', 'sparse_copyup', extents + s('abcd'))
    yield Call('sparse', 'rbd', 'sparse_copyup', extents + s('abcde'))
    yield Call('sparse', 'rbd', 'sparse_copyup', extents + s('vwxyz'))
    yield Call('sparse', 'hello', 'replay')
    yield Call('sparse2', 'rbd', 'sparse_copyup', seq() + s(''))
    yield Call('sparse2', 'hello', 'replay')
    yield Call('sparse2', 'rbd', 'sparsify', u64(4096) + u8(0))
    yield Call('sparse2', 'rbd', 'sparsify', u64(4096) + u8(1))
    yield Call('sparse2', 'hello', 'replay')
    for pattern in (b'\0' * 64, b'\0' * 16 + b'x' * 16 + b'\0' * 20, b'x' * 8 + b'\0' * 16 + b'y', b'x' * 30, b'x' + b'\0' * 7):
        for block in (1, 8, 13):
            yield Call('holes', '', 'write', pattern)
            yield Call('holes', 'rbd', 'sparsify', u64(block) + u8(0))
            yield Call('holes', 'hello', 'replay')
    yield Call('nothing', 'rbd', 'sparsify', u64(8) + u8(0))


def format_1() -> Iterator[Call]:
    def call(method: str, data: bytes = b'') -> Call:
        return Call('old.rbd', 'rbd', method, data)

    header = b'<<< Rados Block Device Image >>>\n'.ljust(40, b'\0') + b'rb.0.1'.ljust(24, b'\0') + b'RBD\0' + b'001.005\0' + bytes(
        (22, 0, 0, 0)) + u64(1 << 20, 0) + u32(0) + u32(0) + u64(0)
    yield call('snap_list')
    yield Call('old.rbd', '', 'write', header[:50])
    yield call('snap_list')
    yield call('snap_add', s('a') + u64(1))
    yield Call('old.rbd', '', 'write', header)
    yield call('snap_list')
    for name, snap in (('a', 5), ('a', 6), ('b', 4), ('bee', 7), ('c', 9)):
        yield call('snap_add', s(name) + u64(snap))
        yield call('snap_list')
    yield call('snapshot_set_limit', u64(1))
    yield call('snapshot_set_limit', u64(3))
    yield call('snap_add', s('d') + u64(10))
    for snap, name in ((7, 'a'), (8, 'x'), (7, 'longer'), (9, '')):
        yield call('snap_rename', u64(snap) + s(name))
        yield call('snap_list')
    for name in ('x', 'longer', 'a', ''):
        yield call('snap_remove', s(name))
        yield call('snap_list')
    yield Call('old.rbd', 'hello', 'replay')
    # A migration can mark both kinds of header.
    spec = [u8(1), i64(3), s('', 'image', '10ab'), seq(u64(1, 2)), u64(7), u8(1), u8(0), u8(2), s('text'), u8(0)]
    source, target = frame(2, 1, *spec), frame(3, 1, u8(2), *spec[1:], s('{}'))
    for oid in ('old.rbd', 'moving', 'moving2'):
        if oid != 'old.rbd':
            yield Call(oid, 'rbd', 'create', u64(1 << 20) + u8(22) + u64(1) + s('p'))
        for method, value in (
                ('migration_get', b''), ('migration_set_state', u8(3) + s('x')), ('migration_set', target if oid == 'moving2' else source),
                ('migration_set', source), ('migration_get', b''), ('migration_set_state', u8(3) + s('x')), ('migration_get', b''),
                ('get_features', u64(HEAD)), ('migration_remove', b''), ('migration_remove', b''), ('migration_get', b''),
                ('migration_set', target), ('get_features', u64(HEAD))):
            yield Call(oid, 'rbd', method, value)
    yield Call('old.rbd', 'hello', 'replay')
    yield Call('nowhere', 'rbd', 'migration_set', source)


def groups() -> Iterator[Call]:
    def call(method: str, data: bytes = b'', oid: str = 'group') -> Call:
        return Call(oid, 'rbd', method, data)

    def image(entry: str, pool: int = 3) -> bytes:
        return frame(1, 1, s(entry), i64(pool))

    start = image('', NO_POOL)
    yield call('group_image_list', start + u64(10))
    yield call('group_image_remove', image('a'))
    for entry, pool, state in (('a', 3, 1), ('b', 3, 0), ('a', 3, 0), ('a', 200, 1), ('with_bar', 3, 0)):
        yield call('group_image_set', frame(1, 1, image(entry, pool), u8(state)))
    for after, count in ((start, 0), (start, 2), (image('a'), 1), (start, 1000)):
        yield call('group_image_list', after + u64(count))
    yield call('group_image_remove', image('a'))
    yield call('group_image_remove', image('zz'))
    yield call('group_image_list', start + u64(10))

    def snap(entry: str, name: str, state: int) -> bytes:
        return frame(1, 1, s(entry, name), u8(state), seq(frame(1, 1, i64(3), s('a'), u64(5))))

    yield call('group_snap_list', snap('', '', 0) + u64(10))
    for entry, name, state in (('1', 'x', 0), ('1', 'x', 0), ('2', 'x', 0), ('', 'y', 0), ('2', '', 0), ('2', 'y', 0), ('1', 'x', 1)):
        yield call('group_snap_set', snap(entry, name, state))
    for after, count in (('', 0), ('', 1), ('1', 5), ('', 1000)):
        yield call('group_snap_list', snap(after, '', 0) + u64(count))
    for entry in ('1', '9'):
        yield call('group_snap_get_by_id', s(entry))
        yield call('group_snap_remove', s(entry))
        yield call('group_snap_get_by_id', s(entry))
    mine, other = frame(1, 1, i64(3), s('g')), frame(1, 1, i64(3), s('h'))
    yield call('image_group_add', mine, 'member')
    yield call('create', u64(1 << 20) + u8(22) + u64(1) + s('p'), 'member')
    for method, group in (
            ('image_group_get', b''), ('image_group_remove', mine), ('image_group_add', mine), ('image_group_add', mine),
            ('image_group_add', other), ('image_group_get', b''), ('op_features_get', b''), ('image_group_remove', other),
            ('image_group_remove', mine), ('image_group_get', b''), ('op_features_get', b'')):
        yield call(method, group, 'member')


def mirroring() -> Iterator[Call]:
    def call(method: str, data: bytes = b'') -> Call:
        return Call('rbd_mirroring', 'rbd', 'mirror_' + method, data)

    for mode in (1, 0):
        yield call('mode_set', u32(mode))
    for method in ('uuid_get', 'mode_get', 'peer_list'):
        yield call(method)
    yield call('uuid_set', s(''))
    yield call('uuid_set', s('ourselves'))
    for mode in (7, 2):
        yield call('mode_set', u32(mode))
        yield call('mode_get')
    yield call('uuid_set', s('later'))
    yield call('uuid_get')

    def peer(uuid: str, direction: int, site: str, client: str, mirror: str) -> bytes:
        return frame(2, 1, s(uuid, site, client), i64(-1), u8(direction), s(mirror), u64(0))

    for new in (peer('1', 0, 'site a', 'c', ''), peer('1', 0, 'site b', 'c', ''), peer('2', 0, 'site a', 'c', ''),
                peer('2', 2, 'site b', 'c', 'm2'), peer('3', 2, 'site c', 'c', 'm2'), peer('3', 0, 'site c', '', ''),
                peer('3', 1, 'site c', 'c', ''), peer('3', 9, 'site c', 'c', ''), peer('ourselves', 2, 'site c', 'c', ''),
                frame(1, 1, s('4', 'site d', 'c'), i64(5)), b''):
        yield call('peer_add', new)
    for site, mirror, direction in (('site a', 'm1', 0), ('site a', 'm1', 1), ('renamed', 'm2', 1), ('site a', 'm2', 1), ('', 'm', 1),
                                    ('site d', 'm1', 1)):
        yield call('peer_ping', s(site, mirror) + u8(direction))
        yield call('peer_list')
    yield call('peer_set_client', s('1', 'who'))
    yield call('peer_set_client', s('9', 'who'))
    yield call('peer_set_cluster', s('1', 'renamed'))
    yield call('peer_set_cluster', s('1', 'new name'))
    yield call('peer_set_cluster', s('9', 'whatever'))
    yield call('peer_set_direction', s('1') + u8(1))
    yield call('peer_set_direction', s('9') + u8(1))
    yield call('peer_list')
    yield call('mode_set', u32(0))

    def image(global_id: str, state: int, mode: int = 0) -> bytes:
        return frame(2, 1, s(global_id), u8(state), u8(mode))

    yield call('image_list', s('') + u64(10))
    for entry, value in (('a', image('ga', 0)), ('a', image('ga', 1)), ('a', image('gb', 1)), ('b', image('ga', 1)), ('b', image('gb', 1, 1)),
                         ('c', frame(1, 1, s('gc'), u8(1)))):
        yield call('image_set', s(entry) + value)
    for after, count in (('', 0), ('', 1), ('a', 1), ('', 1000)):
        yield call('image_list', s(after) + u64(count))
    for entry in ('a', 'zz'):
        yield call('image_get', s(entry))
        yield call('image_get_image_id', s('g' + entry))

    def status(mirror: str, state: int, text: str) -> bytes:
        fields = (u8(state), s(text), u64(0), u8(1))
        return frame(2, 2, s(mirror), *fields) if mirror else frame(1, 1, *fields)

    yield call('image_status_get', s('ga'))
    for entry, value in (('ga', status('', 4, 'replaying')), ('ga', status('m1', 1, 'failed')), ('ga', status('m2', 4, '')), ('gb', status('m1', 4, '')),
                         ('ghost', status('', 2, ''))):
        yield call('image_status_set', s(entry) + value)
    everyone = seq(peer('1', 1, 'a', 'c', 'm1'), peer('2', 2, 'b', 'c', 'm2'))
    for peers in (b'', seq(peer('1', 0, 'a', 'c', '')), seq(peer('1', 1, 'a', 'c', 'm1')), everyone):
        yield call('image_status_get_summary', peers)
    for entry in ('ga', 'gb', 'gc'):
        yield call('image_status_get', s(entry))
        yield call('image_instance_get', s(entry))
    for after, count in (('', 0), ('', 1), ('a', 1), ('', 1000)):
        yield call('image_status_list', s(after) + u64(count))
        yield call('image_instance_list', s(after) + u64(count))
    yield call('image_status_remove', s('gb'))
    yield call('image_status_get', s('gb'))
    yield call('image_status_remove_down')
    yield call('image_status_get', s('ga'))
    yield call('image_remove', s('a'))
    yield call('image_set', s('a') + image('ga', 0))
    yield call('image_remove', s('a'))
    yield call('image_remove', s('a'))
    yield call('image_get_image_id', s('ga'))
    for method, value in (
            ('instances_list', b''), ('instances_add', s('5')), ('instances_add', s('12')), ('instances_list', b''), ('instances_remove', s('5')),
            ('instances_remove', s('9')), ('instances_list', b''), ('image_map_list', s('') + u64(5)),
            ('image_map_update', s('ga') + frame(1, 1, s('5'), u64(7), s('data'))), ('image_map_update', s('gb') + frame(1, 1, s('5'), u64(7), s(''))),
            ('image_map_list', s('') + u64(1)), ('image_map_list', s('ga') + u64(5)), ('image_map_remove', s('ga')), ('image_map_remove', s('zz')),
            ('image_map_list', s('') + u64(5))):
        yield call(method, value)
    for uuid in ('1', '2', '4', '9'):
        yield call('peer_remove', s(uuid))


def image_journal() -> Iterator[Call]:
    """Calls as librbd makes them: the image's own client has no name."""
    def call(method: str, data: bytes = b'') -> Call:
        return Call('image_journal', 'journal', method, data)

    yield call('create', u8(24) + u8(4) + i64(-1))
    for client in ('', '', 'mirror'):
        yield call('client_register', s(client, 'data'))
        yield call('get_client', s(client))
    for after, count in (('', 1), ('', 10), ('a', 10), ('mirror', 10)):
        yield call('client_list', s(after) + u64(count))
    for tid in range(4):
        yield call('tag_create', u64(tid, 2**64 - 1 if tid == 0 else 0) + s('tag'))
        # The client without a name has not committed anything yet, so all tags are kept.
        yield call('client_commit', s('mirror') + frame(1, 1, seq(frame(1, 1, u64(0, tid, 1)))))
    yield call('tag_list', u64(0, 10) + s('') + b'\0')
    yield call('client_commit', s('') + frame(1, 1, seq(frame(1, 1, u64(0, 2, 1)))))
    yield call('client_register', s('late', ''))
    yield call('get_client', s('late'))
    yield call('tag_create', u64(4, 0) + s('tag'))
    yield call('tag_list', u64(0, 10) + s('') + b'\0')
    yield call('client_unregister', s(''))
    yield call('client_list', s('') + u64(10))


def journals() -> Iterator[Call]:
    def call(method: str, data: bytes = b'') -> Call:
        return Call('journal', 'journal', method, data)

    getters = ('get_order', 'get_splay_width', 'get_pool_id', 'get_minimum_set', 'get_active_set', 'get_next_tag_tid')
    for method in getters:
        yield call(method)
    yield call('client_register', s('a', ''))
    yield call('create', u8(24))
    yield call('create', u8(24) + u8(2) + i64(-1))
    yield call('create', u8(24) + u8(2) + i64(-1))
    for method in getters:
        yield call(method)
    for method, value in (('set_minimum_set', 1), ('set_active_set', 3), ('set_active_set', 3), ('set_active_set', 2), ('set_minimum_set', 2),
                          ('set_minimum_set', 1), ('set_active_set', 1), ('set_minimum_set', 2)):
        yield call(method, u64(value))

    def position(*positions: tuple[int, int, int]) -> bytes:
        return frame(1, 1, seq(*(frame(1, 1, u64(*one)) for one in positions)))

    yield call('client_list', s('') + u64(10))
    for client in ('a', 'a', 'b'):
        yield call('client_register', s(client, 'data of ' + client))
    yield call('client_update_data', s('a', 'new'))
    yield call('client_update_data', s('z', 'new'))
    for tid, group in ((1, 2**64 - 1), (0, 0), (0, 2**64 - 1), (0, 0), (1, 0), (2, 1), (2, 2**64 - 1), (3, 0), (4, 1), (5, 0)):
        yield call('tag_create', u64(tid, group) + s('tag'))
    yield call('client_commit', s('a') + position((0, 1, 5), (1, 1, 4)))
    yield call('client_commit', s('a') + position((0, 1, 5), (1, 1, 4), (2, 1, 3)))
    yield call('client_commit', s('z') + position((0, 1, 5)))
    yield call('client_commit', s('b') + position((0, 5, 9), (1, 4, 8)))
    for client in ('a', 'b', 'z'):
        yield call('get_client', s(client))
        for after, count, group in ((0, 100, b'\0'), (0, 1, b'\0'), (2, 100, b'\0'), (0, 100, b'\1' + u64(0)), (0, 0, b'\0')):
            yield call('tag_list', u64(after, count) + s(client) + group)
    yield call('client_register', s('c', ''))
    yield call('get_client', s('c'))
    yield call('tag_create', u64(6, 0) + s('tag'))
    yield call('client_update_state', s('a') + u8(1))
    yield call('client_update_state', s('z') + u8(1))
    yield call('client_commit', s('c') + position((0, 6, 1)))
    yield call('tag_create', u64(7, 1) + s('tag'))
    yield call('client_register', s('d', ''))
    yield call('get_client', s('d'))
    yield call('client_unregister', s('d'))
    yield call('client_unregister', s('b'))
    yield call('client_unregister', s('b'))
    for after, count in (('', 1), ('a', 5), ('', 1000)):
        yield call('client_list', s(after) + u64(count))
    for tid in range(9):
        yield call('get_tag', u64(tid))
    for method in getters:
        yield call(method)
    yield Call('entries', 'journal', 'guard_append', u64(10))
    for size, text in ((0, 'x'), (10, 'first'), (10, 'second'), (10, 'third')):
        yield Call('entries', 'journal', 'append', u64(size) + s(text))
        yield Call('entries', 'journal', 'guard_append', u64(11))
    yield Call('entries', 'hello', 'replay')


def calls() -> Iterator[Call]:
    for part in (images, snapshots, parents, directories, pools, object_maps, data, format_1, groups, mirroring, journals, image_journal):
        yield from part()


class Answer(NamedTuple):
    errno: int
    data: bytes

    def __str__(self) -> str:
        return f'{self.errno} {self.data.hex() or "-"}'


def play(ioctx: Ioctx, call: Call) -> Answer:
    import rados
    if call.method == 'write' and not call.cls:
        ioctx.write_full(call.oid, call.data)
        return Answer(0, b'')
    try:
        return Answer(0, ioctx.execute(call.oid, call.cls, call.method, call.data, LENGTH_MAX)[1])
    except rados.Error as e:
        return Answer(abs(e.errno), b'')


def recorded() -> Iterator[tuple[Call, Answer]]:
    """Lines of OBJECT CLASS METHOD INPUT ERRNO OUTPUT; `-` stands for an empty value."""
    with open(FILE) as lines:
        for line in lines:
            if not line.startswith('#'):
                oid, cls, method, data, errno, out = line.split()
                data, out = (bytes.fromhex(v.strip('-')) for v in (data, out))
                yield Call(oid, cls.strip('-'), method, data), Answer(int(errno), out)


def span() -> tuple[int, int]:
    """When the results were recorded."""
    with open(FILE) as lines:
        found = re.search(r'between (\d+) and (\d+)', lines.readline())
    assert found
    return int(found[1]), int(found[2])


UUID = re.compile(rb'[0-9a-f]{8}-[0-9a-f]{4}-4[0-9a-f]{3}-[89ab][0-9a-f]{3}-[0-9a-f]{12}')


def without_chance(data: bytes, started: int, ended: int) -> bytes:
    """Removes what differs between runs: times and random names."""
    data, at = bytearray(UUID.sub(b'a random name'.ljust(36), data)), 0
    while at + 8 <= len(data):
        if started <= int.from_bytes(data[at:at + 4], 'little') <= ended:
            data[at:at + 8] = b'the time'
            at += 7
        at += 1
    return bytes(data)


def differences(ioctx: Ioctx) -> Iterator[str]:
    """Runs all calls, and reports each result that differs from the recorded one."""
    theirs, began = span(), int(time.time())
    for i, (call, want) in enumerate(recorded(), 1):
        got = play(ioctx, call)
        masked = Answer(got.errno, without_chance(got.data, began, int(time.time()) + 1))
        if masked != Answer(want.errno, without_chance(want.data, *theirs)):
            yield f'{i}. {call.oid} {call.cls} {call.method} {call.data.hex()}\n  Ceph {want}\n  here {got}'


def record(ioctx: Ioctx) -> int:
    began = int(time.time())
    lines = []
    for call in calls():
        answer = play(ioctx, call)
        lines.append(f'{call.oid} {call.cls or "-"} {call.method} {call.data.hex() or "-"} {answer}\n')
    with open(FILE, 'w') as out:
        out.write(f'# Answers of Ceph 16.2.15 between {began} and {int(time.time()) + 1}: object, class, method, input, errno, output.\n')
        out.writelines(lines)
    return len(lines)


def main() -> int:
    import rados
    ap = argparse.ArgumentParser(description=__doc__)
    ap.add_argument('--conf', required=True)
    ap.add_argument('--pool', required=True)
    ap.add_argument('--record', action='store_true')
    a = ap.parse_args()
    cluster = rados.Rados(conffile=a.conf)
    cluster.connect(timeout=30)
    ioctx = cluster.open_ioctx(a.pool)
    if a.record:
        print(record(ioctx), 'answers recorded')
        return 0
    found = list(differences(ioctx))
    print('\n'.join([*found, f'{len(found)} differences']))
    return 1 if found else 0


if __name__ == '__main__':
    sys.exit(main())
