"""Where a server runs, and how to connect to it."""

import socket
import ssl
from dataclasses import dataclass


@dataclass
class Host:
    address: str
    tls: ssl.SSLContext | None = None
    # The name in the certificate, if it is not the address.
    tls_name: str | None = None

    def enter(self) -> None:
        """Runs before each new socket and process. A host with a network namespace of its own moves this thread there."""

    def connect(self, port: int, timeout_seconds: float) -> socket.socket:
        self.enter()
        connection = socket.create_connection((self.address, port), timeout_seconds)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

        if self.tls:
            return self.tls.wrap_socket(connection, server_hostname=self.tls_name or self.address)
        return connection


LOOPBACK = Host("127.0.0.1")
