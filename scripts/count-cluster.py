#!/usr/bin/env python3
"""Counts the instructions of a GET and a SET of 1 KB at quorum in three real nodes, under callgrind.

    scripts/count-cluster.py BINARY

One request is in flight at a time, through each node in turn. The figures are the sums of the three worker threads.
A worker also wakes by the clock, and that can only add instructions, so the least of several rounds counts.
"""

import re
import subprocess
import sys
import tempfile
from pathlib import Path

from local_cluster import Node, cluster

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


def take_count(nodes: list[Node], folder: Path) -> int:
    """Returns the instructions of the workers since the last call."""
    dumps = [subprocess.Popen(["vgdb", f"--pid={node.pid}", "dump"], stderr=subprocess.DEVNULL) for node in nodes]
    if any(dump.wait(60) for dump in dumps):
        sys.exit("count-cluster: vgdb cannot reach a node")
    totals = []
    for path in folder.glob("counts.*"):
        profile = path.read_text(errors="replace")
        path.unlink()
        if "memring_server::connection::Client" in profile:
            totals += [int(total) for total in re.findall(r"^totals: (\d+)", profile, re.MULTILINE)]
    if len(totals) != NODES:
        sys.exit(f"count-cluster: {len(totals)} threads have served clients, not {NODES}")
    return sum(totals)


def main(binary: str) -> None:
    with tempfile.TemporaryDirectory() as folder:
        valgrind = ["valgrind", "--tool=callgrind", "--separate-threads=yes", f"--callgrind-out-file={folder}/counts.%p"]
        # valgrind does not know io_uring, and makes a node many times slower.
        with cluster([*valgrind, binary], NODES, ["--io", "epoll", "--request-timeout", "20s"]) as nodes:
            send(nodes, "set")
            take_count(nodes, Path(folder))
            for verb in ("get", "set"):
                counts = []
                for _ in range(ROUNDS):
                    send(nodes, verb)
                    counts.append(take_count(nodes, Path(folder)) // REQUESTS)
                print(verb, min(counts))


if __name__ == "__main__":
    main(*sys.argv[1:])
