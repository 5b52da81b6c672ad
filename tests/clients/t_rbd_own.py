"""`spirula rbd` and Debian's `rbd` can use each other's images, and print the same about them. Also tests images over
NBD, with `qemu-img` and a small client."""
from __future__ import annotations

import json
import os
import pty
import random
import re
import shutil
import signal
import socket
import subprocess
import tempfile
import threading
import time
import tty
from collections.abc import Callable
from contextlib import AbstractContextManager, suppress
from typing import TYPE_CHECKING

from cluster import ROOT, run
from nbd_client import Nbd, serve
from run import Skip
from t_native import compare, native

if TYPE_CHECKING:
    from cluster import Ended
    from run import Context

TESTS: list[Callable[[Context], None]] = []
MIB = 1 << 20


def test(f: Callable[[Context], None]) -> Callable[[Context], None]:
    TESTS.append(f)
    return f


class Images:
    """A pool for images, and both programs."""

    def __init__(self, t: Context) -> None:
        self.t, self.pool = t, t.pool(app='rbd')
        t.clients.run('rbd', 'pool', 'init', self.pool)

    def debian(self, *args: str, rc: int | None = 0) -> Ended:
        return self.t.clients.run('rbd', '-p', self.pool, *args, rc=rc)

    def ours(self, *args: str, rc: int | None = 0) -> Ended:
        done = native(self.t, 'rbd', '-p', self.pool, *args)
        assert rc is None or done.rc == rc, 'want exit status {}: {}'.format(rc, done)
        return done

    def is_whole(self, image: str) -> None:
        """Debian's program compares the object map with the objects, and invalidates it if it is wrong."""
        self.debian('object-map', 'check', image)
        info = self.debian('info', image).text
        assert 'invalid' not in info, info


def some_data(size: int) -> bytes:
    """Data with holes of different sizes."""
    r = random.Random(size)
    parts = []
    while sum(map(len, parts)) < size:
        parts.append(bytes(r.randrange(1, 2 * MIB)) if r.random() < 0.5 else r.randbytes(r.randrange(1, MIB)))
    return b''.join(parts)[:size]


@test
def a_removed_image_goes_to_the_trash_if_the_monitors_or_the_pool_say_so(t: Context) -> None:
    i = Images(t)
    user = 'client.' + i.pool
    t.clients.ceph('auth', 'get-or-create', user, 'mon', 'profile rbd', 'osd', 'profile rbd')
    key = t.clients.ceph('auth', 'get-key', user).text
    for name in ('one', 'two', 'three'):
        i.debian('create', '--size', '4M', name)
    with tempfile.NamedTemporaryFile('w') as keyring:
        print(f'[{user}]\nkey = {key}', file=keyring, flush=True)
        t.clients.ceph('config', 'set', user, 'rbd_move_to_trash_on_remove', 'true')
        i.ours('-n', user, '-k', keyring.name, 'rm', 'one')
        i.ours('rm', 'two')
    t.clients.run('rbd', 'config', 'pool', 'set', i.pool, 'rbd_move_to_trash_on_remove', 'true')
    t.clients.ceph('rbd', 'task', 'add', 'remove', i.pool + '/three')
    t.clients.wait('the task', lambda: i.debian('ls').text == '')
    assert sorted(i.debian('trash', 'ls').text.split()[1::2]) == ['one', 'three']
    t.clients.ceph('config', 'rm', user, 'rbd_move_to_trash_on_remove')
    t.clients.ceph('auth', 'rm', user)


@test
def images_of_format_1_work_with_debians_program(t: Context) -> None:
    import rbd
    i = Images(t)
    os.environ['RBD_FORCE_ALLOW_V1'] = '1'
    for name in ('gone', 'old'):
        i.debian('create', '--size', '16M', '--image-format', '1', name)
    i.debian('rm', 'gone')
    i.debian('rename', 'old', i.pool + '/disk')
    with t.rados().open_ioctx(i.pool) as io, rbd.Image(io, 'disk') as disk:
        disk.write(b'first', 5 << 20)
        disk.create_snap('s')
        disk.write(b'later', 5 << 20)
    assert 'format: 1' in i.debian('info', 'disk').text
    assert i.ours('ls').text == i.debian('ls').text == 'disk\n'
    image = i.pool + '/disk'
    for step in (('prepare', image, image, '--image-format', '2'), ('execute', image), ('commit', image)):
        i.debian('migration', *step)
    assert 'format: 2' in i.ours('info', 'disk').text
    for version, data in (('disk', b'later'), ('disk@s', b'first')):
        exported = i.ours('export', version, '-').out
        assert exported[5 << 20:].startswith(data), version


@test
def what_ours_makes_is_whole_for_debians(t: Context) -> None:
    images, data = Images(t), some_data(23 * MIB + 1000)
    with tempfile.TemporaryDirectory() as folder:
        file, back = folder + '/data', folder + '/back'
        with open(file, 'wb') as f:
            f.write(data)

        def holds(image: str, expected: bytes) -> None:
            images.debian('export', image, back)
            with open(back, 'rb') as f:
                assert f.read() == expected, image + ' holds something else'
            os.remove(back)

        images.ours('import', file, 'one')
        holds('one', data)
        images.is_whole('one')
        images.ours('snap', 'create', 'one@s')
        images.ours('snap', 'protect', 'one@s')
        images.debian('bench', '--io-type', 'write', '--io-size', '64K', '--io-total', '2M', 'one')
        images.is_whole('one')
        holds('one@s', data)
        images.debian('snap', 'rm', 'one@s', rc=16)
        images.ours('clone', 'one@s', images.pool + '/child')
        holds('child', data)
        images.ours('snap', 'create', 'child@own')
        images.debian('bench', '--io-type', 'write', '--io-size', '4K', '--io-total', '64K', 'child')
        images.ours('flatten', 'child')
        images.is_whole('child')
        holds('child@own', data)
        images.ours('snap', 'rollback', 'child@own')
        images.is_whole('child')
        holds('child', data)
        images.ours('snap', 'rollback', 'one@s')
        images.is_whole('one')
        images.ours('resize', '--size', '9M', '--allow-shrink', 'one')
        images.is_whole('one')
        holds('one', data[:9 * MIB])
        images.ours('create', '--size', '5G', '--object-size', '8M', '--stripe-unit', '64K', '--stripe-count', '3', 'wide')
        images.debian('bench', '--io-type', 'write', '--io-size', '1M', '--io-total', '8M', 'wide')
        images.is_whole('wide')
        images.ours('export', '--export-format', '2', 'child', folder + '/whole')
        images.debian('import', '--export-format', '2', folder + '/whole', 'again')
        holds('again@own', data)
        for snap in ('child@own', 'again@own'):
            images.debian('snap', 'rm', snap)
        images.debian('snap', 'unprotect', 'one@s')
        images.debian('snap', 'rm', 'one@s')
        for image in ('child', 'again', 'one', 'wide'):
            images.debian('rm', image)
    assert_nothing_left(images)


def assert_nothing_left(images: Images) -> None:
    def is_empty() -> bool:
        left = images.t.clients.rados('-p', images.pool, 'ls').text.split()
        return not [name for name in left if name.startswith(('rbd_data', 'rbd_header', 'rbd_id', 'rbd_object_map'))]

    assert not images.ours('ls').text
    # The data of removed snapshots is deleted a little later.
    images.t.clients.wait('a pool without images', is_empty)


@test
def what_debians_makes_is_whole_for_ours(t: Context) -> None:
    images, data = Images(t), some_data(17 * MIB)
    with tempfile.TemporaryDirectory() as folder:
        file, back = folder + '/data', folder + '/back'
        with open(file, 'wb') as f:
            f.write(data)

        def holds(image: str, expected: bytes) -> None:
            images.ours('export', image, back)
            with open(back, 'rb') as f:
                assert f.read() == expected, image + ' holds something else'
            os.remove(back)

        images.debian('import', file, 'one')
        images.debian('snap', 'create', 'one@s')
        holds('one@s', data)
        images.debian('clone', '--rbd-default-clone-format', '2', 'one@s', images.pool + '/child')
        holds('child', data)
        # The snapshot goes to the trash, and is removed with its last clone.
        images.ours('snap', 'rm', 'one@s')
        images.ours('rm', 'one', rc=39)
        images.ours('flatten', 'child')
        images.is_whole('child')
        images.ours('rm', 'one')
        images.debian('export', '--export-format', '2', 'child', folder + '/whole')
        images.ours('import', '--export-format', '2', folder + '/whole', 'again')
        holds('again', data)
        images.is_whole('again')
        images.ours('rm', 'again')
        images.ours('rm', 'child')
    assert_nothing_left(images)


SHOWN = ['ls', 'ls -l', 'info one', 'info one@s', 'info child', 'snap ls one', 'snap ls -a one', 'du', 'du one', 'du one@s',
         'du --exact one', 'du --merge-snapshots', 'status one', 'lock ls one', 'lock ls child', 'children one@s',
         'children one', 'children -a one@s', 'info parent', 'info grouped', 'status moved', 'info moved', 'info journaled',
         'info mirrored', 'info mirrored-journal']

REFUSED = '''info nosuch
info one@nosuch
info
info a@b@c
info --bogus one
resize --size 1 --allow-shrink=false one
snap purge one --image-id 10ab
clone --image one --snap s --dest child
create one --size 1
create two
create two --size abc
create two --size 1 three four
create --size 1 a/b/c/d
create --size 1 --order 99 two
create --size 1 --image-feature nonsense two
create --size 1 --image-feature object-map two
create --size 1 --image-feature fast-diff,object-map two
create --size 1 --size 2 two
ls --pool
ls --format yaml
ls --pretty-format
resize one
resize --size 1 one
resize --size 8M one
resize --size 1M nosuch --allow-shrink
rm nosuch --no-progress
rm one --no-progress
rm one@s
rm grouped --no-progress
snap purge one --no-progress
snap purge child --no-progress
snap create one --no-progress
snap create one@s --no-progress
snap create nosuch@s --no-progress
snap rm one@s --no-progress
snap rm one@nosuch --no-progress
snap protect one@s
snap protect one@nosuch
snap unprotect one@s
snap unprotect child@own
snap rollback one@nosuch --no-progress
flatten one --no-progress
lock add child
lock add child mine
lock rm child mine
lock rm child mine nonsense
lock rm child nosuch client.1
export nosuch - --no-progress
export one
import /nonexistent two --no-progress
import /usr two --no-progress
children one@nosuch'''


@test
def both_print_the_same(t: Context) -> None:
    images = Images(t)
    images.debian('create', '--size', '8M', 'one')
    images.debian('bench', '--io-type', 'write', '--io-size', '64K', '--io-total', '1M', 'one')
    images.debian('snap', 'create', 'one@s')
    images.debian('snap', 'protect', 'one@s')
    images.debian('clone', 'one@s', images.pool + '/child')
    images.debian('snap', 'create', 'child@own')
    images.debian('lock', 'add', 'child', 'mine')
    # A snapshot in the trash, a group, and a migration.
    images.debian('create', '--size', '8M', 'parent')
    images.debian('snap', 'create', 'parent@s')
    images.debian('clone', '--rbd-default-clone-format', '2', 'parent@s', images.pool + '/other')
    images.debian('snap', 'rm', 'parent@s')
    for image in ('grouped', 'old'):
        images.debian('create', '--size', '8M', image)
    images.debian('group', 'create', 'group')
    images.debian('group', 'image', 'add', images.pool + '/group', images.pool + '/grouped')
    images.debian('migration', 'prepare', 'old', images.pool + '/moved')
    images.debian('mirror', 'pool', 'enable', 'image')
    for image, mode in ('journaled', None), ('mirrored', 'snapshot'), ('mirrored-journal', 'journal'):
        images.debian('create', '--size', '8M', image)
        images.debian('feature', 'enable', image, 'journaling') if mode != 'snapshot' else None
        images.debian('mirror', 'image', 'enable', image, mode) if mode else None
    images.debian('snap', 'limit', 'set', '--limit', '7', 'journaled')
    pool = (('-p', images.pool),) * 2
    forms = ['', ' --format json', ' --format xml', ' --format json --pretty-format']
    compare(t, 'rbd', [line + form for line in SHOWN for form in forms], pool)
    compare(t, 'rbd', REFUSED.splitlines(), pool)


@test
def the_program_can_be_called_as_rbd(t: Context) -> None:
    images = Images(t)
    with tempfile.TemporaryDirectory() as folder:
        os.symlink(os.path.abspath(t.binary), folder + '/rbd')
        t.clients.run(folder + '/rbd', '-p', images.pool, 'create', '--size', '8M', 'disk')
    assert images.debian('ls').text == 'disk\n'


@test
def the_manuals_commands_work_as_written(t: Context) -> None:
    with open(os.path.join(ROOT, 'docs', 'IMAGES.md')) as f:
        block = f.read().split('<!-- images -->')[1].split('```')[1].removeprefix('sh')
    with tempfile.TemporaryDirectory() as folder:
        os.symlink(os.path.abspath(t.binary), folder + '/spirula')
        env = dict(t.clients.env, PATH=folder + ':' + os.environ['PATH'])
        try:
            done = run(['bash', '-ec', 'cd {}\n{}'.format(folder, block)], timeout=120, env=env)
            assert done.rc == 0, done
            assert os.path.getsize(folder + '/disk.raw') == 10 << 30
        finally:
            t.clients.remove_pool('rbd')


# --- NBD


@test
def explain_names_who_holds_an_image(t: Context) -> None:
    images = Images(t)
    images.ours('create', '--size', '1G', 'disk')
    image = images.pool + '/disk'

    def explained() -> list[str]:
        report = json.loads(t.clients.run(t.binary, 'explain', '-f', 'json', '--conf', t.clients.conf, image).text)
        return [finding['cause'] for finding in report['findings']]

    assert explained() == []
    bench = subprocess.Popen(['rbd', '-c', t.clients.conf, '-p', images.pool, 'bench', '--io-type', 'write',
                              '--io-size', '4K', '--io-total', '1T', 'disk'],
                             stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    try:
        t.clients.wait('the writer to hold the lock', lambda: explained() == ['image_in_use'])
    finally:
        bench.kill()
        bench.wait()
    assert explained() == ['image_holder_silent']
    report = json.loads(t.clients.run(t.binary, 'explain', '-f', 'json', '--conf', t.clients.conf, image).text)
    assert 0 < report['findings'][0]['waiting']['seconds'] < 30, 'the time that is left, not the whole timeout'
    images.ours('create', '--size', '1M', 'parent')
    images.ours('snap', 'create', 'parent@s')
    image = images.pool + '/parent'
    assert explained() == ['image_snapshots']
    t.clients.run('rbd', 'clone', '--rbd-default-clone-format', '2', image + '@s', images.pool + '/child')
    images.ours('snap', 'rm', 'parent@s')
    other = t.pool(app='rbd')
    t.clients.run('rbd', 'group', 'create', other + '/all')
    t.clients.run('rbd', 'group', 'image', 'add', other + '/all', image)
    assert explained() == ['image_clones', 'image_in_group']
    t.clients.rados('-p', other, 'rm', 'rbd_group_directory')
    assert explained() == ['image_clones', 'image_in_group'], 'without the name of the group'


def served(images: Images, *args: str) -> AbstractContextManager[str]:
    return serve(images.t.clients, images.t.binary, '-p', images.pool, *args)


@test
def an_image_over_nbd_does_what_the_protocol_says(t: Context) -> None:
    images = Images(t)
    images.ours('create', '--size', '16M', 'disk')
    with served(images, 'disk') as path:
        one, other = Nbd(path), Nbd(path)
        assert one.size == 16 * MIB and not one.flags & 2
        assert one.ask(Nbd.WRITE, 4 * MIB - 3, data=b'abcdef', flags=Nbd.FUA) == (0, b'')
        assert other.ask(Nbd.READ, 4 * MIB - 4, 8) == (0, b'\0abcdef\0')
        assert one.ask(Nbd.FLUSH) == (0, b'')
        assert one.ask(Nbd.TRIM, 4 * MIB, 4 * MIB) == (0, b'')
        assert one.ask(Nbd.ZEROES, 4 * MIB - 2, 1) == (0, b'')
        assert other.ask(Nbd.READ, 4 * MIB - 4, 8) == (0, b'\0a\0c\0\0\0\0')
        assert one.ask(Nbd.WRITE, 16 * MIB - 1, data=b'ab')[0] == 28
        assert one.ask(Nbd.READ, 16 * MIB, 1)[0] == 22
        # Another client creates a snapshot, which takes over the lock; then the server gets it back.
        begun = time.time()
        images.debian('snap', 'create', 'disk@s')
        assert one.ask(Nbd.WRITE, 0, data=b'later') == (0, b'')
        assert time.time() - begun < 10
        with served(images, 'disk@s') as then:
            snap = Nbd(then)
            assert snap.flags & 2 and snap.ask(Nbd.WRITE, 0, data=b'x')[0] == 1
            assert snap.ask(Nbd.READ, 0, 5) == (0, bytes(5))
    images.is_whole('disk')
    images.debian('snap', 'purge', 'disk')
    images.debian('rm', 'disk')


@test
def a_lost_nbd_connection_does_not_overwrite_what_the_next_one_writes(t: Context) -> None:
    images = Images(t)
    images.ours('create', '--size', '16M', 'disk')
    with served(images, 'disk') as path:
        lost = Nbd(path)
        # Replies that nobody reads occupy all threads of the connection, so its write waits.
        for _ in range(16):
            lost.send(Nbd.READ, 0, 4 * MIB)
        lost.send(Nbd.WRITE, 0, data=b'old')
        lost.s.shutdown(socket.SHUT_WR)
        again = Nbd(path)
        closer = threading.Timer(1, lost.s.close)
        closer.start()
        assert again.ask(Nbd.WRITE, 0, data=b'new') == (0, b'')
        closer.join()
        # Nor does a client that reads no replies keep the server from stopping.
        again.send(Nbd.READ, 0, 4 * MIB)
        again.take(16)
    assert images.debian('export', 'disk', '-').out[:3] == b'new'


@test
def an_error_of_the_cluster_reaches_the_nbd_client(t: Context) -> None:
    images = Images(t)
    images.ours('create', '--size', '16M', 'disk')
    folder = tempfile.mkdtemp()
    command = [t.binary, 'rbd', '-p', images.pool, 'serve', '--socket', folder + '/s', 'disk']
    server = subprocess.Popen(command, env=t.clients.env, stdout=subprocess.PIPE, text=True)
    try:
        assert server.stdout and server.stdout.readline()
        client = Nbd(folder + '/s')
        assert client.ask(Nbd.WRITE, 0, data=b'before') == (0, b'')
        lock, = json.loads(images.debian('lock', 'ls', 'disk', '--format', 'json').text)
        images.debian('lock', 'rm', 'disk', lock['id'], lock['locker'])
        error, _ = client.ask(Nbd.WRITE, 0, data=b'after!')
        assert error == 5, error
    finally:
        server.kill()
        server.wait()
        shutil.rmtree(folder)
    with tempfile.TemporaryDirectory() as folder:
        images.debian('export', 'disk', folder + '/back')
        with open(folder + '/back', 'rb') as f:
            assert f.read(6) == b'before'


@test
def qemu_img_converts_to_and_from_an_image_over_nbd(t: Context) -> None:
    if not shutil.which('qemu-img'):
        raise Skip('qemu-img is not installed')
    images, data = Images(t), some_data(20 * MIB)
    with tempfile.TemporaryDirectory() as folder:
        file, back = folder + '/data', folder + '/back'
        with open(file, 'wb') as f:
            f.write(data)
        images.ours('create', '--size', '20M', 'disk')
        with served(images, 'disk') as path:
            uri = 'nbd+unix:///?socket=' + path
            for line in (['-n', file, uri], [uri, back]):
                t.clients.run('qemu-img', 'convert', '-f', 'raw', '-O', 'raw', *line)
            with open(back, 'rb') as f:
                assert f.read() == data
            # Data that was never written is reported without reading it.
            images.ours('create', '--size', '100G', 'empty')
            with served(images, 'empty') as other:
                parts = json.loads(t.clients.run('qemu-img', 'map', '--output=json', 'nbd+unix:///?socket=' + other).text)
                assert [(part['length'], part['zero']) for part in parts] == [(100 << 30, True)], parts
        images.is_whole('disk')
        images.debian('export', 'disk', folder + '/debians')
        with open(folder + '/debians', 'rb') as f:
            assert f.read() == data


@test
def an_import_from_a_pipe_ends_at_ctrl_c_but_not_at_a_hangup_under_nohup(t: Context) -> None:
    images = Images(t)
    for name, number, is_kept in ('cut', signal.SIGINT, False), ('whole', signal.SIGHUP, True):
        command = ['nohup', t.binary, 'rbd', '-p', images.pool, 'import', '--no-progress', '-', name]
        with subprocess.Popen(command, env=t.clients.env, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL) as importer:
            assert importer.stdin
            # More than a pipe holds, so it has begun to read.
            importer.stdin.write(b'x' * MIB)
            importer.stdin.flush()
            importer.send_signal(number)
        assert (importer.returncode == 0) == is_kept == (name in images.debian('ls').text.split()), name


def on_a_terminal(images: Images, *args: str) -> str:
    """What our program prints if its standard error is a terminal."""
    screen, terminal = pty.openpty()
    # Otherwise the terminal adds a carriage return to each newline.
    tty.setraw(terminal)
    command = [images.t.binary, 'rbd', '-p', images.pool, *args]
    shown = b''
    with subprocess.Popen(command, env=images.t.clients.env, stdout=subprocess.DEVNULL, stderr=terminal):
        os.close(terminal)
        # A terminal ends with EIO.
        with open(screen, 'rb', buffering=0) as output, suppress(OSError):
            while more := output.read(4096):
                shown += more
    return shown.decode()


@test
def progress_has_a_bar_on_a_terminal_but_not_on_a_pipe(t: Context) -> None:
    images = Images(t)
    images.ours('create', '--size', '32M', '--thick-provision', 'disk')
    export, done = ('export', 'disk', '-'), 'Exporting image: 100% complete...done.'
    piped = images.ours(*export).err.decode()
    assert re.fullmatch(rf'(\rExporting image: \d+% complete\.\.\.)+\r{re.escape(done)}\n', piped), repr(piped)
    first, *steps, last = on_a_terminal(images, *export).split('\r')
    percents = [int(re.findall(r'\d+', step)[0]) for step in steps]
    assert first == '' and len(steps) > 1 and percents == sorted(set(percents)), (first, steps)
    for percent, step in zip(percents, steps, strict=True):
        assert step == f'Exporting image: {percent}% complete... [{"#" * (30 * percent // 100):-<30}]', step
    # Spaces erase the bar.
    assert last.rstrip(' \n') == done and last.endswith('\n') and len(last) > len(steps[-1]), repr(last)
    assert on_a_terminal(images, *export, '--no-progress') == ''


@test
def images_can_be_removed_from_a_pool_that_has_reached_its_quota(t: Context) -> None:
    images = Images(t)
    for name in 'one', 'two':
        t.clients.run(t.binary, 'rbd', '-p', images.pool, 'import', '--no-progress', '-', name, data=b'x' * MIB)
    images.ours('snap', 'create', 'one@s')
    images.debian('clone', '--rbd-default-clone-format', '2', 'one@s', images.pool + '/clone')
    images.ours('resize', '--size', '8M', 'two')
    images.ours('lock', 'add', 'two', 'mine')
    with served(images, 'one') as path:
        assert Nbd(path).ask(Nbd.WRITE, 0, data=b'owned') == (0, b'')
        t.clients.ceph('osd', 'pool', 'set-quota', images.pool, 'max_bytes', 1000)
        t.clients.wait('the quota', lambda: any(
            pool['pool_name'] == images.pool and 'full_quota' in pool['flags_names']
            for pool in t.clients.json('osd', 'pool', 'ls', 'detail')), 60)
        # The first task cannot succeed now, but does not keep the second from running.
        for task in 'flatten', 'remove':
            t.clients.ceph('rbd', 'task', 'add', task, images.pool + '/clone')
        t.clients.wait('the task', lambda: 'clone' not in images.ours('ls').text, 30)
        images.ours('snap', 'purge', 'one')
    [lock] = json.loads(images.ours('lock', 'ls', 'two', '--format', 'json').text)
    images.ours('lock', 'rm', 'two', lock['id'], lock['locker'])
    images.ours('resize', '--size', '2M', '--allow-shrink', 'two')
    for name in 'one', 'two':
        images.ours('rm', name)
    t.clients.ceph('osd', 'pool', 'set-quota', images.pool, 'max_bytes', 0)


@test
def new_images_follow_the_options_of_their_pool(t: Context) -> None:
    i, data = Images(t), Images(t)
    for name, value in (('data_pool', data.pool), ('features', 'layering'), ('order', '20'), ('clone_format', '2')):
        t.clients.run('rbd', 'config', 'pool', 'set', i.pool, 'rbd_default_' + name, value)
    shapes = []
    for name, program in (('ours', i.ours), ('debian', i.debian)):
        program('create', '--size', '4M', name)
        for key in ('.rbd.csi.ceph.com/limit', 'inherited'):
            i.debian('image-meta', 'set', name, key, '1')
        program('snap', 'create', name + '@s')
        program('clone', name + '@s', f'{i.pool}/{name}-clone')
        assert json.loads(i.debian('image-meta', 'ls', '--format', 'json', name + '-clone').text) == {'inherited': '1'}, name
        infos = [json.loads(i.debian('info', '--format', 'json', image).text) for image in (name, name + '-clone')]
        shapes.append([(info['data_pool'], info['features'], info['order']) for info in infos])
    assert shapes[0] == shapes[1], shapes


@test
def a_pool_has_either_images_or_snapshots_of_its_own(t: Context) -> None:
    with_images, with_snapshots = t.pool(app='rbd'), t.pool(app='rbd')
    assert native(t, 'rbd', '-p', with_images, 'create', '--size', '4M', 'disk').rc == 0
    assert t.clients.run('rados', '-p', with_images, 'mksnap', 's', rc=None).rc != 0
    t.clients.run('rados', '-p', with_snapshots, 'mksnap', 's')
    create = ('rbd', '-p', with_snapshots, 'create', '--size', '4M', 'disk')
    assert native(t, *create).rc == t.clients.run(*create, rc=None).rc != 0
    assert native(t, *create, '--rbd_validate_pool=false').rc == 0


@test
def a_client_that_keeps_the_lock_snapshots_resizes_and_flattens_for_us(t: Context) -> None:
    import rbd
    i = Images(t)
    i.debian('create', '--size', '8M', 'base')
    i.debian('bench', '--io-type', 'write', '--io-total', '1M', 'base')
    i.debian('snap', 'create', 'base@s')
    i.debian('clone', '--rbd-default-clone-format', '2', 'base@s', i.pool + '/disk')
    with t.rados().open_ioctx(i.pool) as io, rbd.Image(io, 'disk') as disk:
        disk.lock_acquire(rbd.RBD_LOCK_MODE_EXCLUSIVE)
        disk.write(b'first', 0)
        i.ours('snap', 'create', 'disk@s')
        disk.write(b'later', 0)
        for command in ('create', 'rm'):
            i.ours('snap', command, 'disk@gone')
        assert [snap['name'] for snap in disk.list_snaps()] == ['s']
        i.ours('resize', '--size', '12M', 'disk')
        i.ours('flatten', 'disk')
        assert disk.is_exclusive_lock_owner() and disk.size() == 12 * MIB and disk.overlap() == 0
    assert i.ours('export', 'disk@s', '-').out.startswith(b'first')
    i.is_whole('disk')
