#!/usr/bin/python3
"""A host with a real systemd: installs the package, makes a cluster as docs/HOSTS.md says, and reboots.

    boot.py [--spirula PROGRAM] [--keep]

The host is a virtual machine with three disks (`machine.py`). Needs root, to install Debian into a folder.
"""

from __future__ import annotations

import argparse
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import machine
from machine import ADDRESS, Machine

ROOT = Path(__file__).resolve().parents[2]
GIB = 1 << 30
DAEMONS = ["spirula-mon@host1", "spirula-osd@0", "spirula-osd@1", "spirula-osd@2"]
#: The rule lets copies be on the same host.
POOL = """
ceph osd crush rule create-replicated by-osd default osd
ceph osd pool create data 8 8 replicated by-osd
ceph osd pool set data min_size 1
ceph osd pool application enable data test
"""


class Host:
    """The machine, its disks, and what was written there."""

    def __init__(self, folder: Path, package: Path) -> None:
        self.machine = Machine(folder, {package.name: package})
        self.ok, self.run, self.package = self.machine.ok, self.machine.run, package.name
        self.disks = [folder / f"disk{number}.img" for number in range(3)]
        for disk in self.disks:
            with disk.open("wb") as file:
                file.truncate(3 * GIB)

    def boot(self, disks: list[str] | None = None) -> None:
        self.machine.boot(disks or [self.drive(disk) for disk in self.disks])

    @staticmethod
    def drive(disk: Path) -> str:
        return f"driver=raw,file.driver=file,file.filename={disk}"

    def show(self, unit: str) -> dict[str, str]:
        return dict(line.split("=", 1) for line in self.ok(f"systemctl show {unit}").splitlines() if "=" in line)

    def wait(self, what: str, command: str, limit: float = 600) -> None:
        """Waits until a command succeeds."""
        give_up = time.monotonic() + limit
        while (ended := self.run(command))[0]:
            assert time.monotonic() < give_up, f"waited {limit:.0f} s for: {what}; last output: {ended[1]}"
            time.sleep(1)

    def wait_usable(self, osds: int = 3) -> None:
        up = f"ceph osd stat | grep -q ' {osds} up'"
        usable = "! ceph pg ls | grep -E 'peering|stale|down|unknown|creating'"
        self.wait(f"{osds} OSDs, and no PG that cannot be used", f"{up} && {usable}")

    def check_running(self, units: list[str]) -> None:
        for unit in units:
            state = self.show(unit)
            found = state["ActiveState"], state["SubState"], state["UnitFileState"], state.get("StatusText")
            assert found == ("active", "running", "enabled", "Running"), (unit, found, self.log(unit))

    def log(self, unit: str) -> str:
        """The last lines of a daemon's log."""
        name = unit.removeprefix("spirula-").replace("@", ".")
        return self.run(f"tail -n 20 /var/log/ceph/ceph-{name}.log")[1]

    def check_objects(self) -> None:
        """Compares all objects with what was there before the first reboot."""
        self.ok("rados -p data export /root/after && cmp /root/before /root/after")


def install(host: Host) -> None:
    """The package starts nothing. systemd finds no mistake in its units."""
    host.boot()
    host.ok(f"dpkg --force-unsafe-io -i /root/{host.package}")
    said = host.ok("systemd-analyze verify --man=no spirula.target spirula-mon@host1.service spirula-osd@0.service")
    assert not re.search("spirula", said), said
    assert host.ok("systemctl is-enabled spirula.target").strip() == "enabled"


def deploy(host: Host) -> None:
    """The manual's commands."""
    host.ok(f"spirula host init --addr {ADDRESS}")
    print(host.ok("spirula disk ls"))
    host.ok("spirula disk add /dev/vdb /dev/vdc /dev/vdd")
    host.check_running(DAEMONS)
    host.ok("systemctl is-active spirula.target")
    host.ok(POOL.strip().replace("\n", " && "))
    host.wait_usable()
    host.ok("rados -p data bench 5 write -b 100000 --no-cleanup")
    host.ok("rados -p data export /root/before")
    for unit in DAEMONS:
        state = host.show(unit)
        assert (state["Type"], state["LimitNOFILE"], state["NRestarts"]) == ("notify", "1048576", "0"), state
    assert host.ok("systemctl --failed --quiet") == ""


def logs_rotate(host: Host) -> None:
    """Each daemon goes on in a new file."""
    host.ok("logrotate --force /etc/logrotate.conf")
    logs = host.ok("ls /var/log/ceph").split()
    for unit in DAEMONS[1:]:
        name = unit.removeprefix("spirula-").replace("@", ".")
        assert f"ceph-{name}.log" in logs and f"ceph-{name}.log.1.gz" in logs, logs
        pid = host.show(unit)["MainPID"]
        assert host.ok(f"readlink /proc/{pid}/fd/2").strip() == f"/var/log/ceph/ceph-{name}.log"


def a_killed_daemon_is_restarted(host: Host) -> None:
    host.ok("systemctl kill --signal=KILL spirula-osd@1")
    restarts = "systemctl show -P NRestarts spirula-osd@1"
    host.wait("a restart", f"test $({restarts}) = 1 && systemctl is-active spirula-osd@1")
    host.wait_usable()


def everything_returns_after_a_reboot(host: Host) -> None:
    """All daemons start by themselves, although the disks have other names, and every object is there."""
    host.machine.shut_down()
    host.disks.reverse()
    host.boot()
    host.wait_usable()
    host.check_running(DAEMONS)
    host.check_objects()


def broken_disks_keep_no_other_from_starting(host: Host) -> None:
    """One disk is empty, and another one cannot be read. One line says so for each; the third has everything."""
    host.machine.shut_down()
    empty, unreadable, intact = host.disks
    os.truncate(empty, 0)
    os.truncate(empty, 3 * GIB)
    errors = f"driver=raw,file.driver=blkdebug,file.image.driver=file,file.image.filename={unreadable}"
    errors += ",file.inject-error.0.event=none,file.inject-error.0.iotype=read,file.inject-error.0.errno=5"
    host.boot([host.drive(empty), errors, host.drive(intact)])
    host.wait_usable(1)
    host.check_objects()
    host.check_running(DAEMONS[:2])
    eio, nothing = (host.ok(f"grep exits: /var/log/ceph/ceph-osd.{osd}.log | tail -n 1") for osd in (1, 2))
    assert "/dev/vdc cannot be read" in eio, eio
    assert "/dev/vdb holds nothing" in nothing and "spirula disk replace osd.2" in nothing, nothing


def a_new_disk_may_have_the_name_of_the_old_one(host: Host) -> None:
    host.ok("spirula disk replace osd.2 /dev/vdb")
    host.wait_usable(2)
    host.check_running([DAEMONS[3]])


STEPS = [
    install, deploy, logs_rotate, a_killed_daemon_is_restarted, everything_returns_after_a_reboot,
    broken_disks_keep_no_other_from_starting, a_new_disk_may_have_the_name_of_the_old_one,
]


def package(program: Path | None, folder: Path) -> Path:
    """The Debian package, with this program or with one built as for users."""
    options = ["--program", program] if program else ["--profile", "sweep"]
    command = ["cargo", "xtask", "package", *options, "--into", folder]
    subprocess.run(command, cwd=ROOT, check=True, stdout=subprocess.DEVNULL)
    return next(folder.glob("*.deb"))


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--spirula", type=Path, help="a static program that is built already")
    parser.add_argument("--keep", action="store_true", help="keep the folder")
    given = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    folder = Path(tempfile.mkdtemp(prefix="spirula-boot-"))
    started = time.monotonic()
    host = None
    try:
        host = Host(folder, package(given.spirula and given.spirula.resolve(), folder / "package"))
        for step in STEPS:
            step(host)
            print(f"{time.monotonic() - started:5.0f} s  {step.__name__.replace('_', ' ')}", flush=True)
    except machine.packages.Missing as why:
        print(f"skipped: {why}")
        return 77
    finally:
        if host:
            host.machine.end()
        if given.keep:
            print(folder)
        else:
            shutil.rmtree(folder)
    return 0


if __name__ == "__main__":
    sys.exit(main())
