"""Copies of images have all the data, whatever happens to snapshots meanwhile."""
import contextlib
import random
from concurrent.futures import ThreadPoolExecutor

import random_images
import rbd
from random_images import RBD, assert_same

TESTS = []
ORDER = 12


def test(f):
    TESTS.append(f)
    return f


def changed_image(io, objects, rounds):
    """Takes the snapshots of each round, then changes a byte of each object. Returns the data of `kept` and the head."""
    data, states = bytearray(random.randbytes(objects << ORDER)), {}
    RBD.create(io, 'disk', len(data), ORDER, old_format=False)
    with rbd.Image(io, 'disk') as image:
        image.write(bytes(data), 0)
        for at, snaps in enumerate(rounds):
            for snap in snaps:
                image.create_snap(snap)
                states[snap] = bytes(data)
            data[at::1 << ORDER] = b'x' * objects
            for write in [image.aio_write(b'x', offset, None) for offset in range(at, len(data), 1 << ORDER)]:
                write.wait_for_complete_and_cb()
    return {'kept': states['kept'], None: bytes(data)}


def count_objects(io):
    return sum(1 for _ in io.list_objects())


def check(io, name, states):
    for snap, data in states.items():
        with rbd.Image(io, name, snapshot=snap) as image:
            assert_same(image.read(0, len(data)), data, f'{name}@{snap}')


@test
def a_migration_loses_nothing_while_a_removed_snapshot_waits_to_be_trimmed(t):
    t.clients.ceph('osd', 'set', 'nosnaptrim')
    try:
        io = t.io(app='rbd')
        states = changed_image(io, 8, [['kept', 'removed']])
        with rbd.Image(io, 'disk') as image:
            image.remove_snap('removed')
        RBD.migration_prepare(io, 'disk', io, 'moved')
        RBD.migration_execute(io, 'moved')
        RBD.migration_commit(io, 'moved')
        check(io, 'moved', states)
    finally:
        t.clients.ceph('osd', 'unset', 'nosnaptrim')


@test
def a_deep_copy_loses_nothing_while_other_snapshots_are_removed(t):
    io = t.io(app='rbd')
    states = changed_image(io, 400, [['a'], ['kept', 'b', 'c'], ['d']])
    with rbd.Image(io, 'disk') as source, rbd.Image(io, 'disk') as image, ThreadPoolExecutor() as pool:
        before = count_objects(io)
        copied = pool.submit(source.deep_copy, io, 'copy')
        t.clients.wait('the first objects of the copy', lambda: count_objects(io) > before + 20, poll=0.05)
        for snap in 'cdab':
            image.remove_snap(snap)
        copied.result()
    check(io, 'copy', states)


@test
def random_changes_by_librbd_and_by_our_tools_keep_all_data(t):
    client, pool = random_images.connect(t.clients.conf), t.pool(app='rbd')
    for seed in 1, 2:
        with contextlib.redirect_stdout(None):
            random_images.Run(t.clients, client, pool, t.binary, seed).play()


@test
def a_flattened_clone_shows_no_later_data_of_its_parent_to_a_reader_that_had_it_open(t):
    io = t.io(app='rbd')
    RBD.create(io, 'parent', 1 << ORDER, ORDER, old_format=False, features=rbd.RBD_FEATURE_LAYERING)
    with rbd.Image(io, 'parent') as parent:
        parent.create_snap('base')
        parent.protect_snap('base')
        RBD.clone(io, 'parent', 'base', io, 'clone')
        parent.write(b'later', 0)
        # It has no watch, and does not learn that the parent is gone.
        with rbd.Image(io, 'clone', read_only=True) as reader, rbd.Image(io, 'clone') as clone:
            clone.flatten()
            parent.unprotect_snap('base')
            parent.remove_snap('base')
            assert reader.read(0, 5) == bytes(5)
