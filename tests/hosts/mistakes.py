"""Steps of `deploy.py`: commands that name the wrong OSD, disk or host destroy nothing."""

from __future__ import annotations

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
    d.client.ok("ceph", "osd", "purge", str(osd), "--force")
    line = host.refused("disk", "rm", f"osd.{osd}")
    assert "may need its data" in line, line
    host.spirula("disk", "add", place)
    d.wait_clean()
    assert d.client.ok("rados", "-p", "single", "get", "only", "-") == Path("/etc/hostname").read_text()
    d.client.ok(*ceph, "rm", "single", "single", "--yes-i-really-really-mean-it")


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
