"""Garbage at every port, and damaged handshakes: the connection ends, is logged once, and nothing else notices."""
import copy
import os
import random
import socket
import struct
import threading
import time

from cluster import Cluster, alone
from handshake import BANNER, RAW, Client, Connection, Refused, addresses, crc32c, frame, login, message, on_the_wire

TESTS = []


def test(f):
    TESTS.append(f)
    return f


def preamble(tag, lengths, bad_crc=False, segments=None):
    """Ceph: ProtocolV2's preamble_block_t: tag, count of segments, four (length, alignment), flags, crc32c."""
    block = struct.pack('<BB', tag, len(lengths) if segments is None else segments)
    for n in (list(lengths) + [0, 0, 0, 0])[:4]:
        block += struct.pack('<IH', n, 8)
    block += b'\0\0'
    return block + struct.pack('<I', crc32c(block) ^ (1 if bad_crc else 0))


HELLO = 1
#: Peer type (client), then our address as the peer sees it: an empty entity_addr_t.
HELLO_BODY = bytes([8]) + b'\x01\x01\x01\x1c\0\0\0\2\0\0\0\0\0\0\0\x10\0\0\0\2\0' + b'\0' * 14
ATTACKS = dict(
    nothing=b'',
    random_bytes=os.urandom(4096),
    http=b'GET / HTTP/1.1\r\nHost: here\r\n\r\n',
    old_protocol=b'ceph v027' + b'\0' * 300,
    old_protocol_then_random=b'ceph v027' + b'\0' * 136 + os.urandom(300),
    old_protocol_with_4_gib=b'ceph v027' + b'\0' * 160 + b'\xff' * 8 + b'\0' * 100,
    both_protocols=b'ceph v027ceph v2\n' + b'\xff' * 300,
    banner_of_64_kib=b'ceph v2\n' + struct.pack('<H', 65535) + b'x' * 65535,
    cut_banner=b'ceph v',
    cut_old_banner=b'ceph v02',
    random_after_banner=BANNER + os.urandom(2000),
    wrong_crc=BANNER + preamble(HELLO, [10], bad_crc=True) + b'0123456789' + b'\0\0\0\0',
    wrong_segment_crc=BANNER + preamble(HELLO, [10]) + b'0123456789' + b'\xff\xff\xff\xff',
    length_of_4_gib=BANNER + preamble(HELLO, [0xffffffff]) + b'x' * 1000,
    four_times_4_gib=BANNER + preamble(17, [0xffffffff] * 4) + b'x' * 1000,
    too_many_segments=BANNER + preamble(HELLO, [1, 1, 1, 1], segments=255) + b'x' * 100,
    no_segments=BANNER + preamble(HELLO, [], segments=0),
    unknown_tag=BANNER + frame(HELLO, HELLO_BODY) + frame(200, b'what'),
    message_before_hello=BANNER + frame(17, os.urandom(41)),
    truncated_frame=BANNER + preamble(HELLO, [1000]) + b'only this',
    empty_hello=BANNER + frame(HELLO, b''),
    auth_of_garbage=BANNER + frame(HELLO, HELLO_BODY) + frame(2, os.urandom(64)),
    auth_of_huge_count=BANNER + frame(HELLO, HELLO_BODY) + frame(2, struct.pack('<II', 1, 0xffffffff)),
)


def listening(cluster):
    """(daemon, port) of every TCP port at which a daemon of the cluster listens for Ceph's clients, from /proc."""
    # A new cluster's dashboard listens a moment before it is listed.
    services = cluster.wait('the dashboard to be listed', lambda: cluster.json('mgr', 'services'))
    http = {int(uri.rstrip('/').rsplit(':', 1)[1]) for uri in services.values()}
    inodes = {}
    for daemon, pid in cluster.pids().items():
        for fd in os.listdir('/proc/%d/fd' % pid):
            try:
                link = os.readlink('/proc/%d/fd/%s' % (pid, fd))
            except OSError:
                continue
            if link.startswith('socket:['):
                inodes[link[8:-1]] = daemon
    ports = []
    for line in open('/proc/net/tcp').read().splitlines()[1:]:
        words = line.split()
        if words[3] == '0A' and words[9] in inodes:
            ports.append((inodes[words[9]], int(words[1].split(':')[1], 16)))
    return sorted((daemon, port) for daemon, port in ports if port not in http)


def attack(port, data, patience=2.0):
    """Sends bytes; gives (our port, whether the other side hung up)."""
    s = socket.create_connection(('127.0.0.1', port), timeout=patience)
    ours = s.getsockname()[1]
    hung_up = False
    try:
        s.sendall(data)
        s.shutdown(socket.SHUT_WR)
        give_up = time.time() + patience
        while time.time() < give_up:
            if not s.recv(65536):
                hung_up = True
                break
    except socket.timeout:
        pass
    except OSError:
        hung_up = True
    s.close()
    return ours, hung_up


@test
def garbage_at_every_port_costs_only_its_connection(t):
    if t.cluster is None:
        from run import Skip
        raise Skip('needs a cluster of our own, to read its logs')
    io = t.io()
    io.write_full('o', b'before')
    ports = listening(t.cluster)
    assert len(ports) >= 14, ports
    before = t.cluster.pids()
    silent, alone = [], []
    for daemon, port in ports:
        for name, data in ATTACKS.items():
            ours, hung_up = attack(port, data)
            if not hung_up:
                alone.append('%s port %d: still there after %s' % (daemon, port, name))
            if name not in ('nothing', 'cut_banner', 'cut_old_banner', 'truncated_frame'):
                silent.append((daemon, port, name, ours))
        io.write_full('o', name.encode())
    assert not alone, '\n'.join(alone[:20])
    assert t.cluster.pids() == before, 'a daemon died: %s, before %s' % (t.cluster.pids(), before)
    time.sleep(0.5)
    logs = {d: t.cluster.log(d) for d in before}
    wrong = []
    # The kernel may give two attacks on different ports of one daemon the same port of ours.
    same = {}
    for daemon, port, name, ours in silent:
        same[daemon, ours] = same.get((daemon, ours), 0) + 1
    for daemon, port, name, ours in silent:
        told = [line for line in logs[daemon].splitlines() if '127.0.0.1:%d:' % ours in line]
        if len(told) != same[daemon, ours]:
            wrong.append('%s port %d: %s of 127.0.0.1:%d is told %d times %s' % (
                daemon, port, name, ours, len(told), told[:2]))
    assert not wrong, '%d of %d attacks are not logged once:\n%s' % (len(wrong), len(silent), '\n'.join(wrong[:20]))
    assert t.clients.json('osd', 'stat')['num_up_osds'] == 3
    assert io.read('o') == name.encode()


@test
def many_silent_connections_leave_room_for_clients(t):
    if t.cluster is None:
        from run import Skip
        raise Skip('needs a cluster of our own')
    held = [socket.create_connection(('127.0.0.1', port)) for _, port in listening(t.cluster) for _ in range(30)]
    io = t.io()
    io.write_full('o', b'x')
    assert io.read('o') == b'x'
    for s in held:
        s.close()


@test
def who_does_not_finish_a_banner_is_disconnected_and_delays_nobody(t):
    if t.cluster is None:
        from run import Skip
        raise Skip('needs a cluster of our own')
    io = t.io()
    held = []
    for _, port in listening(t.cluster):
        for begun in (b'', b'c', b'ceph v', b'ceph v0', b'ceph v027' + b'\0' * 100, BANNER[:7], BANNER[:12]):
            s = socket.create_connection(('127.0.0.1', port))
            s.sendall(begun)
            s.setblocking(False)
            held.append(s)
    give_up, slowest = time.time() + 20, 0
    while held and time.time() < give_up:
        began = time.time()
        r = t.rados()
        io.write_full('o', b'x')
        r.shutdown()
        slowest = max(slowest, time.time() - began)
        for s in list(held):
            try:
                # What arrives first is the banner of messenger v1.
                if s.recv(4096):
                    continue
            except BlockingIOError:
                continue
            except OSError:
                pass
            s.close()
            held.remove(s)
        time.sleep(0.2)
    assert not held, '%d connections are still open' % len(held)
    assert slowest < 2, 'a client waited %.1f s' % slowest


def admin(cluster):
    """Ourselves, with tickets for all daemons, and the daemons' addresses."""
    client, found = Client.of_keyring(os.path.join(cluster.dir, 'ceph.client.admin.keyring')), addresses(cluster.json)
    login(Connection(found[0], 5), client)
    return client, found


@test
def a_daemon_survives_messages_of_the_wrong_role(t):
    """Random fronts under every message number, to every daemon, over a session that was properly set up."""
    if t.cluster is None:
        from run import Skip
        raise Skip('needs a cluster of our own')
    before = t.cluster.pids()
    io = t.io()
    client, found = admin(t.cluster)
    for to in found:
        if to.is_v1:
            continue
        for kind in (4, 5, 18, 41, 42, 43, 50, 52, 66, 70, 71, 72, 78, 94, 105, 112, 113, 130, 255, 0x700):
            connection = Connection(to, 5)
            login(connection, client)
            try:
                connection.socket.sendall(message(kind, os.urandom(64)))
                connection.socket.settimeout(0.05)
                connection.socket.recv(4096)
            except OSError:
                pass
            connection.socket.close()
        io.write_full('o', b'x')
    assert t.cluster.pids() == before, 'a daemon died: %s, before %s' % (t.cluster.pids(), before)
    assert t.clients.json('osd', 'stat')['num_up_osds'] == 3


#: How long handshakes are damaged, and with which seed.
FUZZ_SECONDS, FUZZ_SEED = float(os.environ.get('FUZZ_SECONDS', 4)), int(os.environ.get('FUZZ_SEED', 1))
#: A daemon ends a handshake that does not go on after 10 s (Ceph: `ms_connection_ready_timeout`), and at once if its
#: client sends nothing more.
STALLED_MAX, ENDED_MAX = 12, 5
#: What a daemon may grow by meanwhile, in MiB: its caches fill.
GROWTH_MAX = 64


class Damage:
    """Damages one step of a handshake: changed, cut, repeated, replaced by or sent after another one."""

    def __init__(self, noise, steps):
        self.noise, self.steps, self.left = noise, steps, noise.randrange(7)
        self.what = 'nothing'

    def bytes(self, data):
        data = bytearray(data)
        for _ in range(self.noise.choice((1, 1, 1, 2, 5))):
            at = self.noise.randrange(len(data) + 1)
            width = self.noise.choice((1, 2, 4, 8))
            way = self.noise.randrange(5)
            if way == 0:
                data = data[:at]
            elif way == 1:
                data[at:at] = data[at:at + 8 * width]
            elif way == 2:
                del data[at:at + width]
            elif way == 3:
                data[at:at + width] = self.noise.choice((0, 1, 1 << 31, 1 << 63, len(data), (1 << 64) - 1)).to_bytes(8, 'little')[:width]
            else:
                data[at:at + 1] = bytes([self.noise.randrange(256)])
        return bytes(data)

    def __call__(self, step):
        self.left -= 1
        if self.left != -1:
            return [step]
        other = self.noise.choice(self.steps)
        ways = dict(
            changed=lambda: [step[:1] + self.bytes(step[1:])],
            changed_later=lambda: [bytes([RAW]) + self.bytes(on_the_wire(step))],
            repeated=lambda: [step, step],
            replaced=lambda: [other],
            after_another=lambda: [other, step],
            before_another=lambda: [step, other])
        self.what = self.noise.choice(['changed', *ways])
        return ways[self.what]()


class Fuzzer(threading.Thread):
    """Connects again and again, each time with a damaged handshake."""

    def __init__(self, seed, client, targets, steps, until):
        super().__init__(daemon=True)
        self.noise, self.targets, self.steps, self.until = random.Random(seed), targets, steps, until
        self.client = copy.copy(client)
        self.client.nonce = seed
        self.ends, self.wrong, self.stalled = {}, [], []

    def run(self):
        while time.monotonic() < self.until:
            to, damage = self.noise.choice(self.targets), Damage(self.noise, self.steps)
            connection = Connection(to, 0.3, damage)
            try:
                login(connection, self.client)
                end = 'accepted'
            except Refused:
                end = 'refused'
            except TimeoutError:
                end = 'waited'
            except (ValueError, struct.error, KeyError, AssertionError):
                end = 'answered'
            self.ends[end] = self.ends.get(end, 0) + 1
            if end != 'waited':
                connection.socket.close()
            elif len(self.stalled) < 20 and self.noise.randrange(4) == 0:
                self.stalled.append((time.monotonic(), damage.what, connection))
            else:
                connection.socket.shutdown(socket.SHUT_WR)
                if not ends(connection.socket, ENDED_MAX):
                    self.wrong.append('%s: still there after a step was %s' % (to, damage.what))


def ends(s, limit):
    """Whether the other side closes the connection within this time."""
    give_up = time.monotonic() + limit
    try:
        while time.monotonic() < give_up:
            s.settimeout(max(give_up - time.monotonic(), 0.01))
            if not s.recv(65536):
                return True
    except TimeoutError:
        return False
    except OSError:
        return True
    finally:
        s.close()
    return False


def resident_mib(pid):
    with open('/proc/%d/statm' % pid) as f:
        return int(f.read().split()[1]) * os.sysconf('SC_PAGE_SIZE') >> 20


def damaged_handshakes_end_and_disturb_nobody(t):
    """FUZZ_SECONDS and FUZZ_SEED in the environment make it longer, and different."""
    with Cluster(t.binary, ['--osds', '3']) as c:
        c.pool('p')
        c.wait_clean()
        client, targets = admin(c)
        assert any(to.is_v1 for to in targets), targets
        steps = []
        for to in targets:
            connection = Connection(to, 5, lambda step: steps.append(step) or [step])
            login(connection, client)
            connection.socket.close()
        before, memory = c.pids(), {d: resident_mib(pid) for d, pid in c.pids().items()}
        until = time.monotonic() + FUZZ_SECONDS
        fuzzers = [Fuzzer(FUZZ_SEED * 100 + n, client, targets, steps, until) for n in range(8)]
        for f in fuzzers:
            f.start()
        import rados
        slowest, writes = 0, 0
        with rados.Rados(conffile=c.conf) as cluster, cluster.open_ioctx('p') as io:
            while time.monotonic() < until:
                began = time.monotonic()
                io.write_full('o', b'%d' % writes)
                assert io.read('o') == b'%d' % writes
                slowest, writes = max(slowest, time.monotonic() - began), writes + 1
        for f in fuzzers:
            f.join(ENDED_MAX + 10)
            assert not f.is_alive(), 'a connection does not end'
        wrong = [w for f in fuzzers for w in f.wrong]
        for since, what, connection in [s for f in fuzzers for s in f.stalled]:
            waited = time.monotonic() - since
            if waited > STALLED_MAX and not ends(connection.socket, 0.1):
                wrong.append('%s: still there %.0f s after a step was %s' % (connection.to, waited, what))
        count = {end: sum(f.ends.get(end, 0) for f in fuzzers) for end in ('refused', 'answered', 'waited', 'accepted')}
        grown = {d: resident_mib(pid) - memory[d] for d, pid in c.pids().items()}
        print('%s; %d writes meanwhile, the slowest took %.2f s; MiB more: %s' % (count, writes, slowest, grown))
        assert not wrong, '\n'.join(wrong[:20])
        assert c.pids() == before, 'a daemon died: %s, before %s' % (c.pids(), before)
        assert max(grown.values()) < GROWTH_MAX, grown
        assert slowest < 5, slowest
        login(Connection(targets[0], 5), client)
        assert c.json('osd', 'stat')['num_up_osds'] == 3


damaged_handshakes_end_and_disturb_nobody.own_cluster = True
test(alone(damaged_handshakes_end_and_disturb_nobody))


@test
def wrong_operations_are_answered_with_errors(t):
    import errno
    io = t.capi()
    assert io.write().write_full(b'x').run('o') == 0
    assert io.exec('o', 'nosuchclass', 'x')[0] in (-errno.EPERM, -errno.EOPNOTSUPP)
    assert io.write().write(b'x', (1 << 63) - 1).run('o') in (-errno.EFBIG, -errno.EINVAL)
    assert io.write().truncate(1 << 62).run('o') in (-errno.EFBIG, -errno.EINVAL)
    assert io.write().zero(1 << 62, 1 << 62).run('o') in (0, -errno.EFBIG, -errno.EINVAL)
    assert io.write().writesame(b'abc', 10, 0).run('o') == -errno.EINVAL
    r = io.read().read(0, 10)
    assert r.run('o') == 0 and r.data() == b'x'
