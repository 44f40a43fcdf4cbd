"""Measures how many requests fail or are slow during each kind of fault, and for how long, beside memcached.

    python3 -B tests/outages MEMRING MEMCACHED [FAULT]… [--write docs/survive.md]

Needs root, iproute2 and nftables. docs/survive.md explains the figures.
"""

import argparse
import contextlib
import os
import platform
import subprocess
import sys
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))

from faults import FAULTS, Fault
from harness import Failure, die_with_parent
from load import REQUESTS_PER_SECOND
from measurement import FIGURES, measure
from testbed import Server

BEGIN, END = "<!-- outages: begin -->\n", "<!-- outages: end -->"


def measure_table(faults: list[Fault], memring: str, memcached: str, parallel: int) -> str:
    head = ["fault", *(f"{server}: {figure}" for server in ("memring", "memcached") for figure in FIGURES)]
    rows = [head, ["---"] * len(head)]

    with ProcessPoolExecutor(parallel, initializer=die_with_parent) as pool, contextlib.ExitStack() as cleanup:
        # After an error, the measurements that still wait are of no use.
        cleanup.callback(pool.shutdown, cancel_futures=True)

        started = []
        for fault in faults:
            servers = [Server(memring, is_memring=True, options=fault.memring_options)]
            if fault.applies_to_memcached:
                servers.append(Server(memcached, is_memring=False))
            started.append([pool.submit(measure, fault, server) for server in servers])

        for fault, runs in zip(faults, started, strict=True):
            row = [fault.title, *(figure for run in runs for figure in run.result())]
            rows.append(row + ["-"] * (len(head) - len(row)))

    table = "".join(f"| {' | '.join(row)} |\n" for row in rows)
    version = subprocess.check_output([memring, "--version"], text=True).splitlines()[0]
    return f"{table}\nMeasured with {version} on {os.cpu_count()} cores, {platform.machine()}, with {parallel} clusters at a time.\n"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("memring", type=Path)
    parser.add_argument("memcached", type=Path)
    parser.add_argument("faults", nargs="*", help=f"of {', '.join(FAULTS)}; all by default")
    parser.add_argument("--parallel", type=int, default=3, help="how many clusters run at a time")
    parser.add_argument("--write", type=Path, metavar="PAGE", help="replace the table between the markers of this page")
    options = parser.parse_args()

    if unknown := set(options.faults) - set(FAULTS):
        parser.error(f"unknown faults: {', '.join(sorted(unknown))}")
    if options.write and END not in options.write.read_text().partition(BEGIN)[2]:
        parser.error(f"{options.write} needs the lines {BEGIN.strip()} and {END}")

    print(f"Failed or slow requests in each second, of {REQUESTS_PER_SECOND}:", file=sys.stderr)
    faults = [FAULTS[name] for name in options.faults or FAULTS]
    table = measure_table(faults, str(options.memring.resolve()), str(options.memcached.resolve()), options.parallel)
    print(table, end="")

    if options.write:
        before, _, rest = options.write.read_text().partition(BEGIN)
        options.write.write_text(before + BEGIN + table + rest[rest.index(END) :])


if __name__ == "__main__":
    try:
        main()
    except Failure as failure:
        sys.exit(f"outages: {failure}")
