#!/usr/bin/python3
"""Acceptance tests with Debian's unmodified clients: `ceph`, `rados`, python3-rados, librados' C API.

    run.py [--spirula BINARY] [--only WORD,…] [--list] [--conf CEPH.CONF] [--jobs 5] [--seconds N [--left FILE]] [--timeout 300]

Most tests only need some cluster; those that kill or take down make their own. They mostly wait, so several run side
by side, each in a lane that has a cluster of its own: two tests never use one at the same time. What is marked with
`@alone` measures time, and runs when the others are done; so does what failed, once more.
With --conf the tests that need no cluster of their own run one by one against any cluster (real Ceph, to check the
tests), and the others are left out. With --seconds no test begins after that time; the names of those that are left
go to a file, as --only takes them.
Each test is a process: one that crashes or hangs fails alone. The slowest come last, then
`N passed, N failed, N skipped`.
"""
import argparse
import importlib
import multiprocessing
import multiprocessing.connection
import os
import re
import shutil
import signal
import sys
import tempfile
import time
import traceback

from ask import Asker
from cluster import Clients, Cluster, default_binary

NO_TIME = 'no time is left'


class Skip(Exception):
    """What a test needs is not here; the text says what."""


class Context:
    """What a test gets: clients of the shared cluster, and a pool of its own on request."""

    def __init__(self, conf, binary, cluster=None):
        self.clients, self.binary, self.cluster, self.pools = Clients(conf) if conf else None, binary, cluster, []

    def pool(self, **k):
        name = 'test_%d_%d' % (os.getpid(), len(self.pools))
        self.pools.append(name)
        self.clients.pool(name, **k)
        return name

    def rados(self, **conf):
        import rados
        r = rados.Rados(conffile=self.clients.conf, conf=conf)
        r.connect(timeout=30)
        return r

    def io(self, **k):
        return self.rados().open_ioctx(self.pool(**k))

    def capi(self, pool=None, **k):
        import capi
        return capi.Client(self.clients.conf).ioctx(pool or self.pool(), **k)


def tests():
    """Every test of the files `t_*.py`. Those that make clusters take longest, so they begin."""
    here = os.path.dirname(os.path.abspath(__file__))
    names = sorted(name[:-3] for name in os.listdir(here) if re.fullmatch(r't_\w+\.py', name))
    found = [(name[2:] + '.' + f.__name__, f) for name in names for f in importlib.import_module(name).TESTS]
    return sorted(found, key=lambda test: not getattr(test[1], 'own_cluster', False))


class Result:
    """How a test ended: `passed`, `failed` or `skipped`, why, what it printed, how long it took."""

    def __init__(self, name, outcome, why='', said='', secs=0.0):
        self.name, self.outcome, self.why, self.said, self.secs = name, outcome, why, said, secs

    def __str__(self):
        note = ': ' + self.why if self.outcome == 'skipped' else ''
        lines = self.said.splitlines() + (self.why.splitlines() if self.outcome == 'failed' else [])
        return '\n    '.join(['%-8s %5.1f s  %s%s' % (self.outcome, self.secs, self.name, note), *lines])


def child(name, conf, binary, folder, own, pipe):
    tempfile.tempdir = own
    said = os.open(os.path.join(own, 'said'), os.O_WRONLY | os.O_CREAT | os.O_APPEND)
    for fd in 1, 2:
        os.dup2(said, fd)
    f = dict(tests())[name]
    cluster = None
    if folder:
        cluster = Cluster(binary, folder=folder)
    context = Context(conf, binary, cluster)
    try:
        f(context)
        result = ('passed', '')
    except Skip as e:
        result = ('skipped', str(e))
    except BaseException as e:
        result = ('failed', '%s\n%s' % (e if isinstance(e, AssertionError) else repr(e), traceback.format_exc()))
    sys.stdout.flush()
    # What it learned of the commands' syntax the next one need not ask for.
    pipe.send((*result, Asker.parsed))
    for pool in context.pools:
        context.clients.remove_pool(pool)
    # No shutdown of librados handles that a failed test left in use.
    os._exit(0)


def run_one(name, conf, binary, folder, timeout):
    mine, other = multiprocessing.Pipe(False)
    own = tempfile.mkdtemp(prefix='spirula-run-')
    p = multiprocessing.Process(target=child, args=(name, conf, binary, folder, own, other))
    started = time.time()
    p.start()
    other.close()
    try:
        outcome, why = 'failed', 'no end after %d s' % timeout
        if mine.poll(timeout):
            outcome, why, parsed = mine.recv()
            Asker.parsed.update(parsed)
    except EOFError:
        p.join(5)
        outcome, why = 'failed', 'the process died with %s' % p.exitcode
    finally:
        p.join(15)
        if p.is_alive():
            p.kill()
            p.join()
        with open(os.path.join(own, 'said'), errors='replace') as f:
            said = f.read()
        sweep_up(own)
    return Result(name, outcome, why, said, time.time() - started)


def sweep_up(folder):
    """What a test that hung or died left behind in its folder: daemons, and data."""
    for pid in filter(str.isdigit, os.listdir('/proc')):
        try:
            if any(w.startswith(os.fsencode(folder + '/')) for w in open('/proc/%s/cmdline' % pid, 'rb').read().split(b'\0')):
                os.kill(int(pid), signal.SIGKILL)
        except OSError:
            pass
    shutil.rmtree(folder, ignore_errors=True)


class Lane:
    """Runs one test after the other, on a cluster of its own where they need none for themselves."""

    def __init__(self, a):
        self.a, self.cluster = a, None

    def run(self, name, own_cluster):
        if own_cluster or self.a.conf:
            return run_one(name, None if own_cluster else self.a.conf, self.a.spirula, None, self.a.timeout)
        if not self.cluster:
            self.cluster = Cluster(self.a.spirula)
            self.cluster.up(*self.cluster.options)
        result = run_one(name, self.cluster.conf, self.a.spirula, self.cluster.folder, self.a.timeout)
        if result.outcome == 'failed':
            # Nobody knows what it left behind: the next one gets a new cluster.
            result.said += self.cluster.last_logs()
            self.end()
        return result

    def end(self):
        if self.cluster:
            self.cluster.__exit__(None, None, None)
            self.cluster = None


def work(a, pipe, inherited):
    """The process of a lane: a name comes through the pipe, a result goes back, until the other end is closed."""
    for other in inherited:
        other.close()

    def stop(*_):
        # Once: what is taken down now is not to be interrupted.
        signal.signal(signal.SIGINT, signal.SIG_IGN)
        signal.signal(signal.SIGTERM, signal.SIG_IGN)
        raise KeyboardInterrupt
    signal.signal(signal.SIGINT, stop)
    signal.signal(signal.SIGTERM, stop)
    lane = Lane(a)
    try:
        while True:
            name, own_cluster = pipe.recv()
            try:
                result = lane.run(name, own_cluster)
            except Exception as e:
                result = Result(name, 'failed', 'its cluster does not start: %s' % e)
                lane.end()
            pipe.send(result)
    except (EOFError, KeyboardInterrupt):
        pass
    finally:
        lane.end()


class Runner:
    def __init__(self, a):
        self.a, self.results, self.began, self.lanes = a, [], time.time(), {}

    def note(self, result):
        print(result, flush=True)
        self.results.append(result)

    def new_lane(self):
        mine, other = multiprocessing.Pipe()
        process = multiprocessing.Process(target=work, args=(self.a, other, [mine, *self.lanes]))
        process.start()
        other.close()
        self.lanes[mine] = process
        return mine

    def run(self, tests, jobs, seconds=0):
        """Runs the tests in so many lanes, none begins after `seconds`; gives those that failed."""
        tests, failed, flying = list(tests), [], {}
        idle = list(self.lanes)[:jobs]
        while tests or flying:
            while tests and len(flying) < jobs:
                name, f = tests.pop(0)
                if seconds and time.time() - self.began > seconds:
                    self.note(Result(name, 'skipped', NO_TIME))
                    continue
                lane = idle.pop() if idle else self.new_lane()
                flying[lane] = name, f
                lane.send((name, getattr(f, 'own_cluster', False)))
            if not flying:
                # All that were left were skipped, and nothing would end a wait for nobody.
                break
            for lane in multiprocessing.connection.wait(list(flying)):
                name, f = flying.pop(lane)
                try:
                    result = lane.recv()
                    idle.append(lane)
                except EOFError:
                    self.lanes.pop(lane).join()
                    result = Result(name, 'failed', 'the process that runs the tests died')
                # No time limit explains a daemon's panic, so such a test gets no second attempt.
                if result.outcome == 'failed' and 'panicked at' not in result.said:
                    failed.append((name, f))
                    print(result, flush=True)
                else:
                    self.note(result)
        return failed

    def __enter__(self):
        return self

    def __exit__(self, kind, value, trace):
        for lane, process in self.lanes.items():
            lane.close()
            if kind:
                process.terminate()
        for process in self.lanes.values():
            process.join()

    def run_all(self, tests):
        together = [(n, f) for n, f in tests if not getattr(f, 'alone', False)]
        apart = [(n, f) for n, f in tests if getattr(f, 'alone', False)]
        failed = self.run(together, self.a.jobs, self.a.seconds) + self.run(apart, 1, self.a.seconds)
        # Real processes on a busy machine run into time limits: what failed gets another chance, alone.
        for name, f in failed:
            if self.run([(name, f)], 1):
                self.results.append(Result(name, 'failed'))

    def finish(self):
        if self.a.left:
            with open(self.a.left, 'w') as f:
                f.write(','.join(r.name for r in self.results if r.why == NO_TIME))
        for name in [r.name for r in self.results if r.outcome == 'failed']:
            print('failed: %s' % name)
        for result in sorted(self.results, key=lambda r: -r.secs)[:5]:
            print('slow: %.1f s  %s' % (result.secs, result.name))
        count = {outcome: sum(r.outcome == outcome for r in self.results) for outcome in ('passed', 'failed', 'skipped')}
        print('%(passed)d passed, %(failed)d failed, %(skipped)d skipped' % count)
        return 1 if count['failed'] else 0


def main():
    ap = argparse.ArgumentParser(description=__doc__.split('\n')[0])
    ap.add_argument('--spirula', type=os.path.abspath, default=default_binary())
    ap.add_argument('--conf', default='')
    ap.add_argument('--only', default='')
    ap.add_argument('--timeout', type=float, default=300)
    ap.add_argument('--jobs', type=int, default=5)
    ap.add_argument('--seconds', type=float, default=0)
    ap.add_argument('--left')
    ap.add_argument('--list', action='store_true')
    a = ap.parse_args()
    words = [w for w in a.only.split(',') if w]
    chosen = [(n, f) for n, f in tests() if not words or any(w in n for w in words)]
    if a.list:
        print('\n'.join('%-50s %s' % (n, (f.__doc__ or '').strip().split('\n')[0]) for n, f in chosen))
        return 0
    if not os.access(a.spirula, os.X_OK):
        sys.exit('%s is not there: build it with `cargo build --profile sweep`' % a.spirula)
    try:
        return go(a, chosen)
    except KeyboardInterrupt:
        print('interrupted')
        return 130


def go(a, chosen):
    with Runner(a) as runner:
        if a.conf:
            a.jobs = 1
            for name, f in chosen:
                if getattr(f, 'own_cluster', False):
                    runner.results.append(Result(name, 'skipped', 'it makes a cluster of its own'))
            chosen = [(n, f) for n, f in chosen if not getattr(f, 'own_cluster', False)]
        runner.run_all(chosen)
    return runner.finish()


if __name__ == '__main__':
    sys.path.insert(0, os.path.dirname(os.path.abspath(__file__)))
    sys.modules['run'] = sys.modules['__main__']
    # However it is ended, lanes take their clusters down.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    sys.exit(main())
