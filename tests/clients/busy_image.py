"""A client for busy_images.py: it changes one image through librbd, and compares all that it reads with a model."""
from __future__ import annotations

import random
import time
from collections.abc import Callable
from dataclasses import dataclass

import rados
import rbd
from random_images import RBD, assert_same, resized, with_changes

KIB, MIB = 1 << 10, 1 << 20
SIZE, SNAPS_MAX, DEPTH = 12 * MIB, 4, 16
#: Each sector of written data begins with this, so that it can be found on a disk.
MARK, SECTOR = b'busy-img', 512
OPTIONS = {'rbd_cache': 'false', 'rbd_skip_partial_discard': 'false', 'rbd_default_clone_format': '2'}


@dataclass
class Totals:
    requests: int = 0
    slowest_secs: float = 0


class Client:
    def __init__(self, io: rados.Ioctx, name: str, seed: int) -> None:
        self.io, self.name, self.rng, self.totals = io, name, random.Random(seed), Totals()
        RBD.create(io, name, SIZE, self.rng.choice([16, 18, 20, 22]), old_format=False)
        self.image, self.data = rbd.Image(io, name), bytearray(SIZE)
        #: Oldest first.
        self.snaps: dict[str, bytes] = {}

    def step(self) -> None:
        weights = {self.use: 60, self.snapshot: 6, self.remove_snapshot: 4, self.check_snapshot: 3, self.roll_back: 1,
                   self.clone: 1, self.resize: 1, self.sparsify: 0.5}
        action = self.rng.choices(list(weights), list(weights.values()))[0]
        print(f'{time.time():.3f}', action.__name__, list(self.snaps))
        action()

    def payload(self, length: int) -> bytes:
        """Half of the time, data that can be compressed."""
        sectors = length // SECTOR + 1
        data = bytearray(self.rng.choice([self.rng.randbytes(SECTOR * sectors), self.rng.randbytes(SECTOR) * sectors]))
        for at in range(0, len(data), SECTOR):
            data[at:at + len(MARK)] = MARK
        return bytes(data[:length])

    def extents(self, size: int) -> list[tuple[int, int]]:
        """They do not overlap, so the order of their requests does not matter."""
        unit = self.rng.choice([1, SECTOR, 4 * KIB, 4 * KIB, 64 * KIB])
        starts = sorted({self.rng.randrange(0, size, unit) for _ in range(DEPTH)})
        lengths = self.rng.choice([[4 * KIB], [100, SECTOR, 4 * KIB, 12 * KIB, 64 * KIB], [4 * KIB, 200 * KIB, 4 * MIB]])
        ends = [*starts[1:], size]
        return [(start, min(self.rng.choice(lengths), end - start)) for start, end in zip(starts, ends, strict=True)]

    def use(self) -> None:
        self.send_requests(self.image, self.data)

    def send_requests(self, image: rbd.Image, model: bytearray) -> None:
        """Reads, writes and discards at the same time."""
        began, pending, found, expected = time.monotonic(), [], {}, {}
        for at, length in self.extents(len(model)):
            kind = self.rng.choices(['read', 'write', 'discard'], [6, 12, 1])[0]
            print(' ', kind, at, length)
            if kind == 'read':
                expected[at] = bytes(model[at:at + length])
                pending.append(image.aio_read(at, length, lambda _, data, at=at: found.__setitem__(at, data)))
            elif kind == 'write':
                model[at:at + length] = data = self.payload(length)
                pending.append(image.aio_write(data, at, lambda _: None))
            else:
                model[at:at + length] = bytes(length)
                pending.append(image.aio_discard(at, length, lambda _: None))
        for request in pending:
            request.wait_for_complete_and_cb()
            assert request.get_return_value() >= 0, f'{image.get_name()}: error {request.get_return_value()}'
        for at, data in expected.items():
            assert_same(found[at], data, f'{image.get_name()}, read from {at}')
        self.totals.requests += len(pending)
        self.totals.slowest_secs = max(self.totals.slowest_secs, time.monotonic() - began)

    def any_snapshot(self) -> str:
        if not self.snaps:
            self.snapshot()
        snap = self.rng.choice(list(self.snaps))
        print(' ', snap)
        return snap

    def snapshot(self) -> None:
        if len(self.snaps) == SNAPS_MAX:
            self.remove_snapshot()
        snap = f's{self.rng.getrandbits(48):x}'
        self.image.create_snap(snap)
        self.snaps[snap] = bytes(self.data)

    def remove_snapshot(self) -> None:
        snap = self.any_snapshot()
        self.image.remove_snap(snap)
        del self.snaps[snap]

    def roll_back(self) -> None:
        snap = self.any_snapshot()
        self.image.rollback_to_snap(snap)
        self.data = bytearray(self.snaps[snap])

    def resize(self) -> None:
        size = self.rng.randrange(SIZE // 2, SIZE, SECTOR)
        self.image.resize(size)
        self.data = bytearray(resized(bytes(self.data), size))

    def sparsify(self) -> None:
        self.image.sparsify(4 * KIB)

    def clone(self) -> None:
        snap, name = self.any_snapshot(), f'{self.name}-clone'
        RBD.clone(self.io, self.name, snap, self.io, name)
        with rbd.Image(self.io, name) as clone:
            model = bytearray(self.snaps[snap])
            self.send_requests(clone, model)
            if self.rng.random() < 0.5:
                clone.flatten()
            assert_same(clone.read(0, len(model)), model, name)
        RBD.remove(self.io, name)

    def check_snapshot(self, snap: str | None = None) -> None:
        """Its data, and that an incremental backup from the snapshot before it is complete."""
        snap = snap or self.any_snapshot()
        before = [None, *self.snaps][list(self.snaps).index(snap)]
        with rbd.Image(self.io, self.name, snap, read_only=True) as image:
            data = self.snaps[snap]
            assert_same(image.read(0, image.size()), data, f'{self.name}@{snap}')
            restored = with_changes(image, before, self.snaps.get(before, b''), data, is_fast=False)
            assert_same(restored, data, f'backup of {self.name} from {before} to {snap}')

    def check_all(self) -> None:
        assert_same(self.image.read(0, self.image.size()), self.data, self.name)
        for snap in self.snaps:
            self.check_snapshot(snap)


def run(conf: str, pool: str, number: int, seed: int, is_over: Callable[[], bool]) -> Totals:
    """Prints each request. Clients with odd numbers read from replicas, too."""
    options = OPTIONS | {'rbd_read_from_replica_policy': 'balance' if number % 2 else 'default'}
    with rados.Rados(conffile=conf, conf=options) as cluster, cluster.open_ioctx(pool) as io:
        client = Client(io, f'image{number}', seed)
        with client.image:
            while not is_over():
                client.step()
            client.check_all()
        return client.totals
