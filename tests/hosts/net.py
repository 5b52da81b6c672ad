"""Hosts of its own for a test: each has a network, a name, processes, /etc/ceph, /var and /run of its own.

They are namespaces below the test's process, joined by a bridge in another one. When the test ends, however it does, the
kernel removes all of it. Outside, only empty folders may remain where a host has files of its own.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import time
from pathlib import Path
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable

#: What a host has for itself; the rest of the file system is shared. A new host has only /etc/ceph.
OWN = ["etc/ceph", "etc/logrotate.d", "etc/systemd/system", "var/lib", "var/log", "run", "mnt"]

#: The first process of a host: it reaps what loses its parent.
INIT = """
import os, time
print('ready', flush=True)
while True:
    try:
        os.wait()
    except ChildProcessError:
        time.sleep(0.05)
"""


class Failed(AssertionError):
    """A command that did not end as expected."""


class Space:
    """Namespaces that last as long as a process in them."""

    def __init__(self, kinds: list[str]) -> None:
        # The hosts end with this process, even if that is killed.
        args = ["setpriv", "--pdeathsig", "KILL", "unshare", *("--" + kind for kind in kinds), "--kill-child", "--fork"]
        args += ["/usr/bin/python3", "-c", INIT]
        # Not in the current folder: commands would prefer a `spirula-data` there to the host's cluster.
        self.process = subprocess.Popen(args, stdout=subprocess.PIPE, text=True, cwd="/")
        assert self.process.stdout and self.process.stdout.readline(), "no namespaces can be made here"
        children = Path(f"/proc/{self.process.pid}/task/{self.process.pid}/children").read_text().split()
        self.pid = children[0]
        # This process may itself be in a folder that it sees as the root.
        root = ["--root", "--wd"] if "mount" in kinds else []
        self.enter = ["nsenter", "-t", self.pid, *("--" + kind for kind in kinds), *root]

    def run(self, *args: str, timeout: float | None = None) -> subprocess.CompletedProcess[str]:
        return subprocess.run([*self.enter, *args], text=True, capture_output=True, check=False, timeout=timeout)

    def start(self, *args: str) -> subprocess.Popen[bytes]:
        return subprocess.Popen([*self.enter, *args], stdout=subprocess.DEVNULL)

    def ok(self, *args: str, timeout: float | None = None) -> str:
        done = self.run(*args, timeout=timeout)
        if done.returncode:
            raise Failed(f"{args}: {done.returncode}: {done.stderr}{done.stdout}")
        return done.stdout

    def end(self) -> None:
        self.process.kill()
        self.process.wait()


class Network:
    """A switch, and hosts at `10.0.0.N/24` and `fd00::N/64`."""

    def __init__(self, folder: Path, program: str) -> None:
        self.folder, self.program = folder, program
        self.hosts: dict[int, Host] = {}
        self.disks: list[str] = []
        self.switch = Space(["net"])
        self.switch.ok("ip", "link", "add", "br0", "type", "bridge")
        self.switch.ok("ip", "link", "set", "br0", "up")

    def host(self, number: int, name: str | None = None) -> Host:
        host = Host(self, number, name or f"host{number}")
        self.hosts[number] = host
        return host

    def disk(self, name: str, gib: int) -> str | None:
        """A disk, which all hosts see; none if this machine has no loop devices."""
        file = self.folder / name
        with file.open("wb") as f:
            f.truncate(gib << 30)
        done = subprocess.run(["losetup", "-f", "--show", str(file)], capture_output=True, text=True, check=False)
        if done.returncode == 0:
            self.disks.append(done.stdout.strip())
            # The kernel keeps the partitions of the last disk that had this name.
            subprocess.run(["partx", "-d", done.stdout.strip()], capture_output=True, check=False)
        return done.stdout.strip() or None

    def __enter__(self) -> Network:
        return self

    def __exit__(self, *_: object) -> None:
        for host in self.hosts.values():
            host.crash()
        self.switch.end()
        for disk in self.disks:
            subprocess.run(["partx", "-d", disk], capture_output=True, check=False)
            subprocess.run(["losetup", "-d", disk], check=False)


class Host(Space):
    def __init__(self, network: Network, number: int, name: str) -> None:
        self.network, self.number, self.name = network, number, name
        self.addr = f"10.0.0.{number}"
        self.files = network.folder / f"{number}"
        self.boot()

    def boot(self) -> None:
        """Starts the host with the files that it has. /run is empty, as after each boot."""
        super().__init__(["net", "uts", "ipc", "mount", "pid"])
        shutil.rmtree(self.files / "run", ignore_errors=True)
        self.ok("mount", "--make-rprivate", "/")
        self.ok("mount", "-t", "proc", "proc", "/proc")
        self.ok("hostname", self.name)
        # All hosts know each other's names.
        names = self.network.folder / "hosts"
        names.write_text("127.0.0.1 localhost\n" + "".join(f"10.0.0.{n} host{n}\n" for n in range(1, 20)))
        self.ok("mount", "--bind", str(names), "/etc/hosts")
        for folder in OWN:
            own = self.files / folder
            own.mkdir(parents=True, exist_ok=True)
            os.makedirs("/" + folder, exist_ok=True)
            self.ok("mount", "--bind", str(own), "/" + folder)
        ours, theirs = f"h{self.number}", f"p{self.number}"
        switch = self.network.switch
        switch.ok("ip", "link", "add", ours, "type", "veth", "peer", "name", theirs)
        switch.ok("ip", "link", "set", theirs, "netns", self.pid)
        switch.ok("ip", "link", "set", ours, "master", "br0", "up")
        # The same card after a reboot, or others would have to notice.
        self.ok("ip", "link", "set", theirs, "name", "eth0", "address", f"02:00:00:00:00:{self.number:02x}")
        self.ok("ip", "addr", "add", f"{self.addr}/24", "dev", "eth0")
        self.ok("ip", "addr", "add", f"fd00::{self.number}/64", "dev", "eth0", "nodad")
        self.ok("ip", "link", "set", "lo", "up")
        self.ok("ip", "link", "set", "eth0", "up")

    def add_card(self) -> None:
        """A second card, `eth1` at `10.1.0.N/24`, at a switch of its own. It is gone after a reboot."""
        ours, theirs, switch = f"s{self.number}", f"t{self.number}", self.network.switch
        switch.run("ip", "link", "add", "br1", "type", "bridge")
        switch.ok("ip", "link", "set", "br1", "up")
        switch.ok("ip", "link", "add", ours, "type", "veth", "peer", "name", theirs)
        switch.ok("ip", "link", "set", theirs, "netns", self.pid)
        switch.ok("ip", "link", "set", ours, "master", "br1", "up")
        self.ok("ip", "link", "set", theirs, "name", "eth1")
        self.ok("ip", "addr", "add", f"10.1.0.{self.number}/24", "dev", "eth1")
        self.ok("ip", "link", "set", "eth1", "up")

    def crash(self) -> None:
        """As when the power fails: no process can say goodbye, and no packet is answered."""
        self.network.switch.run("ip", "link", "del", f"h{self.number}")
        self.end()

    def spirula(self, *args: str) -> str:
        return self.ok(self.network.program, *args)

    def refused(self, *args: str) -> str:
        """A command that must fail with one line; that line."""
        done = self.run(self.network.program, *args)
        lines = done.stderr.strip().splitlines()
        if done.returncode == 0 or len(lines) != 1:
            raise Failed(f"{args}: {done.returncode}: {done.stderr}{done.stdout}")
        return lines[0]


def until(what: str, is_so: Callable[[], object], limit: float = 60) -> float:
    """Waits until something is so; how long that took."""
    start = time.monotonic()
    while not is_so():
        if time.monotonic() > start + limit:
            raise Failed(f"not after {limit} s: {what}")
        time.sleep(0.2)
    return time.monotonic() - start
