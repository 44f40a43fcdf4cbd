#!/usr/bin/env python3
"""Counts what four kinds of request cost three real nodes that are full, at quorum, with `--cold-replicas 1`.

    scripts/count-full-cluster.py BINARY

It prints a line for each kind: its name, the instructions of one request, and the page faults of 100 requests.

    refill        a get that misses, and a set of 16 KB that evicts
    delete        a delete of a cold item of 400 B, in a pipeline of ten
    large_refill  a refill of 256 KB
    forward       the first get of such a value, through a node that does not keep it

Instructions are those of the worker threads under callgrind, copies included. Page faults are those of the whole processes, in a
second cluster without callgrind. Timers can only add to both, so the least of several rounds counts, and what idle workers
cost during a round is subtracted.
"""

import functools
import json
import os
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "tests"))

from harness import Node, callgrind, measured_cluster
from harness.callgrind import Round, counted_cluster

NODES = 3
OPTIONS = ["-I", "512k", "--cold-replicas", "1", "--unmet", "error"]
ROUNDS = 3
PIPELINE = 10
ATTEMPTS_MAX = 60
RETRY_SECONDS = 0.5
IDLE_SECONDS = 0.5

# The memory of a node. Callgrind is slow, so it gets few items.
CALLGRIND_MIB = 6
NATIVE_MIB = 16

REFILL_BYTES = 16_000
DELETE_BYTES = 400
LARGE_BYTES = 256_000
DELETES = 900

# Makes glibc copy and clear with vector instructions. Callgrind would count, slowly, each byte of a `rep movsb` as an instruction.
GLIBC_TUNABLES = f"glibc.cpu.x86_rep_movsb_threshold={1 << 30}:glibc.cpu.x86_rep_stosb_threshold={1 << 30}"

# Runs the rounds, and returns what each has cost.
Meter = Callable[[Sequence[Round]], Sequence[float]]


def keys(prefix: str, count: int) -> list[bytes]:
    return [f"{prefix}:{number}".ljust(30, "-").encode() for number in range(count)]


def expect(node: Node, requests: bytes, expected: bytes) -> None:
    """Repeats requests that fail, because nodes under callgrind can time out on a busy machine. That only adds to a round."""
    for attempt in range(ATTEMPTS_MAX):
        replies = node.client.ask(requests)
        if attempt > 0:
            replies = replies.replace(b"NOT_FOUND", b"DELETED")
        if b"SERVER_ERROR" not in replies:
            break
        time.sleep(RETRY_SECONDS)

    if replies != expected:
        sys.exit(f"count-full-cluster: {requests[:40]!r} was answered with {replies[:120]!r}")


def set_request(key: bytes, size: int) -> bytes:
    return b"set %s 0 86400 %d\r\n%s\r\n" % (key, size, bytes(size))


def send_pipelines(nodes: list[Node], requests: list[bytes], reply: bytes) -> None:
    for turn, first in enumerate(range(0, len(requests), PIPELINE)):
        pipeline = requests[first : first + PIPELINE]
        expect(nodes[turn % NODES], b"".join(pipeline), reply * len(pipeline))


def store(nodes: list[Node], stored: list[bytes], size: int) -> None:
    send_pipelines(nodes, [set_request(key, size) for key in stored], b"STORED\r\n")


def fill(nodes: list[Node], stored: list[bytes], size: int) -> None:
    """Stores values that evict others. The spare copies of earlier items go first."""
    store(nodes, stored, size)

    if any(node.client.stats()["evictions"] == "0" for node in nodes):
        sys.exit("count-full-cluster: a node is not full")


def refill(nodes: list[Node], size: int, missing: list[bytes]) -> None:
    for turn, key in enumerate(missing):
        expect(nodes[turn % NODES], b"get %s\r\n" % key, b"END\r\n")
        expect(nodes[turn % NODES], set_request(key, size), b"STORED\r\n")


def forward(through: dict[bytes, Node], held: list[bytes]) -> None:
    for key in held:
        hit = b"VALUE %s 0 %d\r\n%s\r\nEND\r\n" % (key, LARGE_BYTES, bytes(LARGE_BYTES))
        expect(through[key], b"get %s\r\n" % key, hit)


def delete(nodes: list[Node], held: list[bytes]) -> None:
    send_pipelines(nodes, [b"delete %s\r\n" % key for key in held], b"DELETED\r\n")


def last_replica(binary: str, nodes: list[Node], key: bytes) -> Node:
    """Only the first replica of a key keeps its value."""
    ring = subprocess.check_output([binary, "ring", key.decode(), "--json", "--server", nodes[0].address], timeout=60)
    name = json.loads(ring)["homes"][-1]["name"]
    return next(node for node in nodes if node.name == name)


def least(meter: Meter, send: Callable[[list[bytes]], None], requested: list[bytes]) -> float:
    """Returns the count for one key in the cheapest round."""
    counts = meter([functools.partial(send, requested[number::ROUNDS]) for number in range(ROUNDS)])
    return min(counts) * ROUNDS / len(requested)


def measure(binary: str, nodes: list[Node], node_mib: int, meter: Meter) -> dict[str, float]:
    def taking(share: float, size: int) -> list[bytes]:
        """Returns keys whose values take this share of the cluster's memory, and which divide evenly into rounds."""
        count = int(share * NODES * (node_mib << 20) / size)
        return keys(f"{share}:{size}", count - count % ROUNDS)

    costs = {}
    fill(nodes, taking(1.1, REFILL_BYTES), REFILL_BYTES)
    costs["refill"] = least(meter, functools.partial(refill, nodes, REFILL_BYTES), taking(0.5, REFILL_BYTES))

    small = keys("small", DELETES)
    store(nodes, small, DELETE_BYTES)
    fill(nodes, taking(0.1, REFILL_BYTES), REFILL_BYTES)
    costs["delete"] = least(meter, functools.partial(delete, nodes), small)

    fill(nodes, taking(1.1, LARGE_BYTES), LARGE_BYTES)
    costs["large_refill"] = least(meter, functools.partial(refill, nodes, LARGE_BYTES), taking(1.0, LARGE_BYTES))

    large = taking(0.25, LARGE_BYTES)
    through = {key: last_replica(binary, nodes, key) for key in large}
    store(nodes, large, LARGE_BYTES)
    fill(nodes, taking(0.1, LARGE_BYTES), LARGE_BYTES)
    costs["forward"] = least(meter, functools.partial(forward, through), large)
    return costs


def page_faults(node: Node) -> int:
    # `minflt` is the eighth field after the name of the process.
    return int(Path(f"/proc/{node.pid}/stat").read_text().rpartition(")")[2].split()[7])


def count_page_faults(nodes: list[Node], rounds: Sequence[Round]) -> list[int]:
    counts = []
    for send in rounds:
        before = sum(map(page_faults, nodes))
        send()
        counts.append(sum(map(page_faults, nodes)) - before)
    return counts


def count_instructions(counter: callgrind.Callgrind, rounds: Sequence[Round]) -> list[float]:
    idle = min((counter.count_idle(IDLE_SECONDS, all_threads=False) for _ in rounds), key=lambda counts: counts.instructions)
    return [counter.count_beyond_idle(send, idle).instructions for send in rounds]


def main(binary: str) -> None:
    with measured_cluster([binary], NODES, [*callgrind.OPTIONS, *OPTIONS, "-m", str(NATIVE_MIB)]) as nodes:
        faults = measure(binary, nodes, NATIVE_MIB, functools.partial(count_page_faults, nodes))

    os.environ["GLIBC_TUNABLES"] = GLIBC_TUNABLES
    # The nodes start and fill much faster without counting.
    with counted_cluster(["--instr-atstart=no", binary], NODES, [*OPTIONS, "-m", str(CALLGRIND_MIB)]) as (nodes, counter):
        instructions = measure(binary, nodes, CALLGRIND_MIB, functools.partial(count_instructions, counter))

    for name, count in instructions.items():
        print(name, round(count), round(100 * faults[name]))


if __name__ == "__main__":
    main(*sys.argv[1:])
