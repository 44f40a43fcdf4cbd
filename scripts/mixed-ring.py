#!/usr/bin/env python3
"""Checks that a binary for another target shares a ring and snapshots with a native one: scripts/mixed-ring.py NATIVE COMMAND…

COMMAND runs the other binary, for example through an emulator.
"""

import contextlib
import random
import shutil
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "tests"))

from harness import Client, Cluster, stop_together, wait_until

# More than a node waits for the others at its start or its stop.
WAIT_SECONDS_MAX = 90
ITEMS = 200

Items = dict[bytes, bytes]


def make_items(prefix: bytes) -> Items:
    """The keys have many lengths, because each architecture hashes them with its own vector instructions."""
    source = random.Random(prefix)
    return {prefix + b"k" * length: source.randbytes(source.randrange(3000)) for length in range(ITEMS)}


def exchange_until(client: Client, request: bytes, expected: bytes) -> None:
    """Repeats the request while it is refused, as it is during a start. Any other reply is a failure, also a miss."""

    def accepted_reply() -> bytes | None:
        reply = client.ask(request)
        return None if b"SERVER_ERROR" in reply else reply

    reply = wait_until(f"{request[:60]!r} is accepted", accepted_reply, WAIT_SECONDS_MAX, pause_seconds=0.2)
    if reply != expected:
        sys.exit(f"targets: {request[:60]!r} got {reply[:200]!r}")


def write(client: Client, items: Items) -> None:
    for key, value in items.items():
        exchange_until(client, b"set %s %d 0 %d\r\n%s\r\n" % (key, len(key), len(value), value), b"STORED\r\n")


def verify(client: Client, items: Items) -> None:
    keys = list(items)
    # A node hashes the keys of one get together.
    for batch in (keys[first : first + 8] for first in range(0, len(keys), 8)):
        values = b"".join(b"VALUE %s %d %d\r\n%s\r\n" % (key, len(key), len(items[key]), items[key]) for key in batch)
        exchange_until(client, b"get %s\r\n" % b" ".join(batch), values + b"END\r\n")


@contextlib.contextmanager
def ring(programs: list[list[str]], folder: Path) -> Iterator[list[Client]]:
    """Runs a node of each program. At the end they stop together, and save their items in the folder."""
    # At level `all`, no request succeeds without the other binary.
    options = ["--threads", "1", "-m", "64m", "--read", "all", "--write", "all", "--unmet", "error"]
    cluster = Cluster(programs[0], len(programs), options, data=folder, wait_seconds=WAIT_SECONDS_MAX)
    for node, program in zip(cluster.nodes, programs, strict=True):
        node.program = program

    with cluster:
        with contextlib.ExitStack() as connections:
            yield [connections.enter_context(node.client) for node in cluster.nodes]

        if any(stop_together(cluster.nodes)):
            sys.exit("targets: a node has stopped with an error")


def check_lone_node(native: list[str], other: list[str], folder: Path) -> None:
    first, second = make_items(b"first"), make_items(b"second")
    with ring([native], folder) as [client]:
        write(client, first)

    with ring([other], folder) as [client]:
        verify(client, first)
        write(client, second)

    with ring([native], folder) as [client]:
        verify(client, first | second)
    print("targets: each binary opens the other's snapshot of a lone node")


def check_ring(native: list[str], other: list[str], folder: Path) -> None:
    first, second = make_items(b"first"), make_items(b"second")
    with ring([native, native, other], folder) as clients:
        write(clients[0], first)
        write(clients[2], second)
        for client in clients:
            verify(client, first | second)
    print(f"targets: in a ring with two native nodes, each node returns all {2 * ITEMS} items")

    # Only the snapshots that the other binary opens can bring the items back.
    shutil.rmtree(folder / "n3")
    with ring([other, other, native], folder) as clients:
        for client in clients:
            verify(client, first | second)
    print("targets: the ring returns with all items from the snapshots of the native nodes")


def main() -> None:
    if len(sys.argv) < 3:
        sys.exit(__doc__)

    for check in (check_lone_node, check_ring):
        with tempfile.TemporaryDirectory() as folder:
            check(sys.argv[1:2], sys.argv[2:], Path(folder))


if __name__ == "__main__":
    main()
