"""A connection to one of the clusters that are compared."""
from __future__ import annotations

import json
import zlib
from collections.abc import Generator
from typing import Any

from answers import Player
from cluster import Clients

#: Requests with their answers, without anything that may differ between two correct clusters.
Transcript = Generator[tuple[str, Any], None, None]


def brief(data: bytes) -> bytes | str:
    return data if len(data) <= 80 else f'{len(data)} bytes, crc {zlib.crc32(data):08x}'


class Session:
    def __init__(self, cluster: Clients) -> None:
        self.cluster = cluster
        self.player = Player(cluster.conf)
        self.rados = self.player.cluster
        # librbd would print each error that it returns.
        for option in ('log_to_stderr', 'err_to_stderr'):
            self.rados.conf_set(option, 'false')

    def json(self, prefix: str, **args: str) -> dict | list:
        result, output, message = self.rados.mon_command(json.dumps({'prefix': prefix, 'format': 'json', **args}), b'')
        assert result == 0, (prefix, args, result, message)
        return json.loads(output)

    def need_pool(self, name: str, app: str) -> None:
        if not self.rados.pool_exists(name):
            self.cluster.pool(name, pgs=1, app=app)
            self.cluster.wait_clean()
