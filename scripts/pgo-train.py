#!/usr/bin/env python3
"""Runs a typical load on an instrumented binary, for scripts/pgo.sh.

    scripts/pgo-train.py BINARY

The compiler optimises code that never runs here for size. So the load covers one node and clusters, both consistency levels, full
caches, large values and the classic, meta and binary commands. Each load has a fixed number of requests, so that the profile
depends little on the machine.
"""

import json
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "tests"))

from harness import Failure, Node
from harness.cluster import measured_cluster

LOAD_SECONDS_MAX = 600

# Options of `memring bench`. All but the first load have more data than fits into the nodes.
LOADS = [
    "--keys 20k --value-size 200 --fill --operations 100k",
    "--keys 200k --value-size 100..2k --ratio 1:1 --pipeline 8 --operations 100k",
    "--keys 200k --value-size 100..2k --ratio 1:4 --multi-get 20 --operations 50k",
    "--keys 200k --value-size 100..2k --ttl 5m --protocol binary --operations 30k",
    "--keys 10k --prefix chunk: --value-size 16k --ratio 1:4 --multi-get 20 --operations 15k",
    "--keys 1k --prefix block: --value-size 256k --ratio 1:1 --operations 2k",
]

OTHER_ROUNDS = 100
OTHER_KEYS = 50
OTHER_COMMANDS = [
    b"ms other:%d 1 T60\r\n1\r\n",
    b"mg other:%d v f t\r\n",
    b"incr other:%d 1\r\n",
    b"touch other:%d 60\r\n",
    b"add other:%d 0 0 1\r\n1\r\n",
    b"delete other:%d\r\n",
]


@dataclass
class Setup:
    # One letter for each node.
    zones: str
    options: str


SETUPS = [
    Setup("a", "--io auto"),
    Setup("abc", ""),
    Setup("abcabc", ""),
    Setup("abcabc", "--cold-replicas 1 --read one --write one"),
]


def run_load(binary: str, nodes: list[Node], load: str) -> None:
    servers = ",".join(node.address for node in nodes)
    command = [binary, "bench", "--server", servers, "--connections", "48", "--warm-up", "0s", "--json", *load.split()]

    # A profile of failing requests would optimise the wrong paths.
    result = json.loads(subprocess.check_output(command, timeout=LOAD_SECONDS_MAX))
    if result["hits"] == 0:
        raise Failure(f"no get has hit in the load {load}")


def run_other_commands(node: Node) -> None:
    """Sends the commands that `memring bench` lacks."""
    for _ in range(OTHER_ROUNDS):
        for command in OTHER_COMMANDS:
            node.client.ask(b"".join(command % number for number in range(OTHER_KEYS)))


def train(binary: str, setup: Setup) -> None:
    options = ["-m", "32", "-I", "1m", *setup.options.split()]

    with measured_cluster([binary], len(setup.zones), options, setup.zones) as nodes:
        for load in LOADS:
            run_load(binary, nodes, load)
        run_other_commands(nodes[0])

        # A process writes its profile when it exits by itself.
        for node in nodes:
            node.popen.terminate()
        for node in nodes:
            if node.popen.wait(node.wait_seconds) != 0:
                raise Failure(f"{node.name} did not shut down gracefully")


def main(binary: str) -> None:
    for setup in SETUPS:
        train(binary, setup)


if __name__ == "__main__":
    main(*sys.argv[1:])
