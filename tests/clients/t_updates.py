"""Writes that depend on what they read follow each other without waiting for commits, and none is lost or doubled."""
import collections
import struct
import threading
from concurrent.futures import ThreadPoolExecutor

import rados
from cluster import Cluster

TESTS = []
CLIENTS, IN_FLIGHT = 8, 16
#: The input of `numops.add`: an omap key, and what to add to its value.
ADD_ONE = b''.join(struct.pack('<I', len(text)) + text for text in (b'n', b'1'))


def test(f):
    f.own_cluster = True
    TESTS.append(f)
    return f


def count_up(conf: str, stop: threading.Event) -> int:
    """Adds to a counter until it is told to stop. Returns how often."""
    sent, in_flight = 0, collections.deque()
    with rados.Rados(conffile=conf) as client, client.open_ioctx('p') as io:
        while in_flight or not stop.is_set():
            if len(in_flight) < IN_FLIGHT and not stop.is_set():
                with rados.WriteOpCtx() as op:
                    op.execute('numops', 'add', ADD_ONE)
                    op.append(b'x')
                    in_flight.append(io.operate_aio_write_op(op, 'counter'))
                sent += 1
            else:
                oldest = in_flight.popleft()
                oldest.wait_for_complete_and_cb()
                assert oldest.get_return_value() == 0
    return sent


@test
def a_counter_is_exact_although_each_osd_is_killed(t):
    with Cluster(t.binary) as c, ThreadPoolExecutor(CLIENTS) as threads:
        c.pool('p', pgs=1)
        c.wait_clean()
        stop = threading.Event()
        clients = [threads.submit(count_up, c.conf, stop) for _ in range(CLIENTS)]
        try:
            for osd in range(3):
                stop.wait(1)
                c.kill(f'osd.{osd}')
                stop.wait(1)
                c.start(f'osd.{osd}')
                c.wait_clean()
        finally:
            stop.set()
        sent = sum(client.result() for client in clients)
        assert sent > CLIENTS * IN_FLIGHT
        assert c.rados('-p', 'p', 'getomapval', 'counter', 'n', '/dev/stdout').text.split()[-1] == str(sent)
        assert len(c.rados('-p', 'p', 'get', 'counter', '-').out) == sent
