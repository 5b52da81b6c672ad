#!/usr/bin/python3
"""Measures what watching a cluster of 250 OSDs and 10,000 PGs costs its manager.

    large.py [--spirula BINARY] [--osds 250] [--pgs 10000] [--seconds 30] [--turns 3]

The monitor is real. The OSDs have no disks, but join and report as others do (`cargo build --profile sweep -p cli
--example osd_reports`). All times are processor time of the monitor's process, so that it matters less what else runs here.
An answer also has its duration.
"""

from __future__ import annotations

import argparse
import os
import statistics
import subprocess
import sys
import time
import urllib.request
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent / "clients"))

from cluster import Cluster, built  # noqa: E402

TICKS = os.sysconf("SC_CLK_TCK")
ROUNDS = 20


def busy(pid: int) -> dict[str, float]:
    """The seconds of processor time that each thread has used, by name."""
    found: dict[str, float] = {}
    for task in Path(f"/proc/{pid}/task").iterdir():
        try:
            name, fields = (task / "stat").read_text().split("(", 1)[1].rsplit(")", 1)
        except OSError:
            continue
        used = sum(map(int, fields.split()[11:13])) / TICKS
        found[name] = found.get(name, 0) + used
    return found


def total(pid: int) -> float:
    """The same for the whole process, including threads that have ended."""
    fields = Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()
    return sum(map(int, fields[11:13])) / TICKS


def get(url: str) -> bytes:
    with urllib.request.urlopen(url, timeout=60) as answer:
        return answer.read()


def share(pid: int, seconds: float, asks: list[tuple[str, float]]) -> float:
    """The share of a core that the process uses while each address is asked at its interval."""
    begin, before = time.monotonic(), total(pid)
    due = {url: begin for url, _ in asks}
    while (now := time.monotonic()) < begin + seconds:
        for url, interval in asks:
            if now >= due[url]:
                get(url)
                due[url] = now + interval
        time.sleep(0.1)
    return (total(pid) - before) / (time.monotonic() - begin)


def measure(c: Cluster, args: argparse.Namespace) -> None:
    page = c.wait("the dashboard", lambda: c.json("mgr", "services").get("dashboard"))
    scrape = c.wait("the metrics", lambda: c.json("mgr", "services").get("prometheus")) + "metrics"
    pid = c.pids()["mon.a"]
    for url in (
        scrape,
        *(page + path for path in ("", "api/cluster", "api/pgs", "api/history/86400", "api/explain/osd.7")),
    ):
        size, took, before = len(get(url)), [], total(pid)
        for _ in range(ROUNDS):
            time.sleep(0.2)
            begin = time.monotonic()
            get(url)
            took.append(time.monotonic() - begin)
        worst, usual = max(took) * 1000, statistics.median(took) * 1000
        cost = (total(pid) - before) / ROUNDS * 1000
        print(
            f"{url.rsplit('/', 3)[-1] or 'page':12} {size / 1024:6.0f} KiB  median {usual:4.0f} ms  worst {worst:4.0f} ms"
            f"  processor {cost:4.0f} ms, with everything that the manager did meanwhile",
            flush=True,
        )
    threads = busy(pid)
    # As the page asks while all PGs stay as they are.
    views = [(page + "api/cluster", 2), (page + "api/history/3600", 5)]
    watchers = {"Prometheus": [(scrape, 15)], "an open page": views}
    shares: dict[str, list[float]] = {"nobody": []} | {name: [] for name in watchers}
    # In turns, because the manager's own work varies.
    for _ in range(args.turns):
        for name in shares:
            shares[name].append(share(pid, args.seconds, watchers.get(name, [])))
    alone = statistics.mean(shares.pop("nobody"))
    print(f"nobody watches: {alone:.2%} of a core")
    for name, found in shares.items():
        print(f"{name}: {statistics.mean(found) - alone:+.2%}, from {min(found) - alone:+.2%} to {max(found) - alone:+.2%}")
    used = {name: seconds - threads.get(name, 0) for name, seconds in busy(pid).items()}
    print("threads:", ", ".join(f"{name} {seconds:.2f} s" for name, seconds in used.items() if seconds >= 0.05))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--spirula", default=built("spirula"))
    parser.add_argument("--reports", default=built("examples/osd_reports"))
    parser.add_argument("--osds", type=int, default=250)
    parser.add_argument("--pgs", type=int, default=10_000)
    parser.add_argument("--seconds", type=float, default=30, help="for each turn")
    parser.add_argument("--turns", type=int, default=3)
    args = parser.parse_args()
    options = ["--osds", "1", "--set", "auth_cluster_required=none", "--set", "mon_osd_max_creating_pgs=100000"]
    with Cluster(args.spirula, options, fast=False) as c:
        c.stop("osd.0")
        c.ceph("osd", "purge", "0", "--yes-i-really-mean-it")
        c.ceph("config", "set", "mgr", "mgr/prometheus/server_port", c.ports.first + 149)
        c.ceph("mgr", "module", "enable", "prometheus")
        osds = subprocess.Popen([args.reports, c.conf, str(args.osds)])
        try:
            c.wait("the OSDs", lambda: c.json("osd", "stat")["num_up_osds"] == args.osds, limit=1200, poll=1)
            c.ceph("osd", "pool", "create", "data", str(args.pgs), str(args.pgs))
            clean = {"active+clean": args.pgs}
            c.wait("the PGs", lambda: states(c) == clean, limit=1200, poll=2)
            measure(c, args)
        finally:
            osds.terminate()
            osds.wait()


def states(c: Cluster) -> dict[str, int]:
    return {s["state_name"]: s["count"] for s in c.json("status")["pgmap"]["pgs_by_state"]}


if __name__ == "__main__":
    main()
