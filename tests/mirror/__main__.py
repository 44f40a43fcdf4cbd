"""Tests and measures `memring mirror` between clusters in two network namespaces. Needs root and iproute2.

    python3 -B tests/mirror MEMRING [PART]…
"""

import argparse
import contextlib
import shutil
import signal
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))

import bench
import move
from faults import Faults
from harness import Failure
from network import Network
from programs import Setup

PARTS: dict[str, Callable[[Setup], None]] = {
    "beside-source": lambda setup: Faults(setup, setup.network.a).run(),
    "beside-target": lambda setup: Faults(setup, setup.network.b).run(),
    "move": move.run,
    "move-loki": move.run_loki,
    "lag-deletes": lambda setup: bench.lag(setup, "deletes"),
    "lag-values": lambda setup: bench.lag(setup, "values"),
    "cost": bench.cost,
}


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path)
    parser.add_argument("parts", nargs="*", default=list(PARTS), help=f"of {', '.join(PARTS)}; all by default")
    options = parser.parse_args()
    if unknown := set(options.parts) - set(PARTS):
        parser.error(f"unknown parts: {', '.join(sorted(unknown))}")

    network = Network()
    # The nodes must be stopped after a timeout too.
    signal.signal(signal.SIGTERM, signal.default_int_handler)

    failed = 0
    for part in options.parts:
        print(f"{part}:")
        logs = Path(tempfile.mkdtemp(prefix="memring-mirror-"))
        try:
            with contextlib.ExitStack() as cleanup:
                PARTS[part](Setup(str(options.binary.resolve()), network, logs, cleanup))
            shutil.rmtree(logs)
        except Failure as failure:
            print(f"FAIL {failure}; the logs are in {logs}")
            failed += 1

    print(f"{len(options.parts) - failed} passed, {failed} failed")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
