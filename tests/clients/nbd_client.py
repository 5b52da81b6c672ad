"""Starts `spirula rbd serve`, and talks to it."""
import contextlib
import os
import shutil
import signal
import socket
import struct
import subprocess
import tempfile
from collections.abc import Iterator

from cluster import Clients


@contextlib.contextmanager
def serve(clients: Clients, binary: str, *args: str) -> Iterator[str]:
    """Serves an image over NBD; returns the path of the socket."""
    folder = tempfile.mkdtemp()
    path = folder + '/s'
    command = [binary, 'rbd', 'serve', '--socket', path, *args]
    server = subprocess.Popen(command, env=clients.env, stdout=subprocess.PIPE, text=True)
    try:
        assert server.stdout and path in server.stdout.readline()
        yield path
        server.send_signal(signal.SIGINT)
        assert server.wait(30) == 0
        assert not os.path.exists(path)
    finally:
        server.kill()
        server.wait()
        shutil.rmtree(folder)


class Nbd:
    """An NBD client with the part of the protocol that the tests need."""

    READ, WRITE, FLUSH, TRIM, ZEROES = 0, 1, 3, 4, 6
    FUA = 1

    def __init__(self, path: str) -> None:
        self.s = socket.socket(socket.AF_UNIX)
        self.s.settimeout(60)
        self.s.connect(path)
        assert self.take(16) == b'NBDMAGICIHAVEOPT'
        self.take(2)
        self.s.sendall(struct.pack('>I8sII', 3, b'IHAVEOPT', 1, 0))
        self.size, self.flags = struct.unpack('>QH', self.take(10))

    def take(self, count: int) -> bytes:
        data = b''
        while len(data) < count:
            more = self.s.recv(count - len(data))
            assert more, 'the server has closed the connection'
            data += more
        return data

    def send(self, kind: int, offset: int = 0, length: int = 0, data: bytes = b'', flags: int = 0) -> None:
        self.s.sendall(struct.pack('>IHHQQI', 0x25609513, flags, kind, 77, offset, length or len(data)) + data)

    def ask(self, kind: int, offset: int = 0, length: int = 0, data: bytes = b'', flags: int = 0) -> tuple[int, bytes]:
        """Returns the error, and the data that was read."""
        self.send(kind, offset, length, data, flags)
        magic, error, cookie = struct.unpack('>IIQ', self.take(16))
        assert (magic, cookie) == (0x67446698, 77)
        return error, self.take(length) if kind == self.READ and not error else b''
