"""The manager's support for images, with Debian's `rbd` and `ceph`: statistics, tasks and schedules."""
from __future__ import annotations

import json
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any

from cluster import Cluster

if TYPE_CHECKING:
    from cluster import Clients, Ended
    from run import Context

TESTS: list[Callable[[Context], None]] = []


def test(f: Callable[[Context], None]) -> Callable[[Context], None]:
    TESTS.append(f)
    return f


def with_images(t: Context) -> tuple[str, Callable[..., Ended]]:
    """A pool for images, and the `rbd` program."""
    pool = t.pool(app='rbd')
    t.clients.run('rbd', 'pool', 'init', pool)
    return pool, lambda *args, rc=0: t.clients.run('rbd', *args, rc=rc)


@contextmanager
def written(clients: Clients, image: str) -> Iterator[None]:
    """An image with a client that writes to it."""
    args = ['rbd', 'bench', '--io-type', 'write', '--io-size', '4K', '--io-threads', '1', '--io-total', '100G', image]
    writer = subprocess.Popen(args, env=clients.env, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    try:
        yield
    finally:
        writer.kill()
        writer.wait()


def told(done: Ended) -> Any:
    return json.loads(done.out)


def tasks(clients: Clients, pool: str) -> list[dict[str, Any]]:
    return [task for task in told(clients.ceph('rbd', 'task', 'list')) if task['refs']['pool_name'] == pool]


def stored(t: Context, pool: str, name: str) -> dict[str, str]:
    """The omap keys of an object, and their values as text."""
    import rados
    io = t.rados().open_ioctx(pool)
    with rados.ReadOpCtx() as op:
        found, _ = io.get_omap_vals(op, '', '', 100)
        io.operate_read_op(op, name)
        return {key: value.decode() for key, value in found}


@test
def images_are_shown_with_what_clients_do_to_them(t: Context) -> None:
    pool, rbd = with_images(t)
    rbd('create', '--size', '64M', pool + '/busy')
    rbd('create', '--size', '64M', pool + '/idle')
    empty = told(t.clients.ceph('rbd', 'perf', 'image', 'stats', pool))
    assert empty['stat_descriptors'] == [
        'write_ops', 'read_ops', 'write_bytes', 'read_bytes', 'write_latency', 'read_latency']
    assert empty['pool_descriptors'] == {} and empty['stats'] == []
    with written(t.clients, pool + '/busy'):
        (image,) = told(rbd('perf', 'image', 'iostat', pool, '--iterations', '1', '--format', 'json'))
        assert (image['pool'], image['pool_namespace'], image['image']) == (pool, '', 'busy')
        assert image['write_ops'] > 0 and image['write_latency'] > 0 and image['read_ops'] == 0, image
        assert image['write_bytes'] >= 4096 * image['write_ops'], image
        counted = told(t.clients.ceph('rbd', 'perf', 'image', 'counters', pool))
        assert counted['pool_descriptors'] == {'0': pool}
        assert counted['counters'][0]['0/busy'][0] > 0
    missing = t.clients.ceph('rbd', 'perf', 'image', 'stats', 'nosuch', rc=2)
    assert "RADOS object not found (Pool 'nosuch' not found)" in missing.errors


@test
def images_are_flattened_and_removed_in_the_background(t: Context) -> None:
    pool, rbd = with_images(t)

    def add(*words: str, rc: int = 0) -> Ended:
        return t.clients.ceph('rbd', 'task', 'add', *words, rc=rc)

    rbd('create', '--size', '16M', pool + '/parent')
    rbd('bench', '--io-type', 'write', '--io-size', '64K', '--io-total', '4M', pool + '/parent')
    rbd('snap', 'create', pool + '/parent@s')
    rbd('snap', 'protect', pool + '/parent@s')
    rbd('clone', pool + '/parent@s', pool + '/child')
    task = told(add('flatten', pool + '/child'))
    assert task['message'] == 'Flattening image %s/child' % pool and task['refs']['action'] == 'flatten'
    # `rbd` writes such an image by its journal.
    rbd('clone', '--image-feature', 'layering,exclusive-lock,journaling', pool + '/parent@s', pool + '/journaled')
    add('flatten', pool + '/journaled')
    t.clients.wait('the clones to be flattened', lambda: not tasks(t.clients, pool), 30)
    for image in ('child', 'journaled'):
        assert 'parent' not in told(rbd('info', pool + '/' + image, '--format', 'json'))
    assert told(add('flatten', pool + '/child'))['id'] == task['id'], 'who asks again hears of the same task'
    add('remove', pool + '/child')
    t.clients.wait('the clone to be gone', lambda: 'child' not in rbd('ls', pool).text, 30)
    rbd('create', '--size', '16M', pool + '/old')
    rbd('trash', 'mv', pool + '/old')
    image = rbd('trash', 'ls', pool).text.split()[0]
    add('trash', 'remove', pool + '/' + image)
    t.clients.wait('the trash to be empty', lambda: rbd('trash', 'ls', pool).text == '', 30)
    for words, rc, why in (
            (('remove', pool + '/parent'), 16, 'RBD image is busy (Image %s/parent has snapshots)'),
            (('remove', pool + '/nosuch'), 2, 'RBD image not found (Image %s/nosuch does not exist)'),
            (('flatten', pool + '/parent'), 2, 'RBD image not found (Image %s/parent does not have a parent)'),
            (('migration', 'execute', pool + '/parent'), 22, 'RBD invalid argument (Image %s/parent is not migrating)'),
            (('trash', 'remove', pool + '/nosuch'), 2, 'RBD image not found (error retrieving image from trash)')):
        said = add(*words, rc=rc).errors
        assert (why % pool if '%' in why else why) in said, said
    assert 'Invalid image spec: a/b/c/d' in add('remove', 'a/b/c/d', rc=22).errors


@test
def an_image_in_use_is_removed_later_or_not_at_all(t: Context) -> None:
    pool, rbd = with_images(t)
    rbd('create', '--size', '64M', pool + '/used')
    with written(t.clients, pool + '/used'):
        t.clients.wait('the writer', lambda: 'watcher=' in rbd('status', pool + '/used').text, 20)
        task = told(t.clients.ceph('rbd', 'task', 'add', 'remove', pool + '/used'))
        (kept,) = stored(t, pool, 'rbd_task').items()
        assert kept[0] == '%016X' % task['sequence'] and json.loads(kept[1]) == task, kept
        shown = t.clients.wait('the first attempt', lambda: [
            task for task in tasks(t.clients, pool) if 'retry_message' in task], 60)
        assert shown[0]['retry_message'] == '[errno 16] RBD image is busy (error removing image)', shown
        assert told(t.clients.ceph('rbd', 'task', 'list', task['id'])) == shown[0]
        t.clients.ceph('rbd', 'task', 'cancel', task['id'])
    assert tasks(t.clients, pool) == [] and stored(t, pool, 'rbd_task') == {}
    assert 'No such task ' + task['id'] in t.clients.ceph('rbd', 'task', 'cancel', task['id'], rc=2).errors
    assert rbd('ls', pool).text.split() == ['used']


@test
def schedules_are_kept_in_the_pool_and_shown_by_level(t: Context) -> None:
    pool, rbd = with_images(t)
    number = str(t.clients.json('osd', 'pool', 'stats', pool)[0]['pool_id'])
    schedule = ('trash', 'purge', 'schedule')
    rbd('namespace', 'create', pool + '/ns')
    rbd(*schedule, 'add', '-p', pool, '1h')
    rbd(*schedule, 'add', '-p', pool, '1d', '14:00')
    rbd(*schedule, 'add', '-p', pool, '--namespace', 'ns', '90m')
    kept = stored(t, pool, 'rbd_trash_purge_schedule')
    items = [{'interval': '1h', 'start_time': None}, {'interval': '1d', 'start_time': '14:00:00'}]
    assert kept[number] == json.dumps(items, indent=4, sort_keys=True), kept
    assert sorted(kept) == [number, number + '/ns']
    assert rbd(*schedule, 'ls', '-p', pool).text == 'every 1h, every 1d starting at 14:00:00\n'
    shown = [line.split() for line in rbd(*schedule, 'ls', '-p', pool, '-R').text.splitlines()]
    assert shown[1][:4] == [pool, '-', 'every', '1h,'] and shown[2] == [pool, 'ns', 'every', '90m'], shown
    # Ceph checks for due tasks once a minute.
    planned = t.clients.wait(
        'a plan', lambda: told(rbd(*schedule, 'status', '-p', pool, '--format', 'json')), 75, 1)
    assert [(p['pool'], p['namespace']) for p in planned] == [(pool, ''), (pool, 'ns')], planned
    assert all(p['schedule_time'].endswith(':00') for p in planned)
    rbd(*schedule, 'rm', '-p', pool, '1h')
    rbd(*schedule, 'rm', '-p', pool, '--namespace', 'ns')
    assert rbd(*schedule, 'ls', '-p', pool).text == 'every 1d starting at 14:00:00\n'
    rbd(*schedule, 'rm', '-p', pool)
    assert stored(t, pool, 'rbd_trash_purge_schedule') == {}
    for args, why in ((('-p', pool, 'x'), 'Invalid interval (x)'),
                      (('-p', 'nosuch', '1h'), 'Invalid level spec nosuch/: pool nosuch does not exist'),
                      (('-p', pool, '--namespace', 'no', '1h'), 'namespace no does not exist')):
        assert why in rbd(*schedule, 'add', *args, rc=22).errors


@test
def a_schedule_purges_trash_and_takes_mirror_snapshots(t: Context) -> None:
    pool, rbd = with_images(t)
    rbd('mirror', 'pool', 'enable', pool, 'image')
    rbd('mirror', 'pool', 'peer', 'add', pool, 'client.x@elsewhere', '--direction', 'rx-tx')
    rbd('create', '--size', '16M', pool + '/kept')
    rbd('mirror', 'image', 'enable', pool + '/kept', 'snapshot')
    rbd('create', '--size', '16M', pool + '/old')
    rbd('trash', 'mv', pool + '/old')
    before = told(rbd('snap', 'ls', '--all', pool + '/kept', '--format', 'json'))
    rbd('trash', 'purge', 'schedule', 'add', '-p', pool, '1m')
    rbd('mirror', 'snapshot', 'schedule', 'add', '-p', pool, '--image', 'kept', '1m')
    status = ('mirror', 'snapshot', 'schedule', 'status', '-p', pool, '--format', 'json')
    (planned,) = t.clients.wait('a plan', lambda: told(rbd(*status)), 75, 1)
    assert planned['image'] == pool + '/kept', planned
    t.clients.wait('the trash to be purged', lambda: rbd('trash', 'ls', pool).text == '', 75, 2)

    def taken() -> list[dict[str, Any]]:
        shown = told(rbd('snap', 'ls', '--all', pool + '/kept', '--format', 'json'))
        return [s for s in shown if s['id'] not in [b['id'] for b in before] and s['namespace'].get('complete', True)]

    snapshot = t.clients.wait('a mirror snapshot', taken, 20)[-1]
    assert snapshot['name'].startswith('.mirror.primary.') and snapshot['namespace']['state'] == 'primary', snapshot
    rbd('mirror', 'snapshot', 'schedule', 'rm', '-p', pool, '--image', 'kept')
    rbd('trash', 'purge', 'schedule', 'rm', '-p', pool)


#: Writes to an image, and keeps it open. Its journal does not learn that the write is done.
HOLDER = """
import sys, rados, rbd
pool, name = sys.argv[1].split('/')
conf = {'rbd_journal_commit_age': '3600'}
with rados.Rados(conffile='', conf=conf) as cluster, rbd.Image(cluster.open_ioctx(pool), name) as image:
    image.write(b'x', 0)
    image.flush()
    print('written', flush=True)
    sys.stdin.read()
"""


@contextmanager
def held(clients: Clients, image: str) -> Iterator[None]:
    """An image whose lock is held by a client that has written to it. The client is killed in the end."""
    command = [sys.executable, '-c', HOLDER, image]
    with subprocess.Popen(command, env=clients.env, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:
        try:
            assert holder.stdout and holder.stdout.readline() == b'written\n'
            yield
        finally:
            holder.kill()


@test
def a_schedule_takes_mirror_snapshots_of_images_with_a_journal(t: Context) -> None:
    pool, rbd = with_images(t)
    rbd('mirror', 'pool', 'enable', pool, 'image')
    rbd('mirror', 'pool', 'peer', 'add', pool, 'client.x@elsewhere', '--direction', 'rx-tx')
    closed, used, abandoned = images = [f'{pool}/{name}' for name in ('closed', 'used', 'abandoned')]
    for image in images:
        rbd('create', '--size', '16M', '--image-feature', 'layering,exclusive-lock,journaling', '--journal-object-size', '64K', image)
        rbd('mirror', 'image', 'enable', image, 'snapshot')
        rbd('bench', '--io-type', 'write', '--io-size', '4K', '--io-total', '1M', image)

    def taken(image: str) -> int:
        return sum(s['namespace']['complete'] for s in told(rbd('snap', 'ls', '--all', image, '--format', 'json'))) - 1

    def locks(image: str) -> list[dict[str, str]]:
        return told(rbd('lock', 'ls', image, '--format', 'json'))

    with held(t.clients, abandoned):
        pass
    with held(t.clients, used):
        owner = locks(used)
        rbd('mirror', 'snapshot', 'schedule', 'add', '-p', pool, '1m')
        t.clients.wait('mirror snapshots', lambda: taken(closed) and taken(used), 90, 2)
        assert owner and locks(used) == owner
    advice = f'`rbd mirror image snapshot {abandoned}`'
    t.clients.wait('the advice', lambda: advice in t.clients.ceph('log', 'last', '200').text, 100, 2)
    assert taken(abandoned) == 0
    rbd('mirror', 'snapshot', 'schedule', 'rm', '-p', pool)
    rbd('mirror', 'image', 'snapshot', abandoned)
    assert taken(abandoned) >= 1


@test
def tasks_and_schedules_outlive_the_manager(t: Context) -> None:
    with Cluster(t.binary) as cluster:
        cluster.pool('images', app='rbd')
        cluster.run('rbd', 'pool', 'init', 'images')
        cluster.run('rbd', 'create', '--size', '16M', 'images/used')
        cluster.run('rbd', 'trash', 'purge', 'schedule', 'add', '2h')
        cluster.run('rbd', 'trash', 'purge', 'schedule', 'add', '-p', 'images', '1h')
        with written(cluster, 'images/used'):
            cluster.wait('the writer', lambda: 'watcher=' in cluster.run('rbd', 'status', 'images/used').text, 20)
            task = told(cluster.ceph('rbd', 'task', 'add', 'remove', 'images/used'))
            cluster.ceph('tell', 'mon.a', 'mgr', 'stop', 'here')
            time.sleep(1)
            cluster.ceph('tell', 'mon.a', 'mgr', 'start', 'here')
            cluster.wait('the task', lambda: tasks(cluster, 'images')[0]['id'] == task['id'], 30)
        assert cluster.run('rbd', 'trash', 'purge', 'schedule', 'ls').text == 'every 2h\n'
        assert cluster.run('rbd', 'trash', 'purge', 'schedule', 'ls', '-p', 'images').text == 'every 1h\n'


tasks_and_schedules_outlive_the_manager.own_cluster = True  # type: ignore[attr-defined]


@test
def a_task_without_a_pool_is_for_the_configured_one(t: Context) -> None:
    pool, rbd = with_images(t)
    rbd('create', '--size', '16M', pool + '/disk')
    t.clients.ceph('config', 'set', 'global', 'rbd_default_pool', pool)
    try:
        assert told(t.clients.ceph('rbd', 'task', 'add', 'remove', 'disk'))['refs']['pool_name'] == pool
    finally:
        t.clients.ceph('config', 'rm', 'global', 'rbd_default_pool')
    t.clients.wait('the image to be removed', lambda: rbd('ls', pool).text == '', 30)
