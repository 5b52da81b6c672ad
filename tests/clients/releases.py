#!/usr/bin/python3
"""Runs the client tests with the clients of another Ceph release, which Debian has in another suite (needs root).

    releases.py [--suite trixie] [--spirula PROGRAM] [OPTIONS OF run.py]

`trixie` has Ceph 18.2, `sid` a later one. The suite is installed into a folder of the cache (1 GB, some minutes the first
time); on this machine, nothing is installed but `debootstrap`.
"""

from __future__ import annotations

import argparse
import os
import shutil
import subprocess
import sys
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.path[:0] = [str(HERE), str(HERE.parent / "volumes")]
import packages  # noqa: E402
from cluster import default_binary  # noqa: E402

CLIENTS = ["ceph-common", "e2fsprogs", "fio", "procps", "python3-rados", "python3-rbd"]
CLIENTS += ["qemu-block-extra", "qemu-utils", "rbd-nbd"]

#: Tests that compare with what the clients of 16.2 print, or whose result is due to newer clients: it is the same with real
#: Ceph 16.2.
OTHER_RESULTS = {
    "answers.crush_maps_are_interchangeable_with_crushtool": "newer ones write other values for what a map leaves out",
    "dashboard.in_a_browser": "no client of Ceph",
    "hosts.": "no client of Ceph",
    "librados.locks_exclude": "Python's newer binding does not pass on how long a lock may last",
    "native.": "`spirula ceph` and `spirula rados` print what those of 16.2 do",
    "package.": "no client of Ceph",
    "rbd.commands_about": "other words",
    "rbd_own.a_pool_has_either": "newer ones refuse to set `rbd_validate_pool` for a pool",
    "rbd_own.both_print_the_same": "`spirula rbd` prints what that of 16.2 does",
}

#: In a mount namespace of its own, so that nothing stays mounted. Arguments: the root, the folders that it gets, `--`, what
#: to run in the first one.
ENTER = """
root=$1; work=$2; shift
mount --bind "$root" "$root"  # tests that make mount namespaces need a root that is a mount point
while [ "$1" != -- ]; do
  mkdir -p "$root$1"; mount --rbind "$1" "$root$1"; shift
done
shift
exec chroot "$root" env LC_ALL=C.UTF-8 TMPDIR=/tmp sh -c 'cd "$0" && exec "$@"' "$work" "$@"
"""


def enter(root: Path, folders: list[Path], *command: str) -> list[str]:
    """The command that runs another one there, in the first of these folders of this machine."""
    unshare = ["unshare", "--mount", "--propagation", "private", "sh", "-ec", ENTER, "sh"]
    return [*unshare, str(root), *map(str, folders), "/proc", "/sys", "/dev", "/tmp", "--", *command]


def installed(suite: str) -> Path:
    """The folder with the suite."""
    there = packages.CACHE / f"clients-{suite}"
    if there.exists():
        return there
    packages.install({"debootstrap": "/usr/sbin/debootstrap"})
    packages.CACHE.mkdir(parents=True, exist_ok=True)
    made = there.with_suffix(f".{os.getpid()}")
    try:
        packages.apt("debootstrap", "--variant=minbase", suite, str(made))
        packages.apt(*enter(made, [], "apt-get", "install", "-y", "--no-install-recommends", *CLIENTS))
        made.rename(there)
    finally:
        shutil.rmtree(made, ignore_errors=True)
    return there


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--suite", default="trixie")
    parser.add_argument("--spirula", type=Path, default=Path(default_binary()))
    parser.add_argument("--only", default="")
    options, others = parser.parse_known_args()
    if os.geteuid() != 0:
        sys.exit("only root can install another suite of Debian into a folder, and run its programs there")
    program = options.spirula.resolve()
    root = installed(options.suite)
    run = ["python3", str(HERE / "run.py"), "--spirula", str(program)]
    run = enter(root, [HERE.parents[1], program.parent], *run)
    listed = subprocess.run([*run, "--list", "--only", options.only], check=True, stdout=subprocess.PIPE, text=True)
    names = [line.split()[0] for line in listed.stdout.splitlines()]
    chosen = [name for name in names if not name.startswith(tuple(OTHER_RESULTS))]
    print(f"{len(names) - len(chosen)} tests are left out: they need no client of Ceph, or depend on its release", flush=True)
    return subprocess.run([*run, *others, "--only", ",".join(chosen)]).returncode


if __name__ == "__main__":
    sys.exit(main())
