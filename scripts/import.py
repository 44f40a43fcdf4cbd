#!/usr/bin/env python3
"""What the clients of a memcached notice while `memring import` copies it, and whether all items arrive.

import.py MEMRING MEMCACHED [ITEMS]

Clients ask memcached at a fixed rate, first alone and then beside the import, which is killed half way and run again. The figures are
latencies from when a request was due. They need a quiet machine, so they are only printed. Fails if an item or its time to live is lost,
or if the import is faster than its default rate, which is what spares the clients.
"""

import itertools
import json
import os
import socket
import subprocess
import sys
import tempfile
import time

from servers import free_ports, wait

memring, memcached = map(os.path.abspath, sys.argv[1:3])
items = int(sys.argv[3]) if len(sys.argv) > 3 else 500_000
CALM_SECONDS = 20
RATE = 5000
KEYS_COMPARED, SECONDS_APART_MAX = 1000, 2


def figures(port, names):
    with socket.create_connection(("127.0.0.1", port)) as stream:
        stream.sendall(b"stats\r\nquit\r\n")
        text = stream.makefile().read()
    found = dict(line.split(" ", 2)[1:] for line in text.splitlines() if line.startswith("STAT "))
    return [int(found[name]) for name in names]


def load(port, more):
    command = [memring, "bench", "--server", f"127.0.0.1:{port}", "--keys", str(items), "--ttl", "1h", "--json", *more]
    return subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True)


def p99_us(bench):
    out, _ = bench.communicate()
    if bench.returncode not in (0, 130):
        sys.exit("import: the load failed")
    return json.loads(out.splitlines()[-1])["latency_us"]["from_due"]["get"]["p99"]


def keys_of(port, count):
    """Some of its keys."""
    with socket.create_connection(("127.0.0.1", port)) as stream:
        stream.sendall(b"lru_crawler mgdump hash\r\n")
        listed = (line.split() for line in stream.makefile("rb"))
        # `OK`, then a line `mg KEY` for each.
        return [words[1] for words in itertools.islice(listed, 1, count + 1)]


def times_to_live(port, keys):
    with socket.create_connection(("127.0.0.1", port)) as stream:
        stream.sendall(b"".join(b"mg %s t\r\n" % key for key in keys))
        lines = stream.makefile("rb")
        # `HD t3599`; a miss has no number.
        return [int((lines.readline().split() + [b"t0", b"t0"])[1][1:]) for _ in keys]


clients = ["--ratio", "1:0", "--rate", "5k", "--distribution", "uniform", "--duration"]
with tempfile.TemporaryDirectory() as folder:
    ports = free_ports(4)
    source = [memcached, "-l", "127.0.0.1", "-p", str(ports[0]), "-U", "0", "-m", "1024", "-u", "root"]
    target = [memring, "serve", "--name", "n1", "--replicas", "1", "-m", "1g"]
    target += ["--port", str(ports[1]), "--peer-port", str(ports[2]), "--admin-port", str(ports[3])]
    started = [subprocess.Popen(command, stderr=subprocess.DEVNULL) for command in (source, target)]
    copy = [memring, "import", "--from", f"127.0.0.1:{ports[0]}", "--server", f"127.0.0.1:{ports[1]}", "--json"]
    try:
        for process, port in zip(started, ports):
            wait(port, process)
        load(ports[0], ["--fill", "--operations", "1"]).communicate()
        calm = p99_us(load(ports[0], [*clients, f"{CALM_SECONDS}s"]))

        beside, began = load(ports[0], [*clients, "1h"]), time.monotonic()
        first = subprocess.Popen(copy, cwd=folder)
        started += [beside, first]
        while figures(ports[1], ["curr_items"])[0] < items // 2:
            if first.poll() is not None:
                sys.exit("import: it ended early")
            time.sleep(0.1)
        first.kill()
        first.wait()
        second = subprocess.run(copy, cwd=folder, capture_output=True, text=True)
        took = time.monotonic() - began
        beside.send_signal(2)
        busy = p99_us(beside)
        if second.returncode:
            sys.exit(f"import: {second.stderr}")
        [there], [copied] = (figures(port, ["curr_items"]) for port in ports[:2])
        keys = keys_of(ports[0], KEYS_COMPARED)
        apart = max(abs(one - other) for one, other in zip(*(times_to_live(port, keys) for port in ports[:2])))
        print(f"import: the times to live of {KEYS_COMPARED} items differ by {apart} s at most")
        print(f"import: {copied} of {there} items in {took:.0f} s, killed once: {second.stdout.strip()}")
        print(f"import: p99 of memcached's clients: {calm:.0f} µs calm, {busy:.0f} µs beside the import")
    finally:
        for process in started:
            process.kill()
            process.wait()
if copied < there:
    sys.exit("import: items are lost")
if apart > SECONDS_APART_MAX:
    sys.exit("import: times to live are not kept")
if copied / took > 1.05 * RATE:
    sys.exit("import: it is faster than its rate")
