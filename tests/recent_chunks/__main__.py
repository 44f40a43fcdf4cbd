"""Compares the hit ratio of each of the chart's values files with memcached's, for chunks whose popularity follows their age.

python3 tests/recent_chunks MEMRING MEMCACHED [loki|mimir|tempo|thanos|cortex]…

Three nodes hold about twelve hours of chunks, and clients search the last six at most. A period is twelve hours. memring's nodes
restart in turn before one of them, with `--data-dir`; memcached does not restart. It needs PyYAML.
"""

import contextlib
import functools
import random
import sys
import zlib
from dataclasses import dataclass
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))

from harness import Node, Ports, meta_set
from planned.ring import NODES, started_ring

POINTS_BELOW_MAX = 3
MEGABYTES = 32

# A step is 15 minutes, in which each stream gets one chunk.
STEPS_PER_PERIOD = 48
PERIODS = 7
RESTART_BEFORE_PERIOD = 4

# The steps that a search covers, and the chunks in one of its requests.
SPANS = (4, 4, 12, 24)
REQUEST_CHUNKS = 4


@dataclass(frozen=True)
class Chunks:
    prefix: bytes
    size: int


PARTS_OF_CHUNKS = Chunks(b"subrange:", 16_000)
PRODUCTS = {
    "loki": Chunks(b"fake/", 128_000),
    "mimir": PARTS_OF_CHUNKS,
    "tempo": Chunks(b"page:", 64_000),
    "thanos": PARTS_OF_CHUNKS,
    "cortex": PARTS_OF_CHUNKS,
}


@dataclass(frozen=True)
class Workload:
    # Otherwise a query of the newest data misses each chunk, and stores it.
    has_ingester: bool
    # A query is split into parts, which read the same chunks so many times in all.
    reads: int

    def __str__(self):
        return f"{'ingester' if self.has_ingester else 'reader'}, {self.reads} reads"


WORKLOADS = [Workload(has_ingester, reads) for has_ingester in (True, False) for reads in (2, 3)]


def ask(clients, keys, request_of):
    """Returns the first line of the reply for each key. With several clients, the key chooses the server."""
    lines = {}
    for number, client in enumerate(clients):
        own = [key for key in keys if zlib.crc32(key) % len(clients) == number]
        lines.update(zip(own, (reply.line for reply in client.meta([request_of(key) for key in own])), strict=True))
    return lines


def store(clients, keys, size):
    lines = ask(clients, keys, lambda key: meta_set(key, bytes(size)))
    assert set(lines.values()) <= {b"HD"}, lines


def query(clients, keys, size, reads):
    """Reads the keys so many times, and stores those that miss. Returns the hits of the first read."""
    hits = []
    for _ in range(reads):
        missed = [key for key, line in ask(clients, keys, lambda key: b"mg %b\r\n" % key).items() if line == b"EN"]
        store(clients, missed, size)
        hits.append(len(keys) - len(missed))
    return hits[0]


def batches(keys):
    return (keys[first : first + REQUEST_CHUNKS] for first in range(0, len(keys), REQUEST_CHUNKS))


def hit_percent(clients, chunks, workload, period):
    """Runs one period, and returns the percentage of the searched chunks that were found."""
    generator = random.Random(period)
    streams = NODES * MEGABYTES * 2**20 // chunks.size // STEPS_PER_PERIOD
    hits = searched = 0

    def key(stream, step):
        return b"%b%x/%x" % (chunks.prefix, stream, step)

    for step in range(period * STEPS_PER_PERIOD, (period + 1) * STEPS_PER_PERIOD):
        for keys in batches([key(stream, step) for stream in range(streams)]):
            if workload.has_ingester:
                store(clients, keys, chunks.size)
            else:
                query(clients, keys, chunks.size, workload.reads)

        stream, span = generator.randrange(streams), generator.choice(SPANS)
        for keys in batches([key(stream, earlier) for earlier in range(max(0, step + 1 - span), step + 1)]):
            hits += query(clients, keys, chunks.size, workload.reads)
            searched += len(keys)

    return 100 * hits / searched


@functools.cache
def memcached_percents(program, chunks, workload):
    with contextlib.ExitStack() as stack:
        clients = []
        for _ in range(NODES):
            ports = Ports()
            arguments = f"-u root -l 127.0.0.1 -p {ports.client} -t 1 -m {MEGABYTES} -I 5m".split()
            node = stack.enter_context(Node("memcached", [program], arguments, ports))
            node.wait_until_listening()
            clients.append(node.client)

        return [hit_percent(clients, chunks, workload, period) for period in range(PERIODS)]


def memring_percents(program, product, workload):
    percents = []
    with started_ring(program, product, has_data_dir=True, megabytes=MEGABYTES) as ring:
        for period in range(PERIODS):
            if period == RESTART_BEFORE_PERIOD:
                ring.restart_in_turn()
            ring.wait_until_synced()

            with ring.nodes[0].new_client() as client:
                percents.append(hit_percent([client], PRODUCTS[product], workload, period))
    return percents


def main(memring, memcached, *products):
    if unknown := set(products) - set(PRODUCTS):
        sys.exit(f"recent chunks: {', '.join(unknown)}: expected any of {', '.join(PRODUCTS)}")

    failures = 0
    for product in products or PRODUCTS:
        for workload in WORKLOADS:
            theirs = memcached_percents(memcached, PRODUCTS[product], workload)
            ours = memring_percents(memring, product, workload)

            has_failed = any(own < other - POINTS_BELOW_MAX for own, other in zip(ours, theirs, strict=True))
            failures += has_failed
            periods = "  ".join(f"{own:.1f}/{other:.1f}" for own, other in zip(ours, theirs, strict=True))
            print(f"{product}, {workload}: memring/memcached in each period: {periods}{' FAILED' * has_failed}", flush=True)

    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
