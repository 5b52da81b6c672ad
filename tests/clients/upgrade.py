#!/usr/bin/python3
"""A cluster of the first release is upgraded while clients write, and every acknowledged operation is counted.

The first release must also refuse the stores that this one has opened.

    upgrade.py [--spirula BINARY] [--old BINARY] [--mons 1,3]

The old program is built from the git history, once, into the target folder. Without that commit, the test says so and
exits with 77. The load and its check are those of `crash.py`.
"""

from __future__ import annotations

import argparse
import hashlib
import os
import re
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

import crash
from cluster import ROOT, Cluster, built, default_binary, run

#: The first release.
OLD = "d83a904"
#: Only its behaviour counts, so it is built quickly.
QUICK = {"DEBUG": "0", "OPT_LEVEL": "1", "INCREMENTAL": "false"}


def old_program() -> str | None:
    """The program of the first release, built if necessary; none if the history does not have it."""
    program = built("spirula", f"{OLD}/sweep")
    if os.path.exists(program):
        return program
    target = Path(program).parent.parent
    with tempfile.TemporaryDirectory() as folder:
        archive = subprocess.run(["git", "archive", OLD], cwd=ROOT, capture_output=True, check=False)
        if archive.returncode:
            return None
        subprocess.run(["tar", "-x", "-C", folder], input=archive.stdout, check=True)
        print(f"building {OLD}, which takes some minutes", flush=True)
        quick = {f"CARGO_PROFILE_SWEEP_{name}": value for name, value in QUICK.items()}
        env = dict(os.environ, CARGO_TARGET_DIR=str(target), **quick)
        build = ["cargo", "build", "--quiet", "--profile", "sweep", "-p", "spirula", "--bin", "spirula"]
        subprocess.run(build, cwd=folder, env=env, check=True)
    return program


class Load:
    """Clients that write, and the record of what was acknowledged."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.journals = os.path.join(cluster.folder, "journals")
        os.mkdir(self.journals)
        self.clients = crash.spawn_workers(cluster, self.journals, [0])

    def acked(self) -> int:
        return sum(op[3] == "acked" for op in crash.outcomes(self.journals).values())

    def goes_on(self, more: int = 300) -> None:
        """Waits until further operations are acknowledged. What was written whole until now is not overwritten."""
        crash.rotate(self.journals)
        begin = self.acked()
        self.cluster.wait(f"{more} more acknowledged operations", lambda: self.acked() >= begin + more)

    def end(self) -> None:
        Path(self.journals, "stop").touch()
        for client in self.clients:
            assert client.wait(90) == 0, "a client failed"
        operations = crash.outcomes(self.journals)
        unknown = [op for op in operations.values() if op[3] == "unknown"]
        assert not unknown, f"{len(unknown)} operations have not ended"
        wrong = crash.check(self.cluster.conf, operations, 0)
        assert not wrong, "\n".join(wrong[:30])
        print(f"  {self.acked()} acknowledged operations, all there", flush=True)


def versions(cluster: Cluster, kind: str = "overall") -> dict[str, int]:
    return cluster.json("versions")[kind]


def interrupted(cluster: Cluster, new: str, after: str) -> None:
    """Ctrl-C while `after` is being restarted."""
    command = [new, "upgrade", "--dir", cluster.dir]
    upgrade = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
    assert upgrade.stdout and upgrade.stderr
    for line in upgrade.stdout:
        print("  " + line, end="", flush=True)
        if re.search(rf"restarting {after}\b", line):
            upgrade.send_signal(signal.SIGINT)
            break
    error = upgrade.communicate(timeout=60)[1]
    assert upgrade.returncode == 130 and "the same command continues" in error, (upgrade.returncode, error)


def killed_side_by_side(cluster: Cluster, load: Load, victims: list[tuple[str, str]]) -> None:
    """Each daemon is killed, and started again with the same program. Clients and commands go on without it."""
    for victim, program in victims:
        cluster.binary = program
        cluster.kill(victim)
        load.goes_on(100)
        if cluster.mons > 1 or victim.startswith("osd"):
            cluster.ceph("config", "set", "osd", "osd_max_backfills", str(len(victim) % 3 + 1))
        cluster.start(victim)
        cluster.wait("all monitors", lambda: len(cluster.json("quorum_status")["quorum"]) == cluster.mons)
        cluster.wait_clean()


def upgrade(old: str, new: str, mons: int) -> None:
    """Stops twice on the way, where old and new daemons run side by side and some are killed; then continues."""
    print(f"{mons} monitors", flush=True)
    with Cluster(old, ["--mons", str(mons), "--osds", "4"]) as cluster:
        cluster.mons = mons
        cluster.pool(crash.POOL, pgs=16)
        cluster.wait_clean()
        load = Load(cluster)
        load.goes_on()
        plan = run([new, "upgrade", "--dry-run", "--dir", cluster.dir])
        order = re.findall(r"(?:mon|osd)\.\w+", plan.text.splitlines()[0])
        assert plan.rc == 0 and order[mons:] == ["osd.0", "osd.1", "osd.2", "osd.3"], plan
        assert len(versions(cluster)) == 1, "nothing was changed"
        if mons > 1:
            interrupted(cluster, new, order[0])
            # First the leader, so that a new monitor may lead old ones.
            killed_side_by_side(cluster, load, [(order[mons - 1], old), (order[0], new), (order[1], old)])
            assert len(versions(cluster, "mon")) == 2, versions(cluster, "mon")
        interrupted(cluster, new, "osd.1")
        cluster.wait_clean()
        assert len(versions(cluster, "osd")) == 2, versions(cluster, "osd")
        killed_side_by_side(cluster, load, [("osd.3", old), ("osd.0", new), (order[0], new)])
        cluster.binary = new
        done = run([new, "upgrade", "--dir", cluster.dir], timeout=300)
        print("  " + done.text.strip().replace("\n", "\n  "), flush=True)
        assert done.rc == 0, done
        load.goes_on()
        load.end()
        assert len(versions(cluster)) == 1, versions(cluster)
        again = cluster.spirula("upgrade")
        assert "all running daemons" in again.text, again


def contents(folder: Path) -> dict[Path, str]:
    """A checksum of each file."""
    found = {}
    for path in filter(Path.is_file, folder.rglob("*")):
        with path.open("rb") as file:
            found[path] = hashlib.file_digest(file, "sha1").hexdigest()
    return found


def going_back_is_refused(old: str, new: str) -> None:
    """The old program refuses stores that the new one has opened, in one line, and leaves them as they are."""
    print("going back", flush=True)
    with Cluster(old, ["--osd-size", "1G"]) as cluster:
        cluster.pool("p")
        cluster.rados("-p", "p", "put", "o", "-", data=b"data" * 100000)
        cluster.down()
        cluster.binary = new
        cluster.up()
        for daemon in ("osd.0", "mon.a"):
            cluster.stop(daemon)
            before = contents(Path(cluster.dir, daemon))
            refused = run([old, "start", daemon, "--dir", cluster.dir])
            assert refused.rc == 1 and len(refused.errors.splitlines()) == 1, refused
            assert re.search(rf"{daemon}.*the store has format \d+.*use the version", refused.errors), refused
            assert before and contents(Path(cluster.dir, daemon)) == before, f"the files of {daemon} were changed"
            cluster.start(daemon)
        assert cluster.rados("-p", "p", "get", "o", "-").out == b"data" * 100000


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--spirula", default=default_binary(), type=os.path.abspath)
    parser.add_argument("--old", type=os.path.abspath, help="the program of the first release, if it is built already")
    parser.add_argument("--mons", default="1,3")
    args = parser.parse_args()
    old = args.old or old_program()
    if not old:
        print(f"skipped: the git history does not have {OLD}, the first release")
        return 77
    going_back_is_refused(old, args.spirula)
    for mons in args.mons.split(","):
        upgrade(old, args.spirula, int(mons))
    return 0


if __name__ == "__main__":
    sys.exit(main())
