#!/usr/bin/env python3
"""Values on disk, beside memcached's extstore: the same memory, the same file, the same requests.

bench-disk.py MEMRING MEMCACHED [ROUNDS [REQUESTS]]

One client reads through at a fixed rate: a get, and a set after a miss. Four requests of five follow a zipf distribution over twenty
times the memory; the others are scans of keys that never return. The file has ten times the memory, and lies in TMPDIR. A second
client reads a few values that stay in memory. The servers take turns of five seconds, so that a noisy machine disturbs all alike. The
second half of each round is measured, and the table has the medians of the rounds.
"""

import contextlib
import itertools
import math
import multiprocessing
import os
import random
import socket
import statistics
import subprocess
import sys
import tempfile
import time

from servers import free_ports, wait

MEMORY_MB = 256
SMALLEST, LARGEST = 10_000, 1_500_000
KEYS = int(20 * MEMORY_MB * 2**20 * math.log(LARGEST / SMALLEST) / (LARGEST - SMALLEST))
SKEW = 0.9
SCAN = 1000
# Requests a second, of 300 KB on average: faster, and the disk would decide what is kept.
RATE = 1000
# Requests of one turn: with one scan.
TURN = 5 * SCAN
VALUES = memoryview(bytearray(LARGEST + 7))


def memring(memory_mb, file):
    ports = free_ports(3)
    named = itertools.chain(*zip(("--port", "--peer-port", "--admin-port"), map(str, ports)))
    return ports[0], [sys.argv[1], "serve", *named, "--replicas", "1", "-m", str(memory_mb), *(["--disk", file] if file else [])]


def without_disk(memory_mb, _file):
    return memring(memory_mb, None)


def memcached(memory_mb, file):
    (port,) = free_ports(1)
    # It does not run as root without being told.
    return port, [sys.argv[2], "-u", "root", "-l", "127.0.0.1", "-p", str(port), "-m", str(memory_mb), "-o", f"ext_path={file}"]


@contextlib.contextmanager
def running(server, memory_mb):
    with tempfile.TemporaryDirectory() as folder:
        port, command = server(memory_mb, f"{os.path.join(folder, 'values')}:{10 * memory_mb}m")
        with subprocess.Popen([*command, "-I", "2m", "-t", "2"], stderr=subprocess.DEVNULL) as process:
            try:
                wait(port, process)
                yield port
            finally:
                process.kill()


class Client:
    def __init__(self, port, ttl=0):
        self.port, self.ttl = port, ttl
        self.connect()

    def connect(self):
        self.stream = socket.create_connection(("127.0.0.1", self.port))
        self.stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.lines = self.stream.makefile("rb")

    def set(self, key, size):
        self.stream.sendmsg([b"set key-%026d 0 %d %d\r\n" % (key, self.ttl, size), VALUES[:size], b"\r\n"])
        self.lines.readline()

    def read_through(self, key, size):
        """Whether it was a hit."""
        self.stream.sendall(b"get key-%026d\r\n" % key)
        line = self.lines.readline()
        if not line.startswith(b"VALUE"):
            # memcached may have no memory for a value from disk, and more lines may follow that error.
            if line != b"END\r\n":
                self.connect()
            self.set(key, size)
            return False
        if self.lines.readinto(VALUES[: size + 7]) != size + 7 or VALUES[size : size + 7] != b"\r\nEND\r\n":
            sys.exit(f"bench-disk: {line} does not bring the {size} bytes of key {key}")
        return True

    def stats(self, *names):
        self.stream.sendall(b"stats\r\n")
        told = dict(line.decode().split(" ", 2)[1:] for line in iter(self.lines.readline, b"END\r\n"))
        return [float(told.get(name, 0)) for name in names]


def trace(requests):
    """Keys with their sizes, whose logarithms are spread evenly."""
    chance = random.Random(7)
    sizes = [int(SMALLEST * (LARGEST / SMALLEST) ** chance.random()) for _ in range(KEYS + requests)]
    popular = chance.choices(range(KEYS), [(rank + 1) ** -SKEW for rank in range(KEYS)], k=requests)
    keys = (KEYS + number if number // SCAN % 5 == 2 else key for number, key in enumerate(popular))
    return [(key, sizes[key]) for key in keys]


def replay(client, requests):
    begun, hits = time.monotonic(), 0
    for number, request in enumerate(requests):
        time.sleep(max(0, begun + number / RATE - time.monotonic()))
        hits += client.read_through(*request)
    return hits


def probe(client, pipe):
    """Reads from memory until it is told to stop; answers with the microseconds of each hit."""
    times = []
    while not pipe.poll(0.005):
        begun = time.perf_counter()
        if client.read_through(-1 - len(times) % 4, SMALLEST):
            times.append((time.perf_counter() - begun) * 1e6)
    pipe.send(times)


class Run:
    """One server in one round."""

    BYTES = "extstore_bytes_written", "disk_admitted_bytes"
    SECONDS = "rusage_user", "rusage_system"

    def __init__(self, port):
        self.client, self.prober = Client(port), Client(port)
        self.begin()

    def begin(self):
        self.before, self.seconds, self.requests, self.hits, self.times = self.client.stats(*self.BYTES), 0, 0, 0, []

    def take_turn(self, requests):
        # Processor time counts in its own turn alone: an idle memcached takes five times as much as an idle memring.
        (ours, theirs), before = multiprocessing.Pipe(), sum(self.client.stats(*self.SECONDS))
        multiprocessing.get_context("fork").Process(target=probe, args=(self.prober, theirs), daemon=True).start()
        self.hits += replay(self.client, requests)
        self.requests += len(requests)
        ours.send("stop")
        self.times += ours.recv()
        self.seconds += sum(self.client.stats(*self.SECONDS)) - before

    def figures(self):
        """Hits in %, microseconds of the processor a request, p99 from memory, megabytes written, and admitted."""
        written, admitted = (now - then for now, then in zip(self.client.stats(*self.BYTES), self.before))
        processor = self.seconds * 1e6 / (self.requests + len(self.times))
        return self.hits * 100 / self.requests, processor, statistics.quantiles(self.times, n=100)[-1], written / 1e6, admitted / 1e6


def measure(servers, requests):
    """The figures of each server in one round."""
    with contextlib.ExitStack() as stack:
        runs = [Run(stack.enter_context(running(server, MEMORY_MB))) for server in servers.values()]
        for half in (requests[: len(requests) // 2], requests[len(requests) // 2 :]):
            for run in runs:
                run.begin()
            for first, run in itertools.product(range(0, len(half), TURN), runs):
                run.take_turn(half[first : first + TURN])
        rows = [run.figures() for run in runs]
    for name, row in zip(servers, rows):
        print("bench-disk: {}: {:.1f} % hits, {:.0f} µs of the processor, p99 {:.0f} µs".format(name, *row), file=sys.stderr)
    return rows


def memory_of_a_value(ttl):
    """By how many fewer items memory holds beside those on disk, after reads of these."""
    memory_mb, count, held = 64, 300_000, []
    for server in (without_disk, memring):
        with running(server, memory_mb) as port:
            client = Client(port, ttl)
            for key in itertools.chain(range(count), random.Random(7).choices(range(count), k=count // 3)):
                client.read_through(key, 1000)
            items, on_disk = client.stats("curr_items", "extstore_objects_used")
            held.append(items - on_disk)
    return (1 - held[1] / held[0]) * memory_mb * 2**20 / on_disk


def main():
    rounds, count = [*map(int, sys.argv[3:]), *[3, 160_000][len(sys.argv) - 3 :]]
    servers, requests = {"memring": memring, "memcached": memcached, "memring without a disk": without_disk}, trace(count)
    runs = [measure(servers, requests) for _ in range(rounds)]
    ours, theirs, diskless = rows = [[statistics.median(column) for column in zip(*of_server)] for of_server in zip(*runs)]
    print("| | hit ratio, % | CPU time per request, µs | p99 of hits from memory, µs | written, MB |\n|---|---|---|---|---|")
    for name, row in zip(servers, rows):
        print("| {} | {:.1f} | {:.0f} | {:.0f} | {:.0f} |".format(name, *row))
    with open(os.path.join(os.path.dirname(__file__), "../benches/known-misses.txt"), encoding="utf-8") as file:
        lines = (line.rpartition(" = ") for line in file if line.startswith("disk: "))
        known = {name: [float(figure) for figure in figures.split(" ± ")] for name, _, figures in lines}
    missed: list[str] = []
    for what, figure, least, most in (
        ("points of hits above memcached", ours[0] - theirs[0], 1, math.inf),
        ("processor time, of memcached's", ours[1] / theirs[1], 0, 1),
        ("p99 from memory, of that without a disk", ours[2] / diskless[2], 0, 1.2),
        ("bytes written for a byte admitted", ours[3] / ours[4], 0, 1.3),
        ("bytes of memory for a value on disk", memory_of_a_value(0), 0, 90),
    ):
        print(f"{what}: {figure:.2f} (bar {least or most}) {'ok' if least <= figure <= most else 'MISSED'}")
        if f"disk: {what}" in known:
            accepted, noise = known[f"disk: {what}"]
            least, most = min(least, accepted - noise), max(most, accepted + noise)
        if not least <= figure <= most:
            missed.append(f"disk: {what} = {figure:.2f}")
    print(f"the same with a time to live: {memory_of_a_value(86_400):.2f}")
    if missed:
        sys.exit("\n  ".join(["bench-disk: missed, and not accepted in benches/known-misses.txt:", *missed]))


if __name__ == "__main__":
    main()
