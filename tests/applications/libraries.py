"""Runs each client library with the settings of docs/clients.md, through faults.

A program of clients/ has the text SETTINGS where it makes its client. It stores one item, and then reads it for each line of its input,
and prints `hit`, `miss` or `error`.
"""

import os
import re
import select
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

from harness.process import die_with_parent
from hosts import ADDRESSES, TOP
from manual.pages import blocks

PROGRAMS = Path(__file__).parent / "clients"
TOOLS = TOP / ".tools"
PAUSE_SECONDS = 0.1
START_SECONDS_MAX = 60
# The timeout of three seconds, and a retry.
REQUEST_SECONDS_MAX = 7
# A fault takes HAProxy two seconds to notice, and libmemcached then avoids the address for two more.
FAILING_SECONDS_MAX = 7


@dataclass(frozen=True)
class Library:
    program: str
    command: tuple[str, ...]
    # The folder that has its dependencies.
    folder: Path = TOP


PYTHON = (sys.executable,)
LIBRARIES = {
    "gomemcache": Library("gomemcache.go.in", ("go", "run"), TOP / "tests/e2e/go"),
    "pymemcache": Library("python.py.in", PYTHON),
    "spymemcached": Library("Spy.java.in", ("java", "-cp", f"{TOOLS}/spymemcached/lib/*")),
    "PHP": Library("memcached.php.in", ("php",)),
    "pylibmc": Library("python.py.in", PYTHON),
    "dalli": Library("dalli.rb.in", ("ruby",)),
    "memcache-client": Library("memcache-client.js.in", ("env", f"NODE_PATH={TOOLS}/npm/node_modules", "node")),
    "OpenStack": Library("oslo.py.in", PYTHON),
    "dogpile.cache": Library("python.py.in", PYTHON),
}


def settings_of_manual() -> dict[str, str]:
    page = (TOP / "docs/clients.md").read_text()
    table = page.split("## Libraries\n")[1].split("\n## ")[0]

    settings = {}
    for title, code in re.findall(r"^\| ([^|]+) \| `([^`]+)` \|", table, re.MULTILINE):
        names = [name for name in LIBRARIES if name in re.findall(r"[\w-]+", title)]
        assert len(names) == 1, f"no program runs the settings of {title}"
        settings[names[0]] = code

    for name, language in (("OpenStack", "ini"), ("dogpile.cache", "python")):
        settings[name] = blocks(page.split(f"### {name}\n")[1], language)[0].strip()
    return settings


class Application:
    """One process with one client."""

    def __init__(self, name: str, source: Path, stack: ExitStack) -> None:
        self.name = name
        library = LIBRARIES[name]
        log = stack.enter_context(source.with_suffix(".log").open("ab"))
        self.popen = subprocess.Popen(
            [*library.command, source],
            cwd=library.folder,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=log,
            bufsize=0,
            preexec_fn=die_with_parent,  # noqa: PLW1509 - It takes no lock that another thread could hold.
        )
        stack.callback(self.popen.kill)
        stack.callback(self.popen.stdin.close)

        outcome = self.read(START_SECONDS_MAX)
        assert outcome == "hit", f"the first request of {name}: {outcome}; see {log.name}"

    def read(self, seconds_max: float) -> str:
        os.write(self.popen.stdin.fileno(), b"\n")
        if not select.select([self.popen.stdout], [], [], seconds_max)[0]:
            return "a request never ended"
        return self.popen.stdout.readline().decode().strip() or "the application has crashed"

    def work(self, done: threading.Event) -> str | None:
        """Returns the first problem, or None."""
        last_hit = time.monotonic()
        outcome = "hit"

        while not done.wait(PAUSE_SECONDS) or outcome != "hit":
            outcome = self.read(REQUEST_SECONDS_MAX)
            if outcome == "hit":
                last_hit = time.monotonic()
            elif outcome not in ("miss", "error"):
                return f"{self.name}: {outcome}"
            elif time.monotonic() - last_hit > FAILING_SECONDS_MAX:
                return f"{self.name}: no hit for {FAILING_SECONDS_MAX} s"
        return None


def problems_during(fault: Callable[[], None], folder: Path) -> list[str]:
    with ExitStack() as stack:
        applications = []
        for name, settings in settings_of_manual().items():
            template = PROGRAMS / LIBRARIES[name].program
            source = folder / name / template.stem
            source.parent.mkdir()
            source.write_text(template.read_text().replace("SETTINGS", settings))

            # HAProxy takes the nodes in turn, so each gets one of these.
            applications += [Application(name, source, stack) for _ in ADDRESSES]

        done = threading.Event()
        with ThreadPoolExecutor(len(applications)) as pool:
            results = [pool.submit(application.work, done) for application in applications]
            try:
                fault()
            finally:
                done.set()

    return sorted({problem for result in results if (problem := result.result())})
