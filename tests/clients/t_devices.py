"""OSDs on raw devices: whole disks without a file system."""

import os
import subprocess
import tempfile

import crash
from cluster import Cluster, run
from run import Skip
from upgrade import Load

TESTS = []
MIB = 1 << 20


def test(f):
    f.own_cluster = True
    TESTS.append(f)
    return f


class Disks:
    """Loop devices where this machine lets us have them, otherwise the files themselves."""

    def __init__(self) -> None:
        self.folder = tempfile.TemporaryDirectory(prefix='spirula-disks-')
        self.loops: list[str] = []

    def __enter__(self) -> 'Disks':
        return self

    def __exit__(self, *_: object) -> None:
        for loop in self.loops:
            run(['losetup', '--detach', loop])
        self.folder.cleanup()

    def file(self, name: str) -> str:
        return os.path.join(self.folder.name, name)

    def make(self, name: str, size: int, sector: int = 512) -> str:
        with open(self.file(name), 'wb') as f:
            f.truncate(size)
        try:
            made = run(['losetup', '--find', '--show', '--sector-size', str(sector), self.file(name)])
        except FileNotFoundError:
            return self.file(name)
        if made.rc != 0:
            return self.file(name)
        self.loops.append(made.text.strip())
        return self.loops[-1]

    def resize(self, name: str, device: str, size: int) -> None:
        os.truncate(self.file(name), size)
        if device in self.loops:
            subprocess.run(['losetup', '--set-capacity', device], check=True)

    def limit(self, name: str, device: str, size: int) -> None:
        """Only the beginning of the device is there from now on, or with 0 all of it again."""
        subprocess.run(['losetup', '--detach', device], check=True)
        subprocess.run(['losetup', '--sizelimit', str(size), device, self.file(name)], check=True)

    def taken(self, name: str) -> int:
        return os.stat(self.file(name)).st_blocks * 512


class Lab(Cluster):
    def store(self, verb: str, *args: object, rc: int = 0):
        done = run([self.binary, 'store', verb, *map(str, args)])
        assert done.rc == rc, done
        return done

    def osd(self, number: int) -> str:
        return os.path.join(self.dir, 'osd.%d' % number)

    def size(self, number: int) -> int:
        return {osd['id']: osd['kb'] * 1024 for osd in self.json('osd', 'df')['nodes']}[number]

    def put(self, name: str, data: bytes) -> None:
        self.rados('-p', 'p', 'put', name, '-', data=data)

    def check(self, names: range) -> None:
        for n in names:
            assert self.rados('-p', 'p', 'get', 'o%d' % n, '-').out == b'%d' % n * 300000, n


def one_line(done, *words: str) -> None:
    lines = done.errors.strip().splitlines()
    assert len(lines) == 1 and all(word in lines[0] for word in words), done


@test
def an_osd_moves_to_a_whole_disk_that_grows_and_gets_free_space_back(t):
    with Disks() as disks, Lab(t.binary, ['--osd-size', '2G']) as c:
        block, db = disks.make('block', 1024 * MIB), disks.make('db', 128 * MIB)
        c.pool('p', pgs=4)
        for n in range(20):
            c.put('o%d' % n, b'%d' % n * 300000)
        one_line(c.store('mkfs', '--dir', c.osd(0), '--block', block, rc=1), 'osd.0 has a store')
        c.stop('osd.0')
        os.rename(os.path.join(c.osd(0), 'store'), os.path.join(c.folder, 'old'))
        c.store('mkfs', '--dir', c.osd(0), '--block', block, '--db', db)
        assert os.readlink(os.path.join(c.osd(0), 'block')) == block
        c.start('osd.0')
        c.wait_clean()
        one_line(c.store('mkfs', '--dir', c.osd(9), '--block', block, rc=1), block, 'in use')
        c.kill('osd.0')
        for n in range(20, 40):
            c.put('o%d' % n, b'%d' % n * 300000)
        c.start('osd.0')
        c.wait_clean()
        assert c.size(0) == (1024 + 128) * MIB, c.size(0)

        c.stop('osd.0')
        assert 'no problems found' in c.store('fsck', '--dir', c.osd(0)).text
        one_line(c.store('mkfs', '--dir', c.osd(9), '--block', block, rc=1), block, 'the store of osd.0')
        other = disks.make('other', 64 * MIB)
        one_line(c.store('mkfs', '--dir', c.osd(0), '--block', other, rc=1), 'the store of osd.0', 'nothing was changed')
        disks.resize('block', block, 2048 * MIB)
        c.start('osd.0')
        c.wait_clean()
        c.wait('the new size', lambda: c.size(0) == (2048 + 128) * MIB)
        # Only this OSD has the rest of the data now.
        c.check(range(40))

        taken = disks.taken('block')
        c.remove_pool('p')
        c.wait('the PGs to go', lambda: not c.json('pg', 'ls').get('pg_stats'))
        c.stop('osd.0')
        assert disks.taken('block') < taken - 15 * MIB, (taken, disks.taken('block'))

        # An OSD that is killed forgets what it had yet to discard.
        c.start('osd.0')
        c.pool('p', pgs=4)
        for n in range(40):
            c.put('o%d' % n, b'%d' % n * 300000)
        one_line(c.store('trim', '--dir', c.osd(0), rc=1), 'must be stopped')
        for n in range(20, 40):
            c.rados('-p', 'p', 'rm', 'o%d' % n)
        c.kill('osd.0')
        taken = disks.taken('block')
        assert 'bytes trimmed' in c.store('trim', '--dir', c.osd(0)).text
        assert disks.taken('block') < taken - 5 * MIB, (taken, disks.taken('block'))
        assert 'no problems found' in c.store('fsck', '--dir', c.osd(0)).text


@test
def a_device_with_a_file_system_is_refused_until_it_is_wiped(t):
    with Disks() as disks, Lab(t.binary, ['--osds', '1']) as c:
        disk = disks.make('disk', 128 * MIB)
        subprocess.run(['mkfs.ext4', '-q', disk], check=True)
        one_line(c.store('mkfs', '--dir', c.osd(1), '--block', disk, rc=1), disk, 'ext4', 'nothing was changed')
        assert 'ext4' in c.store('wipe', disk, rc=1).text
        c.store('wipe', disk, '--yes')
        c.store('mkfs', '--dir', c.osd(1), '--block', disk)
        c.start('osd.1')
        c.wait('the new OSD', lambda: c.json('osd', 'stat')['num_up_osds'] == 2)
        assert 'ceph_bluestore' in c.run('blkid', '-p', disk).text, 'other programs see that it is used'


@test
def a_new_store_keeps_a_volume_allocated_if_discard_is_off(t):
    with Disks() as disks, Lab(t.binary, ['--osds', '1']) as c:
        with open(c.conf, 'a') as conf:
            conf.write('[osd.2]\nbdev_enable_discard = false\n')
        for osd, name in (1, 'thin'), (2, 'thick'):
            disk = disks.make(name, 128 * MIB)
            c.run('fallocate', '--length', 128 * MIB, disks.file(name))
            c.store('mkfs', '--dir', c.osd(osd), '--block', disk)
        assert disks.taken('thin') < 64 * MIB and disks.taken('thick') >= 128 * MIB


@test
def a_device_whose_sectors_are_larger_than_a_block_is_trimmed(t):
    with Disks() as disks, Lab(t.binary, ['--osds', '1']) as c:
        disk = disks.make('disk', 128 * MIB, sector=65536)
        if disk not in disks.loops:
            raise Skip('there are no loop devices with such sectors')
        # If another `losetup` had it open meanwhile, the kernel fails all reads until that has closed it.
        c.wait('the new block size', lambda: c.run('blockdev', '--getbsz', disk).text.strip() == '65536')
        c.store('mkfs', '--dir', c.osd(1), '--block', disk)
        c.start('osd.1')
        c.stop('osd.1')
        c.run('fallocate', '--length', 128 * MIB, disks.file('disk'))
        c.store('trim', '--dir', c.osd(1))
        assert disks.taken('disk') < 64 * MIB
        c.store('fsck', '--dir', c.osd(1))


@test
def old_partitions_and_second_names_of_a_disk_do_not_overlap_a_new_store(t):
    with Disks() as disks, Lab(t.binary, ['--osds', '1']) as c:
        disk = disks.make('disk', 128 * MIB)
        if disk not in disks.loops:
            from run import Skip
            raise Skip('there are no loop devices')
        partition = '/sys/block/{0}/{0}p1'.format(os.path.basename(disk))
        c.run('addpart', disk, 1, 4096, 4096)
        try:
            one_line(c.store('mkfs', '--dir', c.osd(1), '--block', disk, rc=1), 'partx -d ' + disk)
            subprocess.run(['mkswap', '-q', '-f', disk], check=True)
            c.store('wipe', disk, '--yes')
            assert not os.path.exists(partition)
            # The same for a disk that holds nothing.
            c.run('addpart', disk, 1, 4096, 4096)
            c.store('wipe', disk, '--yes')
            assert not os.path.exists(partition)
        finally:
            c.run('delpart', disk, 1, rc=None)
        disks.loops.append(c.run('losetup', '--find', '--show', disks.file('disk')).text.strip())
        one_line(c.store('mkfs', '--dir', c.osd(1), '--block', disk, '--db', disks.loops[-1], rc=1), 'is named twice')
        c.store('mkfs', '--dir', c.osd(1), '--block', disk)


@test
def a_disk_is_not_wiped_while_a_partition_has_part_of_a_store(t):
    with Disks() as disks, Lab(t.binary, ['--osds', '1']) as c:
        block, shared = disks.make('block', 128 * MIB), disks.make('shared', 256 * MIB)
        if shared not in disks.loops:
            raise Skip('there are no loop devices')
        c.run('addpart', shared, 1, 2048, 256 * 1024)
        try:
            if not os.path.exists(shared + 'p1'):
                raise Skip('partitions get no devices here')
            c.store('mkfs', '--dir', c.osd(1), '--block', block, '--db', shared + 'p1')
            one_line(c.store('wipe', shared, '--yes', rc=1), shared + 'p1 holds', 'osd.1', 'nothing was changed')
            c.store('fsck', '--dir', c.osd(1))
            c.store('wipe', shared + 'p1', '--yes')
            c.store('wipe', shared, '--yes')
        finally:
            c.run('delpart', shared, 1, rc=None)


@test
def an_osd_whose_device_shrank_or_is_taken_says_so_in_one_line_and_has_all_data_afterwards(t):
    with Disks() as disks, Lab(t.binary, ['--osds', '2']) as c:
        disk = disks.make('disk', 512 * MIB)
        if disk not in disks.loops:
            from run import Skip
            raise Skip('there are no loop devices')
        c.stop('osd.1')
        os.rename(os.path.join(c.osd(1), 'store'), os.path.join(c.folder, 'old'))
        c.store('mkfs', '--dir', c.osd(1), '--block', disk)
        c.start('osd.1')
        c.pool('p', pgs=4, size=2, min_size=1)
        c.wait_clean()
        for n in range(20):
            c.put('o%d' % n, b'%d' % n * 300000)
        c.stop('osd.1')

        disks.limit('disk', disk, 256 * MIB)
        one_line(c.start('osd.1', rc=1), disk, 'has shrunk from %d to %d bytes' % (512 * MIB, 256 * MIB))
        disks.limit('disk', disk, 0)
        taken = os.open(disk, os.O_RDWR | os.O_EXCL)
        try:
            one_line(c.start('osd.1', rc=1), disk, 'in use')
        finally:
            os.close(taken)
        said = ' '.join(c.spirula('explain', 'osd.1').text.split())
        assert 'its log ends with an error' in said and disk + ' is in use' in said, said

        c.start('osd.1')
        c.wait_clean()
        # So that the data comes from the device.
        c.kill('osd.0')
        c.check(range(20))
        c.start('osd.0')


@test
def an_osd_whose_device_shrinks_while_clients_write_names_it_and_no_write_is_lost(t):
    with Disks() as disks, Lab(t.binary, ['--osd-size', '1G']) as c:
        disk = disks.make('disk', 512 * MIB)
        if disk not in disks.loops:
            raise Skip('needs loop devices')
        c.stop('osd.0')
        os.rename(os.path.join(c.osd(0), 'store'), os.path.join(c.folder, 'old'))
        c.store('mkfs', '--dir', c.osd(0), '--block', disk)
        c.start('osd.0')
        c.pool(crash.POOL)
        c.wait_clean()
        load = Load(c)
        load.goes_on()
        disks.resize('disk', disk, MIB)
        c.wait('osd.0 to end', lambda: 'osd.0' not in c.pids())
        load.goes_on()
        load.end()
        one_line(c.start('osd.0', rc=1), disk, 'has shrunk')
        failures = [line for line in c.log('osd.0').splitlines() if 'the store failed' in line]
        assert len(failures) == 1 and disk in failures[0], failures


@test
def stores_that_are_read_only_can_be_checked_and_exported(t):
    with Disks() as disks, Lab(t.binary, ['--osd-size', '1G']) as c:
        block = disks.make('block', 1024 * MIB)
        if block not in disks.loops:
            raise Skip('needs loop devices')
        c.stop('osd.0')
        os.rename(os.path.join(c.osd(0), 'store'), os.path.join(c.folder, 'old'))
        c.store('mkfs', '--dir', c.osd(0), '--block', block)
        c.start('osd.0')
        c.pool('p', pgs=1)
        c.wait_clean()
        c.put('o', b'data' * 300000)
        pg = c.json('osd', 'map', 'p', 'o')['pgid']
        c.kill_all()
        # Each in a mount namespace of its own, where the OSD's folder is read-only.
        read_only = ['unshare', '--mount', 'sh', '-c', 'mount -o bind,ro "$0" "$0" && exec "$@" --dir "$0"']
        subprocess.run(['blockdev', '--setro', block], check=True)
        try:
            for osd in (0, 1):
                exported = disks.file('export.%d' % osd)
                for command in (['fsck'], ['export', pg, exported]):
                    done = run([*read_only, c.osd(osd), c.binary, 'store', *command])
                    assert done.rc == 0, done
                assert os.path.getsize(exported) > MIB
            assert 'is read-only' in c.store('wipe', block, '--yes', rc=1).errors
            one_line(c.start('osd.0', rc=1), 'blockdev --setrw ' + block)
            os.symlink(block, os.path.join(c.osd(0), 'block.db'))
            repair = c.store('repair', '--dir', c.osd(0), rc=1)
            assert 'wipe' not in repair.text + repair.errors, repair
        finally:
            subprocess.run(['blockdev', '--setrw', block], check=True)


@test
def metadata_that_overflows_its_device_raises_a_warning(t):
    with Disks() as disks, Lab(t.binary, ['--osds', '1', '--set=mon_allow_pool_size_one=true']) as c:
        c.stop('osd.0')
        os.rename(os.path.join(c.osd(0), 'store'), os.path.join(c.folder, 'old'))
        c.store('mkfs', '--dir', c.osd(0), '--block', disks.make('block', 1024 * MIB), '--db', disks.make('db', 64 * MIB))
        c.start('osd.0')
        c.pool('p', pgs=1, size=1, min_size=1)
        for n in range(20):
            c.rados('-p', 'p', 'setomapval', 'o%d' % n, 'key', data=os.urandom(4 * MIB))
        c.wait('the warning', lambda: 'BLUEFS_SPILLOVER' in c.json('health')['checks'])
        bluefs = c.json('tell', 'osd.0', 'perf', 'dump')['bluefs']
        assert bluefs['db_total_bytes'] == 64 * MIB and 0 < bluefs['slow_used_bytes'] < 100 * MIB, bluefs
        c.ceph('config', 'set', 'osd', 'bluestore_warn_on_bluefs_spillover', 'false')
        c.wait('the warning to end', lambda: 'BLUEFS_SPILLOVER' not in c.json('health')['checks'])


@test
def metadata_returns_to_an_enlarged_device_and_can_be_compacted(t):
    with Disks() as disks, Lab(t.binary, ['--osds', '1', '--set=mon_allow_pool_size_one=true']) as c:
        c.stop('osd.0')
        os.rename(os.path.join(c.osd(0), 'store'), os.path.join(c.folder, 'old'))
        db = disks.make('db', 64 * MIB)
        c.store('mkfs', '--dir', c.osd(0), '--block', disks.make('block', 1024 * MIB), '--db', db)
        c.start('osd.0')
        c.pool('p', pgs=1, size=1, min_size=1)
        value = os.urandom(4 * MIB)
        for n in range(20):
            c.rados('-p', 'p', 'setomapval', 'o%d' % n, 'key', data=value)

        def bluefs():
            return c.json('tell', 'osd.0', 'perf', 'dump')['bluefs']

        c.wait('the metadata to spill over', lambda: bluefs()['slow_used_bytes'] > 0)
        c.stop('osd.0')
        disks.resize('db', db, 512 * MIB)
        c.start('osd.0')
        c.wait('the metadata to return', lambda: bluefs()['slow_used_bytes'] == 0)
        used = bluefs()['db_used_bytes']
        c.rados('-p', 'p', 'rm', *['o%d' % n for n in range(1, 11)])
        assert c.json('tell', 'osd.0', 'compact')['elapsed_time'] > 0
        assert bluefs()['db_used_bytes'] < used - 30 * MIB
        c.rados('-p', 'p', 'getomapval', 'o19', 'key', disks.file('value'))
        with open(disks.file('value'), 'rb') as f:
            assert f.read() == value
        c.stop('osd.0')
        assert 'no problems found' in c.store('fsck', '--dir', c.osd(0)).text
