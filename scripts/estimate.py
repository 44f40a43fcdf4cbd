#!/usr/bin/env python3
"""Compares the estimate of the hit ratio with real runs at half and at twice the memory, on one node and on three.

    scripts/estimate.py target/release/memring --keys orm-night.trace.xz 4 8192 --blocks tempo-sizes.txt

A client reads each key of a trace through one node after another, and stores what it misses. The first half of the trace
warms the cache. The exit code is 1 if an estimate for the second half is more than three points off.
The run that estimates is paced. Each node sends its samples in batches, up to a second late, so the miniatures see the
reads in the right order only if an item stays in the cache for much longer than that.
"""

import argparse
import lzma
import random
import sys
import time
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "tests"))

from harness import Client, measured_cluster, meta_set

ERROR_POINTS_MAX = 3.0
KEYS_PER_STEP = 50
# The keys of a block hit or miss together. With 3 reads of each, chance alone moves a hit ratio by 2 points.
READS_PER_BLOCK = 12
VALUE = bytes(2 << 20)

# Keys with the sizes of their values, which a client reads together.
Step = list[tuple[bytes, int]]


def read_through(client: Client, step: Step) -> int:
    """Returns the number of misses."""
    replies = client.ask(b"".join([b"mg %s\r\n" % key for key, _ in step])).splitlines()
    missed = [item for item, reply in zip(step, replies, strict=True) if reply == b"EN"]
    if missed:
        client.ask(b"".join(meta_set(key, VALUE[:size], b" q") for key, size in missed))
    return len(missed)


def read_all(clients: list[Client], steps: list[Step], seconds: float) -> int:
    """Takes at least `seconds`, and returns the number of misses."""
    misses, started = 0, time.monotonic()
    for number, step in enumerate(steps):
        misses += read_through(clients[number % len(clients)], step)
        if seconds:
            time.sleep(max(0, started + seconds * number / len(steps) - time.monotonic()))
    return misses


def replay(clients: list[Client], steps: list[Step], seconds: float) -> tuple[float, dict[str, str]]:
    """Returns the hit ratio of the second half in percent, and `stats estimate` if the run is paced."""
    # Samples travel, and the estimate is renewed, once a second.
    settle_s = 2.5 if seconds else 0
    half = len(steps) // 2
    read_all(clients, steps[:half], seconds / 2)
    time.sleep(settle_s)
    clients[0].ask(b"stats reset\r\n")
    time.sleep(settle_s / 5)
    misses = read_all(clients, steps[half:], seconds / 2)
    time.sleep(settle_s)
    return 100 - 100 * misses / sum(map(len, steps[half:])), clients[-1].stats("estimate")


def recorded_keys(path: str, key_bytes: int, value_bytes: int, reads_max: int) -> list[Step]:
    with lzma.open(path) as file:
        trace = file.read(reads_max * key_bytes)
    keys = [trace[at : at + key_bytes].hex().zfill(28).encode() for at in range(0, len(trace), key_bytes)]
    # A client fetches each key of a step once.
    groups = (dict.fromkeys(keys[at : at + KEYS_PER_STEP]) for at in range(0, len(keys), KEYS_PER_STEP))
    return [[(key, value_bytes) for key in group] for group in groups]


def blocks_of_sizes(path: str, megabytes: int) -> list[Step]:
    """Repeats the blocks up to twice the memory. Each is read once, and then by a skewed popularity."""
    sizes = [list(map(int, line.split())) for line in Path(path).read_text().splitlines()]
    tenants = max(1, round(2 * (megabytes << 20) / sum(map(sum, sizes))))
    blocks = [
        [(b"tenant%d:%036d:data.parquet:%d" % (tenant, block, index), size) for index, size in enumerate(values)]
        for block, values in enumerate(sizes)
        for tenant in range(tenants)
    ]
    choose = random.Random(1)
    choose.shuffle(blocks)
    weights = [(rank + 1) ** -0.7 for rank in range(len(blocks))]
    return blocks[::-1] + choose.choices(blocks, weights, k=READS_PER_BLOCK * len(blocks))


def compare(arguments: argparse.Namespace, name: str, steps: list[Step], nodes: int) -> bool:
    def run(megabytes: int) -> tuple[float, dict[str, str]]:
        options = ["-m", str(megabytes), "-I", "5m", *arguments.options.split()]
        with measured_cluster([arguments.binary], nodes, options) as running:
            return replay([node.client for node in running], steps, arguments.seconds if megabytes == arguments.memory else 0)

    own, estimate = run(arguments.memory)
    if not estimate:
        sys.exit(f"{name}: there is no estimate")
    real = {"0.5": run(arguments.memory // 2)[0], "1": own, "2": run(arguments.memory * 2)[0]}
    estimated = {size: 100 * float(estimate[f"hit_rate_{size}x"]) for size in real}
    cells = " | ".join(f"{estimated[size]:.1f} / {real[size]:.1f}" for size in real)
    print(f"| {name} | {nodes} | 1 in {1 / float(estimate['sampled_share']):.0f} | {cells} |", flush=True)
    return all(abs(estimated[size] - real[size]) <= ERROR_POINTS_MAX for size in real)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary")
    keys_help = "a trace of keys of equal length, compressed with xz"
    fields = ("FILE", "KEY_BYTES", "VALUE_BYTES")
    parser.add_argument("--keys", nargs=3, action="append", default=[], metavar=fields, help=keys_help)
    parser.add_argument("--blocks", action="append", default=[], help="a file with one line of value sizes per block")
    parser.add_argument("--memory", type=int, default=64, help="the megabytes of each node that estimates")
    parser.add_argument("--reads", type=int, default=800_000, help="the most reads of a trace of keys")
    parser.add_argument("--seconds", type=float, default=60, help="the duration of the run that estimates")
    parser.add_argument("--nodes", type=int, nargs="+", default=[1, 3])
    parser.add_argument("--options", default="", help="further options of `memring serve`")
    arguments = parser.parse_args()
    traces = [(path, recorded_keys(path, int(key), int(value), arguments.reads)) for path, key, value in arguments.keys]
    traces += [(path, blocks_of_sizes(path, arguments.memory)) for path in arguments.blocks]
    if not traces:
        parser.error("name a trace with --keys or --blocks")
    print("| trace | nodes | keys sampled | half: estimated / real | own size | twice |\n|---|---|---|---|---|---|")
    results = [compare(arguments, Path(path).name, steps, nodes) for path, steps in traces for nodes in arguments.nodes]
    return 0 if all(results) else 1


if __name__ == "__main__":
    sys.exit(main())
