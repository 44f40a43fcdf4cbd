"""Clusters and mirrors as processes in a region, and a client for them."""

import contextlib
import itertools
import subprocess
import time
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path

import harness
from harness import Failure, Host, Node, Ports, meta_set, wait_until
from network import Network, Region

NODES = 3
WAIT_SECONDS_MAX = 180
POLL_SECONDS = 0.1
TIMEOUT_SECONDS = 30
PIPELINE_REQUESTS = 200


def check(holds: bool, text: str) -> None:
    if not holds:
        raise Failure(text)
    print(f"mirror: {text}")


@dataclass
class Setup:
    binary: str
    network: Network
    logs: Path
    cleanup: contextlib.ExitStack


class Cluster(harness.Cluster):
    """It starts at once, and runs until the end of the part."""

    def __init__(self, setup: Setup, region: Region, options: str) -> None:
        arguments = f"--threads 1 {options}".split()
        super().__init__([setup.binary], NODES, arguments, host=region, logs=setup.logs, wait_seconds=WAIT_SECONDS_MAX)
        self.setup = setup
        self.address = self.nodes[0].address

        setup.cleanup.enter_context(self)
        self.wait_until_synced()

    def drain(self, node: Node) -> None:
        def is_drained() -> bool:
            node.run("drain")
            return True

        # A node refuses while it doubts that it reaches a majority.
        wait_until("the node is drained", is_drained, WAIT_SECONDS_MAX, POLL_SECONDS, retry_on=(subprocess.SubprocessError,))

    def fill(self) -> None:
        """Stores items until every node evicts."""
        client = FailoverClient(self)
        numbers = itertools.count()
        while any("\nmemcached_items_evicted_total 0" in node.admin.get("/metrics") for node in self.nodes):
            client.send(meta_set(b"filler:%d" % next(numbers), b"f" * 2000) for _ in range(10_000))


class Mirror(Node):
    """It starts at once, and has its metrics on the admin port."""

    def __init__(self, region: Host, source: Cluster, target: Cluster, options: str) -> None:
        ports = Ports(region)
        arguments = f"mirror --from {source.address} --to {target.address} {options} --metrics-listen {region.address}:{ports.admin}"
        super().__init__("mirror", source.program, arguments.split(), ports, region, source.logs, WAIT_SECONDS_MAX)

        source.setup.cleanup.enter_context(self)
        self.catch_up()

    def metrics(self) -> dict[str, float]:
        lines = (line.split() for line in self.admin.get("/metrics").splitlines() if not line.startswith("#"))
        return {name.removeprefix("memring_mirror_"): float(value) for name, value in lines}

    def catch_up(self) -> None:
        """Waits until the mirror says that the target has all changes up to now."""
        began = time.monotonic()

        def has_caught_up() -> bool:
            waited = time.monotonic() - began
            metrics = self.metrics()
            return metrics["caught_up"] == 1 and metrics["lag_seconds"] < waited

        self.wait_until(f"{self.log.name} catches up", has_caught_up, POLL_SECONDS)


class FailoverClient:
    """Talks to one node from within its region, and to the next after a failure."""

    def __init__(self, cluster: Cluster, node: int = 0) -> None:
        self.clients = [one.new_client(TIMEOUT_SECONDS) for one in cluster.nodes[:NODES]]
        self.node = node

    def send(self, requests: Iterable[bytes]) -> list[bytes]:
        """Returns the value or the reply line of each meta command, or b"" if it is in doubt."""
        replies: list[bytes] = []
        rest = iter(requests)
        while part := list(itertools.islice(rest, PIPELINE_REQUESTS)):
            try:
                replies += [reply.value or reply.line for reply in self.clients[self.node].meta(part)]
            except OSError:
                self.node = (self.node + 1) % NODES
                replies += [b""] * len(part)
        return replies

    def values(self, keys: list[bytes]) -> dict[bytes, int]:
        """Returns the hits, whose values are numbers. A failed read raises an error."""
        replies = self.send(b"mg %s v\r\n" % key for key in keys)
        return {key: int(reply) for key, reply in zip(keys, replies, strict=True) if reply != b"EN"}
