"""Daemons and their machine: unreadable or moved folders, full disks, signals, and limits."""
from __future__ import annotations

import contextlib
import json
import os
import re
import resource
import shutil
import signal
import subprocess
import time
from collections.abc import Callable
from typing import TYPE_CHECKING

from cluster import Cluster

if TYPE_CHECKING:
    from run import Context

TESTS: list[Callable[[Context], None]] = []


def test(f: Callable[[Context], None]) -> Callable[[Context], None]:
    f.own_cluster = True
    TESTS.append(f)
    return f


def lines(c: Cluster, daemon: str, words: str) -> list[str]:
    return [line for line in c.log(daemon).splitlines() if words in line]


@test
def one_osd_that_cannot_start_keeps_no_other_from_it_and_the_message_says_what_helps(t: Context) -> None:
    with Cluster(t.binary) as c:
        c.pool('p')
        c.rados('-p', 'p', 'put', 'o', '-', data=b'kept')
        c.down()
        store = os.path.join(c.dir, 'osd.1', 'store')
        block = os.path.join(store, 'block')
        shutil.copytree(os.path.join(c.dir, 'osd.1'), os.path.join(c.folder, 'whole'), copy_function=sparse)

        def cut() -> None:
            open(block, 'w').close()

        def damage() -> None:
            with open(os.path.join(store, 'superblock'), 'r+b') as f:
                f.seek(40)
                f.write(b'?')

        def lose_superblock() -> None:
            os.remove(os.path.join(store, 'superblock'))

        def lose_file() -> None:
            os.remove(os.path.join(store, 'kv'))

        def empty() -> None:
            shutil.rmtree(os.path.join(c.dir, 'osd.1'))
            os.mkdir(os.path.join(c.dir, 'osd.1'))

        def other_format() -> None:
            path = os.path.join(store, 'superblock')
            text = open(path).read()
            open(path, 'w').write(re.sub(r'format \d+', 'format 9', text, count=1))

        for harm, said in ((cut, '`block` is empty'), (damage, 'superblock'), (lose_superblock, 'superblock` is missing'),
                           (lose_file, '`kv`'), (empty, 'osd.1 is empty'), (other_format, 'format 9')):
            harm()
            done = c.up()
            assert said in done.errors and c.dir in done.errors and '2 of 3 OSDs' in done.text, (harm, done)
            assert len(done.errors.strip().splitlines()) == 1, done
            assert sorted(c.pids()) == ['mon.a', 'osd.0', 'osd.2'], done
            assert c.rados('-p', 'p', 'get', 'o', '-').out == b'kept'
            c.down()
            shutil.rmtree(os.path.join(c.dir, 'osd.1'))
            shutil.copytree(os.path.join(c.folder, 'whole'), os.path.join(c.dir, 'osd.1'), copy_function=sparse)
        c.up()
        c.wait_clean()


def sparse(source: str, target: str) -> None:
    subprocess.run(['cp', '--sparse=always', source, target], check=True)


@test
def a_hangup_reopens_the_log(t: Context) -> None:
    with Cluster(t.binary) as c:
        for daemon, pid in c.pids().items():
            path = os.path.join(c.dir, 'log', daemon + '.log')
            os.rename(path, path + '.1')
            os.kill(pid, signal.SIGHUP)
            c.wait('the log of %s' % daemon, lambda: os.path.exists(path) and 'SIGHUP' in c.log(daemon), 10)
            held = [os.readlink('/proc/%d/fd/%s' % (pid, fd)) for fd in ('1', '2')]
            assert held == [path, path], held
        assert len(c.pids()) == 4


@test
def a_log_that_takes_no_lines_holds_up_no_client(t: Context) -> None:
    with Cluster(t.binary) as c:
        c.pool('p', pgs=4)
        path = os.path.join(c.dir, 'log', 'osd.0.log')
        os.remove(path)
        os.mkfifo(path)
        with open(path, 'r+b', buffering=0) as pipe, contextlib.ExitStack() as cleanup:
            # The report of a failed test reads the logs.
            cleanup.callback(os.remove, path)
            os.set_blocking(pipe.fileno(), False)
            while pipe.write(b'\n' * 4096):
                pass
            os.kill(c.pids()['osd.0'], signal.SIGHUP)
            c.wait('the new log', lambda: os.readlink('/proc/%d/fd/2' % c.pids()['osd.0']) == path, 10)
            c.rados('-p', 'p', 'put', 'o', __file__, timeout=10)
            c.ceph('tell', 'osd.0', 'version', timeout=10)
            c.wait('the waiting line', lambda: b'SIGHUP' in (pipe.read(1 << 20) or b''), 10)
        c.ceph('tell', 'osd.0', 'log', 'reopen')
        assert os.path.isfile(path)


@test
def after_everything_was_killed_no_daemon_looks_for_those_that_are_gone(t: Context) -> None:
    with Cluster(t.binary) as c:
        c.pool('p', pgs=32)
        c.rados('-p', 'p', 'put', 'o', '-', data=b'kept')
        c.kill_all()
        c.up()
        c.wait_clean()
        # The time between two attempts grows up to 15 s.
        time.sleep(5)
        before = {d: len(lines(c, d, 'the peer wants to reach')) for d in c.pids()}
        time.sleep(20)
        after = {d: len(lines(c, d, 'the peer wants to reach')) for d in c.pids()}
        assert before == after, (before, after)


@test
def the_cluster_that_ceph_conf_names_is_meant_by_every_command(t: Context) -> None:
    with Cluster(t.binary) as c:
        env = dict(os.environ, CEPH_CONF=c.conf)
        env.pop('SPIRULA_DIR', None)

        def spirula(*words: str) -> str:
            done = subprocess.run([t.binary, *words], env=env, cwd='/', capture_output=True, text=True, timeout=120)
            assert done.returncode == 0, (words, done)
            return done.stdout

        assert 'stopped osd.1' in spirula('stop', 'osd.1')
        assert 'osd.1' in spirula('explain')
        assert 'started osd.1' in spirula('start', 'osd.1')
        assert 'killed osd.2' in spirula('kill', 'osd.2')
        assert c.dir in spirula('up') and len(c.pids()) == 4
        assert 'stopped 4 daemons' in spirula('down')


@test
def a_folder_may_be_moved_and_copied(t: Context) -> None:
    with Cluster(t.binary) as c:
        c.pool('p')
        c.rados('-p', 'p', 'put', 'o', '-', data=b'kept')
        c.down()
        text = open(c.conf).read().replace('[global]\n', '[global]\n# mine: %s2/x\n' % c.dir)
        open(c.conf, 'w').write(text)
        old, c.dir = c.dir, c.dir + '-moved'
        os.rename(old, c.dir)
        c.conf = os.path.join(c.dir, 'ceph.conf')
        c.up()
        assert c.rados('-p', 'p', 'get', 'o', '-').out == b'kept'
        assert json.loads(c.ceph('daemon', 'osd.0', 'version').out)
        text = open(c.conf).read()
        assert old + '/' not in text and '# mine: %s2/x' % old in text, text


@test
def daemons_use_the_hard_limit_of_open_files(t: Context) -> None:
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    c = Cluster(t.binary)
    soft = subprocess.run(['bash', '-c', 'ulimit -Sn 256; exec "$@"', '-', t.binary, 'up', '--dir', c.dir, *c.options])
    try:
        assert soft.returncode == 0
        for pid in c.pids().values():
            limits = open('/proc/%d/limits' % pid).read().splitlines()
            assert [line.split()[3:5] for line in limits if 'open files' in line] == [[str(hard)] * 2], limits
    finally:
        c.__exit__(None, None, None)
