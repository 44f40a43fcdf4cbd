"""Measures how real nodes copy, send and hold large values, and fails above the limits.

python3 tests/large_values MEMRING [copies|network|memory …]

copies   bytes that three full nodes copy in user space, for each byte that they serve or store, counted by valgrind's DHAT
network  bytes between full nodes, for each byte of a refill that only one node keeps
memory   the peak resident memory while the size of the values shifts, against the rule of docs/sizing.md
"""

import functools
import json
import re
import signal
import sys
import tempfile
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))

from harness import Client, Cluster, Failure, Node, callgrind, measured_cluster

MIB = 1 << 20
CHUNK_BYTES = 16_000
BLOCK_BYTES = 256_000
QUERY_TIER = ["-I", "1m", "--cold-replicas", "1", "--read", "one", "--write", "one"]
NODE_MIB = 16

# The bytes of one pipeline of sets, and of the reply to one get. A block is sent alone: how much of a second one arrives with the
# first, and is therefore copied, would depend on timing.
BATCH_BYTES = 500_000

# The most copies of a byte that is served, and of one that is stored. A chunk passes through the read buffers of its client and of a
# link, which hold several at once. A block is received into the buffer in which it stays.
COPIES_MAX = {CHUNK_BYTES: (0.4, 4.0), BLOCK_BYTES: (0.15, 0.4)}

# What keys, versions and acknowledgements may add to the bytes of refills.
MESSAGE_OVERHEAD = 0.1

# The sizes of the values in turn, and the clients that store them.
SHIFTS = (100, CHUNK_BYTES, 1_000_000, CHUNK_BYTES, 100, 1_000_000)
SHIFT_MIB = 256
SHIFT_CLIENTS = 128


@dataclass
class Figure:
    name: str
    value: float
    limit: float


def batches(prefix: str, size: int, total_bytes: int) -> list[list[bytes]]:
    """Returns the keys of values that have so many bytes together."""
    keys = [f"{prefix}:{number:020}".encode() for number in range(total_bytes // size)]
    length = max(1, BATCH_BYTES // size)
    return [keys[first : first + length] for first in range(0, len(keys), length)]


def store(client: Client, keys: list[bytes], size: int) -> None:
    replies = client.ask(b"".join(b"set %s 0 0 %d\r\n%s\r\n" % (key, size, bytes(size)) for key in keys))
    if replies != b"STORED\r\n" * len(keys):
        raise Failure(f"sets were answered with {set(replies.splitlines())}")


def store_in_turn(nodes: list[Node], prefix: str, size: int, total_bytes: int) -> None:
    for turn, keys in enumerate(batches(prefix, size, total_bytes)):
        store(nodes[turn % len(nodes)].client, keys, size)


def count_copies(binary: str, size: int, refilled_bytes: int, read_passes: int) -> tuple[int, int]:
    """Fills three nodes, refills them, and reads the newest values. Returns the bytes copied and those served."""
    with tempfile.TemporaryDirectory() as folder:
        dhat = ["valgrind", "--tool=dhat", "--mode=copy", "--num-callers=1", "--fair-sched=yes", f"--dhat-out-file={folder}/%p", binary]

        with measured_cluster(dhat, 3, [*callgrind.OPTIONS, *QUERY_TIER, "-m", str(NODE_MIB)]) as nodes:
            store_in_turn(nodes, "old", size, 4 * NODE_MIB * MIB + refilled_bytes)
            store_in_turn(nodes, "new", size, NODE_MIB * MIB)

            served = 0
            for turn, keys in enumerate(read_passes * batches("new", size, NODE_MIB * MIB)):
                served += size * nodes[turn % len(nodes)].client.ask(b"get %s\r\n" % b" ".join(keys)).count(b"VALUE ")

            # DHAT writes its counts when a process exits, which this signal makes it do without handing over any items.
            for node in nodes:
                node.stop(signal.SIGABRT)

        reports = [json.loads(path.read_text()) for path in Path(folder).iterdir()]
        return sum(point["tb"] for report in reports for point in report["pps"]), served


def copies(binary: str) -> Iterator[Figure]:
    """The start and the first fill cancel out in the differences between three runs."""
    refilled = 8 * NODE_MIB * MIB
    for size, (served_max, stored_max) in COPIES_MAX.items():
        base, _ = count_copies(binary, size, 0, 0)
        with_reads, served = count_copies(binary, size, 0, 16)
        with_refills, _ = count_copies(binary, size, refilled, 0)

        yield Figure(f"bytes copied for each byte served, values of {size} B", (with_reads - base) / served, served_max)
        yield Figure(f"bytes copied for each byte stored, values of {size} B", (with_refills - base) / refilled, stored_max)


def peer_bytes(nodes: list[Node]) -> int:
    counter = re.compile(r"^memring_peer_received_bytes_total (\d+)$", re.MULTILINE)
    return sum(int(count) for node in nodes for count in counter.findall(node.admin.get("/metrics")))


def has_no_slow_peer(nodes: list[Node]) -> bool:
    gauge = re.compile(r"^memring_peer_slow\{.*\} 1$", re.MULTILINE)
    return not any(gauge.search(node.admin.get("/metrics")) for node in nodes)


def network(binary: str) -> Iterator[Figure]:
    for count in 3, 12:
        with measured_cluster([binary], count, [*QUERY_TIER, "-m", str(NODE_MIB)]) as nodes:
            for size in CHUNK_BYTES, BLOCK_BYTES:
                memory = count * NODE_MIB * MIB
                store_in_turn(nodes, f"old:{size}", size, 2 * memory)

                # Writes at level `one` go around a keeper that is slow, as one can be for some seconds after its start.
                nodes[0].wait_until("no peer is slow", functools.partial(has_no_slow_peer, nodes))

                before = peer_bytes(nodes)
                store_in_turn(nodes, f"new:{size}", size, memory)
                crossings = (peer_bytes(nodes) - before) / memory

                # A value that its keeper receives from the client does not cross at all.
                once = (count - 1) / count
                yield Figure(f"network crossings of a refill of {size} B on {count} nodes", crossings, once + MESSAGE_OVERHEAD)


def shift(node: Node, number: int, size: int) -> None:
    """Replaces all items by values of this size, through many connections."""
    item_bytes = size + 64
    all_batches = batches(f"shift:{number}", size, 5 * SHIFT_MIB * MIB // 4 * size // item_bytes)

    def visit(first: int) -> None:
        with node.new_client() as client:
            for keys in all_batches[first::SHIFT_CLIENTS]:
                store(client, keys, size)
                client.ask(b"get %s\r\n" % b" ".join(keys[:1000]))

    with ThreadPoolExecutor(SHIFT_CLIENTS) as clients:
        list(clients.map(visit, range(SHIFT_CLIENTS)))


def memory(binary: str) -> Iterator[Figure]:
    for threads in 4, 64:
        with Cluster([binary], 1, ["-I", "1m", "-m", str(SHIFT_MIB), "--threads", str(threads)]) as cluster:
            node = cluster.nodes[0]
            node.wait_until_started()

            unused = 0.0
            for number, size in enumerate(SHIFTS):
                shift(node, number, size)
                unused = max(unused, 1 - int(node.client.stats()["bytes"]) / (SHIFT_MIB * MIB))

            yield Figure(f"peak MiB with {threads} threads", node.peak_megabytes() * 1e6 / MIB, 1.05 * SHIFT_MIB + 160)
            yield Figure(f"share of -m without items after a shift, with {threads} threads", unused, 0.2)


CHECKS = {"copies": copies, "network": network, "memory": memory}


def main(binary: str, *names: str) -> int:
    failed = 0
    for name in names or CHECKS:
        for figure in CHECKS[name](binary):
            is_above = figure.value > figure.limit
            failed += is_above
            print(f"large values: {figure.name}: {figure.value:.2f} (limit {figure.limit:.2f}){' FAILED' * is_above}", flush=True)

    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
