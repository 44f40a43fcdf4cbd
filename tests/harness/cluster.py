"""Nodes of `memring serve` that form one ring."""

import contextlib
import functools
import itertools
from collections.abc import Iterator, Sequence
from pathlib import Path
from types import TracebackType
from typing import Self

from .client import meta_set
from .host import LOOPBACK, Host
from .node import Node
from .ports import Ports
from .wait import WAIT_SECONDS_MAX

# Enough keys that each node leads some of them.
PROBE_KEYS = 100


class Cluster:
    """`with` starts the nodes, waits until they listen, and kills them at the end.

    The nodes are named n1, n2 and so on. With `data`, each saves its items in a folder of its name there.
    `Process` explains the other parameters.
    """

    def __init__(
        self,
        program: Sequence[str],
        size: int = 3,
        options: Sequence[str] = (),
        *,
        data: Path | None = None,
        first_number: int = 1,
        host: Host = LOOPBACK,
        logs: Path | None = None,
        wait_seconds: float = WAIT_SECONDS_MAX,
    ) -> None:
        self.program = program
        self.data = data
        self.host = host
        self.logs = logs
        self.wait_seconds = wait_seconds
        self._numbers = itertools.count(first_number)
        self._cleanup = contextlib.ExitStack()

        self._options = list(options)
        if host is not LOOPBACK:
            self._options += ["--listen", host.address]
        if size > 1:
            self._options += ["--expect", str(size)]

        first_ports = [Ports(host) for _ in range(size)]
        self._join = ["--join", ",".join(f"{host.address}:{ports.peer}" for ports in first_ports)]

        # A lone node with `--join` would wait for others.
        self.nodes = [self._new_node(ports, self._join if size > 1 else []) for ports in first_ports]

    def __enter__(self) -> Self:
        with contextlib.ExitStack() as started:
            for node in self.nodes:
                started.enter_context(node)
            for node in self.nodes:
                node.wait_until_listening()
            self._cleanup = started.pop_all()
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        self._cleanup.__exit__(kind, error, trace)

    def add(self) -> Node:
        """Starts one more node, and appends it to `nodes` once it holds its share."""
        node = self._cleanup.enter_context(self._new_node(Ports(self.host), self._join))
        node.wait_until_started()

        self.nodes.append(node)
        return node

    def wait_until_synced(self) -> None:
        """Waits until each node sees that `nodes` are the whole ring, alive and with complete copies."""
        wait_until_synced(self.nodes)

    def _new_node(self, ports: Ports, join: list[str]) -> Node:
        name = f"n{next(self._numbers)}"
        arguments = ["serve", "--name", name, *ports.options.split(), *join, *self._options]
        if self.data:
            arguments += ["--data-dir", str(self.data / name)]

        return Node(name, self.program, arguments, ports, self.host, self.logs, self.wait_seconds)


def wait_until_synced(nodes: Sequence[Node]) -> None:
    """Waits until each node sees that these are the whole ring, alive and with complete copies."""
    expected = {node.name: ("alive", 1) for node in nodes}

    def is_synced(node: Node) -> bool:
        members = node.admin.json("/api/cluster")["members"]
        return {member["name"]: (member["state"], member["synced"]) for member in members} == expected

    for node in nodes:
        node.wait_until_started()
        node.wait_until(f"{node.name} sees all copies complete", functools.partial(is_synced, node))


@contextlib.contextmanager
def measured_cluster(program: Sequence[str], size: int, options: Sequence[str] = (), zones: Sequence[str] = ()) -> Iterator[list[Node]]:
    """Yields nodes with one worker each, once all take writes. `zones` is empty, or has the zone of each node."""
    probes = b"".join(meta_set(b"ready%d" % number, b"") for number in range(PROBE_KEYS))

    def takes_writes(node: Node) -> bool:
        return set(node.client.ask(probes).splitlines()) == {b"HD"}

    # The names place the keys, and the recorded figures are those of n0, n1 and n2.
    cluster = Cluster(program, size, ["--threads", "1", *options], first_number=0)
    for node, zone in zip(cluster.nodes, zones, strict=bool(zones)):
        node.arguments += ["--zone", zone]

    with cluster:
        for node in cluster.nodes:
            node.wait_until(f"{node.name} takes writes", functools.partial(takes_writes, node))
        yield cluster.nodes
