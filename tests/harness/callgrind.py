"""A local cluster under callgrind, and the instructions and allocations of its threads."""

import contextlib
import re
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

from .cluster import measured_cluster
from .node import Node
from .wait import Failure

# valgrind does not know io_uring, and makes a node many times slower.
OPTIONS = ["--io", "epoll", "--request-timeout", "20s"]

INSTRUCTIONS = re.compile(r"^totals: (\d+)", re.MULTILINE)
# The calls of jemalloc's entry points. A reallocation counts as an allocation.
ALLOCATIONS = re.compile(r"^cfn=_rjem_(?:malloc|calloc|realloc|mallocx|rallocx)(?:'\d+)?\ncalls=(\d+)", re.MULTILINE)

# Sends some requests.
Round = Callable[[], None]


@dataclass
class Counts:
    instructions: float
    allocations: float

    def divided_by(self, divisor: float) -> Counts:
        return Counts(self.instructions / divisor, self.allocations / divisor)


class Callgrind:
    """Counts in nodes that run under callgrind, and write their profiles into `folder`."""

    def __init__(self, nodes: list[Node], folder: Path) -> None:
        self._nodes = nodes
        self._folder = folder
        self._is_instrumented = False

    def count_beyond_idle(self, send: Round, idle: Counts) -> Counts:
        """Counts one round, without what the workers' timers cost meanwhile. `idle` is their cost in one second."""
        self._reset()
        start = time.monotonic()
        send()
        counts = self._count_workers()
        seconds = time.monotonic() - start

        return Counts(counts.instructions - idle.instructions * seconds, counts.allocations - idle.allocations * seconds)

    def count_idle(self, seconds: float, *, all_threads: bool) -> Counts:
        """Waits, and returns what one second has cost the workers, or all threads."""
        self._reset()
        start = time.monotonic()
        time.sleep(seconds)

        counts = add_up(self._dump()) if all_threads else self._count_workers()

        # The nodes also run while they are asked for their profiles, which takes longer on a busy machine.
        return counts.divided_by(time.monotonic() - start)

    def _reset(self) -> None:
        # It then stays on, because switching it off can stop a node for so long that writes fail.
        if not self._is_instrumented:
            self._command("instrumentation on")
            self._is_instrumented = True

        self._command("zero")

    def _count_workers(self) -> Counts:
        # A worker is recognised by its clients, and a round may have left a node out.
        for node in self._nodes:
            node.client.ask(b"")

        workers = [profile for profile in self._dump() if "memring_server::connection::Client" in profile]
        if len(workers) != len(self._nodes):
            raise Failure(f"{len(workers)} threads have served clients, not {len(self._nodes)}")

        counts = add_up(workers)
        if counts.allocations == 0:
            raise Failure("no allocation was seen: the allocator's functions have other names")
        return counts

    def _dump(self) -> list[str]:
        """Returns the profile of each thread since the last dump or reset."""
        self._command("dump")

        profiles = []
        for path in self._folder.glob("counts.*"):
            profiles.append(path.read_text(errors="replace"))
            path.unlink()
        return profiles

    def _command(self, command: str) -> None:
        calls = [subprocess.Popen(["vgdb", f"--pid={node.pid}", command], stderr=subprocess.DEVNULL) for node in self._nodes]
        if any(call.wait(60) for call in calls):
            raise Failure("vgdb cannot reach a node")


@contextlib.contextmanager
def counted_cluster(program: list[str], size: int, options: list[str]) -> Iterator[tuple[list[Node], Callgrind]]:
    """`program` is the binary, after any more options of callgrind."""
    with tempfile.TemporaryDirectory() as folder:
        valgrind = ["valgrind", "--tool=callgrind", "--separate-threads=yes", "--compress-strings=no"]
        # valgrind runs one thread at a time. By default a busy one starves the others, and the node seems to have failed.
        valgrind += ["--fair-sched=yes", f"--callgrind-out-file={folder}/counts.%p"]

        with measured_cluster([*valgrind, *program], size, [*OPTIONS, *options]) as nodes:
            yield nodes, Callgrind(nodes, Path(folder))


def add_up(profiles: list[str]) -> Counts:
    def total(pattern: re.Pattern[str]) -> int:
        return sum(int(count) for profile in profiles for count in pattern.findall(profile))

    return Counts(total(INSTRUCTIONS), total(ALLOCATIONS))
