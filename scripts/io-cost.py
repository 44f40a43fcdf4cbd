#!/usr/bin/env python3
"""The processor time of a GET with 8,000 ready connections on one worker, by io_uring and by epoll.

io-cost.py MEMRING [ROUNDS]

In each round a node is stopped, gets one request on every connection, and continues: so all are ready at once, however slow this
script is. The two nodes take turns, so other load on the machine affects both. Fails if io_uring costs more than 1.5 times epoll.
"""

import os
import resource
import signal
import statistics
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "tests"))

from harness import Client, Cluster, Node

CONNECTIONS = 8000
CONNECTS_AT_ONCE = 500
TIMEOUT_SECONDS = 120
RATIO_MAX = 1.5
VALUE = b"v" * 100
REPLY = b"VALUE key 0 100\r\n" + VALUE + b"\r\nEND\r\n"


@dataclass
class ConnectedNode:
    node: Node
    clients: list[Client]

    def measure_get_us(self) -> float:
        os.kill(self.node.pid, signal.SIGSTOP)
        os.waitpid(self.node.pid, os.WUNTRACED)
        for client in self.clients:
            client.send(b"get key\r\n")

        before = self.node.processor_seconds()
        os.kill(self.node.pid, signal.SIGCONT)
        for client in self.clients:
            expect(client.receive(b"END\r\n"), REPLY)
        return 1e6 * (self.node.processor_seconds() - before) / len(self.clients)


def expect(received: bytes, reply: bytes) -> None:
    if received != reply:
        sys.exit(f"io-cost: expected {reply!r}, received {received!r}")


@contextmanager
def start(memring: str, io: str) -> Iterator[ConnectedNode]:
    options = f"--replicas 1 --threads 1 --io {io} --conn-limit {CONNECTIONS + 10}".split()
    with Cluster([memring], 1, options) as cluster, ExitStack() as stack:
        [node] = cluster.nodes
        clients = []
        for number in range(1, CONNECTIONS + 1):
            clients.append(stack.enter_context(node.new_client(TIMEOUT_SECONDS)))
            # Waiting for a reply now and then keeps the listener's queue from overflowing.
            if number % CONNECTS_AT_ONCE == 0:
                expect(clients[-1].exchange(b"set key 0 0 100\r\n" + VALUE + b"\r\n", b"\r\n"), b"STORED\r\n")
        yield ConnectedNode(node, clients)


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
