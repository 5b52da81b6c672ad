"""The manager migrates images that are in use. All data is compared, and Debian's `rbd` continues what was interrupted."""
from __future__ import annotations

import json
import random
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any

from cluster import Cluster

if TYPE_CHECKING:
    from rados import Rados
    from run import Context

TESTS: list[Callable[[Context], None]] = []
SIZE = 48 << 20
SOURCE, TARGET = 'old/disk', 'new/disk'


def test(f: Callable[[Context], None]) -> Callable[[Context], None]:
    f.own_cluster = True  # type: ignore[attr-defined]
    TESTS.append(f)
    return f


class Disk:
    """An image, and the data that it and its snapshots should have."""

    def __init__(self, conf: str) -> None:
        import rados
        self.rados: Rados = rados.Rados(conffile=conf)
        self.rados.connect(timeout=30)
        self.random = random.Random(5)
        self.data = bytearray(SIZE)
        self.snaps: dict[str | None, bytes] = {}

    @contextmanager
    def open(self, name: str, snap: str | None = None) -> Iterator[Any]:
        import rbd
        pool, image = name.split('/')
        with self.rados.open_ioctx(pool) as io, rbd.Image(io, image, snapshot=snap, read_only=snap is not None) as one:
            yield one

    def write(self, image: Any, count: int) -> None:
        for _ in range(count):
            at = self.random.randrange(SIZE)
            data = self.random.randbytes(min(self.random.choice((512, 5000, 70_000)), SIZE - at))
            image.write(data, at)
            self.data[at:at + len(data)] = data

    def create(self) -> None:
        import rbd
        with self.rados.open_ioctx('old') as io:
            rbd.RBD().create(io, 'disk', SIZE, order=16, old_format=False, features=61)
        with self.open(SOURCE) as image:
            for snap in ('one', 'two', 'three'):
                self.write(image, 300)
                image.create_snap(snap)
                self.snaps[snap] = bytes(self.data)
            self.write(image, 300)

    def check(self, name: str) -> None:
        for snap, expected in {**self.snaps, None: bytes(self.data)}.items():
            with self.open(name, snap) as image:
                found = image.read(0, SIZE)
            bad = [at for at in range(0, SIZE, 4096) if found[at:at + 4096] != expected[at:at + 4096]]
            assert not bad, f'{name}@{snap}: {len(bad)} blocks differ, the first at {bad[0]}'


@contextmanager
def prepared(t: Context, *options: str) -> Iterator[tuple[Cluster, Disk]]:
    """A cluster with an image whose migration has been prepared."""
    # Without pauses between the objects of removed snapshots.
    with Cluster(t.binary, ['--osds', '3', '--set', 'osd_snap_trim_sleep=0.001', *options]) as c:
        for pool in ('old', 'new'):
            c.pool(pool, app='rbd')
            c.run('rbd', 'pool', 'init', pool)
        c.wait_clean()
        disk = Disk(c.conf)
        disk.create()
        c.run('rbd', 'migration', 'prepare', SOURCE, TARGET)
        yield c, disk


def add(c: Cluster, what: str, image: str = TARGET) -> dict[str, Any]:
    task: dict[str, Any] = json.loads(c.ceph('rbd', 'task', 'add', 'migration', what, image).out)
    return task


def tasks(c: Cluster) -> list[dict[str, Any]]:
    found: list[dict[str, Any]] = c.json('rbd', 'task', 'list')
    return found


def has_begun(c: Cluster) -> bool:
    return any(task.get('progress', 0) > 0 for task in tasks(c))


def state(c: Cluster) -> str:
    status = json.loads(c.run('rbd', 'status', TARGET, '--format', 'json').out)
    return str(status['migration']['state'])


def check_maps(c: Cluster, disk: Disk) -> None:
    for snap in disk.snaps:
        assert 'error' not in c.run('rbd', 'object-map', 'check', f'{TARGET}@{snap}').errors
    c.run('rbd', 'object-map', 'check', TARGET)
    flags = json.loads(c.run('rbd', 'info', TARGET, '--format', 'json').out)['flags']
    assert flags == [], flags


@test
def a_migration_continues_when_its_manager_is_killed(t: Context) -> None:
    with prepared(t, '--mons', '3') as (c, disk):
        with disk.open(TARGET) as image:
            disk.write(image, 50)
        task = add(c, 'execute')
        assert task['message'] == f'Migrating image {SOURCE} to {TARGET}', task
        c.wait('the first objects', lambda: has_begun(c), 30, 0.05)
        killed = c.json('mgr', 'dump')['active_name']
        c.kill('mon.' + killed)
        c.wait('another manager', lambda: c.json('mgr', 'dump')['active_name'] != killed, 30)
        c.wait('the end of the migration', lambda: not tasks(c), 120)
        assert state(c) == 'executed'
        disk.check(TARGET)
        check_maps(c, disk)
        add(c, 'commit')
        c.wait('the source to be removed', lambda: not tasks(c), 60)
        disk.check(TARGET)
        # OSDs remove the data of snapshots later.
        parts = ('rbd_data', 'rbd_header', 'rbd_object_map')
        c.wait('all its objects to be removed', lambda: not any(
            name.startswith(parts) for name in c.rados('-p', 'old', 'ls').text.split()), 90, 2)


@test
def an_image_is_written_while_the_manager_migrates_it(t: Context) -> None:
    with prepared(t) as (c, disk):
        stop = threading.Event()

        def write() -> None:
            with disk.open(TARGET) as image:
                while not stop.is_set():
                    disk.write(image, 1)

        writer = threading.Thread(target=write)
        writer.start()
        try:
            add(c, 'execute')
            c.wait('the end of the migration', lambda: not tasks(c), 120)
        finally:
            stop.set()
            writer.join()
        assert state(c) == 'executed'
        disk.check(TARGET)
        c.run('rbd', 'migration', 'commit', TARGET)
        disk.check(TARGET)
        check_maps(c, disk)


@test
def a_cancelled_migration_can_be_continued_or_undone(t: Context) -> None:
    with prepared(t) as (c, disk):
        for end in ('execute', 'abort'):
            task = add(c, 'execute')
            c.wait('the first objects', lambda: has_begun(c), 30, 0.05)
            c.ceph('rbd', 'task', 'cancel', task['id'])
            c.wait('the end of the task', lambda: not tasks(c), 30)
            assert state(c) == 'executing'
            with disk.open(TARGET) as image:
                disk.write(image, 50)
            c.run('rbd', 'migration', end, TARGET)
            if end == 'execute':
                disk.check(TARGET)
                c.run('rbd', 'migration', 'commit', TARGET)
                # An image can also move within its pool, and keep its name.
                c.run('rbd', 'migration', 'prepare', '--data-pool', 'old', TARGET, TARGET)
        disk.check(TARGET)


@test
def the_manager_undoes_a_migration(t: Context) -> None:
    with prepared(t) as (c, disk):
        with disk.open(TARGET) as image:
            disk.write(image, 200)
        for what, why in (('commit', f'Image {TARGET} has not completed migration'),
                          ('execute', 'Image new/nosuch is not migrating')):
            image_spec = 'new/nosuch' if 'nosuch' in why else TARGET
            said = c.ceph('rbd', 'task', 'add', 'migration', what, image_spec, rc=22).errors
            assert f'[errno 22] RBD invalid argument ({why})' in said, said
        c.run('rbd', 'clone', f'{TARGET}@two', 'new/child', '--rbd-default-clone-format', '2')
        task = add(c, 'abort', SOURCE)
        assert task['message'] == f'Aborting image migration for {SOURCE}', task
        c.wait('the end of the task', lambda: not tasks(c), 60)
        disk.check(SOURCE)
        assert c.run('rbd', 'ls', 'new').text.split() == ['child']
        with disk.open('new/child') as child:
            assert child.read(0, SIZE) == disk.snaps['two']
