#!/usr/bin/env python3
"""Compares how fast two binaries save, load and recover small items: scripts/bench-restart.py OLD NEW

Keys have 36 bytes, values 224, and all items have a time to live. The binaries take turns, and the table has the medians. Times
run from the signal to the exit, and from the start of the process until it serves or has all its copies. The processor time of
a recovery is that of all three nodes. Use an idle machine with 10 GB of free memory.
"""

import argparse
import contextlib
import os
import resource
import statistics
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "tests"))

from harness import Cluster, Node

# The memory for each item, with which nothing is evicted.
ITEM_BYTES = 360
ITEMS_PER_REQUEST = 5000
WAIT_SECONDS_MAX = 600

# Seconds by the clock and of the processors in each round, by step and binary.
Samples = dict[str, dict[str, list[tuple[float, float]]]]


def start_filled(stack: contextlib.ExitStack, binary: str, items: int, threads: int) -> Cluster:
    """Returns a cluster of one node."""
    data = Path(stack.enter_context(tempfile.TemporaryDirectory()))
    options = ["--memory-limit", str(max(64, items * ITEM_BYTES >> 20)), "--threads", str(threads)]
    cluster = stack.enter_context(Cluster([binary], 1, options, data=data, wait_seconds=WAIT_SECONDS_MAX))
    [node] = cluster.nodes

    request = b"set key:%032d 0 %d 224 noreply\r\n" + b"v" * 224 + b"\r\n"
    with node.client as client:
        for first in range(0, items, ITEMS_PER_REQUEST):
            numbers = range(first, min(first + ITEMS_PER_REQUEST, items))
            client.send(b"".join(request % (number, 7200 + number % 3600) for number in numbers))
        client.ask(b"")

    expect_items(node, items)
    return cluster


def expect_items(node: Node, items: int) -> None:
    node.wait_until_listening()
    with node.client as client:
        held = int(client.stats()["curr_items"])
    if held != items:
        sys.exit(f"{node.name} holds {held} of {items} items")


def processor_seconds(nodes: list[Node]) -> float:
    """Returns the time of these nodes, and of all processes that have ended."""
    ended = resource.getrusage(resource.RUSAGE_CHILDREN)
    ticks = 0
    for node in nodes:
        if node.popen.returncode is None:
            fields = Path(f"/proc/{node.pid}/stat").read_text().rsplit(")", 1)[1].split()
            ticks += int(fields[11]) + int(fields[12])
    return ended.ru_utime + ended.ru_stime + ticks / os.sysconf("SC_CLK_TCK")


@contextlib.contextmanager
def measure(samples: Samples, step: str, nodes: list[Node]) -> Iterator[None]:
    began, used = time.monotonic(), processor_seconds(nodes)
    yield
    wall, processor = time.monotonic() - began, processor_seconds(nodes) - used

    binary = nodes[0].program[0]
    samples[step][binary].append((wall, processor))
    print(f"{step}, {binary}: {wall:.2f} s, {processor:.2f} s of the processors", file=sys.stderr)


def restart(samples: Samples, node: Node, role: str, items: int) -> None:
    with measure(samples, f"{role} saves {items:,} items", [node]):
        # `stop` has a timeout, and so notices the exit up to 50 ms late.
        node.popen.terminate()
        node.popen.wait()
    with measure(samples, f"{role} loads {items:,} items", [node]):
        node.start()
        node.wait_until_logged(f"restored {items} items")


def run_alone(samples: Samples, binaries: list[str], items: int, threads: int, rounds: int) -> None:
    with contextlib.ExitStack() as stack:
        nodes = [start_filled(stack, binary, items, threads).nodes[0] for binary in binaries]
        for node in nodes * rounds:
            restart(samples, node, "a lone node", items)
            expect_items(node, items)


def start_cluster(stack: contextlib.ExitStack, binary: str, items: int, threads: int) -> list[Node]:
    cluster = start_filled(stack, binary, items, threads)
    for _ in range(2):
        node = cluster.add()
        node.wait_until_logged("copied ")
        node.wait_until_logged(" has joined")
    return cluster.nodes


def run_cluster(samples: Samples, binaries: list[str], items: int, threads: int, rounds: int) -> None:
    with contextlib.ExitStack() as stack:
        clusters = [start_cluster(stack, binary, items, threads) for binary in binaries]
        for nodes in clusters * rounds:
            node = nodes[-1]
            node.kill()
            node.start()
            node.wait_until_logged("copying ")
            with measure(samples, f"a member recovers {items:,} items", nodes):
                node.wait_until_logged("copied ")
            expect_items(node, items)

            restart(samples, node, "a member", items)
            node.wait_until_logged("copied ")


def print_table(samples: Samples, binaries: list[str]) -> None:
    print("| step | old, s | new, s | times as fast | old, processor s | new, processor s | ratio |")
    print("|---|--:|--:|--:|--:|--:|--:|")
    for step, by_binary in samples.items():
        cells = [step]
        for column in range(2):
            old, new = (statistics.median(sample[column] for sample in by_binary[binary]) for binary in binaries)
            cells += [f"{old:.2f}", f"{new:.2f}", f"{old / new:.1f}" if new else ""]
        print(f"| {' | '.join(cells)} |")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binaries", nargs=2, metavar="BINARY")
    parser.add_argument("--alone", type=int, default=6_000_000, help="items of the lone node; 0 leaves it out")
    parser.add_argument("--cluster", type=int, default=1_500_000, help="items of the cluster; 0 leaves it out")
    parser.add_argument("--threads", type=int, default=4)
    parser.add_argument("--rounds", type=int, default=2)
    arguments = parser.parse_args()

    samples: Samples = defaultdict(lambda: defaultdict(list))
    if arguments.alone:
        run_alone(samples, arguments.binaries, arguments.alone, arguments.threads, arguments.rounds)
    if arguments.cluster:
        run_cluster(samples, arguments.binaries, arguments.cluster, arguments.threads, arguments.rounds)
    print_table(samples, arguments.binaries)


if __name__ == "__main__":
    main()
