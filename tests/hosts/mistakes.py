"""Steps of `deploy.py`: commands that name the wrong OSD, disk or host destroy nothing."""

from __future__ import annotations

import subprocess
from pathlib import Path
from typing import TYPE_CHECKING

from net import until

if TYPE_CHECKING:
    from deploy import Deployment


def a_stopped_osd_of_another_host_is_not_replaced(d: Deployment) -> None:
    there, here = d.hosts[:2]
    osd = f"osd.{d.osds(there)[0]}"
    there.spirula("stop", osd)
    until("it is down", lambda: any("undersized" in state for state in d.pg_states()))
    line = here.refused("disk", "replace", osd, d.disk(here, "/dev/sdd"))
    assert f"{osd} belongs to {there.name}" in line, line
    there.spirula("start", osd)
    d.wait_clean()


def the_old_disk_is_not_erased_as_a_faster_one(d: Deployment) -> None:
    if not d.net.disks:
        return print("  without loop devices, there are no disks")
    host = d.hosts[1]
    osd = d.osds(host)[0]
    old = host.ok("readlink", "-f", f"/var/lib/ceph/osd/ceph-{osd}/block").strip()
    line = host.refused("disk", "replace", f"osd.{osd}", d.disk(host, "/dev/sdd"), "--db", old)
    assert f"{old} is not free" in line, line


def the_last_copy_on_a_purged_osd_is_not_erased(d: Deployment) -> None:
    """The OSD can be added again, with its data."""
    ceph = ["ceph", "osd", "pool"]
    for option in "mon_allow_pool_size_one", "mon_allow_pool_delete":
        d.client.ok("ceph", "config", "set", "mon", option, "true")
    d.client.ok(*ceph, "create", "single", "1", "--autoscale-mode", "off")
    d.client.ok(*ceph, "set", "single", "size", "1", "--yes-i-really-mean-it")
    d.client.ok("rados", "-p", "single", "put", "only", "/etc/hostname")
    d.wait_clean()
    osd = d.ceph("osd", "map", "single", "only")["acting_primary"]
    host = next(host for host in d.hosts if osd in d.osds(host))
    place = host.ok("readlink", "-f", f"/var/lib/ceph/osd/ceph-{osd}" + ("/block" if d.net.disks else "")).strip()
    until("it is the only one", lambda: d.ceph("pg", "ls-by-pool", "single")["pg_stats"][0]["acting"] == [osd])
    host.spirula("stop", f"osd.{osd}")
    waiting = host.start(host.network.program, "disk", "rm", f"osd.{osd}")
    until("it is being drained", lambda: any(n["id"] == osd and not n["crush_weight"] for n in d.ceph("osd", "tree")["nodes"]))
    d.client.ok("ceph", "osd", "purge", str(osd), "--force")
    assert waiting.wait() == 1
    line = host.refused("disk", "rm", f"osd.{osd}")
    assert "may need its data" in line, line
    host.spirula("disk", "add", place)
    d.wait_clean()
    assert d.client.ok("rados", "-p", "single", "get", "only", "-") == Path("/etc/hostname").read_text()
    d.client.ok(*ceph, "rm", "single", "single", "--yes-i-really-really-mean-it")


def the_last_copy_is_not_replaced_while_its_pg_is_peering(d: Deployment) -> None:
    """Its OSD has just been marked out, so the PG no longer names it. The other copy has missed a write."""
    pool = ["ceph", "osd", "pool"]
    d.client.ok("ceph", "config", "set", "mon", "mon_allow_pool_delete", "true")
    d.client.ok(*pool, "create", "two", "1", "--size", "2", "--autoscale-mode", "off")

    def pgs() -> list[dict]:
        return d.ceph("pg", "ls-by-pool", "two")["pg_stats"]

    until("its PG is clean", lambda: [pg["state"] for pg in pgs()] == ["active+clean"])
    [pg] = pgs()
    behind, latest = pg["acting"]
    with_behind, with_latest = (next(h for h in d.hosts if osd in d.osds(h)) for osd in (behind, latest))
    with_behind.spirula("stop", f"osd.{behind}")
    d.client.ok("rados", "-p", "two", "put", "last", "/etc/hostname", timeout=60)
    # Peering lasts, because it waits for an OSD that counts as up.
    d.client.ok("ceph", "osd", "set", "nodown")
    with_latest.ok("bash", "-c", f"kill -KILL $(cat /run/ceph/ceph-osd.{latest}.pid)")
    d.client.ok("ceph", "osd", "out", str(latest))
    with_behind.spirula("start", f"osd.{behind}")
    until("no PG is on it", lambda: d.client.run("ceph", "osd", "ok-to-stop", str(latest)).returncode == 0)
    assert "peering" in pgs()[0]["state"], pgs()
    line = with_latest.refused("disk", "replace", f"osd.{latest}", d.disk(with_latest, "/dev/sde"))
    assert f"PG {pg['pgid']} is down" in line and "it runs again" in line, line
    d.client.ok("ceph", "osd", "unset", "nodown")
    d.client.ok("ceph", "osd", "in", str(latest))
    assert d.client.ok("rados", "-p", "two", "get", "last", "-") == Path("/etc/hostname").read_text()
    d.client.ok(*pool, "rm", "two", "two", "--yes-i-really-really-mean-it")
    d.wait_clean()


def ctrl_c_keeps_an_osd_from_being_destroyed(d: Deployment) -> None:
    """It comes while the command waits for the monitors."""
    script = """
        "$@" --force & command=$!
        catches() { (( 0x$(awk '/^SigCgt/ { print $2 }' /proc/$command/status) & 2 )); }
        until [[ /proc/$command/exe -ef $1 ]] && catches; do sleep 0.05; done
        kill -INT $command
        echo sent
        wait $command
    """

    def signal_monitors(name: str) -> None:
        for one in d.hosts:
            one.ok("bash", "-c", f"kill -{name} $(cat /run/ceph/ceph-mon.{one.name}.pid)")

    host = d.hosts[1]
    osd = d.osds(host)[0]
    before = [(one["uuid"], one["up"]) for one in d.ceph("osd", "dump")["osds"]]
    for args in ["rm", f"osd.{osd}"], ["replace", f"osd.{osd}", d.disk(host, "/dev/sdo")]:
        signal_monitors("STOP")
        line = [*host.enter, "bash", "-c", script, "-", d.net.program, "disk", *args]
        with subprocess.Popen(line, text=True, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as command:
            assert command.stdout and command.stdout.readline() == "sent\n"
            signal_monitors("CONT")
            _, errors = command.communicate()
        assert command.returncode and "interrupted" in errors, errors
        assert [(one["uuid"], one["up"]) for one in d.ceph("osd", "dump")["osds"]] == before
    d.wait_clean()


def an_osd_is_not_replaced_by_a_part_of_its_own_folder(d: Deployment) -> None:
    if not d.net.disks:
        return print("  without loop devices, there are no disks")
    host = d.hosts[1]
    osd = d.osds(host)[0]
    place = f"/var/lib/ceph/osd/ceph-{osd}/new"
    host.ok("mkdir", place)
    line = host.refused("disk", "replace", f"osd.{osd}", place)
    assert "mount it in another place" in line, line
    host.ok("rmdir", place)


def force_does_not_erase_the_metadata_of_a_last_copy(d: Deployment) -> None:
    if not d.net.disks:
        return print("  without loop devices, there are no disks")
    host, pool = d.hosts[0], ["ceph", "osd", "pool"]
    db, old, new = (d.disk(host, f"/dev/last-{name}") for name in ("db", "old", "new"))
    before = set(d.osds(host))
    host.spirula("disk", "add", old, "--db", db)
    [osd] = set(d.osds(host)) - before
    for option in "mon_allow_pool_size_one", "mon_allow_pool_delete":
        d.client.ok("ceph", "config", "set", "mon", option, "true")
    d.client.ok(*pool, "create", "single", "64", "--autoscale-mode", "off")
    d.client.ok(*pool, "set", "single", "size", "1", "--yes-i-really-mean-it")
    until("it has a last copy", lambda: [osd] in [pg["acting"] for pg in d.ceph("pg", "ls")["pg_stats"]])
    d.wait_clean()
    line = host.refused("disk", "replace", f"osd.{osd}", new, "--force")
    assert f"{db} would be erased" in line, line
    # The same if the old disk has been pulled to make room for the new one.
    host.spirula("stop", f"osd.{osd}")
    host.ok("ln", "-sfn", "/dev/gone", f"/var/lib/ceph/osd/ceph-{osd}/block")
    line = host.refused("disk", "replace", f"osd.{osd}", new, "--force")
    assert f"{db} would be erased" in line, line
    d.client.ok(*pool, "rm", "single", "single", "--yes-i-really-really-mean-it")
    host.spirula("disk", "replace", f"osd.{osd}", new, "--force")
    d.wait_clean()
    host.spirula("disk", "rm", f"osd.{osd}")
    host.spirula("store", "wipe", old, "--yes")
    d.wait_clean()


def a_folder_that_cannot_be_erased_is_not_called_free(d: Deployment) -> None:
    host, place = d.hosts[0], "/mnt/read-only"
    before = set(d.osds(host))
    host.ok("mkdir", place)
    host.spirula("disk", "add", place)
    [osd] = set(d.osds(host)) - before
    host.ok("mount", "--bind", "-o", "ro", place, place)
    said = host.spirula("disk", "rm", f"osd.{osd}")
    assert f"{place} was not erased" in said and "is free" not in said, said
    host.ok("umount", place)
    d.wait_clean()


def force_does_not_remove_a_monitor_that_the_quorum_needs(d: Deployment) -> None:
    _, wrong, lost = d.hosts
    lost.spirula("stop", f"mon.{lost.name}")
    until("two monitors", lambda: len(d.ceph("quorum_status")["quorum"]) == 2)
    line = wrong.refused("host", "rm", wrong.name, "--force")
    assert "would break quorum" in line, line
    lost.spirula("start", f"mon.{lost.name}")
    until("three monitors", lambda: len(d.ceph("quorum_status")["quorum"]) == 3)


def a_host_with_data_in_another_bucket_is_not_removed(d: Deployment) -> None:
    name = d.hosts[2].name
    d.client.ok("ceph", "osd", "crush", "rename-bucket", name, f"{name}-ssd")
    line = d.hosts[0].refused("host", "rm", name)
    assert "still has data" in line, line
    d.client.ok("ceph", "osd", "crush", "rename-bucket", f"{name}-ssd", name)
