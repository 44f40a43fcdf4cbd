#!/usr/bin/env python3
"""The processor time of a GET with 8,000 ready connections on one worker, by io_uring and by epoll.

io-cost.py MEMRING [ROUNDS]

In each round a node is stopped, gets one request on every connection, and continues: so all are ready at once, however slow this
script is. The two nodes take turns, so other load on the machine affects both. Fails if io_uring costs more than 1.5 times epoll.
"""

import os
import resource
import signal
import socket
import statistics
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

from servers import free_ports, wait

CONNECTIONS = 8000
CONNECTS_AT_ONCE = 500
RATIO_MAX = 1.5
VALUE = b"v" * 100
REPLY = b"VALUE key 0 100\r\n" + VALUE + b"\r\nEND\r\n"


@dataclass
class Node:
    pid: int
    clients: list[socket.socket]

    def processor_us(self) -> float:
        threads = Path(f"/proc/{self.pid}/task").glob("*/schedstat")
        return sum(int(thread.read_text().split()[0]) for thread in threads) / 1000

    def measure_get_us(self) -> float:
        os.kill(self.pid, signal.SIGSTOP)
        os.waitpid(self.pid, os.WUNTRACED)
        for client in self.clients:
            client.sendall(b"get key\r\n")
        before = self.processor_us()
        os.kill(self.pid, signal.SIGCONT)
        for client in self.clients:
            expect(client, REPLY)
        return (self.processor_us() - before) / len(self.clients)


def expect(client: socket.socket, reply: bytes) -> None:
    received = b""
    while len(received) < len(reply) and (more := client.recv(len(reply))):
        received += more
    if received != reply:
        sys.exit(f"io-cost: expected {reply!r}, received {received!r}")


@contextmanager
def start(memring: str, io: str) -> Iterator[Node]:
    (port,) = free_ports(1)
    command = [memring, "serve", "--name", "n1", "--replicas", "1", "--threads", "1", "--io", io]
    command += ["--port", str(port), "--peer-port", "0", "--admin-port", "0", "--conn-limit", str(CONNECTIONS + 10)]
    with subprocess.Popen(command, stdin=subprocess.DEVNULL) as process, ExitStack() as stack:
        stack.callback(process.kill)
        wait(port, process)
        clients = [stack.enter_context(socket.socket()) for _ in range(CONNECTIONS)]
        for number, client in enumerate(clients, start=1):
            client.connect(("127.0.0.1", port))
            client.settimeout(120)
            # Waiting for a reply now and then keeps the listener's queue from overflowing.
            if number % CONNECTS_AT_ONCE == 0:
                client.sendall(b"set key 0 0 100\r\n" + VALUE + b"\r\n")
                expect(client, b"STORED\r\n")
        yield Node(process.pid, clients)


def main(memring: str, rounds: str = "9") -> None:
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    if files_max < 2 * CONNECTIONS + 100:
        sys.exit(f"io-cost: only {files_max} files can be open: raise `ulimit -Hn` to {2 * CONNECTIONS + 100}")
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    with start(memring, "uring") as uring, start(memring, "epoll") as epoll:
        # The first round warms up.
        costs = [(uring.measure_get_us(), epoll.measure_get_us()) for _ in range(1 + int(rounds))][1:]
    ratio = statistics.median(by_uring / by_epoll for by_uring, by_epoll in costs)
    uring_us, epoll_us = (statistics.median(column) for column in zip(*costs, strict=True))
    print(
        f"io: Linux {os.uname().release}, {CONNECTIONS} ready connections: "
        f"a GET takes {uring_us:.1f} µs by io_uring, {epoll_us:.1f} µs by epoll: {ratio:.2f}"
    )
    if ratio > RATIO_MAX:
        sys.exit(f"io-cost: io_uring costs more than {RATIO_MAX} times epoll")


if __name__ == "__main__":
    main(*sys.argv[1:])
