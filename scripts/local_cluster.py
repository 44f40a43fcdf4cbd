"""A cluster on free ports of loopback with one worker a node, for the scripts that measure it."""

import contextlib
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from dataclasses import dataclass

from servers import free_ports, wait

START_SECONDS_MAX = 120


class Client:
    def __init__(self, port: int) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port), timeout=60)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

    def exchange(self, requests: bytes, end: bytes) -> bytes:
        """Returns the replies, which must end with `end`."""
        self.socket.sendall(requests)
        replies = b""
        while not replies.endswith(end):
            replies += self.socket.recv(1 << 16) or sys.exit("a node has closed the connection")
        return replies

    def request(self, requests: bytes) -> list[bytes]:
        """Returns the lines of the replies, none of which may have a value."""
        return self.exchange(requests + b"mn\r\n", b"MN\r\n").splitlines()[:-1]

    def stats(self, name: bytes) -> dict[str, str]:
        lines = [line.decode().split() for line in self.request(b"stats %s\r\n" % name)]
        return {words[1]: words[2] for words in lines if words[0] == "STAT"}


@dataclass
class Node:
    pid: int
    port: int
    client: Client


@contextlib.contextmanager
def cluster(program: list[str], nodes: int, options: list[str]) -> Iterator[list[Node]]:
    """Runs `program serve` for each node, and yields once all nodes take writes."""
    ports = free_ports(3 * nodes)
    common = ["--threads", "1", *options]
    if nodes > 1:
        common += ["--join", f"127.0.0.1:{ports[1]}", "--expect", str(nodes)]
    with contextlib.ExitStack() as stack:
        running = []
        for node in range(nodes):
            port, peer, admin = ports[3 * node : 3 * node + 3]
            own = f"--name n{node} --port {port} --peer-port {peer} --admin-port {admin}".split()
            process = stack.enter_context(subprocess.Popen([*program, "serve", *own, *common], stderr=subprocess.DEVNULL))
            stack.callback(process.kill)
            wait(port, process)
            running.append(Node(process.pid, port, Client(port)))
            stack.callback(running[-1].client.socket.close)
        give_up = time.monotonic() + START_SECONDS_MAX
        probes = b"".join(b"ms ready%d 0\r\n\r\n" % number for number in range(100))
        while not all(set(node.client.request(probes)) == {b"HD"} for node in running):
            if time.monotonic() > give_up:
                sys.exit("the nodes take no writes")
            time.sleep(0.1)
        yield running
