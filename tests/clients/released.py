#!/usr/bin/python3
"""Starts each cluster that an earlier release has left, and checks that it still has all its data.

    released.py FOLDER [--spirula BINARY]

FOLDER has the program `released`, and a folder for each release with `cluster.tar.xz` and `manifest.json`.
"""
import argparse
import sys
from pathlib import Path

from cluster import Cluster, default_binary


def check(binary: str, checker: Path, release: Path) -> None:
    cluster = Cluster(binary)
    # It has its settings and ports already.
    cluster.options = []
    Path(cluster.dir).mkdir()
    cluster.run('tar', '-xJf', release / 'cluster.tar.xz', '-C', cluster.dir, '--strip-components=1')
    with cluster:
        print(release.name, cluster.run(checker, 'check', cluster.conf, release / 'manifest.json', timeout=120).text.strip())


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument('folder', type=Path)
    parser.add_argument('--spirula', default=default_binary())
    args = parser.parse_args()
    releases = sorted(archive.parent for archive in args.folder.glob('*/cluster.tar.xz'))
    if not releases:
        sys.exit(f'{args.folder} has no clusters')
    for release in releases:
        check(args.spirula, args.folder / 'released', release)
    return 0


if __name__ == '__main__':
    sys.exit(main())
