#!/usr/bin/env python3
"""What a scan of one namespace costs another, with and without a share of the memory.

shares.py MEMRING

Clients read `pages:` through, a set of values that fits into a third of the memory, while others write `scan:` at full speed and
read each value a few times. Then three namespaces take turns in being busy. Fails if a scan costs a namespace below its minimum
more than a point of its hits, if it costs one without a share less than 20, or if memory lies idle meanwhile.
"""

import itertools
import socket
import subprocess
import sys
import tempfile

from servers import free_ports, wait

memring = sys.argv[1]
MEMORY_MB = 128
VALUE = b"v" * 10_000
PAGES = MEMORY_MB * 100 // 3
ROUNDS = 6
# Values that the scan writes for each page that is read: by count, so that the speed of the machine does not decide.
SCANNED = 10
NAMES = (b"a:", b"b:", b"c:")


class Client:
    def __init__(self, port):
        self.stream = socket.create_connection(("127.0.0.1", port))
        self.lines = self.stream.makefile("rb")

    def has(self, key):
        self.stream.sendall(b"mg %s\r\n" % key)
        return self.lines.readline() == b"HD\r\n"

    def set_many(self, keys, others=()):
        """Writes them, and reads them and the others three times."""
        writes = b"".join(b"ms %s %d q\r\n%s\r\n" % (key, len(VALUE), VALUE) for key in keys)
        reads = b"".join(b"mg %s q\r\n" % key for key in (*keys, *others)) * 3
        self.stream.sendall(writes + reads + b"mn\r\n")
        while self.lines.readline() != b"MN\r\n":
            pass

    def stat(self, name):
        self.stream.sendall(b"stats\r\n")
        figures = {}
        while (line := self.lines.readline()) != b"END\r\n":
            _, figure, value = line.split(b" ", 2)
            figures[figure] = value.strip()
        return int(figures[name])


class Node:
    def __init__(self, namespaces):
        self.folder = tempfile.TemporaryDirectory()
        config = f"{self.folder.name}/memring.toml"
        with open(config, "w") as file:
            file.write("".join(f"[[namespace]]\nprefix = '{prefix}'\n{share}\n" for prefix, share in namespaces))
        self.port, *others = free_ports(3)
        ports = zip(("--port", "--peer-port", "--admin-port"), (self.port, *others))
        options = [word for option in ports for word in map(str, option)]
        command = [memring, "serve", "--config", config, "--memory-limit", f"{MEMORY_MB}m", "--replicas", "1", *options]
        self.process = subprocess.Popen(command, stderr=subprocess.DEVNULL)
        wait(self.port, self.process)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.process.terminate()
        self.process.wait()
        self.folder.cleanup()


def scan(client):
    """Each step writes 50 values, and reads earlier ones: reads right after a write do not keep a value."""
    for step in itertools.count():
        new, *earlier = ([b"scan:%d:%d" % (step - back, more) for more in range(50)] for back in (0, 4, 8, 12, 16))
        client.set_many(new, itertools.chain(*earlier))
        yield


def hits_beside_a_scan(share):
    """Per cent of the reads of `pages:` that hit, alone and beside a scan."""
    with Node([("pages:", share)]) as node:
        client, shares = Client(node.port), []
        keys = [b"pages:%d" % number for number in range(PAGES)]
        scanner = scan(Client(node.port))
        for round in range(ROUNDS):
            hits = 0
            for start in range(0, PAGES, 50):
                missing = [key for key in keys[start : start + 50] if not client.has(key)]
                hits += 50 - len(missing) if start + 50 <= PAGES else PAGES - start - len(missing)
                client.set_many(missing)
                for _ in range(SCANNED if round >= 2 else 0):
                    next(scanner)
            shares.append(hits * 100 / PAGES)
        written = client.stat(b"total_items") * len(VALUE) / MEMORY_MB / 2**20
        return shares[1], sum(shares[3:]) / len(shares[3:]), written


def memory_with_changing_loads():
    """The least part of the memory that is in use, in per cent, once it has been full."""
    with Node([(name.decode(), "memory_min = '25%'") for name in NAMES]) as node:
        client, least, full = Client(node.port), 100.0, MEMORY_MB * 100
        for number in range(0, 6 * full, 50):
            busy = NAMES[number // full % 3]
            client.set_many([b"%s%d" % (busy, number + more) for more in range(50)])
            if number > full and number % 500 == 0:
                least = min(least, client.stat(b"used_bytes") * 100 / client.stat(b"limit_maxbytes"))
        return least


failures = []
for name, share in (("without a share", ""), ("with memory_min = 40%", "memory_min = '40%'")):
    alone, beside, written = hits_beside_a_scan(share)
    print(f"shares: {name}: {alone:.1f} % hits alone, {beside:.1f} % beside a scan of {written:.0f} times the memory")
    lost = alone - beside
    if lost > 1 if share else lost < 20:
        failures.append(name)
least = memory_with_changing_loads()
print(f"shares: three namespaces by turns: {least:.1f} % of the memory in use at least")
if least < 95:
    failures.append("memory lies idle")
sys.exit(f"shares: failed: {', '.join(failures)}" if failures else None)
