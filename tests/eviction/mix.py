"""A seeded mix of sessions, counters, hot pages and scans. It does not depend on the answers, so all caches get the same one."""

import itertools
import random
from collections import defaultdict
from dataclasses import dataclass

PAGES = "hot pages"
READ_SESSIONS = "read sessions"
REWRITTEN_SESSIONS = "rewritten sessions"
COUNTERS = "counters"
UNREAD = "unread items"
READ_TWICE = "read twice"
CLASSES = (PAGES, READ_SESSIONS, REWRITTEN_SESSIONS, COUNTERS, UNREAD, READ_TWICE)

# The chance that a session or a counter is used once more.
RETURN_CHANCE = 0.75


@dataclass(frozen=True)
class Access:
    command: bytes
    key: bytes
    # The class for whose survival it counts.
    measures: str | None = None
    stores_after_hit: bool = False
    stores_after_miss: bool = False


class Mix:
    """Time passes in ticks, each with `writes` new items on average, if all pages miss."""

    def __init__(self, seed: int, capacity: int, writes: int) -> None:
        self.random = random.Random(seed)
        self.writes = writes
        self.ticks_per_fill = capacity / writes
        self.tick = 0
        self.due: defaultdict[int, list[tuple[str, bytes]]] = defaultdict(list)

        self.pages = int(capacity * self.random.uniform(0.3, 4))
        self.page_reads = int(writes * self.random.uniform(0.3, 2))
        self.numbers = itertools.count(self.pages)
        self.shares = {name: self.random.uniform(0.04, 0.15) for name in CLASSES if name != PAGES}
        self.mean_pauses = {name: self.ticks_per_fill * self.random.uniform(0.1, 1) for name in self.shares}

        self.scan_period = self.ticks_per_fill * self.random.uniform(2, 4)
        self.scan_ticks = self.ticks_per_fill * self.random.uniform(0.3, 1.2)

    def next_tick(self) -> list[Access]:
        self.tick += 1
        accesses = [self.use(name, key) for name, key in self.due.pop(self.tick, [])]

        pages = {int(self.random.random() ** 3 * self.pages) for _ in range(self.page_reads)}
        accesses += [Access(b"mg", b"%012d" % page, PAGES, stores_after_miss=True) for page in sorted(pages)]

        for name, share in self.shares.items():
            for _ in range(int(share * self.writes + self.random.random())):
                accesses += self.create(name)

        if self.tick % self.scan_period < self.scan_ticks:
            accesses += [Access(b"ms", self.new_key()) for _ in range(self.writes)]
        return accesses

    def new_key(self) -> bytes:
        return b"%012d" % next(self.numbers)

    def create(self, name: str) -> list[Access]:
        key = self.new_key()
        self.plan(name, key)
        return [Access(b"ms", key)] + [Access(b"mg", key)] * (2 if name == READ_TWICE else 0)

    def use(self, name: str, key: bytes) -> Access:
        if name in (UNREAD, READ_TWICE):
            return Access(b"mg", key, name)

        if self.random.random() < RETURN_CHANCE:
            self.plan(name, key)
        return Access(b"ma" if name == COUNTERS else b"mg", key, name, stores_after_hit=name == REWRITTEN_SESSIONS, stores_after_miss=True)

    def plan(self, name: str, key: bytes) -> None:
        pause = self.random.expovariate(1 / self.mean_pauses[name])
        self.due[self.tick + 1 + int(pause)].append((name, key))
