"""Clients that write and delete, and remember what the source has acknowledged."""

import contextlib
import itertools
import random
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor

from harness import meta_set
from programs import Cluster, FailoverClient

ACKNOWLEDGED = (b"HD", b"NF")
STEP_SECONDS = 0.02


@contextlib.contextmanager
def running(*steps: Callable[[], None]) -> Iterator[None]:
    """Repeats each step in a thread of its own."""
    stop = threading.Event()

    def repeat(step: Callable[[], None]) -> None:
        while not stop.wait(STEP_SECONDS):
            step()

    with ThreadPoolExecutor(len(steps)) as threads:
        futures = [threads.submit(repeat, step) for step in steps]
        try:
            yield
        finally:
            stop.set()
    for future in futures:
        future.result()


class Values:
    """Sets and deletes of keys `v:…`. Each change has a number, which a set stores."""

    def __init__(self, source: Cluster, count: int) -> None:
        self.source = source
        self.client = FailoverClient(source)
        self.random = random.Random(1)
        self.keys = [b"v:%d" % number for number in range(count)]
        self.numbers = itertools.count(1)
        self.acknowledged: dict[bytes, int] = {}
        self.client.send(meta_set(key, b"0") for key in self.keys)

    def step(self) -> None:
        # Most keys change seldom, so that no later change hides a missed one. A few change all the time.
        keys = [*self.random.sample(self.keys, 5), self.random.choice(self.keys[:5])]
        changes = [(key, next(self.numbers)) for key in keys]

        requests = (meta_set(key, b"%d" % number) if number % 5 else b"md %s\r\n" % key for key, number in changes)
        for (key, number), reply in zip(changes, self.client.send(requests), strict=True):
            if reply in ACKNOWLEDGED:
                self.acknowledged[key] = number

    def compare(self, target: Cluster) -> tuple[int, float]:
        """Returns the number of outdated values in the target, and the share of the source's items that it has."""
        copies = FailoverClient(target).values(self.keys)
        originals = FailoverClient(self.source).values(self.keys)

        outdated = sum(number < self.acknowledged.get(key, 0) for key, number in copies.items())
        return outdated, len(originals.keys() & copies.keys()) / len(originals)


class Deletes:
    """Stores keys `d:…` in the target, and deletes them in the source, which has only half of them."""

    def __init__(self, source: Cluster, target: Cluster) -> None:
        self.source = FailoverClient(source)
        self.target = FailoverClient(target)
        self.numbers = itertools.count()
        self.deleted: list[bytes] = []
        # Keys that are not deleted. They show that misses are not due to evictions or flushes.
        self.kept: list[bytes] = []

    def step(self) -> None:
        kept, *keys = (b"d:%d" % next(self.numbers) for _ in range(5))
        if self.target.send(meta_set(key, b"0") for key in [kept, *keys])[0] in ACKNOWLEDGED:
            self.kept.append(kept)

        self.source.send(meta_set(key, b"0") for key in keys[:2])
        replies = self.source.send(b"md %s\r\n" % key for key in keys)
        self.deleted += [key for key, reply in zip(keys, replies, strict=True) if reply in ACKNOWLEDGED]

    def compare(self, target: Cluster) -> tuple[int, float]:
        """Returns the number of deleted keys in the target, and the share of the other keys that it has."""
        client = FailoverClient(target)
        return len(client.values(self.deleted)), len(client.values(self.kept)) / len(self.kept)
