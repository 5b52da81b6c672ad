"""Random vectors of ops on a few objects with snapshots."""
from __future__ import annotations

import contextlib
import errno
import json
import random
import struct
import uuid
from collections.abc import Iterator
from typing import Any

from handshake import Reader, blob

from .osd_client import HEAD, ORDERSNAP, READ, RETURNVEC, SNAPDIR, WRITE, Op, OsdClient, Reply, sequence, versioned
from .session import Session, Transcript, brief

POOL, NAMES, STEPS = 'random-objects', ['a', 'b'], 60
KEYS = [b'k', b'k1', b'k2', b'l', b'_', b'\xff']
#: Without bytes above 127, whose order in Ceph's `omap_cmp` depends on the processor.
VALUES = [b'', b'1', b'2', b'10', b'x', b'1.5', b'-1', b'1\0']
EXCL, FAILOK = 1, 2
SPARSE_READ, LIST_SNAPS, CALL = 0x1205, 0x120a, 0x1401
CONTENTS = [Op('stat', 0x1202), Op('read', 0x1201), Op('getxattrs', 0x1302), Op('omap-get-header', 0x1213),
            Op('omap-get-vals', 0x1212, data=blob(b'') + struct.pack('<Q', 99) + blob(b''))]
#: Without `num_objects_omap`, in which Ceph keeps deleted objects that have clones.
COUNTS = ['num_bytes', 'num_objects', 'num_object_clones', 'num_objects_dirty', 'num_whiteouts']


def encode(value: object) -> bytes:
    """Ceph's encoding of a 64-bit number, string, struct, set or map."""
    match value:
        case int():
            return struct.pack('<Q', value)
        case bytes():
            return blob(value)
        case tuple():
            return b''.join(map(encode, value))
        case dict():
            return encode(list(value.items()))
    return sequence([encode(item) for item in sorted(value)])


def plain(name: str, code: int, *inputs: object) -> Op:
    return Op(f'{name}{inputs or ""}', code, data=encode(inputs))


def call(name: str, data: bytes) -> Op:
    cls, method = name.encode().split(b'.')
    args = struct.pack('<BBBI', len(cls), len(method), 0, len(data))
    return Op(f'{name}({brief(data)})', CALL, args, cls + method + data)


class Ops:
    """Chooses ops. Few names and sizes are used, so that they often meet."""

    def __init__(self, rng: random.Random, locator: bytes) -> None:
        self.rng, self.locator = rng, locator
        self.unit = rng.choice([1, 1, 1, 1024, 4096, 1500, 32768])
        self.has_truncate_seq = rng.random() < 0.2
        self.seq = 0

    def size(self) -> int:
        return self.unit * self.rng.choice([0, 0, 1, 2, 3, 4, 5, 8])

    def data(self, length: int) -> bytes:
        return bytes([self.rng.choice(b'\0\0abcdefgh')]) * length

    def extent(self, name: str, code: int, offset: int, length: int, data: bytes = b'', truncates: bool = False) -> Op:
        truncation = (self.size(), self.rng.randrange(4)) if truncates and self.has_truncate_seq else (0, 0)
        text = f'{name} {offset}~{length} {data[:1] or ""} {truncation if any(truncation) else ""}'.strip()
        return Op(text, code, struct.pack('<QQQI', offset, length, *truncation), data)

    def xattr(self, name: str, code: int, value: bytes = b'', compare: int = 0, mode: int = 0) -> Op:
        key = self.rng.choice(KEYS)
        args = struct.pack('<IIBB', len(key), len(value), compare, mode)
        return Op(f'{name}{(key, value, compare, mode)}', code, args, key + value)

    def guard(self) -> Op:
        pick, length = self.rng.choice, self.size()
        compare = pick(range(1, 7))
        pair = pick(KEYS), pick(VALUES)
        return pick([
            Op('stat', 0x1202),
            self.extent('cmpext', 0x1220, self.size(), length, self.data(length)),
            self.xattr('cmpxattr', 0x1303, pick(VALUES), compare, 1),
            self.xattr('cmpxattr', 0x1303, encode(pick([0, 1, 2, 10])), compare, 2),
            Op(f'omap-cmp{pair} {compare}', 0x1219, data=sequence([encode(pair) + struct.pack('<i', compare)])),
        ])

    def read(self) -> Op:
        pick, offset, length = self.rng.choice, self.size(), self.size()
        checksum = offset, length, pick([0, self.unit, 2 * self.unit]), pick(range(3))
        return pick([
            self.guard(), self.guard(), pick(CONTENTS),
            self.extent('read', 0x1201, offset, length, truncates=True),
            self.extent('sparse-read', SPARSE_READ, offset, length),
            Op(f'checksum{checksum}', 0x121f, struct.pack('<QQIB', *checksum), encode(7)),
            self.xattr('getxattr', 0x1301),
            plain('omap-get-keys', 0x1211, pick([b'', *KEYS]), pick(range(4))),
            plain('omap-get-vals', 0x1212, pick([b'', *KEYS]), pick(range(4)), pick([b'', *KEYS])),
            plain('omap-get-vals-by-keys', 0x1214, self.rng.sample(KEYS, pick(range(4)))),
            call('refcount.read', versioned(1, 1, bytes([pick(range(2))]))),
        ])

    def write(self) -> Op:
        pick, offset, length = self.rng.choice, self.size(), self.size()
        data, snap, keys = self.data(length), pick(range(1, self.seq + 2)), self.rng.sample(KEYS, pick(range(4)))
        write = self.extent('write', 0x2201, offset, length, data, truncates=True)
        same = offset, length, pick([1, 2]) * self.unit
        return pick([
            write, write, write, self.write_by_class(), self.write_by_class(),
            self.extent('writefull', 0x2202, 0, length, data),
            self.extent('append', 0x2206, 0, length, data),
            self.extent('truncate', 0x2203, offset, 0),
            # A length of 0 crashes Ceph 16.
            self.extent('zero', 0x2204, offset, length or 1),
            Op(f'write-same{same}', 0x2226, encode(same), self.data(same[2])),
            Op('delete', 0x2205),
            pick([Op('create', 0x220d), Op('create exclusively', 0x220d, flags=EXCL)]),
            Op('set-alloc-hint', 0x2223, encode((offset, length))),
            Op(f'rollback {snap}', 0x220e, encode(snap)),
            self.xattr('setxattr', 0x2301, pick(VALUES)),
            self.xattr('rmxattr', 0x2304),
            plain('omap-set-vals', 0x2215, {key: pick(VALUES) for key in keys}),
            Op(f'omap-set-header {data[:2]}', 0x2216, data=data[:2]),
            pick([plain('omap-clear', 0x2217), plain('omap-rm-keys', 0x2218, keys),
                  plain('omap-rm-key-range', 0x222c, *sorted(self.rng.sample(KEYS, 2)))]),
        ])

    def write_by_class(self) -> Op:
        pick, data = self.rng.choice, self.data(self.size())
        return pick([
            call('rbd.copyup', data),
            call('rbd.sparse_copyup', encode(({self.size(): len(data)} if data else {}, data))),
            call('rbd.assert_snapc_seq', struct.pack('<QB', pick(range(self.seq + 2)), pick(range(2)))),
            call(pick(['numops.add', 'numops.mul']), encode((pick(KEYS), pick(VALUES)))),
            call(pick(['refcount.get', 'refcount.put']), versioned(1, 1, blob(pick(KEYS)) + bytes([pick(range(2))]))),
        ])

    def copy(self, source: str) -> Op:
        snap = self.rng.choice([HEAD, self.rng.randint(1, self.seq + 1)])
        text = f'copy-from {source}' + (f'@{snap}' if snap != HEAD else '')
        return Op(text, 0x221a, encode(snap), blob(source.encode()) + self.locator)

    def may_fail(self, op: Op) -> Op:
        return op._replace(text=op.text + ' failok', flags=op.flags | FAILOK) if self.rng.random() < 0.15 else op


def without_holes(output: bytes) -> bytes:
    """The data of a sparse read. Stores may differ in which zeros they keep."""
    reader, whole = Reader(output), b''
    extents = [(reader.take('Q'), reader.take('Q')) for _ in range(reader.take('I'))]
    data = reader.blob()
    for offset, length in extents:
        whole, data = whole.ljust(offset, b'\0') + data[:length], data[length:]
    return whole.rstrip(b'\0')


def clones(output: bytes) -> list[Any]:
    """Id, snapshots, overlap and size of each clone, then the snapset's sequence number."""
    take = Reader(output).take
    found = [(take('6xq'), [take('Q') for _ in range(take('I'))], [(take('Q'), take('Q')) for _ in range(take('I'))],
              take('Q')) for _ in range(take('6xI'))]
    return [*found, take('Q')]


def comparable(ops: list[Op], reply: Reply, first_version: int) -> tuple:
    def output(op: Op, data: bytes) -> object:
        if data and op.code == LIST_SNAPS:
            return clones(data)
        return brief(without_holes(data) if data and op.code == SPARSE_READ else data)

    # Ceph leaves this in a copy that has failed, where no client looks.
    results = [(0 if result == -errno.EINPROGRESS else result, output(op, data))
               for op, (result, data) in zip(ops, reply.ops, strict=True)]
    return reply.result, reply.user_version and reply.user_version - first_version + 1, results


def counts(session: Session, osd: OsdClient) -> dict[str, int]:
    pg = f'{osd.pool_id}.0'
    _, output, _ = session.rados.pg_command(pg, json.dumps({'prefix': 'query', 'pgid': pg}), b'')
    return json.loads(output)['info']['stats']['stat_sum']


def play(session: Session, rng: random.Random) -> Transcript:
    session.need_pool(POOL, 'rados')
    with contextlib.closing(OsdClient(session, POOL, uuid.uuid4().hex, ['first', *NAMES])) as osd:
        first_version = osd.request('first', [Op('create', 0x220d)], WRITE, HEAD, 0, []).user_version
        before = counts(session, osd)
        for name, ops, flags, snap, seq, snaps in requests(Ops(rng, osd.locator)):
            context = f' snapc {seq} {snaps}' if flags & WRITE else f'@{snap}' if snap < HEAD else ''
            text = f'{name}{context} flags {flags:#x}: ' + ', '.join(op.text for op in ops)
            try:
                reply = osd.request(name, ops, flags, snap, seq, snaps)
            except Exception as error:
                error.add_note(f'{session.cluster.conf}: {text}')
                raise
            yield text, comparable(ops, reply, first_version)
        after = counts(session, osd)
        yield 'statistics of the PG', {key: after[key] - before[key] for key in COUNTS}


def requests(choose: Ops) -> Iterator[tuple]:
    """The arguments of `OsdClient.request`. Each write is followed by reads of all that it may have changed."""
    rng, contexts = choose.rng, [(0, [])]
    has_snapshots, longest = rng.random() < 0.8, rng.choice([1, 2, 4])
    for _ in range(STEPS):
        name, other = rng.sample(NAMES, 2)
        count, kind = rng.randint(1, longest), rng.random()
        if has_snapshots and rng.random() < 0.2:
            choose.seq += 1
            contexts.append((choose.seq, [s for s in [choose.seq, *contexts[-1][1]] if rng.random() < 0.9]))
        if kind < 0.35:
            snap = rng.choice([HEAD, rng.randint(1, choose.seq + 1)])
            yield name, [choose.may_fail(choose.read()) for _ in range(count)], READ, snap, 0, []
            continue
        ops = [choose.may_fail(choose.write()) for _ in range(count)]
        # Ceph keeps parts of an object that one vector replaces twice, and class methods still see what was deleted.
        replacing = [at for at, op in enumerate(ops) if op.text.startswith(('delete', 'rollback', 'refcount.put'))]
        if replacing:
            ops = [op for at, op in enumerate(ops) if at <= replacing[0] or at not in replacing and op.code != CALL]
        if rng.random() < 0.08:
            # In Ceph, ops before a copy run twice, and one that deletes the object after it leaves the data.
            ops = [choose.copy(other), choose.xattr('setxattr', 0x2301)][:count]
        elif rng.random() < 0.2:
            ops.insert(rng.randint(0, count), choose.may_fail(choose.guard()))
        context = rng.choice(contexts) if rng.random() < 0.1 else contexts[-1]
        yield name, ops, WRITE | rng.choice([0, 0, 0, ORDERSNAP, RETURNVEC]), HEAD, *context
        yield name, CONTENTS, READ, HEAD, 0, []
        yield name, [Op('list-snaps', LIST_SNAPS)], READ, SNAPDIR, 0, []
    for name in NAMES:
        for snap in range(1, choose.seq + 1):
            yield name, CONTENTS, READ, snap, 0, []
