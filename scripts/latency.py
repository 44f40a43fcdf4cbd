#!/usr/bin/env python3
"""Measures p50 and p99 at a fixed rate, with servers in three zones that are 0.5 ms apart, and a client in the first zone.

    scripts/latency.py MEMRING MEMCACHED

It runs in a network namespace of its own. Not every kernel has netem, so a TUN device delays the packets: a server in another
zone is reached by an address behind it, and each packet comes back with source and destination swapped.
"""

import argparse
import collections
import contextlib
import fcntl
import json
import os
import select
import statistics
import struct
import subprocess
import sys
import threading
import time
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "tests"))

from harness import Node, Ports, measured_cluster

DELAY_SECONDS = 0.0005
LOCAL_ADDRESS, DELAYED_ADDRESS = "192.0.2.1", "192.0.2.2"
ZONES = ["a", "b", "c"]
# They divide evenly among the zones.
CONNECTIONS = 18
LOADS = {"GET": "1:0", "SET": "0:1"}
# From linux/if_tun.h.
TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x400454CA, 0x0001, 0x1000


def open_device() -> int:
    device = os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", b"delay", IFF_TUN | IFF_NO_PI))
    for command in ("link set lo up", f"address add {LOCAL_ADDRESS}/24 dev delay", "link set delay mtu 65000 up"):
        subprocess.run(["ip", *command.split()], check=True)
    return device


def reflect(device: int) -> None:
    """Returns each IPv4 packet to its sender after the delay. Swapping the addresses changes no checksum."""
    queue: collections.deque[tuple[float, bytes]] = collections.deque()
    while True:
        timeout = max(0, queue[0][0] - time.monotonic()) if queue else None
        if select.select([device], [], [], timeout)[0]:
            packet = os.read(device, 1 << 16)
            if packet[0] >> 4 == 4:
                swapped = packet[:12] + packet[16:20] + packet[12:16] + packet[20:]
                queue.append((time.monotonic() + DELAY_SECONDS, swapped))
        while queue and queue[0][0] <= time.monotonic():
            os.write(device, queue.popleft()[1])


def bench(binary: str, addresses: list[str], options: str) -> dict[str, float]:
    """Returns the percentiles in microseconds, from the time when a request was due."""
    servers = ",".join(addresses)
    command = [binary, "bench", "--server", servers, "--connections", str(CONNECTIONS)]
    command += f"--json --keys 20k --value-size 1000 {options}".split()
    result = json.loads(subprocess.run(command, stdout=subprocess.PIPE, check=True).stdout)
    if result["errors_total"] or result["misses"]:
        sys.exit(f"latency: {result['errors_total']} errors and {result['misses']} misses: {result['first_error']}")
    percentiles: dict[str, float] = result["latency_us"]["from_due"]["all"]
    return percentiles


def start_memcached(stack: contextlib.ExitStack, memcached: str, zone: str) -> Node:
    ports = Ports()
    arguments = f"-l 0.0.0.0 -p {ports.client} -t 1 -u root".split()

    server = stack.enter_context(Node(f"memcached-{zone}", [memcached], arguments, ports))
    server.wait_until_listening()
    return server


def start_memring(stack: contextlib.ExitStack, memring: str, level: str) -> list[Node]:
    options = f"-l 0.0.0.0 --advertise {DELAYED_ADDRESS} --read {level} --write {level}".split()
    return stack.enter_context(measured_cluster([memring], len(ZONES), options, ZONES))


def addresses_from_first_zone(servers: list[Node]) -> list[str]:
    local, *remote = servers
    return [local.address, *(f"{DELAYED_ADDRESS}:{server.ports.client}" for server in remote)]


def start_servers(stack: contextlib.ExitStack, memring: str, memcached: str) -> dict[str, list[str]]:
    """Returns the addresses over which the client spreads its requests in each setup."""
    memcacheds = addresses_from_first_zone([start_memcached(stack, memcached, zone) for zone in ZONES])
    at_one = addresses_from_first_zone(start_memring(stack, memring, "one"))
    at_quorum = addresses_from_first_zone(start_memring(stack, memring, "quorum"))

    return {
        "memcached in the client's zone": memcacheds[:1],
        "three memcached servers, one in each zone": memcacheds,
        "memring at `one`, through the node in the client's zone": at_one[:1],
        "memring at `quorum`, through that node": at_quorum[:1],
        "memring at `quorum`, through all nodes": at_quorum,
    }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("memring")
    parser.add_argument("memcached")
    parser.add_argument("--rate", type=int, default=2000, help="requests a second")
    parser.add_argument("--rounds", type=int, default=7)
    parser.add_argument("--in-namespace", action="store_true", help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    if not arguments.in_namespace:
        privileges = ["--map-current-user", "--keep-caps"] if os.getuid() else []
        os.execvp("unshare", ["unshare", *privileges, "--net", sys.executable, *sys.argv, "--in-namespace"])
    threading.Thread(target=reflect, args=(open_device(),), daemon=True).start()
    results = collections.defaultdict(list)
    with contextlib.ExitStack() as stack:
        setups = start_servers(stack, arguments.memring, arguments.memcached)
        for addresses in setups.values():
            bench(arguments.memring, addresses, "--fill --rate 100 --warm-up 100ms --duration 1s")
        for _ in range(arguments.rounds):
            for load, ratio in LOADS.items():
                for name, addresses in setups.items():
                    options = f"--ratio {ratio} --rate {arguments.rate} --warm-up 200ms --duration 1s"
                    results[name, load].append(bench(arguments.memring, addresses, options))
    columns = [(load, percentile) for load in LOADS for percentile in ("p50", "p99")]
    print("| ms | " + " | ".join(map(" ".join, columns)) + " |\n|---|---|---|---|---|")
    for name in setups:
        medians = [statistics.median(run[percentile] for run in results[name, load]) for load, percentile in columns]
        print(f"| {name} | " + " | ".join(f"{median / 1000:.2f}" for median in medians) + " |")


if __name__ == "__main__":
    main()
