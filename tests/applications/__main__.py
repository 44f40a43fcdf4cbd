"""Real applications while nodes restart, die, hang and lose their peers. tests/applications/run.sh starts it."""

import argparse
import os
import re
import shutil
import subprocess
import sys
import tempfile
import time
from dataclasses import dataclass, replace
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))

import balancing
import caches
import hosts
import libraries
import sites
import users
from caches import SETUPS, Setup
from events import EVENTS, Event
from harness import wait_until

# Long enough for a node to get connections again, and for each user to click several times.
AFTER_SECONDS = 8
# Requests that begin later than this after a fault must notice nothing.
AFFECTED_SECONDS_MAX = 3
WARM_UP_SECONDS_MAX = 30
BALANCER_AWAY_SECONDS = 3
PARTS = ("balancer", "libraries", "sites")
FOLDER = hosts.TOP / "target/applications"
HEADER = ["event", "cache", *sites.URLS, "last affected, s"]


@dataclass
class Run:
    outcomes: dict[str, users.Outcome]
    event_start: float

    def affected(self) -> list[float]:
        """Returns when each request began that failed or found its item gone, in seconds after the start of the event."""
        return [start - self.event_start for outcome in self.outcomes.values() for start in (*outcome.failures, *outcome.resets.values())]

    def problems(self, event: Event) -> list[str]:
        outcomes = self.outcomes.values()
        checks = {
            "a lock had two holders": any(outcome.double_holds() for outcome in outcomes),
            "no lock was held": not self.outcomes["lock"].holds,
            "a session or a counter was lost": not event.may_log_out and any(outcome.resets for outcome in outcomes),
            "a planned event failed a request": event.is_planned and any(outcome.failures for outcome in outcomes),
            "a late request was affected": any(seconds > AFFECTED_SECONDS_MAX for seconds in self.affected()),
        }
        return [problem for problem, is_found in checks.items() if is_found]


def new_folder() -> Path:
    FOLDER.mkdir(parents=True, exist_ok=True)
    return Path(tempfile.mkdtemp(dir=FOLDER))


def play(event: Event, setup: Setup, number: int) -> Run:
    folder = new_folder()

    with (
        caches.running(setup, folder) as cache,
        sites.running(setup, folder / "sites"),
        users.browsing(sites.URLS) as outcomes,
    ):
        for name, outcome in outcomes.items():
            wait_until(f"the users of {name} have clicked", outcome.is_warm, WARM_UP_SECONDS_MAX)
        run = Run(outcomes, time.monotonic())

        # Lasting connections are not spread evenly, so each run takes another node.
        first = number % len(cache.servers)
        event.play(replace(cache, servers=cache.servers[first:] + cache.servers[:first]))
        time.sleep(AFTER_SECONDS)

    if setup.is_memring and run.problems(event):
        print(f"The logs of a failed run are in {folder}")
    else:
        shutil.rmtree(folder)
    return run


def line(cells: list[str]) -> str:
    return f"| {' | '.join(cells)} |\n"


def row(event: Event, setup: Setup, runs: list[Run]) -> str:
    """Returns the worst figures of the runs."""
    cells = [event.title, setup.title]
    for name in sites.URLS:
        outcomes = [run.outcomes[name] for run in runs]
        cells.append(f"{max(outcome.losses() for outcome in outcomes)} / {max(len(outcome.failures) for outcome in outcomes)}")

    affected = [seconds for run in runs for seconds in run.affected()]
    return line([*cells, f"{max(0, *affected):.1f}" if affected else "-"])


def write(table: str) -> None:
    page = hosts.TOP / "docs/survive.md"
    version = subprocess.check_output([os.environ["MEMRING_BIN"], "--version"], text=True).splitlines()[0]

    earlier = re.escape(line(HEADER)) + r"(\|.*\n)*(\nMeasured with .*\n)?"
    page.write_text(re.sub(earlier, f"{table}\nMeasured with {version}.\n", page.read_text()))


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="tests/applications/run.sh", description=__doc__)
    parser.add_argument("--parts", nargs="+", choices=PARTS, default=list(PARTS))
    parser.add_argument("--events", nargs="+", choices=EVENTS, default=list(EVENTS))
    parser.add_argument("--setups", nargs="+", choices=SETUPS, default=list(SETUPS))
    parser.add_argument("--runs", type=int, default=3)
    parser.add_argument("--write", action="store_true", help="replace the table in docs/survive.md")

    arguments = parser.parse_args()
    if arguments.runs < 1:
        parser.error("--runs must be at least 1")
    if os.getpid() != 1:
        parser.error("it changes mounts and networks, so it runs only in the namespaces of run.sh")
    return arguments


def check_balancer() -> bool:
    for check in balancing.CHECKS:
        folder = new_folder()
        check(folder)
        shutil.rmtree(folder)
        print(f"HAProxy {check.__name__.replace('_', ' ')}: ok")
    return True


def check_libraries() -> bool:
    folder = new_folder()

    with caches.running(SETUPS["memring"], folder) as cache:

        def faults() -> None:
            for name in ("hang", "roll", "reload"):
                EVENTS[name].play(cache)

            cache.balancer.stop()
            time.sleep(BALANCER_AWAY_SECONDS)
            cache.balancer.start()

        problems = libraries.problems_during(faults, folder)

    if problems:
        print(*(f"FAILED: {problem}" for problem in problems), f"The logs are in {folder}", sep="\n")
    else:
        shutil.rmtree(folder)
        print(f"{len(libraries.LIBRARIES)} libraries through a hang, a rolling restart, and a reload and a restart of HAProxy: ok")
    return not problems


def check_sites(arguments: argparse.Namespace) -> bool:
    table = line(HEADER) + "|---" * len(HEADER) + "|\n"
    has_failed = False
    for event in (EVENTS[name] for name in arguments.events):
        for setup in (SETUPS[name] for name in event.setups if name in arguments.setups):
            runs = [play(event, setup, number) for number in range(arguments.runs)]
            table += row(event, setup, runs)

            for run in runs:
                problems = run.problems(event) if setup.is_memring else []
                has_failed |= bool(problems)
                print(row(event, setup, [run]).strip(), *(f"FAILED: {problem}" for problem in problems))

    print(f"\nLosses / failed requests, in the worst run:\n\n{table}")
    if arguments.write:
        write(table)
    return not has_failed


def main() -> int:
    arguments = parse_arguments()
    hosts.create()

    checks = {"balancer": check_balancer, "libraries": check_libraries, "sites": lambda: check_sites(arguments)}
    passed = [checks[part]() for part in arguments.parts]
    return int(not all(passed))


sys.exit(main())
