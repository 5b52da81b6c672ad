"""Sends commands to a cluster as `ceph` does, without starting `ceph` each time.

Each start of `ceph` takes half a second of CPU time. Tests that only prepare or poll a cluster use this module; tests of
the program itself run it. Commands are parsed and sent in the same way: with Debian's ceph_argparse, the descriptions
from the cluster, and librados.
"""
import errno
import os
import time
from collections.abc import Sequence
from typing import Any, ClassVar


class CommandFailed(AssertionError):
    """A command failed; `rc` is the errno."""

    def __init__(self, words: tuple[str, ...], rc: int, says: str) -> None:
        super().__init__('`ceph %s` ended with %d: %s' % (' '.join(words), rc, says))
        self.rc = rc


def named(signatures: dict[str, Any], words: Sequence[str]) -> dict[str, Any]:
    """The signatures that begin like the line, or all of them. Debian's parser takes long to rule out the others."""
    def fits(signature: list[Any]) -> bool:
        own = [part.instance.prefix for part in signature if hasattr(part.instance, 'prefix')]
        return list(words[:len(own)]) == own
    return {name: one for name, one in signatures.items() if fits(one['sig'])} or signatures


class Asker:
    """A connection to a cluster. It is replaced if it does not answer, since its monitor may be frozen."""

    #: Parsed commands by kind of daemon and line: they are the same for all clusters of one build.
    parsed: ClassVar[dict[tuple[str, tuple[str, ...]], dict[str, Any]]] = {}
    signatures: ClassVar[dict[str, Any]] = {}

    def __init__(self, conf: str) -> None:
        self.conf, self.cluster, self.pid = conf, None, 0

    def connected(self) -> Any:  # noqa: ANN401  python3-rados has no types
        import rados
        if self.cluster is None or self.pid != os.getpid():
            # After a fork, the connection's threads do not exist in the child.
            cluster = rados.Rados(conffile=self.conf, conf={'client_mount_timeout': '10', 'rados_mon_op_timeout': '5',
                                                            'rados_osd_op_timeout': '5'})
            cluster.connect(timeout=10)
            self.cluster, self.pid = cluster, os.getpid()
        return self.cluster

    def close(self) -> None:
        """Without this, librados's threads may abort the process while it exits."""
        if self.cluster is not None and self.pid == os.getpid():
            self.cluster.shutdown()
        self.cluster = None

    def parse(self, target: tuple[str, str], words: tuple[str, ...]) -> dict[str, Any]:
        import ceph_argparse
        key = target[0], words
        if key not in self.parsed:
            if target[0] not in self.signatures:
                rc, out, says = ceph_argparse.json_command(
                    self.connected(), target=target, prefix='get_command_descriptions')
                if rc:
                    raise CommandFailed(('get_command_descriptions',), -rc, says)
                self.signatures[target[0]] = ceph_argparse.parse_json_funcsigs(out.decode(), 'cli')
            valid = ceph_argparse.validate_command(named(self.signatures[target[0]], words), list(words))
            if not valid:
                raise CommandFailed(words, errno.EINVAL, 'invalid command')
            self.parsed[key] = valid
        return dict(self.parsed[key])

    def ask(self, *args: object, form: str = 'json', timeout: float = 60) -> bytes:
        """Returns the output of a command, and repeats the command until it is answered or the time is up."""
        import ceph_argparse
        words, give_up = tuple(map(str, args)), time.monotonic() + timeout
        target = ceph_argparse.find_cmd_target(list(words))
        command = words[2:] if words[0] == 'tell' else words
        while True:
            try:
                what = self.parse(target, command) | {'format': form}
                rc, out, says = ceph_argparse.json_command(self.connected(), target=target, argdict=what)
            except CommandFailed:
                raise
            except Exception as e:
                rc, out, says = -errno.ETIMEDOUT, b'', str(e)
            if rc == -errno.ETIMEDOUT and time.monotonic() < give_up:
                self.cluster = None
                continue
            if rc < 0:
                raise CommandFailed(words, -rc, says)
            return out
