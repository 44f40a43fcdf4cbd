#!/usr/bin/env python3
"""Counts the instructions and allocations of requests at quorum in four real nodes, with their sockets, under callgrind.

    scripts/count-cluster.py BINARY

It prints a line for each case, and exits with 1 if a count is above its limit. Values have 1 KB, and one request or batch is in
flight at a time. Requests count in the worker threads of all nodes.

On a busy machine, nodes under callgrind suspect each other, hedge reads and repair copies. That only adds to a count, so the least
of several rounds counts, and a case that is above its limit gets more rounds. A round also takes longer there, so what idle
nodes cost in that time is subtracted. Usage samples are left out, because a worker takes a fixed number of them in a second.
"""

import itertools
import json
import subprocess
import sys
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "tests"))

from harness import Failure, Node, wait_until
from harness.callgrind import Callgrind, Counts, counted_cluster
from harness.cluster import wait_until_synced

# The limits of requests are about a tenth above the least counts, which depend a little on how the nodes are scheduled.
LIMITS = {
    "get through a replica": Counts(instructions=20_200, allocations=2.2),
    "get through a non-replica": Counts(instructions=27_200, allocations=2.2),
    "set through a replica": Counts(instructions=34_800, allocations=5.6),
    "set through a non-replica": Counts(instructions=42_600, allocations=6.8),
    "20 sets in a pipeline, on one link": Counts(instructions=650_000, allocations=133),
    "get of 20 keys, half of which miss": Counts(instructions=190_000, allocations=40),
    "idle second of the workers": Counts(instructions=90_000, allocations=24),
    # The control thread compares copies and reviews leaders in bursts, so this count varies severalfold between rounds.
    "idle second of all threads": Counts(instructions=12_000_000, allocations=2_600),
}

# These functions allocate for each usage sample. `--toggle-collect` changes the default of `--collect-atstart`, so it comes first.
WITHOUT_USAGE_SAMPLES = ["--toggle-collect=*::UsageSample::add", "--toggle-collect=*::UsageWindow::add", "--collect-atstart=yes"]

NODES = 4
# Not a multiple of three, so that each key goes through each of its replicas.
KEYS = 20
VALUE = b"x" * 1000
IDLE_SECONDS = 3

ROUNDS_MIN = 3
ROUNDS_MAX = 20


class WrongReplyError(Exception):
    """Reads miss and writes fail while nodes take each other for failed."""


@dataclass
class Exchange:
    request: bytes
    reply: bytes
    # What ends the reply to each command, even if it fails.
    end: bytes


@dataclass
class Requests:
    """A round has `count` exchanges. It cycles through the nodes and through the exchanges."""

    nodes: list[Node]
    exchanges: list[Exchange]
    count: int

    def send(self) -> None:
        for number in range(self.count):
            client = self.nodes[number % len(self.nodes)].client
            exchange = self.exchanges[number % len(self.exchanges)]

            client.send(exchange.request)
            reply = b"".join(client.receive(exchange.end) for _ in range(exchange.reply.count(exchange.end)))
            if reply != exchange.reply:
                raise WrongReplyError(f"{exchange.request[:40]!r} was answered with {reply[:80]!r}")


def gets(held: list[bytes], missing: list[bytes]) -> Exchange:
    values = b"".join(b"VALUE %s 0 %d\r\n%s\r\n" % (key, len(VALUE), VALUE) for key in held)
    return Exchange(b"get %s\r\n" % b" ".join(held + missing), values + b"END\r\n", end=b"END\r\n")


def sets(keys: list[bytes]) -> Exchange:
    requests = b"".join(b"set %s 0 0 %d\r\n%s\r\n" % (key, len(VALUE), VALUE) for key in keys)
    return Exchange(requests, b"STORED\r\n" * len(keys), end=b"\r\n")


def find_keys(binary: str, replicas: list[Node], count: int) -> list[bytes]:
    """Returns keys that these nodes hold, with the first of them as the first replica, which leads."""

    def is_placed(key: str) -> bool:
        ring = subprocess.check_output([binary, "ring", key, "--json", "--server", replicas[0].address], timeout=60)
        names = [replica["name"] for replica in json.loads(ring)["homes"]]
        return names[0] == replicas[0].name and set(names) == {node.name for node in replicas}

    candidates = (f"key:{number:026}" for number in itertools.count())
    return [key.encode() for key in itertools.islice(filter(is_placed, candidates), count)]


def store(node: Node, keys: list[bytes]) -> None:
    exchange = sets(keys)
    wait_until("the keys are stored", lambda: node.client.ask(exchange.request) == exchange.reply)


def cases(callgrind: Callgrind, nodes: list[Node], held: list[bytes], missing: list[bytes]) -> dict[str, Callable[[], Counts]]:
    """Returns what counts one round of each case. The last node holds none of the keys."""

    def idle_workers() -> Counts:
        return callgrind.count_idle(IDLE_SECONDS, all_threads=False)

    idle = least_counts(nodes, idle_workers, LIMITS["idle second of the workers"])

    def counter(requests: Requests) -> Callable[[], Counts]:
        return lambda: callgrind.count_beyond_idle(requests.send, idle).divided_by(requests.count)

    replicas, non_replica = nodes[:-1], nodes[-1:]
    single_gets = [gets([key], []) for key in held]
    single_sets = [sets([key]) for key in held]

    return {
        "get through a replica": counter(Requests(replicas, single_gets, 600)),
        "get through a non-replica": counter(Requests(non_replica, single_gets, 400)),
        "set through a replica": counter(Requests(replicas, single_sets, 300)),
        "set through a non-replica": counter(Requests(non_replica, single_sets, 300)),
        "20 sets in a pipeline, on one link": counter(Requests(non_replica, [sets(held)], 30)),
        "get of 20 keys, half of which miss": counter(Requests(non_replica, [gets(held[: len(missing)], missing)], 60)),
        "idle second of the workers": lambda: idle,
        "idle second of all threads": lambda: callgrind.count_idle(IDLE_SECONDS, all_threads=True),
    }


def is_within(counts: Counts, limit: Counts) -> bool:
    return counts.instructions <= limit.instructions and counts.allocations <= limit.allocations


def least_counts(nodes: list[Node], count_round: Callable[[], Counts], limit: Counts) -> Counts:
    rounds: list[Counts] = []
    least = None

    for _ in range(ROUNDS_MAX):
        wait_until_synced(nodes)
        try:
            rounds.append(count_round())
        except WrongReplyError as error:
            print(f"count-cluster: repeating a round: {error}", file=sys.stderr)
            continue

        least = Counts(min(counts.instructions for counts in rounds), min(counts.allocations for counts in rounds))
        if len(rounds) >= ROUNDS_MIN and is_within(least, limit):
            break

    if least is None:
        raise Failure("no round was answered correctly")
    return least


def main(binary: str) -> int:
    exit_code = 0

    # The nodes start much faster without counting.
    with counted_cluster(["--instr-atstart=no", *WITHOUT_USAGE_SAMPLES, binary], NODES, []) as (nodes, callgrind):
        keys = find_keys(binary, nodes[:-1], KEYS + KEYS // 2)
        held, missing = keys[:KEYS], keys[KEYS:]
        store(nodes[-1], held)

        for name, count_round in cases(callgrind, nodes, held, missing).items():
            limit = LIMITS[name]
            counts = least_counts(nodes, count_round, limit)

            instructions = f"{counts.instructions:.0f} (limit {limit.instructions})"
            allocations = f"{counts.allocations:.1f} (limit {limit.allocations})"
            print(f"instructions: four real nodes: {name} {instructions}, allocations {allocations}", flush=True)
            if not is_within(counts, limit):
                exit_code = 1
    return exit_code


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
