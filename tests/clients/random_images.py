#!/usr/bin/python3
"""Random changes to a few images, by librbd, `spirula rbd` and the manager. After each, all data must match a model.

    random_images.py --conf CEPH.CONF --pool POOL [--spirula BINARY] [--seed N] [--seeds N]

Without `--spirula`, librbd does everything, so that a failure can be tried on Ceph.
"""
from __future__ import annotations

import argparse
import json
import random
import time
import uuid
from dataclasses import dataclass, field

import rados
import rbd
from cluster import Clients
from nbd_client import Nbd, serve

STEPS, IMAGES_MAX, SNAPS_MAX, BLOCK = 40, 4, 4, 1 << 14
LAYERING, LOCK, OBJECT_MAP, DEEP_FLATTEN = 1, 4, 8 | 16, 32
FEATURES = [LAYERING, LAYERING | LOCK | DEEP_FLATTEN, *[LAYERING | LOCK | OBJECT_MAP | DEEP_FLATTEN] * 2]
LAYOUTS = [{'order': 16}] * 4 + [{'order': 15}, {'order': 17}, {'order': 16, 'stripe_unit': BLOCK, 'stripe_count': 2}]
RBD = rbd.RBD()


@dataclass
class Model:
    name: str
    data: bytes
    #: Oldest first.
    snaps: dict[str, bytes] = field(default_factory=dict)
    is_clone: bool = False
    #: Snapshots that were cloned. They stay, because librbd cannot copy the clone of a removed one.
    cloned: set[str] = field(default_factory=set)
    #: False after a rollback by librbd 16, which does not mark all changed objects in the object map.
    has_fast_diff: bool = True
    is_migrating: bool = False


def resized(data: bytes, size: int) -> bytes:
    return data[:size].ljust(size, b'\0')


def patched(data: bytes, offset: int, patch: bytes) -> bytes:
    return data[:offset] + patch + data[offset + len(patch):]


def with_changes(image: rbd.Image, since: str | None, old: bytes, new: bytes, is_fast: bool) -> bytes:
    """What an incremental backup makes of the data of the snapshot `since`."""
    extents, restored = [], resized(old, len(new))
    image.diff_iterate(0, len(new), since, lambda *extent: extents.append(extent), whole_object=is_fast)
    for offset, length, exists in extents:
        restored = patched(restored, offset, new[offset:offset + length] if exists else bytes(length))
    return restored[:len(new)]


def assert_same(found: bytes, expected: bytes, what: str) -> None:
    if found != expected:
        assert len(found) == len(expected), f'{what}: {len(found)} bytes instead of {len(expected)}'
        at = next(at for at in range(len(found)) if found[at] != expected[at])
        raise AssertionError(f'{what}: {found[at]} instead of {expected[at]} at {at}')


class Run:
    """One seed, in a namespace of its own."""

    def __init__(self, clients: Clients, client: rados.Rados, pool: str, spirula: str | None, seed: int) -> None:
        self.clients, self.client, self.spirula, self.rng = clients, client, spirula, random.Random(seed)
        self.io, namespace = client.open_ioctx(pool), uuid.uuid4().hex
        RBD.namespace_create(self.io, namespace)
        self.io.set_namespace(namespace)
        self.prefix = f'{pool}/{namespace}/'
        self.images: list[Model] = []
        print(f'seed {seed} in {self.prefix}', flush=True)
        self.steps = 0
        self.is_ours = False

    def play(self) -> None:
        name, size, options = self.new_name('i'), 20 * BLOCK, self.options()
        RBD.create(self.io, name, size, old_format=False, **options)
        self.images.append(Model(name, bytes(size)))
        self.note(self.images[0], 'create', options)
        actions = [*[self.write] * 5, *[self.snapshot, self.zero, self.remove_snapshot, self.migrate] * 2,
                   self.snapshot, self.roll_back, self.resize, self.clone, self.flatten, self.deep_copy]
        # With other changes during a migration, librbd 16 crashes or returns wrong data, on Ceph as well.
        while_migrating = [self.write, self.zero, self.migrate]
        with self.io:
            while self.steps < STEPS:
                image, done = self.rng.choice(self.images), self.steps
                self.is_ours = self.rng.random() < 0.6 and self.spirula is not None
                self.rng.choice(while_migrating if image.is_migrating else actions)(image)
                if self.steps > done:
                    self.check(image)
            for image in self.images:
                self.check(image)

    def new_name(self, kind: str) -> str:
        return f'{kind}{self.steps}'

    def options(self) -> dict[str, int]:
        layout = self.rng.choice(LAYOUTS)
        return {'features': self.rng.choice(FEATURES), 'stripe_unit': 1 << layout['order'], 'stripe_count': 1} | layout

    def extent(self, image: Model) -> tuple[int, int]:
        offset = self.rng.randrange(0, len(image.data), BLOCK)
        return offset, min(self.rng.choice([512, BLOCK, 3 * BLOCK, 8 * BLOCK]), len(image.data) - offset)

    def note(self, image: Model, *words: object) -> None:
        print(f'{image.name}:', *words, flush=True)
        self.steps += 1

    def change(self, image: Model, command: str, method: str, *args: object) -> None:
        """Runs a command of `spirula rbd`, in which `{}` stands for the image, or calls librbd."""
        if self.is_ours:
            self.note(image, 'spirula rbd', command.format(image.name))
            self.clients.run(self.spirula, 'rbd', *command.format(self.prefix + image.name).split())
        else:
            self.note(image, method, *args)
            with rbd.Image(self.io, image.name) as opened:
                getattr(opened, method)(*args)

    def write(self, image: Model, is_zeros: bool = False) -> None:
        offset, length = self.extent(image)
        data = bytes([0 if is_zeros else self.steps]) * length
        is_served = self.is_ours and not image.is_migrating
        self.note(image, 'write over NBD' if is_served else 'write', offset, length, 'of', data[0])
        if is_served:
            with serve(self.clients, self.spirula, self.prefix + image.name) as path:
                request = (Nbd.ZEROES, offset, length) if is_zeros else (Nbd.WRITE, offset, length, data)
                assert Nbd(path).ask(*request)[0] == 0
        else:
            with rbd.Image(self.io, image.name) as opened:
                opened.write_zeroes(offset, length) if is_zeros else opened.write(data, offset)
        image.data = patched(image.data, offset, data)

    def zero(self, image: Model) -> None:
        self.write(image, is_zeros=True)

    def resize(self, image: Model) -> None:
        size = BLOCK * self.rng.choice([5, 8, 14, 20, 24])
        if size != len(image.data):
            self.change(image, f'resize --allow-shrink --size {size}B {{}}', 'resize', size)
            image.data = resized(image.data, size)

    def snapshot(self, image: Model) -> None:
        if len(image.snaps) < SNAPS_MAX:
            snap = self.new_name('s')
            self.change(image, 'snap create {}@' + snap, 'create_snap', snap)
            image.snaps[snap] = image.data

    def remove_snapshot(self, image: Model) -> None:
        if removable := [snap for snap in image.snaps if snap not in image.cloned]:
            snap = self.rng.choice(removable)
            self.change(image, 'snap rm {}@' + snap, 'remove_snap', snap)
            del image.snaps[snap]

    def roll_back(self, image: Model) -> None:
        if image.snaps:
            snap = self.rng.choice(list(image.snaps))
            self.change(image, 'snap rollback {}@' + snap, 'rollback_to_snap', snap)
            image.data = image.snaps[snap]
            image.has_fast_diff &= self.is_ours

    def clone(self, image: Model) -> None:
        if image.snaps and len(self.images) < IMAGES_MAX:
            snap, name, options = self.rng.choice(list(image.snaps)), self.new_name('i'), self.options()
            self.note(image, 'clone', snap, 'as', name, options)
            RBD.clone(self.io, image.name, snap, self.io, name, **options)
            self.images.append(Model(name, image.snaps[snap], is_clone=True))
            image.cloned.add(snap)

    def flatten(self, image: Model) -> None:
        if image.is_clone:
            self.change(image, 'flatten {}', 'flatten')
            image.is_clone = False

    def deep_copy(self, image: Model) -> None:
        if len(self.images) < IMAGES_MAX:
            name, options = self.new_name('i'), self.options()
            self.note(image, 'deep_copy to', name, options)
            with rbd.Image(self.io, image.name) as opened:
                opened.deep_copy(self.io, name, **options)
            self.images.append(Model(name, image.data, dict(image.snaps), image.is_clone))

    def migrate(self, image: Model) -> None:
        """Begins a migration, or completes the one that has begun."""
        if image.cloned:
            return
        if not image.is_migrating:
            options = self.options()
            self.note(image, 'migration_prepare', options)
            RBD.migration_prepare(self.io, image.name, self.io, image.name, **options)
        elif self.is_ours:
            self.note(image, 'rbd task add migration execute, commit')
            self.task('migration execute', image)
            self.task('migration commit', image)
        else:
            self.note(image, 'migration_execute, migration_commit')
            RBD.migration_execute(self.io, image.name)
            RBD.migration_commit(self.io, image.name)
        image.is_migrating = not image.is_migrating

    def task(self, what: str, image: Model) -> None:
        def ask(**command: str) -> dict | list:
            result, output, message = self.client.mgr_command(json.dumps(command), b'')
            assert result == 0, message
            return json.loads(output)

        added, deadline = ask(prefix=f'rbd task add {what}', image_spec=self.prefix + image.name), time.monotonic() + 30
        while left := [task for task in ask(prefix='rbd task list') if task['id'] == added['id']]:
            assert time.monotonic() < deadline, left
            time.sleep(0.05)

    def check(self, image: Model) -> None:
        with rbd.Image(self.io, image.name, read_only=True) as opened:
            previous = None
            for snap, data in [*image.snaps.items(), (None, image.data)]:
                opened.set_snap(snap)
                assert_same(opened.read(0, opened.size()), data, f'{image.name}@{snap}')
                for is_fast in () if image.is_migrating else {False, image.has_fast_diff}:
                    restored = with_changes(opened, previous, image.snaps.get(previous, b''), data, is_fast)
                    assert_same(restored, data, f'backup of {image.name} from {previous} to {snap}, {is_fast=}')
                previous = snap
        snap = self.rng.choice([None, *image.snaps])
        if self.is_ours:
            spec = image.name + (f'@{snap}' if snap else '')
            exported = self.clients.run(self.spirula, 'rbd', 'export', self.prefix + spec, '-').out
            assert_same(exported, image.snaps.get(snap, image.data), f'spirula rbd export {spec}')


def connect(conf: str) -> rados.Rados:
    client = rados.Rados(conffile=conf, conf={'rbd_default_clone_format': '2'})
    client.connect(timeout=30)
    return client


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.split('\n')[0])
    parser.add_argument('--conf', required=True)
    parser.add_argument('--pool', required=True, help='the images stay in it')
    parser.add_argument('--spirula')
    parser.add_argument('--seed', type=int, default=1)
    parser.add_argument('--seeds', type=int, default=20)
    args = parser.parse_args()
    client = connect(args.conf)
    for seed in range(args.seed, args.seed + args.seeds):
        Run(Clients(args.conf), client, args.pool, args.spirula, seed).play()


if __name__ == '__main__':
    main()
