"""Clusters and mirrors as processes in a region, and a client for them."""

import contextlib
import http.client
import itertools
import signal
import socket
import subprocess
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from pathlib import Path

from network import Network, Region

WAIT_SECONDS_MAX = 180
PIPELINE_REQUESTS = 200
# The namespaces are our own, so all ports are free.
PORTS = itertools.count(11000, 10)


class CheckFailed(Exception):
    pass


def check(holds: bool, text: str) -> None:
    if not holds:
        raise CheckFailed(text)
    print(f"mirror: {text}")


def wait_until(what: str, holds: Callable[[], bool]) -> None:
    deadline = time.monotonic() + WAIT_SECONDS_MAX
    while time.monotonic() < deadline:
        with contextlib.suppress(OSError):
            if holds():
                return
        time.sleep(0.1)
    raise CheckFailed(f"not within {WAIT_SECONDS_MAX} s: {what}")


@dataclass
class Setup:
    binary: str
    network: Network
    logs: Path
    cleanup: contextlib.ExitStack


class Program:
    def __init__(self, setup: Setup, region: Region, port: int, arguments: str) -> None:
        self.setup = setup
        self.region = region
        self.port = port
        self.arguments = arguments.split()
        self.log = setup.logs / f"{self.arguments[0]}-{port}.log"
        self.start()
        setup.cleanup.callback(self.stop)

    def start(self) -> None:
        self.region.enter()
        with self.log.open("a") as log:
            self.process = subprocess.Popen([self.setup.binary, *self.arguments], stdout=log, stderr=log)

    def stop(self, how: signal.Signals = signal.SIGKILL) -> int:
        self.process.send_signal(how)
        return self.process.wait(WAIT_SECONDS_MAX)

    def get(self, port: int, path: str) -> str:
        self.region.enter()
        with contextlib.closing(http.client.HTTPConnection(self.region.host, port, timeout=10)) as connection:
            connection.request("GET", path)
            response = connection.getresponse()
            if response.status != http.client.OK:
                raise OSError(f"{path}: {response.status}")
            return response.read().decode()

    def processor_seconds(self) -> float:
        threads = Path(f"/proc/{self.process.pid}/task").glob("*/schedstat")
        return sum(int(thread.read_text().split()[0]) for thread in threads) / 1e9

    def peak_megabytes(self) -> float:
        status = Path(f"/proc/{self.process.pid}/status").read_text()
        return int(status.split("VmHWM:")[1].split()[0]) * 1024 / 1e6


class Cluster:
    def __init__(self, setup: Setup, region: Region, options: str) -> None:
        self.setup = setup
        self.region = region
        ports = [next(PORTS) for _ in range(3)]
        self.address = f"{region.host}:{ports[0]}"
        self.addresses = ",".join(f"{region.host}:{port}" for port in ports)

        seeds = ",".join(f"{region.host}:{port + 1}" for port in ports)
        self.options = f"-l {region.host} --threads 1 --join {seeds} --expect 3 {options}"
        self.nodes = [self.start_node(port) for port in ports]
        self.wait_until_synced()

    def start_node(self, port: int) -> Program:
        own = f"--name n{port} --port {port} --peer-port {port + 1} --admin-port {port + 2}"
        return Program(self.setup, self.region, port, f"serve {own} {self.options}")

    def wait_until_synced(self) -> None:
        def is_synced(node: Program) -> bool:
            node.get(node.port + 2, "/startupz")
            return node.get(node.port + 2, "/api/cluster").count('"state":"alive"') == len(self.nodes)

        wait_until("all nodes hold their share", lambda: all(map(is_synced, self.nodes)))

    def drain(self, node: Program) -> None:
        self.region.enter()
        command = [self.setup.binary, "drain", "--server", f"{self.region.host}:{node.port}"]
        # A node refuses while it doubts that it reaches a majority.
        wait_until("the node is drained", lambda: subprocess.run(command, check=False, stdout=subprocess.DEVNULL).returncode == 0)

    def fill(self) -> None:
        """Stores items until every node evicts."""
        client = Client(self)
        numbers = itertools.count()
        while any("\nmemcached_items_evicted_total 0" in node.get(node.port + 2, "/metrics") for node in self.nodes):
            client.send(set_request(b"filler:%d" % next(numbers), b"f" * 2000) for _ in range(10_000))


class Mirror(Program):
    def __init__(self, region: Region, source: Cluster, target: Cluster, options: str) -> None:
        port = next(PORTS)
        sides = f"--from {source.address} --to {target.address}"
        super().__init__(source.setup, region, port, f"mirror {sides} {options} --metrics-listen {region.host}:{port}")
        self.catch_up()

    def metrics(self) -> dict[str, float]:
        lines = (line.split() for line in self.get(self.port, "/metrics").splitlines() if not line.startswith("#"))
        return {name.removeprefix("memring_mirror_"): float(value) for name, value in lines}

    def catch_up(self) -> None:
        """Waits until the mirror says that the target has all changes up to now."""
        began = time.monotonic()

        def has_caught_up() -> bool:
            waited = time.monotonic() - began
            metrics = self.metrics()
            return metrics["caught_up"] == 1 and metrics["lag_seconds"] < waited

        wait_until(f"{self.log.name} catches up", has_caught_up)


def set_request(key: bytes, value: bytes) -> bytes:
    return b"ms %s %d\r\n%s\r\n" % (key, len(value), value)


class Client:
    """Talks to one node from within its region, and to the next after a failure."""

    def __init__(self, cluster: Cluster, node: int = 0) -> None:
        self.cluster = cluster
        self.node = node
        self.socket: socket.socket | None = None

    def send(self, requests: Iterable[bytes]) -> list[bytes]:
        """Returns the value or the reply line of each meta command, or b"" if it is in doubt."""
        replies: list[bytes] = []
        rest = iter(requests)
        while part := list(itertools.islice(rest, PIPELINE_REQUESTS)):
            try:
                replies += self.exchange(part)
            except OSError:
                self.socket = None
                self.node += 1
                replies += [b""] * len(part)
        return replies

    def exchange(self, requests: list[bytes]) -> list[bytes]:
        if self.socket is None:
            node = self.cluster.nodes[self.node % 3]
            node.region.enter()
            self.socket = socket.create_connection((node.region.host, node.port), timeout=30)
            self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            self.lines = self.socket.makefile("rb")

        self.socket.sendall(b"".join(requests))
        return [self.reply() for _ in requests]

    def reply(self) -> bytes:
        line = self.lines.readline()
        if not line:
            raise ConnectionResetError
        return (self.lines.readline() if line.startswith(b"VA ") else line).strip()

    def values(self, keys: list[bytes]) -> dict[bytes, int]:
        """Returns the hits, whose values are numbers. A failed read raises an error."""
        replies = self.send(b"mg %s v\r\n" % key for key in keys)
        return {key: int(reply) for key, reply in zip(keys, replies, strict=True) if reply != b"EN"}
