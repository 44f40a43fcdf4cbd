"""An open-loop load: each request starts on schedule, whatever happens to earlier ones, and its time counts from then."""

import collections
import contextlib
import random
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

from harness import Client, Host, Node, meta_set, wait_until
from testbed import Testbed

REQUESTS_PER_SECOND = 200
KEYS = 5000
TIMEOUT_SECONDS = 0.5
SLOW_SECONDS = 0.1
# Enough for all requests to wait until both their connect and their reply time out.
THREADS_MAX = int(2 * REQUESTS_PER_SECOND * TIMEOUT_SECONDS)

PROBE_SECONDS = 1
PROBE_FAILURES_MAX = 2

GET, SET, INCREMENT = b"mg %s v\r\n", b"ms %s 1\r\n0\r\n", b"ma %s\r\n"
MIX = [GET] * 7 + [SET] * 2 + [INCREMENT]
SUCCESSES, MISSES = (b"VA", b"HD"), (b"EN", b"NF")


@dataclass
class Outcome:
    second: int
    is_failed_or_slow: bool
    is_miss: bool


class Backend:
    """A server as the clients see it: its health, and their idle connections."""

    def __init__(self, node: Node, is_memring: bool) -> None:
        self.node = node
        self.is_memring = is_memring
        self.is_ready = True
        # Unlike the node's own host, this one leaves the caller in the clients' namespace.
        self._host = Host(node.host.address)
        self._idle: collections.deque[Client] = collections.deque()

    def request(self, request: bytes) -> bytes:
        """Returns the first line of the reply, or nothing if there is none."""
        try:
            client = self._idle.pop()
        except IndexError:
            client = Client(self._host, self.node.ports.client, TIMEOUT_SECONDS)

        try:
            [reply] = client.meta([request])
        except OSError:
            return b""

        self._idle.append(client)
        return reply.line

    def watch(self, stop: threading.Event) -> None:
        failures = 0
        while not stop.wait(PROBE_SECONDS):
            failures = 0 if self._passes_probe() else failures + 1
            self.is_ready = failures < PROBE_FAILURES_MAX
            if not self.is_ready:
                self._idle.clear()

    def _passes_probe(self) -> bool:
        if self.is_memring:
            port, request, expected = self.node.ports.admin, b"GET /readyz HTTP/1.0\r\n\r\n", b" 200 "
        else:
            port, request, expected = self.node.ports.client, b"version\r\n", b"VERSION"

        with contextlib.suppress(OSError), Client(self._host, port, TIMEOUT_SECONDS) as client:
            return expected in client.exchange(request, b"\r\n")
        return False


class Load:
    def __init__(self, testbed: Testbed) -> None:
        self.testbed = testbed
        self.backends = [Backend(node, testbed.is_memring) for node in testbed.nodes]
        self.random = random.Random(0)
        # Each key has its own order of memcached servers, so only those of a lost server move, as with consistent hashing.
        self.orders = {b"key%d" % number: self._shuffled() for number in range(KEYS)}

    def fill(self) -> None:
        for backend in self.backends:
            self._store(backend.node, [key for key, order in self.orders.items() if order[0] is backend])

    @contextlib.contextmanager
    def running(self) -> Iterator[list[Outcome]]:
        """The list is filled when the block ends."""
        stop = threading.Event()
        outcomes: list[Outcome] = []

        with ThreadPoolExecutor(len(self.backends) + 1, initializer=self.testbed.hub.enter) as threads:
            watchers = [threads.submit(backend.watch, stop) for backend in self.backends]
            sender = threads.submit(self._send_until, stop)
            try:
                yield outcomes
            finally:
                stop.set()

        for watcher in watchers:
            watcher.result()
        outcomes += sender.result()

    def _send_until(self, stop: threading.Event) -> list[Outcome]:
        keys = list(self.orders)
        due = time.monotonic()
        sent = []

        with ThreadPoolExecutor(THREADS_MAX) as threads:
            while not stop.wait(due - time.monotonic()):
                key = self.random.choice(keys)
                request = self.random.choice(MIX) % key
                second = len(sent) // REQUESTS_PER_SECOND

                sent.append(threads.submit(send, self._route(key), request, due, second))
                due += 1 / REQUESTS_PER_SECOND
        return [request.result() for request in sent]

    def _route(self, key: bytes) -> Backend | None:
        order = self._shuffled() if self.testbed.is_memring else self.orders[key]
        return next((backend for backend in order if backend.is_ready), None)

    def _shuffled(self) -> list[Backend]:
        return self.random.sample(self.backends, len(self.backends))

    @staticmethod
    def _store(node: Node, keys: list[bytes]) -> None:
        sets = [meta_set(key, b"0") for key in keys]
        wait_until(f"{node.name} stores its keys", lambda: all(reply.line == b"HD" for reply in node.client.meta(sets)))


def send(backend: Backend | None, request: bytes, due: float, second: int) -> Outcome:
    reply = backend.request(request) if backend else b""
    is_slow = time.monotonic() - due > SLOW_SECONDS
    is_failed = not reply.startswith(SUCCESSES + MISSES)

    return Outcome(second, is_failed_or_slow=is_failed or is_slow, is_miss=reply.startswith(MISSES))
