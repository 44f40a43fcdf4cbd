"""A client of memcached's text protocol. Requests and replies are bytes, so that a test sees exactly what is sent."""

import contextlib
import socket
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Self

from .host import Host

# Long enough for a node under callgrind or an emulator.
TIMEOUT_SECONDS = 60
RECEIVE_BYTES = 1 << 16
LINE_END = b"\r\n"


@dataclass
class Reply:
    """The reply to a meta command, without line ends."""

    line: bytes
    value: bytes | None = None


def meta_set(key: bytes, value: bytes, flags: bytes = b"") -> bytes:
    """Returns the request. Each flag starts with a space."""
    return b"ms %s %d%s\r\n%s\r\n" % (key, len(value), flags, value)


class Client:
    """One connection. It opens at its first use, and again after an `OSError` or `close`. No request is repeated."""

    def __init__(self, host: Host, port: int, timeout_seconds: float = TIMEOUT_SECONDS) -> None:
        self.host = host
        self.port = port
        self.timeout_seconds = timeout_seconds
        self._socket: socket.socket | None = None
        self._received = b""

    def __enter__(self) -> Self:
        self.connect()
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def connect(self) -> socket.socket:
        if self._socket is None:
            self._socket = self.host.connect(self.port, self.timeout_seconds)
        return self._socket

    def close(self) -> None:
        if self._socket:
            self._socket.close()
        self._socket = None
        self._received = b""

    def ask(self, requests: bytes) -> bytes:
        """Returns all replies to any requests. An added `mn` marks their end."""
        return self.exchange(requests + b"mn\r\n", b"MN\r\n").removesuffix(b"MN\r\n")

    def meta(self, requests: Sequence[bytes]) -> list[Reply]:
        """Sends meta commands in a pipeline. Each element must get exactly one reply."""
        self.send(b"".join(requests))
        return [self._receive_reply() for _ in requests]

    def stats(self, group: str = "") -> dict[str, str]:
        lines = self.ask(f"stats {group}".strip().encode() + LINE_END).decode().splitlines()
        return dict(line.split(" ", 2)[1:] for line in lines if line.startswith("STAT "))

    def exchange(self, requests: bytes, end: bytes) -> bytes:
        """Sends nothing but the requests, and returns the replies up to and including `end`."""
        self.send(requests)
        return self.receive(end)

    def send(self, requests: bytes) -> None:
        with self._connection() as connection:
            connection.sendall(requests)

    def receive(self, end: bytes, skip: int = 0) -> bytes:
        """Returns the bytes up to and including the first `end` that follows `skip` bytes."""
        while (position := self._received.find(end, skip)) < 0:
            with self._connection() as connection:
                more = connection.recv(RECEIVE_BYTES)
                if not more:
                    raise ConnectionResetError("closed by the node")
            self._received += more

        length = position + len(end)
        replies, self._received = self._received[:length], self._received[length:]
        return replies

    def _receive_reply(self) -> Reply:
        line = self.receive(LINE_END).removesuffix(LINE_END)
        if not line.startswith(b"VA "):
            return Reply(line)

        value = self.receive(LINE_END, skip=int(line.split()[1]))
        return Reply(line, value.removesuffix(LINE_END))

    @contextlib.contextmanager
    def _connection(self) -> Iterator[socket.socket]:
        try:
            yield self.connect()
        except OSError:
            # A late reply must not be taken for that of the next request.
            self.close()
            raise
