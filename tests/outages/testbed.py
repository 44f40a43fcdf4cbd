"""Three servers in network namespaces, and a fourth namespace for the clients and the bridge between all."""

import contextlib
import os
import tempfile
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from harness import Namespace, Node, Ports

SERVERS = 3
PIPE_BYTES_MAX = 1 << 20


@dataclass(frozen=True)
class Server:
    program: str
    is_memring: bool
    options: Sequence[str] = ()


@dataclass
class Testbed:
    is_memring: bool
    hub: Namespace
    hosts: list[Namespace]
    nodes: list[Node]
    # The pipes to which the nodes log, open for reading and writing.
    logs: list[int]

    def drain_logs(self) -> None:
        """Moves the lines from the pipes to the files that the harness shows after an error."""
        for node, pipe in zip(self.nodes, self.logs, strict=True):
            with contextlib.suppress(BlockingIOError), node.log.open("ab") as file:
                file.write(os.read(pipe, PIPE_BYTES_MAX).lstrip(b"\0"))


@contextlib.contextmanager
def running(server: Server) -> Iterator[Testbed]:
    hub = Namespace("192.0.2.254")
    hub.run("ip link add name hub type bridge", f"ip address add {hub.address}/24 dev hub", "ip link set hub up")
    hosts = [attach_host(hub, number) for number in range(1, SERVERS + 1)]

    ports = [Ports(host) for host in hosts]
    join = ",".join(f"{host.address}:{own.peer}" for host, own in zip(hosts, ports, strict=True))
    testbed = Testbed(server.is_memring, hub, hosts, nodes=[], logs=[])

    with tempfile.TemporaryDirectory() as folder, contextlib.ExitStack() as cleanup:
        for number, (host, own) in enumerate(zip(hosts, ports, strict=True), start=1):
            name = f"n{number}"
            if server.is_memring:
                arguments = f"serve --name {name} {own.options} --join {join} --expect {SERVERS}".split()
            else:
                arguments = f"-u root -p {own.client}".split()
            arguments += ["-l", host.address, "-t", "1", "-m", "64", *server.options]

            log = Path(folder, name)
            os.mkfifo(log)
            testbed.logs.append(os.open(log, os.O_RDWR | os.O_NONBLOCK))

            program = ["sh", "-c", 'exec "$@" >"$0" 2>&1', str(log), server.program]
            testbed.nodes.append(cleanup.enter_context(Node(name, program, arguments, own, host)))

        cleanup.callback(testbed.drain_logs)
        for node in testbed.nodes:
            node.wait_until_listening()
            if server.is_memring:
                node.wait_until_started()
        yield testbed


def attach_host(hub: Namespace, number: int) -> Namespace:
    host = Namespace(f"192.0.2.{number}")
    hub.run(f"ip link add port{number} type veth peer name eth0 netns {host.path}", f"ip link set port{number} master hub up")
    host.run(f"ip address add {host.address}/24 dev eth0", "ip link set eth0 up")
    return host
