"""One fault under load, and its figures."""

import collections
import sys
import time
from pathlib import Path

from faults import Fault, calm
from harness import Failure
from load import REQUESTS_PER_SECOND, Load, Outcome
from testbed import Server, running

FAULT_SECONDS = 20
RECOVERY_SECONDS = 10
# A second counts as affected if more than this share of its requests fail or are slow.
AFFECTED_SHARE = 0.01

FIGURES = ("failed or slow, %", "for, s", "misses, %")


def measure(fault: Fault, server: Server) -> list[str]:
    with running(server) as testbed:
        load = Load(testbed)
        load.fill()

        with load.running() as outcomes:
            fault.run(testbed, FAULT_SECONDS)
            time.sleep(RECOVERY_SECONDS)

        for node in testbed.nodes:
            node.wait_until_listening()

    figures = summarize(f"{fault.title}, {Path(server.program).name}", outcomes)
    if fault.run is calm and sum(outcome.is_failed_or_slow for outcome in outcomes) > AFFECTED_SHARE * len(outcomes):
        raise Failure("requests fail or are slow without a fault: use an idle machine, or a lower --parallel")
    return figures


def summarize(title: str, outcomes: list[Outcome]) -> list[str]:
    """Prints the failed or slow requests of each second, and returns the `FIGURES`."""
    bad = collections.Counter(outcome.second for outcome in outcomes if outcome.is_failed_or_slow)
    timeline = " ".join(str(bad[second]) for second in range(FAULT_SECONDS + RECOVERY_SECONDS))
    print(f"{title}: {timeline}", file=sys.stderr)

    seconds = sum(count > AFFECTED_SHARE * REQUESTS_PER_SECOND for count in bad.values())
    misses = sum(outcome.is_miss for outcome in outcomes)
    return [f"{100 * bad.total() / len(outcomes):.1f}", str(seconds), f"{100 * misses / len(outcomes):.1f}"]
