"""OSDs with `osd_op_num_shards`, whose further threads answer reads while the first one writes."""
import multiprocessing
import os
import random
import struct
import time
from collections import Counter
from collections.abc import Callable
from pathlib import Path

from cluster import Cluster, alone
from run import Context

TESTS: list[Callable[[Context], None]] = []
SHARDS = ['--set', 'osd_op_num_shards=2']
CLIENTS = 8
OBJECTS = 64
SIZE = 8192


def test(f):
    f.own_cluster = True
    TESTS.append(alone(f))
    return f


def contents(number, version):
    return struct.pack('<II', number, version) * (SIZE // 8)


def evict(c):
    """Empties the page cache of the OSDs' data."""
    for path in Path(c.dir).glob('osd.*/store/block'):
        with path.open('rb') as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def cpu_by_thread(pid):
    nanoseconds = Counter()
    for task in Path(f'/proc/{pid}/task').iterdir():
        nanoseconds[(task / 'comm').read_text().strip()] += int((task / 'schedstat').read_text().split()[0])
    return nanoseconds


def read_and_write(conf, me, acknowledged, stop):
    """Writes its own objects and reads all. A read must be whole, and no older than any write or read before it began."""
    import rados
    with rados.Rados(conffile=conf) as client, client.open_ioctx('p') as io:
        seen = [0] * OBJECTS
        while not stop.is_set():
            number = random.randrange(OBJECTS)
            at_least = max(acknowledged[number], seen[number])
            write = None
            if number % CLIENTS == me:
                at_least += 1
                write = io.aio_write_full(str(number), contents(number, at_least))
            data = io.read(str(number), SIZE)
            seen[number] = struct.unpack_from('<II', data)[1]
            assert data == contents(number, seen[number]), f'object {number} is torn'
            if write:
                write.wait_for_complete()
                assert write.get_return_value() == 0
                acknowledged[number] = at_least
                # During recovery, a read may pass a write that waits.
                assert seen[number] >= at_least - 1
            else:
                assert seen[number] >= at_least, f'object {number} has version {seen[number]}, not {at_least}'


@test
def shards_answer_the_reads_and_count_them(t):
    import rados
    with Cluster(t.binary, ['--osds', '1', '--set', 'mon_allow_pool_size_one=true', *SHARDS]) as c:
        c.pool('p', pgs=8, size=1, min_size=1)
        c.wait_clean()
        with rados.Rados(conffile=str(c.conf)) as client, client.open_ioctx('p') as io:
            for number in range(OBJECTS):
                io.write_full(str(number), contents(number, 0))
            # Then the data is in its final place, and no longer in the OSD's own memory.
            c.stop('osd.0')
            c.start('osd.0')
            c.wait_clean()
            before = cpu_by_thread(c.pids()['osd.0'])
            for _ in range(100):
                evict(c)
                assert all(io.read(str(number), SIZE) == contents(number, 0) for number in range(OBJECTS))
            used = cpu_by_thread(c.pids()['osd.0']) - before
        assert used['msgr-worker-0'] + used['msgr-worker-1'] > 3 * used['spirula'], used
        assert c.json('tell', 'osd.0', 'perf', 'dump')['osd']['op_r_out_bytes'] == 100 * OBJECTS * SIZE


@test
def reads_on_shards_are_current_while_osds_die_and_pgs_split(t):
    import rados
    with Cluster(t.binary, SHARDS) as c:
        c.pool('p', pgs=2)
        c.wait_clean()
        with rados.Rados(conffile=str(c.conf)) as client, client.open_ioctx('p') as io:
            for number in range(OBJECTS):
                io.write_full(str(number), contents(number, 0))
        processes = multiprocessing.get_context('fork')
        acknowledged, stop = processes.RawArray('I', OBJECTS), processes.Event()
        clients = [processes.Process(target=read_and_write, args=(str(c.conf), me, acknowledged, stop), daemon=True)
                   for me in range(CLIENTS)]
        for process in clients:
            process.start()
        for fault in (lambda: c.kill('osd.1'), lambda: c.start('osd.1'),
                      lambda: c.ask('osd', 'pool', 'set', 'p', 'pg_num', 8), c.wait_clean, stop.set):
            before, until = list(acknowledged), time.monotonic() + 2

            def all_have_written():
                evict(c)
                assert all(process.is_alive() for process in clients)
                writes = [sum(acknowledged[me::CLIENTS]) - sum(before[me::CLIENTS]) for me in range(CLIENTS)]
                return min(writes) >= 5 and time.monotonic() >= until

            c.wait('five more writes of each client', all_have_written, poll=0.1)
            fault()
        for process in clients:
            process.join(60)
        assert [process.exitcode for process in clients] == [0] * CLIENTS
