"""The faults. Each function causes one, keeps it for some seconds, and repairs it."""

import os
import signal
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial

from testbed import PIPE_BYTES_MAX, Testbed

# As under a CPU limit of a tenth of a core, with Linux's default period.
THROTTLED_RUN_SECONDS = 0.01
THROTTLED_STOP_SECONDS = 0.09


@dataclass(frozen=True)
class Fault:
    title: str
    run: Callable[[Testbed, float], None]
    memring_options: Sequence[str] = ()
    # memcached's servers have no links between them.
    applies_to_memcached: bool = True


def calm(_testbed: Testbed, seconds: float) -> None:
    time.sleep(seconds)


def crash(testbed: Testbed, seconds: float, count: int = 1) -> None:
    lost = testbed.nodes[-count:]
    for node in lost:
        node.kill()

    time.sleep(seconds)
    for node in lost:
        node.start()


def hang(testbed: Testbed, seconds: float) -> None:
    process = testbed.nodes[-1].popen
    process.send_signal(signal.SIGSTOP)
    time.sleep(seconds)
    process.send_signal(signal.SIGCONT)


def throttle(testbed: Testbed, seconds: float) -> None:
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        hang(testbed, THROTTLED_STOP_SECONDS)
        time.sleep(THROTTLED_RUN_SECONDS)


def drop_packets(testbed: Testbed, seconds: float, peers: int, percent: int = 100) -> None:
    """Drops packets between the last node and some peers. The receiver does it, so that the sender gets no error."""
    last, others = testbed.hosts[-1], testbed.hosts[:peers]
    for host in testbed.hosts:
        host.run("nft add table ip fault", "nft add chain ip fault input { type filter hook input priority 0 ; }")

    for other in others:
        for receiver, sender in ((last, other), (other, last)):
            receiver.run(f"nft add rule ip fault input ip saddr {sender.address} numgen random mod 100 <= {percent - 1} drop")

    time.sleep(seconds)
    for host in testbed.hosts:
        host.run("nft delete table ip fault")


def block_logs(testbed: Testbed, seconds: float) -> None:
    """The crash gives the other nodes something to log."""
    testbed.drain_logs()
    for log in testbed.logs:
        os.write(log, bytes(PIPE_BYTES_MAX))

    crash(testbed, seconds)
    testbed.drain_logs()


FAULTS = {
    "none": Fault("None", calm),
    "crash": Fault("A node crashes", crash),
    "hang": Fault("A node hangs", hang),
    "throttle": Fault("A node runs for 10 ms of every 100", throttle),
    "cut-link": Fault("One link is cut", partial(drop_packets, peers=1), applies_to_memcached=False),
    "lossy-link": Fault("One link loses 20 % of its packets", partial(drop_packets, peers=1, percent=20), applies_to_memcached=False),
    "cut-off": Fault("A node is cut off from its peers", partial(drop_packets, peers=2), applies_to_memcached=False),
    "blocked-log": Fault("All logs are blocked, and a node crashes", block_logs),
    "two-lost": Fault("Two nodes crash", partial(crash, count=2)),
    "two-lost-at-one": Fault(
        "Two nodes crash, with `--read one --write one`", partial(crash, count=2), ("--read", "one", "--write", "one")
    ),
}
