"""Servers on free ports of loopback, for the scripts that measure them. Knows no protocol."""

import socket
import sys
import time

reservations: list[socket.socket] = []


def free_ports(count):
    return [reserve_port() for _ in range(count)]


def reserve_port() -> int:
    """Returns a port that Linux assigns to no other socket until this process exits.

    The socket that holds it does not listen, so a server with SO_REUSEADDR can still ask for that port and listen on it.
    """
    reservation = socket.socket()
    reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    reservation.bind(("127.0.0.1", 0))
    reservations.append(reservation)
    return reservation.getsockname()[1]


def wait(port, process):
    give_up = time.monotonic() + 30
    while True:
        try:
            return socket.create_connection(("127.0.0.1", port)).close()
        except OSError:
            if process.poll() is not None or time.monotonic() > give_up:
                sys.exit("a server does not start")
            time.sleep(0.05)
