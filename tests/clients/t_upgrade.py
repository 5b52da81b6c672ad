"""`spirula upgrade`. A cluster of the first release is upgraded by `upgrade.py`, which takes longer."""

from __future__ import annotations

import os
import re
import signal
import subprocess
import sys
import time
from pathlib import Path
from subprocess import PIPE
from typing import TYPE_CHECKING

from cluster import ROOT, Cluster, Ended, run

if TYPE_CHECKING:
    from run import Context

TESTS = []


def test(f):
    f.own_cluster = True
    TESTS.append(f)
    return f


@test
def an_upgrade_stops_at_a_daemon_that_does_not_start_and_continues_there(t: Context) -> None:
    sys.path.insert(0, os.path.join(ROOT, "tests", "hosts"))
    from upgrades import another_build

    with Cluster(t.binary) as c:
        c.pool("p")
        c.wait_clean()
        new = another_build(Path(t.binary), Path(c.folder, "new"))
        plan = run([new, "upgrade", "--dry-run", "--dir", c.dir], timeout=200)
        assert plan.rc == 0 and plan.text.endswith(": mon.a, osd.0, osd.1, osd.2\n"), plan
        conf = Path(c.conf).read_text()

        def upgrade(broken: str) -> Ended:
            """With a setting that keeps one daemon from starting."""
            Path(c.conf).write_text(f"{conf}\n[{broken}]\nfsid = nonsense\n")
            return run([new, "upgrade", "--dir", c.dir], timeout=200)

        # Without the only monitor, nobody answers what else is to be done.
        for broken, place in ("mon.a", "1 of 4"), ("osd.2", "3 of 3"), ("osd.2", ""):
            stopped = upgrade(broken)
            assert stopped.rc == 1 and len(stopped.errors.splitlines()) == 1 and place in stopped.errors, stopped
            back = re.search(rf"the upgrade stopped at {broken}: .*fsid.*; to go back, `(.*)`", stopped.errors)
            old = t.binary if place else f"{c.dir}/spirula.previous"
            assert back and back[1] == f"{old} start {broken} --dir {c.dir}", stopped
            assert broken not in c.pids()
        done = upgrade("osd.9")
        assert done.rc == 0 and "starting osd.2" in done.text and "all running daemons" in done.text, done
        [version] = c.json("versions")["overall"]
        assert run([new, "ceph", "--version"]).text.strip() == version
        c.binary = new


@test
def an_interrupted_upgrade_waits_for_its_daemon_and_can_go_back_from_it(t: Context) -> None:
    sys.path.insert(0, os.path.join(ROOT, "tests", "hosts"))
    from upgrades import another_build

    with Cluster(t.binary) as c:
        c.pool("p")
        c.wait_clean()
        new = another_build(Path(t.binary), Path(c.folder, "new"))
        c.ceph("osd", "set", "norecover")
        c.kill("osd.0")
        c.rados("-p", "p", "put", "missed", c.conf)
        c.binary = new
        c.start("osd.0")
        c.binary = t.binary
        Path(c.dir, "spirula.upgrading").write_text("osd.0 1 1 3 0 0\n")
        pids = c.pids()

        # It does not answer, as during a conversion.
        os.kill(pids["osd.0"], signal.SIGSTOP)
        forced = subprocess.Popen([new, "upgrade", "--force", "--dir", c.dir], stdout=PIPE, stderr=PIPE, text=True)
        time.sleep(4)
        forced.send_signal(signal.SIGINT)
        said, _ = forced.communicate(timeout=30)
        os.kill(pids["osd.0"], signal.SIGCONT)
        assert said == "" and c.pids() == pids, said

        back = subprocess.Popen([t.binary, "upgrade", "--dir", c.dir], stdout=PIPE, text=True)
        assert back.stdout and any("restarting osd.0" in line for line in back.stdout)
        c.ceph("osd", "unset", "norecover")
        back.communicate(timeout=100)
        assert back.returncode == 0 and len(c.json("versions")["overall"]) == 1


@test
def an_upgrade_does_not_make_data_unavailable(t: Context) -> None:
    sys.path.insert(0, os.path.join(ROOT, "tests", "hosts"))
    from upgrades import another_build

    with Cluster(t.binary) as c:
        c.pool("p", size=3, min_size=3)
        c.wait_clean()
        new = another_build(Path(t.binary), Path(c.folder, "new"))
        refused = run([new, "upgrade", "--dir", c.dir], timeout=200)
        assert refused.rc == 1 and "osd.0 cannot be stopped" in refused.errors and "--force" in refused.errors, refused
        assert len(c.pids()) == 4
        c.wait_clean()


@test
def an_upgrade_continues_without_osds_whose_disks_fail(t: Context) -> None:
    """One fails before the upgrade, which leaves its OSD alone; the other one meanwhile, so that its OSD does not start."""
    sys.path.insert(0, os.path.join(ROOT, "tests", "hosts"))
    from upgrades import another_build

    with Cluster(t.binary) as c:
        c.pool("p", size=3, min_size=1)
        c.wait_clean()
        new = another_build(Path(t.binary), Path(c.folder, "new"))
        superblocks = [Path(c.dir, f"osd.{osd}", "store", "superblock") for osd in (0, 1)]

        def fail(superblock: Path) -> None:
            """From now on, reading it gives an I/O error."""
            superblock.rename(superblock.with_name("kept"))
            superblock.symlink_to("/proc/self/mem")

        fail(superblocks[1])
        upgrade = subprocess.Popen([new, "upgrade", "--dir", c.dir], stdout=PIPE, stderr=PIPE, text=True)
        assert upgrade.stdout
        next(line for line in upgrade.stdout if "restarting mon.a" in line)
        fail(superblocks[0])
        said, error = upgrade.communicate(timeout=200)
        assert upgrade.returncode == 1 and len(error.splitlines()) == 1, (said, error)
        assert "osd.0 does not start" in error and "osd.1 would not start with this program" in error, error
        assert error.count("cannot be read or written") == error.count("`spirula add-osd") == 2, error
        assert error.strip().endswith("the upgrade continues without them"), error
        assert sorted(c.pids()) == ["mon.a", "osd.1", "osd.2"], c.pids()
        is_new = ["beefbeef" in c.json("osd", "metadata", osd)["ceph_version"] for osd in (1, 2)]
        assert is_new == [False, True], "osd.1 still serves, and osd.2 is upgraded"
        for superblock in superblocks:
            superblock.with_name("kept").replace(superblock)
        c.binary = new
        c.start("osd.0")
        c.wait_clean()
        done = run([new, "upgrade", "--dir", c.dir], timeout=200)
        assert done.rc == 0 and len(c.json("versions")["overall"]) == 1, done
