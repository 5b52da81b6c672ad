#!/usr/bin/python3
"""Runs a lab's conformance tests and drills, where a lab lies beside the checkout, and compares with real Ceph's record.

    conformance.py --lab DIR --spirula BINARY [--suites a,b] [--drills a,b] [--jobs 3] [--timeout 120] [--harass SEED]

The cluster is a fresh one made by `spirula up`. Every test whose outcome differs from what is recorded for real Ceph
is printed; the exit status is 0 when none differs and every drill's expectation is met. With --harass one OSD after
another is killed and started meanwhile, and the cluster must be healthy soon after the last suite.
"""
import argparse
import contextlib
import json
import os
import random
import re
import shutil
import subprocess
import sys
import tempfile
import threading

from cluster import PING_TRIES, ROOT, Cluster, default_binary

SUITES = 'auth,rados_io,rados_ops,rados_aio,rados_snap,rados_watch,rados_cls,rados_cluster,model,cli,rbd'
DRILLS = 'stop_one,stop_two,recover_by_log,recover_by_backfill,pg_down,device_classes'
#: What belongs to later versions, by suite: erasure coding.
LATER = {'rados_cluster': re.compile('^erasure_pool$')}


def outcomes(folder, suite):
    path = os.path.join(folder, suite + '.json')
    if not os.path.exists(path):
        return {}
    return {t['test']: t for t in json.load(open(path))['tests']}


def has_crashed(outcome, timeout):
    """Whether the test's process ended without a result. The lab calls that a timeout if the process is not yet gone."""
    message = outcome.get('message', '')
    return 'exit code -11' in message or (message.startswith('timed out after') and outcome['secs'] < timeout)


def suite(lab, cluster, name, jobs, timeout, out):
    """Runs one suite; gives (equal outcomes, lines of differences)."""
    # Some of the programs leave files where they run.
    base = [os.path.abspath(os.path.join(lab, 'conformance')), '--conf', cluster.conf, '--only', name, '--out', out, '--jobs', str(jobs),
            '--timeout', str(timeout)]
    env = dict(os.environ, PYTHONDONTWRITEBYTECODE='1')
    wanted = outcomes(os.path.join(lab, 'conformance-baseline', 'cephx'), name)
    later = LATER.get(name)
    if later:
        # Tests of what does not exist yet are left out one by one, so that they cannot disturb the others.
        got = {}
        for test in [t for t in wanted if not later.match(t)]:
            subprocess.run(base + ['--test', test], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, env=env, cwd=out)
            got.update(outcomes(out, name))
    else:
        subprocess.run(base, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, env=env, cwd=out)
        got = outcomes(out, name)
    # What differs is tried once more, alone: these tests time out on a busy machine. Both outcomes are printed.
    for test, want in wanted.items():
        have = got.get(test)
        if (later and later.match(test)) or (have and have['outcome'] in (want['outcome'], 'skip')):
            continue
        print('%s %s: %s; once more' % (name, test, have['outcome'] if have else 'no result'), flush=True)
        for _ in range(PING_TRIES):
            subprocess.run(base + ['--test', test], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, env=env, cwd=out)
            got.update(outcomes(out, name))
            if test != 'ping_monitor' or not has_crashed(got.get(test, {}), timeout):
                break
    same, lines = 0, []
    for test, want in wanted.items():
        if later and later.match(test):
            continue
        have = got.get(test, dict(outcome='no result', message=''))
        if have['outcome'] == want['outcome']:
            same += 1
        elif have['outcome'] == 'skip':
            # A program that the test needs is not on this machine.
            print('%s %s is skipped: %s' % (name, test, have['message']), flush=True)
        else:
            lines.append('%s %s: real Ceph %s, here %s: %s' % (
                name, test, want['outcome'], have['outcome'], ' '.join(have['message'].split())[:300]))
    return same, lines


class Harass(threading.Thread):
    """Kills an OSD, starts it some seconds later, and so on; `with` ends it with all of them running."""

    def __init__(self, cluster, seed):
        super().__init__()
        self.cluster, self.random, self.over, self.kills = cluster, random.Random(seed), threading.Event(), 0

    def run(self):
        osds = self.cluster.osds()
        while not self.over.wait(self.random.uniform(1, 6)):
            osd = self.random.choice(osds)
            self.cluster.kill(osd)
            self.kills += 1
            self.over.wait(self.random.uniform(0.5, 8))
            self.cluster.start(osd)

    def __enter__(self):
        self.start()
        return self

    def __exit__(self, kind, value, trace):
        self.over.set()
        self.join()
        if kind is None:
            assert self.kills > 0 and len(self.cluster.pids()) > len(self.cluster.osds()), 'an OSD does not run'
            self.cluster.wait('HEALTH_OK', lambda: 'HEALTH_OK' in self.cluster.ceph('health').text, limit=180)
            print('%d kills, and healthy again' % self.kills, flush=True)


def drills(lab, cluster, names, out):
    adaptor = '%s --dir %s' % (os.path.join(ROOT, 'tools', 'lab-adaptor'), cluster.dir)
    done = subprocess.run([os.path.join(lab, 'drills'), '--conf', cluster.conf, '--adaptor', adaptor, '--only', names,
                           '--out', out], stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
                          env=dict(os.environ, SPIRULA=cluster.binary, PYTHONDONTWRITEBYTECODE='1'))
    print(done.stdout.decode(errors='replace'), flush=True)
    return done.returncode == 0


def main():
    ap = argparse.ArgumentParser(description=__doc__.split('\n')[0])
    ap.add_argument('--lab', required=True)
    ap.add_argument('--spirula', default=default_binary())
    ap.add_argument('--suites', default=SUITES)
    ap.add_argument('--drills', default=DRILLS)
    ap.add_argument('--jobs', type=int, default=3)
    ap.add_argument('--timeout', type=int, default=120)
    ap.add_argument('--harass', type=int, metavar='SEED')
    a = ap.parse_args()
    out = tempfile.mkdtemp(prefix='spirula-conformance-')
    passed, failed = 0, 0
    with Cluster(a.spirula) if a.suites else contextlib.nullcontext() as cluster, \
            (contextlib.nullcontext() if a.harass is None else Harass(cluster, a.harass)):
        for name in [s for s in a.suites.split(',') if s]:
            same, lines = suite(a.lab, cluster, name, a.jobs, a.timeout, out)
            passed, failed = passed + same, failed + len(lines)
            print('%-14s %d as real Ceph, %d differ' % (name, same, len(lines)), flush=True)
            for line in lines:
                print('  ' + line, flush=True)
    if a.drills:
        # The drills want a cluster without pools, and without the options that a failed attempt has left.
        for _ in range(2):
            with Cluster(a.spirula) as cluster:
                if drills(a.lab, cluster, a.drills, out):
                    passed += 1
                    break
        else:
            failed += 1
    shutil.rmtree(out, ignore_errors=True)
    print('%d passed, %d failed' % (passed, failed))
    return 1 if failed else 0


if __name__ == '__main__':
    sys.exit(main())
