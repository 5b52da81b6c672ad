#!/usr/bin/python3
"""Compares what clients may do with which capabilities: a table of capability × operation × outcome.

    capabilities.py --conf CEPH.CONF --out FILE                    tries everything and writes the table
    capabilities.py --conf CEPH.CONF --expect capabilities.tsv     prints the rows whose outcome differs from the file's

`capabilities.tsv` was recorded from real Ceph. The configuration names a cluster with keys and the keyring of
`client.admin`. The clients are Debian's: python3-rados and the programs `ceph`, `rados` and `rbd`. Pools, keys and
settings that this script makes are called `caps…` and removed at the end.

Each row has a capability, written as arguments of `ceph auth caps`, an operation, and its outcome: 0, or the name of an
error and the first line of its message. Operations:

    read caps-images/red/object            on an object: pool, namespace, name (see `ON_OBJECTS`)
    call lock.get_info caps-images/object  a method of an object class (see `INPUTS`)
    make snapshot caps-images              on a pool (see `ON_POOLS`)
    mon: osd dump                          a command for the monitors; also `mgr:`, and `osd.0:` as in `ceph tell`
    $ rbd ls caps-images                   a program; `{entity}` is the client's name
    auth caps                              whether the capability is accepted (only if nothing else is tried)
    connect                                why the client cannot connect
"""
from __future__ import annotations

import argparse
import errno
import itertools
import json
import os
import queue
import re
import shlex
import struct
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import NamedTuple

import rados
import rbd

# ---- What there is in the cluster

#: Pools with the metadata of their applications.
POOLS = {
    'caps-images': {'rbd': {'tenant': 'red', 'tier': 'fast'}},
    'caps-files': {'cephfs': {'data': 'home'}},
    'caps-plain': {},
}
NAMESPACES = ('', 'red', 'redder')
#: In each namespace of each pool. To images belong some objects with fixed names.
OBJECTS = ('object', 'other', 'rbd_children', 'rbd_header', 'rbd_info', 'rbd_mirroring')

#: Keys and settings with such names are removed.
OWN_NAME = re.compile(r'(^|[./])caps\b')
#: Options that commands of the table set.
CHANGED_OPTIONS = (('client.caps-other', 'debug_ms'), ('osd.99', 'osd_mclock_max_capacity_iops_hdd'))
#: Monitors of real Ceph make one change a second unless this is lower.
PROPOSE_INTERVAL = ('mon', 'paxos_propose_interval')

# ---- Operations on objects


def text(value: str) -> bytes:
    return struct.pack('<I', len(value)) + value.encode()


def struct_v1(*fields: bytes) -> bytes:
    """Fields as Ceph encodes them with ENCODE_START(1, 1)."""
    body = b''.join(fields)
    return b'\x01\x01' + struct.pack('<I', len(body)) + body


#: A class that clients may only call if a capability names it. For that, OSDs must have been started with an
#: `osd_class_default_list` without it, like `hello lock rbd refcount version`; else it is left out.
NOT_DEFAULT = 'numops'
#: Methods of object classes, with their input. `sdk` is a class that OSDs do not load by default.
INPUTS = {
    'hello.say_hello': b'caps',
    'hello.writes_dont_return_data': b'',
    'lock.get_info': struct_v1(text('caps')),
    'numops.add': text('count') + text('1'),
    'rbd.child_attach': struct.pack('<Q', 1) + struct_v1(struct.pack('<q', 1) + text('') + text('child')),
    'rbd.dir_list': text('') + struct.pack('<Q', 8),
    'rbd.metadata_list': text('') + struct.pack('<Q', 8),
    'rbd.metadata_set': struct.pack('<I', 1) + text('color') + text('red'),
    'rbd.no_such_method': b'',
    'refcount.get': struct_v1(text('caps'), b'\x00'),
    'refcount.read': struct_v1(b'\x00'),
    'sdk.test_coverage_write': b'',
    'version.read': b'',
    'version.set': struct_v1(struct_v1(struct.pack('<Q', 1), text('caps'))),
}


def set_omap(io: rados.Ioctx, name: str) -> None:
    with rados.WriteOpCtx() as op:
        io.set_omap(op, ('key',), (b'value',))
        io.operate_write_op(op, name)


def get_omap(io: rados.Ioctx, name: str) -> None:
    with rados.ReadOpCtx() as op:
        _, result = io.get_omap_vals(op, '', '', 8)
        io.operate_read_op(op, name)
        assert result == 0


def lock(io: rados.Ioctx, name: str) -> None:
    io.lock_exclusive(name, 'caps', 'cookie')
    io.unlock(name, 'caps', 'cookie')


def write_and_call(io: rados.Ioctx, name: str) -> None:
    with rados.WriteOpCtx() as op:
        op.write(b'text')
        op.execute('version', 'set', INPUTS['version.set'])
        io.operate_write_op(op, name)


def compare_and_write(io: rados.Ioctx, name: str) -> None:
    with rados.WriteOpCtx() as op:
        op.cmpext(b'', 0)
        op.write(b'text')
        io.operate_write_op(op, name)


def make_pool_snapshot(io: rados.Ioctx, name: str) -> None:
    io.create_snap(name)
    io.remove_snap(name)


def write_with_locator(io: rados.Ioctx, name: str) -> None:
    """The object's place follows from another name, and that is the one that capabilities with a prefix look at."""
    io.set_locator_key('object')
    io.write(name, b'text')


Operation = Callable[[rados.Ioctx, str], object]
ON_OBJECTS: dict[str, Operation] = {
    'append': lambda io, name: io.append(name, b'text'),
    'compare and write': compare_and_write,
    'get omap': get_omap,
    'get xattr': lambda io, name: io.get_xattr(name, 'name'),
    'lock': lock,
    'notify': lambda io, name: io.notify(name, '', 5000),
    'read': lambda io, name: io.read(name),
    'remove': lambda io, name: io.remove_object(name),
    'set omap': set_omap,
    'set xattr': lambda io, name: io.set_xattr(name, 'name', b'value'),
    'stat': lambda io, name: io.stat(name),
    'truncate': lambda io, name: io.trunc(name, 4),
    'watch': lambda io, name: io.watch(name, lambda *_: None).close(),
    'write': lambda io, name: io.write(name, b'text'),
    'write and call version.set': write_and_call,
    'write with locator': write_with_locator,
}
#: These get a name that no other worker uses.
ON_POOLS: dict[str, Operation] = {
    'make pool snapshot': make_pool_snapshot,
    'make snapshot': lambda io, _: io.remove_self_managed_snap(io.create_self_managed_snap()),
}

# ---- The table

#: Capabilities, as arguments of `ceph auth caps`, and the operations that are tried with each of them.
Group = tuple[tuple[str, ...], tuple[str, ...]]


def each(before: str, values: tuple[str, ...]) -> tuple[str, ...]:
    return tuple(before + shlex.quote(value) for value in values)


def at(places: tuple[str, ...], operations: tuple[str, ...]) -> tuple[str, ...]:
    return tuple(f'{operation} {place}' for place in places for operation in operations)


OSD_RIGHTS: Group = (each("mon 'allow r' osd ", (
    'allow *', 'allow r', 'allow w', 'allow x', 'allow rw', 'allow rx', 'allow wx', 'allow rwx',
    'allow class-read', 'allow class-write', 'allow class-read class-write', 'allow r class-read',
    'allow rw class-read', 'allow rw class-write', 'allow r, allow w', 'allow r; allow x',
    'allow class lock', 'allow class numops', 'allow x, allow class numops add', 'allow class version read',
    'allow r, allow class version set', 'allow w, allow class version',
    'allow class sdk', 'allow r, allow class rbd',
    'profile read-only', 'profile read-write', 'profile rbd', 'profile rbd-read-only', 'profile none',
)), at(('caps-images/object',), (*ON_OBJECTS, *(f'call {method}' for method in INPUTS))))

OSD_MATCHES: Group = (each("mon 'allow r' osd ", (
    'allow rw pool=caps-images', 'allow rw pool caps-images', 'allow pool caps-images rw',
    'allow rw pool="caps-images"', 'allow r, allow w pool=caps-images',
    'allow r pool=caps-images, allow w pool=caps-images', 'allow rw pool=caps-images; allow r pool=caps-plain',
    'allow rw pool=caps-none', 'allow rw pool=caps', 'allow * pool=caps-images', 'allow * namespace=red',
    'allow rw namespace=red', 'allow rw namespace=red*', 'allow rw namespace=""',
    'allow rw pool=caps-images namespace=red', 'allow rw pool=caps-images namespace=red, allow r pool=caps-files',
    'allow rw object_prefix obj', 'allow rw pool=caps-images object_prefix obj',
    'allow rw pool=caps-images namespace=red object_prefix oth', 'allow r object_prefix o, allow w object_prefix other',
    'allow rw tag rbd tenant=red', 'allow rw tag rbd tenant=blue', 'allow rw tag rbd *=*', 'allow rw tag rbd tenant=*',
    'allow rw tag rbd *=red', 'allow rw tag rbd *=blue', 'allow rw tag cephfs *=*', 'allow rw tag cephfs data=home',
    'allow r tag cephfs data=home, allow rw tag rbd tier = fast', 'allow rw tag none *=*',
    'allow rw namespace=red tag rbd tenant=red',
    'allow rw network 127.0.0.0/8', 'allow rw network 10.0.0.0/8', 'allow rw pool=caps-images network 127.0.0.1/32',
    'allow rw network 10.0.0.0/8, allow r network 127.0.0.0/8',
    'profile rbd pool=caps-images', 'profile rbd pool=caps-images namespace=red',
    'profile rbd-read-only pool=caps-images', 'profile rbd pool=caps-images, profile rbd-read-only pool=caps-plain',
    'profile rbd network 10.0.0.0/8', 'profile read-only pool=caps-plain',
)), at((
    'caps-images/object', 'caps-images/other', 'caps-images/red/object', 'caps-images/red/other',
    'caps-images/redder/object', 'caps-files/object', 'caps-files/red/object', 'caps-plain/object',
), ('read', 'write')) + ('write with locator caps-images/other',))

#: What profiles for images allow on objects that images have in common, some of them in other pools.
OSD_IMAGES: Group = (each("mon 'profile rbd' osd ", (
    'profile rbd', 'profile rbd pool=caps-images', 'profile rbd pool=caps-images namespace=red',
    'profile rbd-read-only', 'profile rbd-read-only pool=caps-images',
    'profile rbd-read-only pool=caps-images namespace=red', 'profile rbd-read-only pool=caps-plain namespace=red',
)), at((
    'caps-images/rbd_info', 'caps-images/red/rbd_info', 'caps-images/redder/rbd_info', 'caps-plain/rbd_info',
    'caps-plain/redder/rbd_info', 'caps-images/rbd_children', 'caps-plain/rbd_children', 'caps-plain/rbd_mirroring',
    'caps-plain/redder/rbd_mirroring', 'caps-images/red/rbd_header', 'caps-plain/rbd_header',
), ('read', 'write', 'call rbd.metadata_list', 'call rbd.child_attach', 'call lock.get_info')))

OSD_COMMANDS: Group = (("mon 'allow r'", *each("mon 'allow r' osd ", (
    'allow *', 'allow rwx', 'allow r', 'allow * pool=caps-images', 'allow * network 127.0.0.0/8',
    'allow * network 10.0.0.0/8', 'profile osd', 'profile rbd',
))), ('osd.0: version', 'osd.0: perf dump', 'osd.0: config get var=debug_ms', 'osd.0: dump_ops_in_flight',
      'osd.0: no such command'))

#: Monitors check both of a client's capabilities before they make a snapshot.
SNAPSHOTS: Group = ((
    "mon 'allow r'", "mon 'allow rw'", "mon 'allow r' osd 'allow r'", "mon 'allow r' osd 'allow rw'",
    "mon 'allow rw' osd 'allow rw'", "mon 'allow r' osd 'allow *'", "mon 'allow r' osd 'allow rw pool=caps-images'",
    "mon 'allow r' osd 'allow rw pool=caps-plain'", "mon 'allow r' osd 'allow rw pool=caps-images namespace=red'",
    "mon 'allow r' osd 'allow rw tag rbd *=*'", "mon 'allow r' osd 'allow rw network 10.0.0.0/8'",
    "mon 'profile rbd' osd 'profile rbd'", "mon 'profile rbd' osd 'profile rbd pool=caps-images namespace=red'",
    "mon 'profile rbd' osd 'profile rbd-read-only'", "mon 'allow command \"osd pool op unmanaged-snap\", allow r'",
), ('make snapshot caps-images', 'make pool snapshot caps-plain', 'write caps-images/object'))

MON_COMMANDS = (
    'mon: status', 'mon: health', 'mon: mon dump', 'mon: osd dump', 'mon: osd pool ls',
    'mon: osd pool create pool=caps-plain pg_num:=8', 'mon: osd blocklist ls',
    'mon: osd blocklist blocklistop=add addr=127.0.0.1:0/1', 'mon: osd blocklist blocklistop=rm addr=127.0.0.1:0/2',
    'mon: osd purge-new id:=99 yes_i_really_mean_it:=true', 'mon: pg stat', 'mon: fs ls', 'mon: fs dump',
    'mon: mgr module ls', 'mon: auth ls', 'mon: auth get entity=client.caps-other',
    'mon: auth rm entity=client.caps-none', 'mon: config dump', 'mon: config get who=client.caps-other',
    'mon: config set who=client.caps-other name=debug_ms value=0', 'mon: config-key ls',
    'mon: config-key get key=caps/one', 'mon: config-key set key=caps/one val=1',
    """mon: log logtext:='["caps"]'""", 'mon.a: version', 'mon.a: mon_status', 'mon.a: no such command',
    'mon: no such command',
)

MON_RIGHTS: Group = (("osd 'allow *' mgr 'allow *'", *each('mon ', (
    'allow *', 'allow r', 'allow w', 'allow x', 'allow rw', 'allow rx', 'allow rwx', 'allow r, allow w',
    'allow r; allow x', 'allow service osd r', 'allow service osd rw', 'allow service osd *',
    'allow service mon r, allow service osd w', 'allow service mon rwx', 'allow service auth rx',
    'allow service auth rwx', 'allow service config-key r', 'allow service config-key rw', 'allow service log w',
    'allow service mgr r', 'allow service pg r', 'allow service fs r', 'allow service config rw',
    'allow service none rwx', 'allow r network 127.0.0.0/8', 'allow r network 10.0.0.0/8', 'allow * network 10.0.0.0/8',
    'allow * network 10.0.0.0/8, allow r network 127.0.0.0/8', 'allow r fsname=home', 'allow rw fsname=home',
))), MON_COMMANDS)

#: Profiles allow some commands only with certain arguments.
MON_PROFILES: Group = (each('mon ', (
    'profile read-only', 'profile read-write', 'profile mon', 'profile osd', 'profile mds', 'profile mgr',
    'profile crash', 'profile bootstrap-osd', 'profile bootstrap-mds', 'profile bootstrap-mgr', 'profile bootstrap-rgw',
    'profile bootstrap-rbd', 'profile bootstrap-rbd-mirror', 'profile fs-client', 'profile simple-rados-client',
    'profile simple-rados-client-with-blocklist', 'profile role-definer', 'profile rbd', 'profile rbd-read-only',
    'profile rbd-mirror', 'profile rbd-mirror-peer', 'profile cephfs-mirror', 'profile none',
    'allow profile osd', 'profile osd network 10.0.0.0/8',
)), (
    *MON_COMMANDS,
    """mon: auth get-or-create entity=client.caps-made caps:='["mon", "allow r"]'""",
    """mon: auth get-or-create entity=client.caps.rbd caps:='["mon", "profile rbd", "osd", "profile rbd pool=a"]'""",
    """mon: auth get-or-create entity=client.caps.mirror caps:='["mon", "profile rbd-mirror", "osd", "profile rbd"]'""",
    """mon: auth get-or-create entity=client.rgw.caps caps:='["mon", "allow rw", "osd", "allow rwx"]'""",
    """mon: auth get-or-create entity=mgr.caps caps:='["mon", "allow profile mgr"]'""",
    'mon: auth get-or-create entity=mds.caps '
    """caps:='["mon", "allow profile mds", "osd", "allow rwx", "mds", "allow"]'""",
    'mon: config set who=osd.99 name=osd_mclock_max_capacity_iops_hdd value=300',
    'mon: config-key get key=rbd/mirror/caps', 'mon: config-key set key=rbd/mirror/peer/caps val=1',
    'mon: config-key set key=daemon-private/{entity}/caps val=1',
    'mon: config-key set key=daemon-private/client.caps-other/caps val=1',
))

MON_ALLOW_COMMAND: Group = (each('mon ', (
    'allow command "osd pool ls"', 'allow command "osd pool"', 'allow command "osd pool ls", allow r',
    "allow command 'osd pool ls'; allow command 'config-key get'",
    'allow command "osd pool get" with pool=caps-plain', 'allow command "osd pool get" with pool=caps-plain var=size',
    'allow command "osd pool get" with pool=caps-plain var=pg_num',
    'allow command "osd pool get" with pool prefix caps-p',
    'allow command "osd pool get" with pool regex "caps-(plain|none)"',
    'allow command "osd pool get" with pool regex "plain"', 'allow command "osd pool get" with pool regex "caps-p.*"',
    'allow command "osd pool get" with none=caps-plain', 'allow command "config-key get" with key=caps/one',
    'allow command "config-key get" with key prefix caps/',
    'allow command "osd blocklist" with blocklistop=add addr regex "^[^/]+/[0-9]+$"',
    'allow command "auth get-or-create" with entity prefix client.caps caps_mon="allow r"',
    'allow command "auth get-or-create" with entity=client.caps-made caps_mon="allow rw"',
    'allow command "osd pool ls" network 127.0.0.0/8', 'allow command "osd pool ls" network 10.0.0.0/8',
)), (
    'mon: osd pool ls', 'mon: osd pool get pool=caps-plain var=size', 'mon: osd pool get pool=caps-files var=size',
    'mon: config-key get key=caps/one', 'mon: config-key get key=caps-two',
    'mon: osd blocklist blocklistop=add addr=127.0.0.1:0/1', 'mon: osd blocklist blocklistop=rm addr=127.0.0.1:0/2',
    """mon: auth get-or-create entity=client.caps-made caps:='["mon", "allow r"]'""",
))

#: Only with a network that does not fit: managers of Ceph 16 do not know where clients are, and refuse all networks.
MGR_RIGHTS: Group = (("mon 'allow r'", *each("mon 'allow r' mgr ", (
    'allow *', 'allow r', 'allow w', 'allow x', 'allow rw', 'allow rwx', 'allow r, allow w',
    'allow service pg r', 'allow service osd r', 'allow service osd rw', 'allow service py r', 'allow service mgr r',
    'allow module rbd_support r', 'allow module rbd_support rw', 'allow module balancer r', 'allow module balancer *',
    'allow module rbd_support with pool=caps-images rw', 'allow module none r', 'allow command "pg dump"',
    'allow command "osd df"', 'allow command "osd df" with output_method=tree', 'allow command "rbd task list"',
    'allow command "osd ok-to-stop" with ids=0', 'allow command "balancer status", allow command "iostat"',
    'allow r network 10.0.0.0/8', 'profile read-only', 'profile read-write',
    'profile crash', 'profile osd', 'profile mds', 'profile rbd', 'profile rbd-read-only',
    'profile rbd pool=caps-images', 'profile rbd pool=caps-images namespace=red',
    'profile rbd-read-only pool=caps-images',
))), (
    'mgr: pg stat', 'mgr: pg dump', 'mgr: osd df', 'mgr: osd df output_method=tree', 'mgr: osd pool stats',
    """mgr: osd ok-to-stop ids:='["0"]'""", """mgr: osd pool scrub who:='["caps-plain"]'""", 'mgr: iostat',
    'mgr: balancer status', 'mgr: balancer mode mode=upmap', 'mgr: crash ls', 'mgr: crash rm id=none',
    'mgr: crash archive-all', 'mgr: service dump', 'mgr: config show who=osd.0', 'mgr: rbd task list',
    'mgr: rbd task add flatten image_spec=caps-images/none',
    'mgr: rbd task add flatten image_spec=caps-images/red/none',
    'mgr: rbd task add flatten image_spec=caps-plain/none', 'mgr: rbd trash purge schedule list',
    'mgr: rbd trash purge schedule list level_spec=caps-images/',
    'mgr: rbd trash purge schedule list level_spec=caps-plain/', 'mgr: osd status', 'mgr: osd pool autoscale-status',
    'mgr: progress on', 'mgr: no such command',
))

PROGRAMS: Group = ((
    "mon 'allow r'", "mon 'allow r' osd 'allow r'", "mon 'allow r' osd 'allow rwx' mgr 'allow r'",
    "mon 'allow *' osd 'allow *' mgr 'allow *'", "mon 'profile rbd' osd 'profile rbd' mgr 'profile rbd'",
    "mon 'profile rbd' osd 'profile rbd pool=caps-images' mgr 'profile rbd pool=caps-images'",
    "mon 'profile rbd' osd 'profile rbd pool=caps-images namespace=red'",
    "mon 'profile rbd' osd 'profile rbd-read-only pool=caps-images'",
    "mon 'profile rbd' osd 'profile rbd pool=caps-plain, profile rbd-read-only pool=caps-images'",
), (
    '$ rbd ls caps-images', '$ rbd ls caps-images/red', '$ rbd ls caps-plain', '$ rbd info caps-images/{entity}',
    '$ rbd create --size 1 caps-images/{entity}.new', '$ rbd create --size 1 caps-images/red/{entity}.new',
    '$ rbd snap create --no-progress caps-images/{entity}@new',
    '$ rbd resize --no-progress --size 2 caps-images/{entity}',
    '$ rados ls --pool caps-images', '$ rados ls --pool caps-images --namespace red',
    '$ rados ls --pool caps-images --all',
))

PROGRAM_CEPH: Group = ((
    "mon 'allow r'", "mon 'allow r' mgr 'allow r'", "mon 'allow *' osd 'allow *' mgr 'allow *'",
), ('$ ceph osd pool ls', '$ ceph auth ls', '$ ceph pg stat', '$ ceph tell osd.0 version'))

#: How the administrator undoes what a program has done.
UNDO = {
    '$ rbd create --size 1 caps-images/{entity}.new': 'rbd rm --no-progress caps-images/{entity}.new',
    '$ rbd create --size 1 caps-images/red/{entity}.new': 'rbd rm --no-progress caps-images/red/{entity}.new',
    '$ rbd resize --no-progress --size 2 caps-images/{entity}':
        'rbd resize --no-progress --size 1 --allow-shrink caps-images/{entity}',
    '$ rbd snap create --no-progress caps-images/{entity}@new': 'rbd snap rm --no-progress caps-images/{entity}@new',
}

#: Texts that may or may not be read as capabilities.
GRAMMAR: Group = ((
    *each('osd ', (
        '', 'allow', 'allow ', 'allow  rw', ' allow r ', 'Allow r', 'allow wr', 'allow rwx pool', 'allow r pool=',
        'allow all', 'allow r,allow w', 'allow r , allow w', 'allow r;', 'allow r,', ', allow r', 'allow r allow w',
        'allow r and w', 'allow rw namespace=*', 'allow rw network none', 'allow rw network',
        'allow rw network 127.0.0.0', 'allow rw network 127.0.0.0/64', 'allow rw network 0.0.0.0/0',
        'allow rw network fe80::/10', 'allow command "version"', 'allow rw pool=caps images',
        'allow rw pool="caps images"', "allow rw pool='caps images", 'allow class', 'allow class *',
        'allow class rbd metadata_list metadata_set', 'allow rw tag rbd', 'allow rw tag rbd tenant',
        'allow rw tag rbd tenant=', 'allow rw tag rbd tenant=red pool=caps-images',
        'allow rw pool=caps-images tag rbd tenant=red', 'allow rw object_prefix=obj',
        'allow rw object_prefix obj pool=caps-images', 'allow class-write class-read', 'profile',
        'profile rbd object_prefix obj', 'profile rbd allow r', 'allow profile rbd',
    )),
    *each('mon ', (
        '', 'allow', 'allow  rw', ' allow r ', 'allow wr', 'allow all', 'allow r;', 'allow r, ', 'allow r allow w',
        'allow r pool=caps-images', 'allow r network none', 'allow service osd',
        'allow service osd rw network 10.0.0.0/8', 'allow service=osd r', 'allow command', 'allow command osd pool ls',
        'allow command "osd pool ls" with', 'allow command "osd pool get" with pool',
        'allow command "osd pool get" with pool = caps-plain', 'allow command "osd pool get" with pool regex "("',
        'allow command "osd pool get" with pool suffix x', 'allow command "osd pool get" with pool=a and var=b',
        'profile', 'profile=osd', 'profile "osd"', 'profile osd r', 'allow r fsname',
        'allow r fsname=home network 10.0.0.0/8',
    )),
    *each('mgr ', (
        '', 'allow', 'allow wr', 'allow r;', 'allow all', 'allow r pool=caps-images', 'allow module',
        'allow module balancer', 'allow module balancer with pool r', 'allow module balancer with pool = a r',
        'allow module balancer r with pool=a', 'allow command "pg dump" with', 'allow service pg', 'profile none',
        'profile rbd none=a', 'profile rbd pool=a none=b', 'profile rbd pool a', 'profile read-only pool=a',
        'allow profile rbd', 'profile rbd network 10.0.0.0/8',
    )),
    *each('mds ', (
        '', 'allow', 'allow *', 'allow all', 'allow r', 'allow rw', 'allow w', 'allow rwp', 'allow rws', 'allow rwps',
        'allow rwsp', 'allow rwf', 'allow rw path=/home', 'allow rw path="/a b"', 'allow rw path=/a b',
        'allow rw path=home', 'allow rw path=', 'allow rw uid=1000', 'allow rw uid=1000 gids=1000,1001',
        'allow rw gids=1000', 'allow rw path=/home uid=1000 gids=1000', 'allow rw uid=x', 'allow rw root_squash',
        'allow rw fsname=home', 'allow rw fsname=home path=/a', 'allow rw path=/a fsname=home',
        'allow rw fsname=home root_squash', 'allow r, allow rw path=/home', 'allow r; allow rw path=/home',
        'allow rw network 10.0.0.0/8', 'allow rw network none', 'allow r pool=caps-images', 'profile mds',
    )),
    "osd 'allow r' osd 'allow w'", "none 'allow r'", "osd", "mon 'allow r' osd",
), ())

GROUPS: tuple[Group, ...] = (
    # Programs take longest: if they came last, some workers would have nothing to do.
    PROGRAM_CEPH, PROGRAMS,
    OSD_RIGHTS, OSD_MATCHES, OSD_IMAGES, OSD_COMMANDS, SNAPSHOTS,
    MON_RIGHTS, MON_PROFILES, MON_ALLOW_COMMAND, MGR_RIGHTS, GRAMMAR)

# ---- Running it


#: Capabilities that are tried at a time.
WORKERS = 8


class Row(NamedTuple):
    capability: str
    operation: str
    outcome: str


def as_json(words: str) -> str:
    """`osd pool create pool=x pg_num:=8` as the JSON that daemons read: after `:=`, a value is JSON already."""
    prefix, args = [], {}
    for word in shlex.split(words):
        name, is_argument, value = word.partition('=')
        if name.endswith(':'):
            args[name[:-1]] = json.loads(value)
        elif is_argument:
            args[name] = value
        else:
            prefix.append(word)
    return json.dumps(dict(args, prefix=' '.join(prefix)))


def outcome(code: int, message: str = '') -> str:
    if code >= 0:
        return '0'
    name = 'EOPNOTSUPP' if code == -errno.EOPNOTSUPP else errno.errorcode.get(-code, str(-code))
    first = message.strip().split('\n')[0]
    return f'{name} {first}' if first else name


class Admin:
    """Prepares the cluster, and cleans up at the end of `with`."""

    def __init__(self, conf: str, folder: str) -> None:
        self.conf, self.folder = conf, folder
        self.cluster = rados.Rados(conffile=conf)
        self.cluster.connect(timeout=30)

    def try_command(self, prefix: str, **args: object) -> tuple[str, bytes]:
        code, output, message = self.cluster.mon_command(json.dumps(dict(args, prefix=prefix)), b'')
        return outcome(code, message), output

    def command(self, prefix: str, **args: object) -> bytes:
        result, output = self.try_command(prefix, **args)
        assert result == '0', f'{prefix}: {result}'
        return output

    def run(self, command: str, *args: str) -> tuple[int, str]:
        """Returns a program's exit status and error output."""
        quiet = '--log-to-stderr=false --err-to-stderr=false'
        env = dict(os.environ, CEPH_CONF=self.conf, CEPH_ARGS=quiet, LC_ALL='C.UTF-8')
        done = subprocess.run([*shlex.split(command), *args], env=env, capture_output=True, text=True, timeout=60)
        return done.returncode, done.stderr

    def is_default(self, name: str) -> bool:
        """Whether clients may call this object class without a capability that names it."""
        asked = as_json('config get var=osd_class_default_list')
        _, output, _ = self.cluster.osd_command(0, asked, b'')
        return name in json.loads(output)['osd_class_default_list'].split()

    def __enter__(self) -> Admin:
        self.clean()
        who, name = PROPOSE_INTERVAL
        self.command('config set', who=who, name=name, value='0.02')
        for pool, applications in POOLS.items():
            self.command('osd pool create', pool=pool, pg_num=8)
            for app, pairs in applications.items():
                self.command('osd pool application enable', pool=pool, app=app)
                for key, value in pairs.items():
                    self.command('osd pool application set', pool=pool, app=app, key=key, value=value)
        for key in ('caps/one', 'caps-two', 'rbd/mirror/caps'):
            self.command('config-key set', key=key, val='1')
        self.command('auth get-or-create', entity='client.caps-other')
        with self.cluster.open_ioctx('caps-images') as io:
            rbd.RBD().namespace_create(io, 'red')
        return self

    def __exit__(self, *_: object) -> None:
        self.clean()
        self.cluster.shutdown()

    def clean(self) -> None:
        """Removes what this script makes, also what an earlier run has left."""
        for pool in set(POOLS) & set(json.loads(self.command('osd pool ls', format='json'))):
            self.command('osd pool rm', pool=pool, pool2=pool, yes_i_really_really_mean_it=True)
        for entity in json.loads(self.command('auth ls', format='json'))['auth_dump']:
            if OWN_NAME.search(entity['entity']):
                self.command('auth rm', entity=entity['entity'])
        for key in json.loads(self.command('config-key ls', format='json')):
            if OWN_NAME.search(key):
                self.command('config-key rm', key=key)
        for who, name in (*CHANGED_OPTIONS, PROPOSE_INTERVAL):
            self.command('config rm', who=who, name=name)
        self.command('osd blocklist', blocklistop='rm', addr='127.0.0.1:0/1')


class Worker:
    """A client whose capabilities change. Each has its own objects and image, so that several can run at a time."""

    def __init__(self, admin: Admin, number: int) -> None:
        self.admin, self.number, self.entity = admin, number, f'client.caps-{number}'
        made = admin.command('auth get-or-create', entity=self.entity, format='json')
        self.key = json.loads(made)[0]['key']
        self.keyring = os.path.join(admin.folder, self.entity)
        with open(self.keyring, 'w') as f:
            f.write(f'[{self.entity}]\nkey = {self.key}\n')
        with admin.cluster.open_ioctx('caps-images') as io:
            rbd.RBD().create(io, self.entity, 1 << 20)
        for pool, namespace, name in itertools.product(POOLS, NAMESPACES, OBJECTS):
            self.fill(pool, namespace, f'{name}.{number}')

    def fill(self, pool: str, namespace: str, name: str) -> None:
        with self.admin.cluster.open_ioctx(pool) as io:
            io.set_namespace(namespace)
            io.write_full(name, b'text')
            io.set_xattr(name, 'name', b'value')

    def try_all(self, capability: str, operations: tuple[str, ...]) -> list[Row]:
        changed, _ = self.admin.try_command('auth caps', entity=self.entity, caps=shlex.split(capability))
        if changed != '0' or not operations:
            return [Row(capability, 'auth caps', changed)]
        timeouts = {'rados_osd_op_timeout': '10', 'rados_mon_op_timeout': '10'}
        client = rados.Rados(conffile=self.admin.conf, name=self.entity, conf=dict(timeouts, key=self.key))
        try:
            client.connect(timeout=10)
        except rados.Error as error:
            return [Row(capability, 'connect', outcome(-abs(error.errno)))]
        try:
            return [Row(capability, operation, self.outcome(client, operation)) for operation in operations]
        finally:
            client.shutdown()

    def outcome(self, client: rados.Rados, operation: str) -> str:
        words = operation.replace('{entity}', self.entity)
        target, is_command, asked = words.partition(': ')
        if words.startswith('$ '):
            return self.program(words.removeprefix('$ '), UNDO.get(operation, '').replace('{entity}', self.entity))
        if not is_command:
            return self.on_object(client, words)
        if target == 'mgr':
            code, _, message = client.mgr_command(as_json(asked), b'')
        elif target.startswith('osd.'):
            code, _, message = client.osd_command(int(target.removeprefix('osd.')), as_json(asked), b'')
        else:
            code, _, message = client.mon_command(as_json(asked), b'', target=target.partition('.')[2])
        return outcome(code, message)

    def program(self, words: str, undo: str) -> str:
        code, message = self.admin.run(words, '--name', self.entity, '--keyring', self.keyring)
        if code == 0 and undo:
            undone = self.admin.run(undo)
            assert undone[0] == 0, undone
        return outcome(-code, message.replace(self.entity, '{entity}'))

    def on_object(self, client: rados.Rados, operation: str) -> str:
        what, _, place = operation.rpartition(' ')
        pool, *namespace, name = place.split('/') if '/' in place else (place, 'caps')
        namespace, name = ''.join(namespace), f'{name}.{self.number}'
        try:
            with client.open_ioctx(pool) as io:
                io.set_namespace(namespace)
                if what.startswith('call '):
                    method = what.removeprefix('call ')
                    io.execute(name, *method.split('.'), INPUTS[method])
                else:
                    (ON_OBJECTS | ON_POOLS)[what](io, name)
        except rados.Error as error:
            return outcome(-abs(error.errno))
        if what == 'remove':
            self.fill(pool, namespace, name)
        return '0'


def run(conf: str, only: str) -> Iterator[Row]:
    with tempfile.TemporaryDirectory() as folder, Admin(conf, folder) as admin, ThreadPoolExecutor(WORKERS) as pool:
        idle: queue.SimpleQueue[Worker] = queue.SimpleQueue()
        for worker in pool.map(lambda number: Worker(admin, number), range(WORKERS)):
            idle.put(worker)

        def run_task(task: tuple[str, tuple[str, ...]]) -> list[Row]:
            worker = idle.get()
            try:
                return worker.try_all(*task)
            finally:
                idle.put(worker)

        left_out = f'call {NOT_DEFAULT}.' if admin.is_default(NOT_DEFAULT) else '\n'
        tasks = [(capability, tuple(operation for operation in operations if left_out not in operation))
                 for capabilities, operations in GROUPS for capability in capabilities if only in capability]
        for rows in pool.map(run_task, tasks):
            yield from rows


# ---- The file


def version(conf: str) -> str:
    """`Ceph 16.2.15`"""
    with rados.Rados(conffile=conf) as cluster:
        _, output, _ = cluster.mon_command('{"prefix": "version", "format": "json"}', b'')
    return re.sub(r'^ceph version (\S+).*', r'Ceph \1', json.loads(output)['version'])


def write(path: str, version: str, rows: list[Row]) -> None:
    with open(path, 'w') as f:
        f.write(f'# Recorded from {version} by capabilities.py: capability, operation, outcome\n')
        f.writelines('\t'.join(row) + '\n' for row in rows)


def read(path: str) -> list[Row]:
    with open(path) as f:
        return [Row(*line.rstrip('\n').split('\t')) for line in f if not line.startswith('#')]


def differences(expected: list[Row], rows: list[Row]) -> Iterator[str]:
    """Describes each row that differs."""
    wanted, found = ({row[:2]: row.outcome for row in table} for table in (expected, rows))
    for row in dict.fromkeys([*wanted, *found]):
        if wanted.get(row) != found.get(row):
            yield f'{row[0]}\n    {row[1]}\n        expected: {wanted.get(row)}\n        was:      {found.get(row)}'


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument('--conf', required=True, help='of the cluster')
    parser.add_argument('--out', metavar='FILE', help='write the table')
    parser.add_argument('--expect', metavar='FILE', help='compare with this table; exit status 1 if a row differs')
    parser.add_argument('--only', metavar='TEXT', default='', help='only capabilities that contain this text')
    args = parser.parse_args()
    rows = list(run(args.conf, args.only))
    if args.out:
        write(args.out, version(args.conf), rows)
    if not args.expect:
        print(f'{len(rows)} rows')
        return 0
    tried = {row.operation for row in rows}
    expected = [row for row in read(args.expect) if args.only in row.capability and row.operation in tried]
    found = list(differences(expected, rows))
    print(*found, f'{len(rows)} rows, {len(found)} differ', sep='\n')
    return 1 if found else 0


if __name__ == '__main__':
    sys.exit(main())
