#!/usr/bin/python3
"""Three hosts, deployed with the commands of docs/HOSTS.md, and used from a fourth with Debian's clients.

    deploy.py [--spirula BINARY] [--keep]

Needs root, for namespaces (`net.py`), and Debian's `ceph-common` and `nftables`. Without them it says so and exits with
77.
"""

from __future__ import annotations

import argparse
import json
import os
import re
import shutil
import signal
import sys
import tempfile
import time
from pathlib import Path

import changes
import links
import mistakes
import upgrades
from net import Failed, Host, Network, until

ROOT = Path(__file__).resolve().parents[2]
MANUAL = ROOT / "docs" / "HOSTS.md"
#: Timers short enough that a lost host is noticed in seconds.
FAST = {
    "osd_heartbeat_interval": 1,
    "osd_heartbeat_grace": 6,
    "mon_osd_down_out_interval": 600,
    "osd_mon_report_interval": 1,
    "mgr_stats_period": 1,
    "mgr_tick_period": 1,
    "osd_recovery_sleep_hdd": 0,
}


def token_in(said: str) -> str | None:
    """The token that `host init` or `host token` has printed."""
    found = re.search(r"\b[0-9a-f]{8}\.\S+=", said)
    return found and found[0]


class Deployment:
    """The cluster of the manual's first part."""

    def __init__(self, net: Network) -> None:
        self.net, self.token = net, ""
        self.disks: dict[str, str] = {}
        self.hosts = [net.host(n) for n in (1, 2, 3)]
        self.client = net.host(9, "client")

    def follow_manual(self) -> None:
        """Runs the lines `host1# …` of the manual's first example."""
        text = MANUAL.read_text()
        block = re.search(r"<!-- deployed -->\n```console\n(.*?)```", text, re.DOTALL)
        assert block, "the manual has no example"
        lines = [re.match(r"(\w+)# (.*?)(\s{2,}# .*)?$", line) for line in block[1].splitlines()]
        for line in filter(None, lines):
            host = next(host for host in [*self.hosts, self.client] if host.name == line[1])
            command = line[2].replace("TOKEN", self.token).replace("/tmp", str(self.net.folder))
            command = re.sub(r"/dev/sd\w", lambda disk: self.disk(host, disk[0]), command)  # noqa: B023
            start = time.monotonic()
            said = host.ok("sh", "-ec", f"PATH={self.bin()}:$PATH; {command}")
            self.token = token_in(said) or self.token
            print(f"{time.monotonic() - start:5.1f} s  {host.name}# {line[2]}", flush=True)

    def disk(self, host: Host, name: str, gib: int = 3) -> str:
        """What stands for `/dev/sdb` on a host: a disk, or a folder if there are no loop devices."""
        key = f"{host.name}-{Path(name).name}"
        if key not in self.disks:
            self.disks[key] = self.net.disk(key, gib) or f"/mnt/{key}"
            if self.disks[key].startswith("/mnt"):
                host.ok("mkdir", self.disks[key])
        return self.disks[key]

    def bin(self) -> Path:
        folder = self.net.folder / "bin"
        if not folder.exists():
            folder.mkdir()
            (folder / "spirula").symlink_to(self.net.program)
        return folder

    def ceph(self, *args: str) -> dict:
        return json.loads(self.client.ok("ceph", "--connect-timeout", "20", *args, "-f", "json"))

    def pg_states(self) -> dict[str, int]:
        return {s["state_name"]: s["count"] for s in self.ceph("status")["pgmap"].get("pgs_by_state", [])}

    def wait_clean(self, limit: float = 90) -> None:
        until("all PGs are active+clean", lambda: set(self.pg_states()) == {"active+clean"}, limit)

    def osds(self, host: Host) -> list[int]:
        hosts = json.loads(host.spirula("host", "ls", "--format", "json"))
        return next([osd["id"] for osd in h["osds"]] for h in hosts if h["name"] == host.name)


def deploy(d: Deployment) -> None:
    """Three monitors and six OSDs, in a bucket for each host, at addresses of the hosts' network."""
    d.follow_manual()
    first = d.hosts[0]
    timers = d.net.folder / "timers.conf"
    timers.write_text("[global]\n" + "".join(f"{option} = {value}\n" for option, value in FAST.items()))
    first.ok("ceph", "config", "assimilate-conf", "-i", str(timers))
    until("three monitors", lambda: len(d.ceph("quorum_status")["quorum"]) == 3)
    dump = d.ceph("osd", "dump")["osds"]
    at = {osd[key].split(":")[0] for osd in dump for key in ("public_addr", "cluster_addr", "heartbeat_back_addr")}
    assert at == {"10.0.0.1", "10.0.0.2", "10.0.0.3"}, at
    tree = {node["name"]: node for node in d.ceph("osd", "tree")["nodes"]}
    assert all(len(tree[host.name]["children"]) == 2 for host in d.hosts), tree
    for host in d.hosts:
        sockets = host.ok("ls", "/run/ceph").split()
        assert f"ceph-osd.{d.osds(host)[0]}.asok" in sockets and f"ceph-mon.{host.name}.asok" in sockets, sockets


def clients_use_it(d: Deployment) -> None:
    """Objects and an image, written and read from a host that runs no daemon."""
    d.client.ok("ceph", "osd", "pool", "create", "data", "32")
    d.client.ok("ceph", "osd", "pool", "application", "enable", "data", "rbd")
    d.wait_clean()
    d.client.ok("rados", "-p", "data", "put", "greeting", "/etc/hostname")
    assert d.client.ok("rados", "-p", "data", "get", "greeting", "-") == Path("/etc/hostname").read_text()
    d.client.ok("rbd", "create", "--size", "64M", "data/disk")
    d.client.ok("rbd", "bench", "--io-type", "write", "--io-total", "8M", "data/disk")
    assert json.loads(d.client.ok("rbd", "info", "data/disk", "--format", "json"))["size"] == 64 << 20


def a_host_is_lost_and_returns(d: Deployment) -> None:
    """The first host, which all others joined at, loses its power. Clients go on; it returns by itself."""
    lost = d.hosts[0]
    start = time.monotonic()
    lost.crash()
    d.client.ok("rados", "-p", "data", "put", "meanwhile", "/etc/hostname", timeout=60)
    print(f"  a write was acknowledged {time.monotonic() - start:.1f} s after the power failed")
    until("its OSDs are down", lambda: d.ceph("osd", "stat")["num_up_osds"] == 4)
    refused = d.hosts[1].refused("host", "stop")
    assert "nothing was stopped" in refused, refused
    lost.boot()
    lost.spirula("host", "start")
    d.wait_clean()
    assert lost.ok("rados", "-p", "data", "get", "meanwhile", "-") == Path("/etc/hostname").read_text()


def all_hosts_lose_their_power_and_return(d: Deployment) -> None:
    """At the same time. They boot together, and none waits for a command on another one."""
    for host in d.hosts:
        host.crash()
    for host in d.hosts:
        host.boot()
    starting = [host.start(d.net.program, "host", "start") for host in d.hosts]
    assert [start.wait(90) for start in starting] == [0, 0, 0]
    d.wait_clean()
    assert d.client.ok("rados", "-p", "data", "get", "meanwhile", "-") == Path("/etc/hostname").read_text()


def a_disk_is_replaced(d: Deployment) -> None:
    """Its OSD keeps the number, and gets its objects back."""
    host = d.hosts[1]
    osd = d.osds(host)[0]
    before = set(d.client.ok("rados", "-p", "data", "ls").split())
    other = d.osds(d.hosts[0])[0]
    left_behind = f"/var/lib/ceph/osd/ceph-{other}"
    for prepare in ["true"], ["mkdir", left_behind]:
        host.ok(*prepare)
        line = host.refused("disk", "replace", f"osd.{other}", d.disk(host, "/dev/sdd"))
        assert f"osd.{other} runs on host1: replace its disk there; nothing was changed" in line, line
    host.ok("rmdir", left_behind)
    assert d.ceph("osd", "stat")["num_up_osds"] == 6
    if d.net.disks:
        line = host.refused("disk", "replace", f"osd.{osd}", d.disk(d.hosts[0], "/dev/sdb"))
        assert "is not free: it holds the data of osd." in line, line
        line = host.refused("disk", "add", d.disk(d.hosts[0], "/dev/sdb"))
        assert "which runs on another host; nothing was changed" in line, line
    old = host.ok("readlink", "-f", f"/var/lib/ceph/osd/ceph-{osd}/block").strip()
    host.spirula("disk", "replace", f"osd.{osd}", d.disk(host, "/dev/sdd"))
    d.wait_clean()
    if d.net.disks:
        line = host.refused("disk", "add", old)
        assert f"has old data of osd.{osd}" in line and f"`spirula store wipe {old} --yes` frees it" in line, line
    assert osd in d.osds(host)
    found = json.loads(host.ok("ceph", "daemon", f"osd.{osd}", "status"))
    assert found["num_pgs"] > 0, found
    assert set(d.client.ok("rados", "-p", "data", "ls").split()) == before


def the_latest_writes_are_not_given_up(d: Deployment) -> None:
    """One of two copies missed a write. The other one is on an OSD that is stopped, but intact."""
    d.client.ok("ceph", "osd", "pool", "create", "pair", "1", "--size", "2", "--autoscale-mode", "off")

    def pgs() -> list[dict]:
        return d.ceph("pg", "ls-by-pool", "pair")["pg_stats"]

    until("its PG is clean", lambda: [pg["state"] for pg in pgs()] == ["active+clean"])
    [pg] = pgs()
    behind, latest = pg["acting"]
    with_behind, with_latest = (next(h for h in d.hosts if osd in d.osds(h)) for osd in (behind, latest))
    with_behind.spirula("stop", f"osd.{behind}")
    d.client.ok("rados", "-p", "pair", "put", "last", "/etc/hostname", timeout=60)
    with_latest.spirula("stop", f"osd.{latest}")
    # If that one never returns, the older copy is the only one.
    until("no PG is on it", lambda: d.client.run("ceph", "osd", "ok-to-stop", str(behind)).returncode == 0)
    line = with_behind.refused("disk", "replace", f"osd.{behind}", d.disk(with_behind, "/dev/sde"))
    assert f"all OSDs of PG {pg['pgid']} are down" in line and "nothing was changed" in line, line
    with_behind.spirula("start", f"osd.{behind}")
    until("the PG waits for the latest writes", lambda: [pg["state"] for pg in pgs()] == ["down"])
    until("no PG is on it", lambda: d.client.run("ceph", "osd", "ok-to-stop", str(latest)).returncode == 0)
    line = with_latest.refused("disk", "replace", f"osd.{latest}", d.disk(with_latest, "/dev/sde"))
    assert f"PG {pg['pgid']} may have its latest writes only there" in line and "nothing was changed" in line, line
    running = next(osd for osd in d.osds(with_latest) if osd != latest)
    line = with_latest.refused("disk", "replace", f"osd.{running}", d.disk(with_latest, "/dev/sde"))
    assert f"PG {pg['pgid']} is not active" in line and "nothing was changed" in line, line
    # The other one gets the list of these writes, but not yet the data.
    d.client.ok("ceph", "osd", "set", "norecover")
    with_latest.spirula("start", f"osd.{latest}")
    until("the PG is active", lambda: "active" in pgs()[0]["state"] and len(pgs()[0]["acting"]) == 2)
    with_latest.spirula("stop", f"osd.{latest}")
    until("an object is unfound", lambda: pgs()[0]["stat_sum"]["num_objects_unfound"])
    line = with_latest.refused("disk", "replace", f"osd.{latest}", d.disk(with_latest, "/dev/sde"))
    assert f"PG {pg['pgid']} may have its latest writes only there" in line and "nothing was changed" in line, line
    d.client.ok("ceph", "osd", "out", str(latest))
    until("another OSD has its place", lambda: len(pgs()[0]["acting"]) == 2 and "active" in pgs()[0]["state"])
    line = with_latest.refused("disk", "replace", f"osd.{latest}", d.disk(with_latest, "/dev/sde"))
    assert f"PG {pg['pgid']} may have its latest writes only there" in line, line
    d.client.ok("ceph", "osd", "in", str(latest))
    d.client.ok("ceph", "osd", "unset", "norecover")
    with_latest.spirula("start", f"osd.{latest}")
    d.wait_clean()
    assert d.client.ok("rados", "-p", "pair", "get", "last", "-") == Path("/etc/hostname").read_text()


def a_disk_is_replaced_on_which_its_osd_never_started(d: Deployment) -> None:
    host = d.hosts[0]
    osd = d.ceph("osd", "new", "5f0c7a52-63b1-4f0e-9d36-0c8a1de4b7a9")["osdid"]
    host.spirula("disk", "replace", f"osd.{osd}", d.disk(host, "/dev/sdn"))
    d.wait_clean()
    assert osd in d.osds(host)
    host.spirula("disk", "rm", f"osd.{osd}")
    d.wait_clean()


def a_disk_is_removed(d: Deployment) -> None:
    """After its data has moved away; its folder is empty then."""
    host = d.hosts[2]
    osd = d.osds(host)[0]
    said = host.spirula("disk", "rm", f"osd.{osd}")
    d.wait_clean()
    assert osd not in d.osds(host)
    place = re.search(r"(\S+) is free", said)[1]
    assert place in d.disks.values(), said
    if place.startswith("/dev"):
        [disk] = [disk for disk in json.loads(host.spirula("disk", "ls", "--format", "json")) if disk["path"] == place]
        assert disk["free"], disk
    else:
        assert host.ok("ls", place) == ""


def a_disk_is_used_again_whose_osd_ceph_has_removed(d: Deployment) -> None:
    """With Ceph's command, which leaves the folder. The new OSD gets the same number."""
    if not d.net.disks:
        return print("  without loop devices, there are no disks")
    host = d.hosts[0]
    osd = d.osds(host)[0]
    disk = host.ok("readlink", "-f", f"/var/lib/ceph/osd/ceph-{osd}/block").strip()
    host.spirula("stop", f"osd.{osd}")
    d.client.ok("ceph", "osd", "purge", str(osd), "--force")
    host.spirula("store", "wipe", disk, "--yes")
    said = host.spirula("disk", "add", disk)
    assert f"osd.{osd} runs on" in said, said
    d.wait_clean()


def bad_input_changes_nothing(d: Deployment) -> None:
    """Tokens that are used, wrong or not from here; names and clocks that do not fit; places that are not empty."""
    first, new = d.hosts[0], d.net.host(4)
    token = first.spirula("host", "token").strip()
    for args, why in [
        (["host", "join", "10.0.0.1", "--token", "nonsense"], "this is not a token"),
        (["host", "join", "10.0.0.1", "--token", f"00000000.{token.split('.')[1]}"], "does not accept this token"),
        (["host", "join", "10.0.0.1", "--token", token, "--addr", "10.0.0.77"], "does not have the address"),
        (["host", "ls"], "not part of a cluster"),
        (["host", "init", "--addr", "192.0.2.1"], "does not have the address"),
    ]:
        line = new.refused(*args)
        assert why in line, line
    new.ok("hostname", "host2")
    line = new.refused("host", "join", "10.0.0.1", "--token", token)
    assert "already has a host host2" in line, line
    new.ok("hostname", "host4")
    if shutil.which("faketime"):
        late = new.run("faketime", "-f", "-1h", d.net.program, "host", "join", "10.0.0.1", "--token", token)
        assert late.returncode and "clock is 60m behind" in late.stderr, late
    assert new.ok("ls", "/etc/ceph") == "", "nothing was left"
    new.spirula("host", "join", "10.0.0.1", "--token", token)
    assert "part of cluster" in new.spirula("host", "join", "10.0.0.1", "--token", token), "it can be repeated"
    new.ok("mkdir", "/mnt/a")
    new.ok("hostname", "renamed")
    for command in (
        ["disk", "add", "/mnt/a"],
        ["host", "address", "10.0.0.4"],
        ["host", "join", "10.0.0.1", "--token", token],
    ):
        line = new.refused(*command)
        assert "knows this host as host4, but it is called renamed now" in line, line
    new.ok("hostname", "host4")
    other = d.net.host(5)
    line = other.refused("host", "join", "10.0.0.1", "--token", token)
    assert "does not accept this token" in line, line
    if d.net.disks:
        disk = d.disk(new, "/dev/sdb")
        for make, what in (
            (["mkfs.ext4", "-q", disk], "ext4"),
            (["dd", "if=/dev/urandom", f"of={disk}", "count=99"], "data"),
        ):
            new.ok(*make)
            line = new.refused("disk", "add", disk)
            assert "is not free" in line and what in line, line
    new.ok("mkdir", "/mnt/full")
    new.ok("touch", "/mnt/full/thesis")
    line = new.refused("disk", "add", "/mnt/full")
    assert "it contains thesis; nothing was changed" in line, line


def a_firewall_is_named_that_hides_a_host(d: Deployment) -> None:
    """In one direction or the other. Without it, the same command continues."""
    new = d.net.host(19)
    token = d.hosts[0].spirula("host", "token").strip()
    join = ["host", "join", "10.0.0.1", "--token", token]
    mons = len(d.ceph("mon", "dump")["mons"])
    begins = "tcp flags & (syn | ack) == syn"
    with links.dropped(d.net, f"ip saddr 10.0.0.19 {begins}"):
        line = new.refused(*join)
        assert "cannot reach a monitor at" in line and "do all firewalls let this port through" in line, line
    assert new.ok("ls", "/etc/ceph") == "", "nothing was left"
    for port, range_ in (3300, "3300"), (7300, "6800-7300"):
        with links.dropped(d.net, f"ip daddr 10.0.0.19 tcp dport {range_} {begins}"):
            line = new.refused(*join)
            assert f"cannot connect to this host at 10.0.0.19:{port} (no answer)" in line, line
            assert "let TCP ports 3300 and 6800 to 7300 through" in line, line
    assert len(d.ceph("mon", "dump")["mons"]) == mons
    new.spirula(*join)
    new.spirula("host", "rm", "host19")


def a_host_is_drained_and_removed(d: Deployment) -> None:
    """The fourth host, which has a monitor and gets an OSD."""
    new = d.net.hosts[4]
    new.ok("mkdir", "/mnt/one")
    new.spirula("disk", "add", "/mnt/one")
    [osd] = d.osds(new)
    # A folder weighs as much as this machine has free space. Beside hosts of 3 GiB, CRUSH may then not find three hosts.
    d.client.ok("ceph", "osd", "crush", "reweight", f"osd.{osd}", "0.003")
    until("it has data", lambda: d.ceph("pg", "ls-by-osd", str(osd))["pg_stats"])
    d.wait_clean()
    line = d.hosts[0].refused("host", "rm", "host4")
    assert "spirula host drain host4" in line, line
    d.hosts[0].spirula("host", "drain", "host4")
    new.spirula("host", "rm", "host4")
    names = [h["name"] for h in json.loads(d.hosts[0].spirula("host", "ls", "--format", "json"))]
    assert names == ["host1", "host2", "host3"], names
    d.wait_clean()


def monitors_are_stopped_at_once(d: Deployment) -> None:
    """On two of the three hosts of another cluster, which would leave it without a quorum."""
    hosts = [d.net.host(n) for n in (41, 42, 43)]
    hosts[0].spirula("host", "init", "--addr", hosts[0].addr)
    for host in hosts[1:]:
        token = token_in(hosts[0].spirula("host", "token"))
        assert token
        host.spirula("host", "join", hosts[0].addr, "--token", token)
    # The first host has not heard of the other monitors yet, but needs one of them to release its turn.
    hosts[0].spirula("host", "stop")
    turns = json.loads(hosts[2].ok("ceph", "config-key", "dump", "spirula/restarting/"))
    assert not turns, turns
    hosts[0].spirula("host", "start")
    until("three monitors", lambda: len(json.loads(hosts[2].ok("ceph", "quorum_status"))["quorum"]) == 3)
    running = [host.start(d.net.program, "host", "stop") for host in hosts[:2]]
    ended = [process.wait(240) for process in running]
    assert any(ended), "both were stopped"
    quorum = json.loads(hosts[2].ok("ceph", "--connect-timeout", "30", "quorum_status", "-f", "json"))["quorum_names"]
    assert len(quorum) >= 2, quorum
    print(f"  {ended.count(0)} of 2 hosts were stopped")


def addresses_are_as_configured(d: Deployment) -> None:
    """Another cluster, with IPv6 for clients, IPv4 between OSDs, and a narrow range of ports."""
    first, second = d.net.host(6), d.net.host(7)
    said = first.spirula("host", "init", "--addr", "fd00::6", "--cluster-network", "10.0.0.0/24")
    token = token_in(said)
    assert token, said
    conf = first.files / "etc/ceph/ceph.conf"
    conf.write_text(conf.read_text() + "[osd]\nms_bind_port_min = 7000\nms_bind_port_max = 7003\n")
    second.spirula("host", "join", "fd00::6", "--token", token)
    for host in first, second:
        host.ok("mkdir", "/mnt/a")
        host.spirula("disk", "add", "/mnt/a")
    osds = json.loads(second.ok("ceph", "osd", "dump", "-f", "json"))["osds"]
    for number, osd in (6, osds[0]), (7, osds[1]):
        front = [osd[key].rsplit(":", 1)[0] for key in ("public_addr", "heartbeat_front_addr")]
        back = [osd[key].rsplit(":", 1)[0] for key in ("cluster_addr", "heartbeat_back_addr")]
        assert (front, back) == ([f"[fd00::{number}]"] * 2, [f"10.0.0.{number}"] * 2), osd
    ports = {int(osds[0][key].split("/")[0].rsplit(":", 1)[1]) for key in ("public_addr", "cluster_addr")}
    assert ports <= {7000, 7001, 7002, 7003}, osds[0]
    first.spirula("stop", "osd.0")
    text = conf.read_text()
    for change, why in [
        ("public_addr = 192.0.2.9", "cannot listen at 192.0.2.9:7000: this machine has no such address"),
        ("public_network = 192.0.2.0/24", "public_network = 192.0.2.0/24: this host has no address there"),
        ("ms_bind_port_max = 7001", "fewer than 4 ports are free from 7000 to 7001"),
    ]:
        conf.write_text(f"{text}\n[osd.0]\n{change}\n")
        line = first.refused("start", "osd.0")
        assert why in line, line
    conf.write_text(text)
    first.spirula("start", "osd.0")


STEPS = [
    deploy,
    clients_use_it,
    links.bad_links_are_found,
    links.connections_that_no_longer_work_are_replaced,
    links.a_fault_between_osds_is_told_from_one_of_the_public_network,
    a_host_is_lost_and_returns,
    all_hosts_lose_their_power_and_return,
    mistakes.a_stopped_osd_of_another_host_is_not_replaced,
    mistakes.the_old_disk_is_not_erased_as_a_faster_one,
    mistakes.the_last_copy_on_a_purged_osd_is_not_erased,
    mistakes.the_last_copy_is_not_replaced_while_its_pg_is_peering,
    mistakes.ctrl_c_keeps_an_osd_from_being_destroyed,
    mistakes.an_osd_is_not_replaced_by_a_part_of_its_own_folder,
    mistakes.force_does_not_erase_the_metadata_of_a_last_copy,
    mistakes.a_folder_that_cannot_be_erased_is_not_called_free,
    mistakes.force_does_not_remove_a_monitor_that_the_quorum_needs,
    mistakes.a_host_with_data_in_another_bucket_is_not_removed,
    a_disk_is_replaced,
    the_latest_writes_are_not_given_up,
    a_disk_is_replaced_on_which_its_osd_never_started,
    a_disk_is_removed,
    a_disk_is_used_again_whose_osd_ceph_has_removed,
    changes.a_disk_moves_to_another_host,
    changes.a_replaced_disk_does_not_come_back,
    changes.metadata_is_on_a_faster_disk,
    changes.a_faster_disk_is_given_up,
    changes.disks_with_contents_are_refused,
    changes.disks_are_replaced_on_all_hosts_at_once,
    changes.hosts_are_stopped_at_once,
    changes.a_host_joins_under_load,
    changes.a_host_gets_another_address,
    changes.an_address_changes_under_load,
    bad_input_changes_nothing,
    a_firewall_is_named_that_hides_a_host,
    a_host_is_drained_and_removed,
    upgrades.hosts_are_upgraded_in_the_order_that_they_say,
    upgrades.hosts_are_upgraded_at_once,
    upgrades.a_disk_is_replaced_during_an_upgrade,
    upgrades.a_disk_fails_during_an_upgrade,
    changes.all_addresses_change_at_once,
    monitors_are_stopped_at_once,
    addresses_are_as_configured,
    changes.interrupted_commands_continue,
]


def missing() -> str | None:
    """What this test needs and does not have."""
    if os.geteuid() != 0:
        return "it makes network namespaces, which only root can"
    tools = ["unshare", "nsenter", "setpriv", "ip", "ceph", "rados", "rbd"]
    absent = [tool for tool in tools if not shutil.which(tool)]
    return f"{', '.join(absent)} not found" if absent else None


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    target = Path(os.environ.get("CARGO_TARGET_DIR") or ROOT / "target")
    parser.add_argument("--spirula", default=os.environ.get("SPIRULA") or target / "sweep" / "spirula")
    parser.add_argument(
        "--only", action="append", help="after the first two steps, only those with this word in their names"
    )
    parser.add_argument("--keep", action="store_true", help="keep the hosts until Enter is pressed, if a step fails")
    args = parser.parse_args()
    if why := missing() or (None if shutil.which("nft") else "nft not found (Debian's nftables)"):
        print(f"skipped: {why}")
        return 77
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("ended by a signal"))
    folder = Path(tempfile.mkdtemp(prefix="spirula-hosts-"))
    try:
        with Network(folder, str(Path(args.spirula).resolve())) as net:
            d = Deployment(net)
            chosen = [s for s in STEPS[2:] if not args.only or any(word in s.__name__ for word in args.only)]
            for step in STEPS[:2] + chosen:
                start = time.monotonic()
                try:
                    step(d)
                except Exception:
                    if args.keep:
                        print({host.name: " ".join(host.enter) for host in net.hosts.values()})
                        input(f"{step.__name__} failed; Enter ends it ")
                    raise
                print(f"passed {time.monotonic() - start:5.1f} s  {step.__name__}", flush=True)
    except Failed as e:
        print(f"failed: {e}")
        return 1
    finally:
        shutil.rmtree(folder, ignore_errors=True)
    return 0


if __name__ == "__main__":
    sys.exit(main())
