#!/usr/bin/env python3
"""Counts the instructions of a GET and a SET of 1 KB at quorum in three real nodes, under callgrind.

    scripts/count-cluster.py BINARY

One request is in flight at a time, through each node in turn. The figures are the sums of the three worker threads.
A worker also wakes by the clock, and that can only add instructions, so the least of several rounds counts.
"""

import functools
import sys
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "tests"))

from harness import Node
from harness.callgrind import counted_cluster

NODES = 3
ROUNDS = 5
# Not a multiple of NODES, so that each key goes through its leader and through the other replicas.
KEYS = 200
REQUESTS = 3 * NODES * KEYS
VALUE = b"x" * 1000


def send(nodes: list[Node], verb: str) -> None:
    for number in range(REQUESTS):
        client, key = nodes[number % NODES].client, b"key:%026d" % (number % KEYS)
        if verb == "set":
            reply, expected = client.exchange(b"set %s 0 0 1000\r\n%s\r\n" % (key, VALUE), b"\r\n"), b"STORED\r\n"
        else:
            reply = client.exchange(b"get %s\r\n" % key, b"END\r\n")
            expected = b"VALUE %s 0 1000\r\n%s\r\nEND\r\n" % (key, VALUE)
        if reply != expected:
            sys.exit(f"count-cluster: {verb} was answered with {reply[:80]!r}")


def main(binary: str) -> None:
    with counted_cluster([binary], NODES, []) as (nodes, meter):
        send(nodes, "set")
        for verb in ("get", "set"):
            counts = meter([functools.partial(send, nodes, verb)] * ROUNDS)
            print(verb, min(counts) // REQUESTS)


if __name__ == "__main__":
    main(*sys.argv[1:])
