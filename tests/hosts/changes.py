"""Steps of `deploy.py`: disks and hosts change while the cluster is in use, and commands are interrupted."""

from __future__ import annotations

import json
import re
import subprocess
import threading
import time
from typing import TYPE_CHECKING

from net import Failed, Host, until

if TYPE_CHECKING:
    from deploy import Deployment


def a_disk_moves_to_another_host(d: Deployment) -> None:
    """With its data, and its number."""
    if not d.net.disks:
        return print("  without loop devices, no disk can move")
    old, new = d.hosts[:2]
    osd = d.osds(old)[0]
    link = f"/var/lib/ceph/osd/ceph-{osd}/block"
    disk = old.ok("readlink", "-f", link).strip()
    old.spirula("stop", f"osd.{osd}")
    # Without the link to its disk, it does not begin an empty store.
    old.ok("rm", link)
    old.spirula("start", f"osd.{osd}")
    assert old.ok("readlink", "-f", link).strip() == disk
    old.spirula("stop", f"osd.{osd}")
    # An OSD that is stopped just as it comes up may not have told the monitors.
    until("it is down", lambda: not d.ceph("osd", "info", str(osd))["up"])
    said = new.spirula("disk", "add", disk)
    assert f"osd.{osd} has moved here from host host1" in said, said
    assert osd in d.osds(new) and osd not in d.osds(old)
    d.wait_clean()
    line = old.refused("disk", "add", disk)
    assert "runs on another host" in line, line
    # The old host no longer sees the disk, and the OSD is down on the new one.
    old.ok("ln", "-sfn", "/dev/gone", link)
    new.spirula("stop", f"osd.{osd}")
    said = old.spirula("disk", "rm", f"osd.{osd}")
    assert "only its folder here was removed" in said, said
    new.spirula("start", f"osd.{osd}")
    d.wait_clean()
    assert osd in d.osds(new) and d.ceph("osd", "stat")["num_up_osds"] == d.ceph("osd", "stat")["num_osds"]


def a_replaced_disk_does_not_come_back(d: Deployment) -> None:
    """Its data is outdated, so it must not replace the current one. A new file system may replace one in the same place."""
    host = d.hosts[0]
    before, old = set(d.osds(host)), d.disk(host, "/dev/sdn")
    host.spirula("disk", "add", old)
    [osd] = set(d.osds(host)) - before
    # Such a weight stays, however large the folder's file system is.
    d.client.ok("ceph", "osd", "crush", "reweight", f"osd.{osd}", "0.002")
    d.wait_clean()
    host.ok("mkdir", "-p", "/mnt/folder")
    host.spirula("disk", "replace", f"osd.{osd}", "/mnt/folder")
    d.wait_clean()
    line = host.refused("disk", "replace", f"osd.{osd}", old)
    assert f"has old data of osd.{osd}" in line, line
    if d.net.disks:
        pg = host.spirula("store", "list", "--dir", old).splitlines()[1].split()[0]
        host.spirula("store", "export", "--dir", old, pg, "/mnt/exported")
    host.spirula("stop", f"osd.{osd}")
    host.ok("find", "/mnt/folder", "-mindepth", "1", "-delete")
    host.spirula("disk", "replace", f"osd.{osd}", "/mnt/folder")
    d.wait_clean()
    host.spirula("disk", "rm", f"osd.{osd}")


def metadata_is_on_a_faster_disk(d: Deployment) -> None:
    """Two OSDs share it, each with a partition; one of them gets a larger disk."""
    if not d.net.disks:
        return print("  without loop devices, there are no partitions")
    host = d.hosts[0]
    fast = d.disk(host, "/dev/nvme")
    host.ok("parted", "-s", fast, "mklabel", "gpt", "mkpart", "a", "1MiB", "1GiB", "mkpart", "b", "1GiB", "2GiB")
    host.ok("partx", "-u", fast)
    line = host.refused("disk", "add", fast)
    assert "is not free" in line and "partition" in line, line
    before, disk = set(d.osds(host)), d.disk(host, "/dev/sdf")
    host.spirula("disk", "add", disk, "--db", f"{fast}p1")
    [osd] = set(d.osds(host)) - before
    d.wait_clean()
    line = host.refused("disk", "add", d.disk(host, "/dev/sdg"), "--db", f"{fast}p1")
    assert "is not free" in line and f"osd.{osd}" in line, line
    [row] = [node for node in d.ceph("osd", "df")["nodes"] if node["id"] == osd]
    # 3 GiB for data, and the first partition, which begins at 1 MiB.
    assert row["kb"] == (4 << 20) - 1024, row
    assert d.ceph("osd", "metadata", str(osd))["bluefs_dedicated_db"] == "1"

    def weight() -> float:
        [node] = [node for node in d.ceph("osd", "tree")["nodes"] if node["id"] == osd]
        return node["crush_weight"]

    assert abs(weight() - 4 / 1024) < 0.0001, weight()
    said = host.spirula("disk", "replace", f"osd.{osd}", d.disk(host, "/dev/sdh", 5))
    assert "the CRUSH weight" in said and abs(weight() - 6 / 1024) < 0.0001, said
    d.wait_clean()
    assert host.ok("readlink", "-f", f"/var/lib/ceph/osd/ceph-{osd}/block.db").strip() == f"{fast}p1"
    # A lost link is restored by adding the disk again.
    host.spirula("stop", f"osd.{osd}")
    host.ok("rm", f"/var/lib/ceph/osd/ceph-{osd}/block.db")
    host.spirula("disk", "add", host.ok("readlink", "-f", f"/var/lib/ceph/osd/ceph-{osd}/block").strip())
    said = host.spirula("disk", "rm", f"osd.{osd}")
    assert f"{fast}p1 is free" in said, said


def a_faster_disk_is_given_up(d: Deployment) -> None:
    if not d.net.disks:
        return print("  without loop devices, there are no disks")
    host = d.hosts[0]
    db, wal, old, new = (d.disk(host, f"/dev/given-up-{name}") for name in ("db", "wal", "old", "new"))
    before = set(d.osds(host))
    host.spirula("disk", "add", old, "--db", db, "--wal", wal)
    [osd] = set(d.osds(host)) - before
    d.wait_clean()
    line = host.refused("disk", "replace", f"osd.{osd}", old, "--no-db")
    assert "needs its block.db" in line, line
    # The second time, nothing is left to do.
    for _ in range(2):
        host.spirula("disk", "replace", f"osd.{osd}", new, "--no-db")
        d.wait_clean()
    line = host.refused("store", "list", "--dir", old)
    assert "cannot be read without its block.wal" in line, line
    files = host.ok("ls", f"/var/lib/ceph/osd/ceph-{osd}").split()
    assert "block.wal" in files and "block.db" not in files, files
    host.spirula("disk", "rm", f"osd.{osd}")
    for device in db, old:
        host.spirula("store", "wipe", device, "--yes")


def disks_with_contents_are_refused(d: Deployment) -> None:
    """What is on them is said, and stays."""
    if not d.net.disks:
        return print("  without loop devices, there are no disks")
    host, other = d.hosts[0], d.net.host(15)
    disk = d.disk(host, "/dev/sdi")
    for make, what in (
        (["parted", "-s", disk, "mklabel", "gpt"], "a partition table (GPT)"),
        (["parted", "-s", disk, "mklabel", "msdos"], "a partition table (MBR)"),
        (["pvcreate", "-ffy", disk], "an LVM physical volume"),
        (["mkfs.ext4", "-qF", disk], "an ext2, ext3 or ext4 file system"),
        (["mount", disk, "/mnt"], "mounted at /mnt"),
    ):
        if host.run("which", make[0]).returncode == 0:
            host.ok("wipefs", "-aq", disk) if make[0] != "mount" else None
            host.ok(*make)
            line = host.refused("disk", "add", disk)
            assert "is not free" in line and what in line and "nothing was changed" in line, line
    host.ok("umount", "/mnt")
    other.spirula("host", "init", "--addr", "10.0.0.15")
    theirs = d.disk(other, "/dev/sdb")
    other.spirula("disk", "add", theirs)
    for command in ["disk", "add", theirs], ["disk", "replace", f"osd.{d.osds(host)[0]}", theirs]:
        line = host.refused(*command)
        assert "is not free: it holds the store of osd.0 of cluster" in line, line
    assert json.loads(other.ok("ceph", "osd", "stat", "-f", "json"))["num_up_osds"] == 1


def disks_are_replaced_on_all_hosts_at_once(d: Deployment) -> None:
    """By somebody who sends one command to all hosts. They take turns, and every object keeps a copy."""
    if not d.net.disks:
        return print("  without loop devices, there are no disks")
    for number in range(64):
        d.client.ok("rados", "-p", "data", "put", f"o{number}", "/etc/hostname")
    left = [(host, "disk", "replace", f"osd.{d.osds(host)[0]}", d.disk(host, "/dev/sdk")) for host in d.hosts]
    rounds = 0
    while left:
        running = [host.start(d.net.program, *args) for host, *args in left]
        ended = [process.wait(120) for process in running]
        left = [command for command, code in zip(left, ended, strict=True) if code]
        rounds += 1
        d.wait_clean()
    print(f"  all were replaced after {rounds} rounds")
    for number in range(64):
        d.client.ok("rados", "-p", "data", "get", f"o{number}", "-")


def hosts_are_stopped_at_once(d: Deployment) -> None:
    """By somebody who sends one command to two hosts. The second one is refused, and no write waits for it."""
    running = [
        subprocess.Popen([*host.enter, d.net.program, "host", "stop"], stderr=subprocess.PIPE, text=True)
        for host in d.hosts[:2]
    ]
    longest, number = 0.0, 0
    while any(process.poll() is None for process in running):
        start, number = time.monotonic(), number + 1
        d.client.ok("rados", "-p", "data", "put", f"stop{number % 32}", "/etc/hostname", timeout=60)
        longest = max(longest, time.monotonic() - start)
    errors = [process.communicate()[1] for process in running]
    assert sorted(process.returncode for process in running) == [0, 1], errors
    assert "nothing was stopped" in "".join(errors), errors
    print(f"  the longest write took {longest:.1f} s")
    assert longest < 15, "data was unavailable"
    for host in d.hosts[:2]:
        host.spirula("host", "start")
    d.wait_clean()


def the_quorum_is_kept(d: Deployment, host: Host) -> None:
    """While another monitor is down, none may leave for a new address."""
    conf = host.files / "etc/ceph/ceph.conf"
    text = conf.read_text()
    conf.write_text(f"{text}\n[osd]\npublic_addr = 10.0.0.13\n")
    d.hosts[0].spirula("stop", "mon.host1")
    until("two monitors", lambda: len(d.ceph("quorum_status")["quorum"]) == 2)
    line = host.refused("host", "address", "10.0.0.13")
    assert "would break quorum; nothing was changed" in line, line
    assert len(d.ceph("quorum_status")["quorum"]) == 2
    d.hosts[0].spirula("start", "mon.host1")
    until("three monitors", lambda: len(d.ceph("quorum_status")["quorum"]) == 3)
    conf.write_text(text)


def a_host_gets_another_address(d: Deployment) -> None:
    """One of three monitors, with its OSDs; the only monitor of a cluster; and one of two."""
    host = d.hosts[2]
    host.ok("ip", "addr", "add", "10.0.0.13/24", "dev", "eth0")
    line = host.refused("host", "address", "10.0.0.13")
    assert "would listen at 10.0.0.3: set `public_addr = 10.0.0.13`" in line, line
    the_quorum_is_kept(d, host)
    # With the old address, the kernel may remove the new one.
    host.ok("ip", "addr", "del", "10.0.0.3/24", "dev", "eth0")
    host.ok("ip", "addr", "replace", "10.0.0.13/24", "dev", "eth0")
    for _ in range(2):
        host.spirula("host", "address", "10.0.0.13")
    addrs = {mon["name"]: mon["public_addr"].split(":")[0] for mon in d.ceph("mon", "dump")["mons"]}
    assert addrs["host3"] == "10.0.0.13" and len(d.ceph("quorum_status")["quorum"]) == len(addrs), addrs
    dump = d.ceph("osd", "dump")["osds"]
    assert {osd["public_addr"].split(":")[0] for osd in dump} == {"10.0.0.1", "10.0.0.2", "10.0.0.13"}, dump
    d.wait_clean()
    for other in d.hosts:
        conf = other.files / "etc/ceph/ceph.conf"
        until(f"{other.name} knows the new address", lambda conf=conf: "10.0.0.13:" in conf.read_text())
    only = d.net.host(14)
    only.spirula("host", "init", "--addr", "10.0.0.14")
    only.ok("ip", "addr", "del", "10.0.0.14/24", "dev", "eth0")
    only.ok("ip", "addr", "add", "10.0.0.24/24", "dev", "eth0")
    only.spirula("host", "address", "10.0.0.24")
    [mon] = json.loads(only.ok("ceph", "mon", "dump", "-f", "json"))["mons"]
    assert mon["public_addr"].startswith("10.0.0.24:"), mon
    said = only.spirula("host", "token")
    second = d.net.host(16)
    second.spirula("host", "join", "10.0.0.24", "--token", said.strip())
    second.ok("mkdir", "/mnt/a")
    second.spirula("disk", "add", "/mnt/a")
    second.ok("ip", "addr", "add", "10.0.0.26/24", "dev", "eth0")
    conf = second.files / "etc/ceph/ceph.conf"
    conf.write_text(conf.read_text() + "[osd]\npublic_addr = 10.0.0.26\n")
    second.spirula("host", "address", "10.0.0.26")
    status = json.loads(only.ok("ceph", "quorum_status"))
    addrs = {mon["name"]: mon["public_addr"].split(":")[0] for mon in status["monmap"]["mons"]}
    assert addrs == {"host14": "10.0.0.24", "host16": "10.0.0.26"} and len(status["quorum"]) == 2, status
    [osd] = json.loads(only.ok("ceph", "osd", "dump", "-f", "json"))["osds"]
    assert osd["up"] and osd["public_addr"].startswith("10.0.0.26:"), osd


def an_address_changes_under_load(d: Deployment) -> None:
    """The host keeps its old address for that time. Its OSDs are restarted one after the other, and no write fails."""
    host = d.hosts[1]
    osds = d.osds(host)
    host.ok("ip", "addr", "add", "10.0.0.12/24", "dev", "eth0")
    conf = host.files / "etc/ceph/ceph.conf"
    conf.write_text(conf.read_text() + "[osd]\npublic_addr = 10.0.0.12\ncluster_addr = 10.0.0.12\n")
    load = d.client.start("rados", "-p", "data", "bench", "30", "write", "-b", "65536", "-t", "8", "--run-name", "move")
    said = host.spirula("host", "address", "10.0.0.12")
    assert [f"restarting osd.{osd}" in said for osd in osds] == [True] * len(osds), said
    assert load.wait() == 0
    at = {osd["osd"]: osd["public_addr"].split(":")[0] for osd in d.ceph("osd", "dump")["osds"] if osd["up"]}
    assert {at[osd] for osd in osds} == {"10.0.0.12"}, at
    assert "restarting" not in host.spirula("host", "address", "10.0.0.12")
    d.wait_clean()


def all_addresses_change_at_once(d: Deployment) -> None:
    """By somebody who sends the command to all hosts. They take turns, and no write fails."""
    new = {host: f"10.0.0.{30 + host.number}" for host in d.hosts}
    for host, addr in new.items():
        host.ok("ip", "addr", "add", f"{addr}/24", "dev", "eth0")
        conf = host.files / "etc/ceph/ceph.conf"
        text = re.sub(r"(?m)^(public|cluster)_addr = .*\n", "", conf.read_text())
        conf.write_text(f"{text}\n[osd]\npublic_addr = {addr}\ncluster_addr = {addr}\n")
    load = d.client.start("rados", "-p", "data", "bench", "40", "write", "-b", "65536", "-t", "8", "--run-name", "all")
    running = [host.start(d.net.program, "host", "address", addr) for host, addr in new.items()]
    least = 3
    while any(process.poll() is None for process in running):
        quorum = d.hosts[0].run("ceph", "--connect-timeout", "20", "quorum_status", "-f", "json")
        if quorum.returncode == 0:
            least = min(least, len(json.loads(quorum.stdout)["quorum"]))
    assert [process.wait() for process in running] == [0, 0, 0], "an address did not change"
    assert load.wait() == 0, "a write failed"
    assert least >= 2, "only one monitor was left"
    d.client.files.joinpath("etc/ceph/ceph.conf").write_text(
        d.hosts[0].ok("ceph", "config", "generate-minimal-conf")
    )
    status = d.ceph("quorum_status")
    found = {mon["name"]: mon["public_addr"].split(":")[0] for mon in status["monmap"]["mons"]}
    assert found == {host.name: addr for host, addr in new.items()} and len(status["quorum"]) == 3, status
    at = {osd["public_addr"].split(":")[0] for osd in d.ceph("osd", "dump")["osds"] if osd["up"]}
    assert at == set(new.values()), at
    d.wait_clean()


def a_host_joins_under_load(d: Deployment) -> None:
    """In a rack of its own. Its name is known, so nobody needs its address. No client notices anything."""
    token = d.hosts[0].spirula("host", "token").strip()
    new = d.net.host(8)
    load = d.client.start("rados", "-p", "data", "bench", "40", "write", "-b", "65536", "-t", "8", "--run-name", "join")
    new.spirula("host", "join", "host2", "--token", token)
    conf = new.files / "etc/ceph/ceph.conf"
    conf.write_text(conf.read_text() + "[osd]\ncrush_location = root=default rack=r8 host=host8\n")
    place = d.disk(new, "/dev/sdb")
    new.spirula("disk", "add", place)
    [osd] = d.osds(new)
    found = d.ceph("osd", "find", str(osd))["crush_location"]
    assert found == {"root": "default", "rack": "r8", "host": "host8"}, found
    until("it has data", lambda: d.ceph("pg", "ls-by-osd", str(osd))["pg_stats"])
    assert load.wait() == 0
    d.wait_clean()
    d.hosts[1].spirula("host", "drain", "host8")
    new.spirula("host", "stop")
    d.hosts[1].spirula("host", "rm", "host8")
    d.wait_clean()


def killed_until_done(host: Host, *args: str) -> str:
    """Kills a command again and again, each time later, until it has had the time to finish."""
    seconds, kills = 0.03, 0
    while True:
        done = host.run("timeout", "-s", "KILL", str(seconds), host.network.program, *args)
        if done.returncode == 0:
            print(f"  killed {kills} times: {' '.join(args[:2])}", flush=True)
            return done.stdout
        if kills and args[1] == "rm" and re.search(rf"no (host )?{args[-1]}\b", done.stderr):
            # The last kill came when it was removed, but before the command's end.
            return done.stdout
        if done.returncode not in (137, -9):
            raise Failed(f"{args} after {kills} kills: {done.returncode}: {done.stderr}{done.stdout}")
        seconds, kills = seconds * 1.4, kills + 1


def interrupted_commands_continue(d: Deployment) -> None:
    """Each command is killed at many moments; the same command completes it. Two hosts join at the same time."""
    first, *others = (d.net.host(n) for n in (10, 11, 12))
    said = killed_until_done(first, "host", "init", "--addr", "10.0.0.10")
    assert "has the first monitor" in said, said
    tokens = [first.spirula("host", "token").strip() for _ in others]
    failed = []

    def join(host: Host, token: str) -> None:
        try:
            killed_until_done(host, "host", "join", "10.0.0.10", "--token", token)
        except Failed as e:
            failed.append(e)

    joins = [threading.Thread(target=join, args=pair) for pair in zip(others, tokens, strict=True)]
    for thread in joins:
        thread.start()
    for thread in joins:
        thread.join()
    assert not failed, failed
    quorum = json.loads(first.ok("ceph", "quorum_status"))["quorum_names"]
    assert sorted(quorum) == ["host10", "host11", "host12"], quorum
    for host in first, *others:
        killed_until_done(host, "disk", "add", d.disk(host, "/dev/sdb"))
    osds = json.loads(first.ok("ceph", "osd", "tree", "-f", "json"))
    assert len([node for node in osds["nodes"] if node["type"] == "osd"]) == 3 and not osds["stray"], osds
    first.ok("ceph", "osd", "pool", "create", "data", "8")
    first.ok("rados", "-p", "data", "put", "thesis", "/etc/hostname")
    states = lambda: {pg["state"] for pg in json.loads(first.ok("ceph", "pg", "ls", "-f", "json"))["pg_stats"]}  # noqa: E731
    until("all PGs are clean", lambda: states() == {"active+clean"})
    last = others[1]
    [osd] = [
        host["osds"][0]["id"]
        for host in json.loads(last.spirula("host", "ls", "--format", "json"))
        if host["name"] == "host12"
    ]
    killed_until_done(last, "disk", "replace", f"osd.{osd}", d.disk(last, "/dev/sdc"))
    until("all PGs are clean", lambda: states() == {"active+clean"})
    first.ok("ceph", "osd", "pool", "set", "data", "size", "2")
    killed_until_done(last, "disk", "rm", f"osd.{osd}")
    killed_until_done(first, "host", "rm", "host12")
    names = [host["name"] for host in json.loads(first.spirula("host", "ls", "--format", "json"))]
    assert names == ["host10", "host11"], names
    assert re.match(r"\S+", first.ok("rados", "-p", "data", "get", "thesis", "-"))
