"""Clusters with keys: who may connect, and how keys are turned on in a cluster that was created without them."""
import base64
import os
import struct
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from cluster import ROOT, Cluster, run

TESTS = []
WITH_KEYS = ['--set', 'auth_cluster_required=cephx']
WITHOUT_KEYS = ['--set', 'auth_cluster_required=none']
#: A refusal must not look like a cluster that is down: Ceph's clients try those for 30 s or more.
AT_ONCE = 10


def test(f):
    f.own_cluster = True
    TESTS.append(f)
    return f


def keyring(folder, entity, key=None):
    """A keyring with a made-up key."""
    key = key or base64.b64encode(struct.pack('<HIIH', 1, int(time.time()), 0, 16) + os.urandom(16)).decode()
    path = os.path.join(folder, entity + '.keyring')
    with open(path, 'w') as f:
        f.write('[%s]\n\tkey = %s\n' % (entity, key))
    return path


def programs(c):
    """Debian's clients, and ours."""
    for command in ['ceph', 'health'], ['rados', 'lspools'], ['rbd', '-p', 'p', 'ls']:
        yield command
        yield [c.binary, *command]


def refused(c, *options, env=None):
    for command in programs(c):
        done = run([*command, *options], timeout=60, env=dict(c.env, **env or {}))
        assert done.rc not in (0, None) and done.secs < AT_ONCE, done
        if command[0] == c.binary:
            assert len(done.errors.strip().splitlines()) == 1, 'more than one line: %s' % done


@test
def only_the_right_key_opens_the_cluster(t):
    with Cluster(t.binary, ['--osds', '3', *WITH_KEYS]) as c:
        c.pool('p')
        c.pool('other')
        for command in programs(c):
            c.run(*command)
        for name in 'ceph.client.admin.keyring', 'mon.a/keyring', 'osd.0/keyring':
            assert os.stat(os.path.join(c.dir, name)).st_mode & 0o777 == 0o600, name
        refused(c, '--keyring', keyring(c.folder, 'client.admin'))
        refused(c, '--keyring', os.path.join(c.folder, 'missing'))
        refused(c, '--id', 'nobody', '--keyring', keyring(c.folder, 'client.nobody'))
        refused(c, env=dict(CEPH_ARGS='--keyring ' + os.path.join(c.folder, 'missing')))

        app = c.ceph('auth', 'get-or-create-key', 'client.app', 'mon', 'allow r', 'osd', 'allow rw pool=p').text.strip()
        path = keyring(c.folder, 'client.app', app)
        for own in [], [c.binary]:
            as_app = [*own, 'rados', '--id', 'app', '--keyring', path]
            c.run(*as_app, '-p', 'p', 'put', 'o', '-', data=b'mine')
            assert c.run(*as_app, '-p', 'p', 'get', 'o', '-').out == b'mine'
            done = c.run(*as_app, '-p', 'other', 'put', 'o', '-', data=b'x', rc=None)
            assert done.rc == 1 and 'Operation not permitted' in done.errors, done
            done = c.run(*own, 'ceph', '--id', 'app', '--keyring', path, 'osd', 'pool', 'create', 'q', rc=None)
            assert done.rc == 13 and 'EACCES' in done.errors, done
        for osd in 'osd.0', 'osd.1':
            c.stop(osd)
        os.remove(os.path.join(c.dir, 'osd.0', 'keyring'))
        c.up()
        c.wait_clean()
        no_key_is_logged(c, [app])


@test
def capabilities_allow_what_they_allow_on_ceph(t):
    folder = os.path.join(ROOT, 'tests', 'auth')
    with Cluster(t.binary, ['--osds', '3', *WITH_KEYS]) as c:
        done = c.run('/usr/bin/python3', os.path.join(folder, 'capabilities.py'), '--conf', c.conf, '--expect',
                     os.path.join(folder, 'capabilities.tsv'), rc=None, timeout=280)
        assert done.rc == 0, done.text[-4000:]


@test
def clients_that_start_without_a_quorum_continue_when_it_is_back(t):
    with Cluster(t.binary, ['--mons', '3', '--osds', '3', *WITH_KEYS]) as c, ThreadPoolExecutor(8) as clients:
        c.pool('p', app='rbd')
        c.wait_clean()
        c.kill_all(only=['mon.b', 'mon.c'])
        time.sleep(3)
        waiting = [clients.submit(c.run, *command, timeout=45) for command in programs(c)]
        # Long enough for each of them to get a session without a global id.
        time.sleep(4)
        assert not any(client.done() for client in waiting)
        c.start('mon.b')
        for client in waiting:
            client.result()


def no_key_is_logged(c, keys):
    """All keys of the cluster, and `keys`, against the logs and command lines of its daemons."""
    for folder, _, files in os.walk(c.dir):
        keys += [line.split('=', 1)[1].strip() for name in files if name.endswith('keyring')
                 for line in open(os.path.join(folder, name)) if line.strip().startswith('key')]
    texts = {name: open(os.path.join(c.dir, 'log', name), errors='replace').read()
             for name in os.listdir(os.path.join(c.dir, 'log'))}
    texts.update({'ps ' + name: open('/proc/%d/cmdline' % pid).read() for name, pid in c.pids().items()})
    for daemon in c.pids():
        texts['config of ' + daemon] = c.ceph('daemon', os.path.join(c.dir, 'run', daemon + '.asok'), 'config', 'show').text
    shown = [name for name, text in texts.items() for key in keys if key in text]
    assert len(keys) > 4 and not shown, shown


class Writer(threading.Thread):
    """Writes without pause through one client, and remembers what failed."""

    def __init__(self, t, c):
        super().__init__(daemon=True)
        import rados
        self.client = rados.Rados(conffile=c.conf)
        self.client.connect(timeout=30)
        self.io = self.client.open_ioctx('p')
        self.done, self.failed, self.slowest, self.ends = 0, [], 0, False

    def run(self):
        while not self.ends:
            began = time.time()
            try:
                self.io.write_full('o%d' % (self.done % 100), b'%d' % self.done)
            except Exception as e:
                self.failed.append(repr(e))
            self.done += 1
            self.slowest = max(self.slowest, time.time() - began)

    def end(self):
        self.ends = True
        self.join(60)
        self.client.shutdown()
        assert not self.failed and self.done > 100, (self.done, self.failed[:3])


@test
def keys_are_turned_on_while_clients_write(t):
    with Cluster(t.binary, ['--osds', '3', *WITHOUT_KEYS]) as c:
        c.pool('p')
        c.wait_clean()
        old = Writer(t, c)
        old.start()
        done = c.spirula('auth', 'enable', timeout=280)
        assert 'all daemons have keys' in done.text and 'client.admin at ' in done.text, done
        assert c.spirula('auth', 'require', rc=None).rc == 1, 'a client without a key is still connected'
        refused_before = c.run('ceph', '--keyring', os.path.join(c.folder, 'missing'), 'health', rc=None)
        assert refused_before.rc == 0, refused_before
        old.end()
        # The connection for commands was made without a key, too. The next command makes a new one.
        asker = c.ask.__self__
        asker.connected().shutdown()
        asker.cluster = None
        c.wait('the old client gone', lambda: 'no client is connected without a key' in c.spirula('auth', 'enable').text)
        new = Writer(t, c)
        new.start()
        c.spirula('auth', 'require', timeout=280)
        new.end()
        print('slowest write: %.1f s, then %.1f s' % (old.slowest, new.slowest))
        refused(c, '--keyring', os.path.join(c.folder, 'missing'))
        assert c.rados('-p', 'p', 'get', 'o0', '-').out
        assert 'already requires keys' in c.spirula('auth', 'enable').text
