"""Sends any vector of ops to the primary of a pool with one PG, and returns the whole reply.

librados hides parts of a reply, and cannot send some ops that the kernel sends.
"""
from __future__ import annotations

import struct
from typing import NamedTuple

import handshake
from handshake import Reader, blob

from .session import Session

HEAD, SNAPDIR = 2**64 - 2, 2**64 - 1
ONDISK, READ, WRITE, ORDERSNAP, RETURNVEC = (1 << bit for bit in (2, 4, 5, 6, 26))
OSD_OP, OSD_OP_REPLY = 42, 43


class Op(NamedTuple):
    text: str
    code: int
    args: bytes = b''
    data: bytes = b''
    flags: int = 0


class Reply(NamedTuple):
    result: int
    user_version: int
    #: The result and data of each op.
    ops: list[tuple[int, bytes]]


def versioned(version: int, compat: int, body: bytes) -> bytes:
    return bytes([version, compat]) + blob(body)


def sequence(items: list[bytes]) -> bytes:
    return struct.pack('<I', len(items)) + b''.join(items)


class OsdClient:
    def __init__(self, session: Session, pool: str, namespace: str, names: list[str]) -> None:
        places = {name: session.json('osd map', pool=pool, object=name, nspace=namespace) for name in names}
        self.hashes = {name: int(place['raw_pgid'].split('.')[1], 16) for name, place in places.items()}
        place = places[names[0]]
        self.pool_id, self.epoch, self.primary = place['pool_id'], place['epoch'], place['acting_primary']
        where = struct.pack('<qi', self.pool_id, -1) + blob(b'') + blob(namespace.encode()) + struct.pack('<q', -1)
        self.locator = versioned(6, 3, where)
        client = handshake.Client('admin', session.json('auth get-key', entity='client.admin')['key'])
        monitor = session.json('mon dump')['mons'][0]
        osd = next(osd for osd in session.json('osd dump')['osds'] if osd['osd'] == self.primary)
        connect(handshake.MON, monitor, client).socket.close()
        self.connection, self.sent = connect(handshake.OSD, osd, client), 0

    def close(self) -> None:
        self.connection.socket.close()

    def request(self, name: str, ops: list[Op], flags: int, snap: int, seq: int, snaps: list[int]) -> Reply:
        """Reads from `snap`, or writes with the snapshot context `seq` and `snaps`. The mtime counts requests."""
        self.sent += 1
        no_reqid, no_trace = versioned(2, 2, bytes(21)), bytes(24)
        front = b''.join([
            versioned(1, 1, struct.pack('<BQIib', 1, self.pool_id, 0, -1, -1)),
            struct.pack('<III', self.hashes[name], self.epoch, flags | ONDISK), no_reqid, no_trace,
            struct.pack('<III', 0, self.sent, 0), self.locator, blob(name.encode()), struct.pack('<H', len(ops)),
            *(struct.pack('<HI28sI', op.code, op.flags, op.args, len(op.data)) for op in ops),
            struct.pack(f'<QQI{len(snaps)}QiQ', snap, seq, len(snaps), *snaps, 0, handshake.FEATURES),
        ])
        data = b''.join(op.data for op in ops)
        self.connection.send(handshake.RAW, handshake.message(OSD_OP, front, data, version=8, number=self.sent))
        while True:
            kind, reply, data = self.connection.message()
            if kind == OSD_OP_REPLY:
                return decode_reply(reply, data)


def connect(service: int, daemon: dict, client: handshake.Client) -> handshake.Connection:
    found = next(a for a in daemon['public_addrs']['addrvec'] if a['type'] == 'v2')
    address = handshake.Address(service, int(found['addr'].rsplit(':', 1)[1]), found['nonce'], is_v1=False)
    connection = handshake.Connection(address, patience=30)
    handshake.login(connection, client)
    return connection


def decode_reply(front: Reader, data: bytes) -> Reply:
    front.blob()
    result = front.take('25xi')
    lengths = [front.take('34xI') for _ in range(front.take('16xI'))]
    front.take('i')
    ops = []
    for length in lengths:
        ops.append((front.take('i'), data[:length]))
        data = data[length:]
    return Reply(result, front.take('12xQ'), ops)
