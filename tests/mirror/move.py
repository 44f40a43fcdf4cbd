"""Moves a cluster under load by the steps of docs/mirror.md, with the command and the messages taken from that page."""

import re
import signal
from pathlib import Path

from harness import Process
from load import Values, running
from programs import WAIT_SECONDS_MAX, Cluster, Setup, check

PAGE = Path(__file__).parents[2] / "docs/mirror.md"
ITEMS = 50_000
COPIED_MIN = 0.99


def run(setup: Setup) -> None:
    steps = PAGE.read_text().split("## Move to a new cluster")[1].split("\n## ")[0]
    command = re.findall(r"^ *memring (mirror .*)", steps, re.MULTILINE)[0]
    caught_up, stopped = re.findall(r"prints `(.*?)`", steps)

    old = Cluster(setup, setup.network.a, "")
    values = Values(old, ITEMS)
    with running(values.step):
        new = Cluster(setup, setup.network.b, "")
        command = command.replace("old-cache", old.address).replace("new-cache", new.address)
        mirror = Process("mirror", [setup.binary], command.split(), old.host, setup.logs, WAIT_SECONDS_MAX)
        setup.cleanup.enter_context(mirror)
        mirror.wait_until_logged(caught_up)

    check(mirror.stop(signal.SIGINT) == 0 and mirror.has_logged(stopped), stopped)

    outdated, copied = values.compare(new)
    changed = len(values.acknowledged)
    check(outdated == 0 and copied >= COPIED_MIN, f"{copied:.2%} of the items moved, {outdated} of {changed} changed keys outdated")
