"""Sends seeded mixes to memring and to a memcached that holds as many items, and compares the survival of each class of item.
Then checks that busy counters survive among values of mixed sizes.

python3 tests/eviction MEMRING MEMCACHED [--seeds N …]
"""

import argparse
import sys
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))

import sizes
from harness import Client, Node, Ports, measured_cluster, meta_set
from mix import CLASSES, Access, Mix

POINTS_BELOW_MAX = 3
# memcached has an LRU for each slab class, so all items have one size. The value is also a number.
VALUE = b"1".ljust(1100)
MEMCACHED_MEGABYTES = 8
CAPACITY_GUESS = 7000
# memcached counts ages in seconds, and moves items in a thread of its own. So the cache is filled once in about this time.
FILL_SECONDS = 5
TICKS_PER_FILL = 100
WARM_UP_FILLS = 4
FILLS = 16


class Cache:
    """An application's view of one cache, whose nodes take its requests in turn."""

    def __init__(self, name: str, clients: list[Client]) -> None:
        self.name = name
        self.clients = clients
        self.hits: Counter[str] = Counter()

    def run(self, tick: int, accesses: list[Access], is_measured: bool) -> None:
        client = self.clients[tick % len(self.clients)]
        replies = client.meta([request_of(access) for access in accesses])

        stores = []
        for access, reply in zip(accesses, replies, strict=True):
            is_hit = reply.line == b"HD"
            assert is_hit or reply.line in (b"EN", b"NF"), reply
            if is_measured and access.measures:
                self.hits[access.measures] += is_hit
            if access.stores_after_hit if is_hit else access.stores_after_miss:
                stores.append(meta_set(access.key, VALUE))
        client.meta(stores)


def request_of(access: Access) -> bytes:
    return meta_set(access.key, VALUE) if access.command == b"ms" else b"%b %b\r\n" % (access.command, access.key)


@contextmanager
def memcached(program: str) -> Iterator[list[Node]]:
    ports = Ports()
    with Node("memcached", [program], f"-u root -l 127.0.0.1 -p {ports.client} -t 1 -m {MEMCACHED_MEGABYTES}".split(), ports) as node:
        node.wait_until_listening()
        yield [node]


def capacity(node: Node, seed: int) -> int:
    """Returns the mean number of items during a mix. It is lower than after a plain fill, the more so the more the mix rewrites."""
    cache, mix = Cache(node.name, [node.client]), Mix(seed, CAPACITY_GUESS, CAPACITY_GUESS // TICKS_PER_FILL)

    counts = []
    for tick in range(WARM_UP_FILLS * TICKS_PER_FILL):
        cache.run(0, mix.next_tick(), is_measured=False)
        if tick >= (WARM_UP_FILLS - 1) * TICKS_PER_FILL:
            counts.append(int(node.client.stats()["curr_items"]))
    return sum(counts) // len(counts)


def kibibytes_for(program: str, size: int, seed: int, items: int) -> int:
    """Returns the memory with which each node of a cluster holds about this many items."""
    kibibytes = MEMCACHED_MEGABYTES * 1024
    for _ in range(2):
        with measured_cluster([program], size, ["-m", f"{kibibytes}k"]) as nodes:
            kibibytes = kibibytes * items // capacity(nodes[0], seed)
    return kibibytes


def compare(arguments: argparse.Namespace, seed: int) -> bool:
    with memcached(arguments.memcached) as nodes:
        items = capacity(nodes[0], seed)
    kibibytes = {size: kibibytes_for(arguments.memring, size, seed, items) for size in (1, 3)}

    mix = Mix(seed, items, items // TICKS_PER_FILL)
    measured: Counter[str] = Counter()

    with ExitStack() as stack:
        servers = {"memcached": stack.enter_context(memcached(arguments.memcached))}
        for size, memory in kibibytes.items():
            servers[f"memring, {size}"] = stack.enter_context(measured_cluster([arguments.memring], size, ["-m", f"{memory}k"]))
        caches = [Cache(name, [node.client for node in nodes]) for name, nodes in servers.items()]

        for tick in range(FILLS * TICKS_PER_FILL):
            due = time.monotonic() + FILL_SECONDS / TICKS_PER_FILL
            accesses, is_measured = mix.next_tick(), tick >= WARM_UP_FILLS * TICKS_PER_FILL
            measured.update(access.measures for access in accesses if is_measured)

            for cache in caches:
                cache.run(tick, accesses, is_measured)
            time.sleep(max(0, due - time.monotonic()))

        held = {cache.name: cache.clients[0].stats()["curr_items"] for cache in caches}

    survival = {cache.name: [100 * cache.hits[name] / measured[name] for name in CLASSES] for cache in caches}
    has_passed = True
    for name, percents in survival.items():
        worse = [title for title, ours, theirs in zip(CLASSES, percents, survival["memcached"], strict=True) if ours < theirs - POINTS_BELOW_MAX]
        has_passed &= not worse
        print(f"{seed:<5} {name:11} {held[name]:>5}", *(f"{percent:18.1f}" for percent in percents), *(f"FAILED: {title}" for title in worse), flush=True)
    return has_passed


def keeps_busy_counters(program: str, seed: int) -> bool:
    has_passed = True
    for size in (1, 3):
        with measured_cluster([program], size, ["-m", str(sizes.MEGABYTES), "-I", "1m"]) as nodes:
            lost = sizes.lost_counters(nodes[0].client, seed)

        has_passed &= lost == 0
        print(f"{seed:<5} memring, {size}  {lost:>5}", *(["FAILED"] if lost else []), flush=True)
    return has_passed


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("memring")
    parser.add_argument("memcached")
    parser.add_argument("--seeds", nargs="+", type=int, default=[1, 2, 3])
    arguments = parser.parse_args()

    print("Survival in %\nseed  nodes       items", *(f"{name:>18}" for name in CLASSES))
    passed = [compare(arguments, seed) for seed in arguments.seeds]

    print("\nBusy counters among mixed sizes\nseed  nodes        lost")
    passed += [keeps_busy_counters(arguments.memring, seed) for seed in arguments.seeds]
    return int(not all(passed))


sys.exit(main())
