"""A local cluster under callgrind, and the instructions of its worker threads."""

import contextlib
import re
import subprocess
import tempfile
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

from .cluster import measured_cluster
from .node import Node
from .wait import Failure

# valgrind does not know io_uring, and makes a node many times slower.
OPTIONS = ["--io", "epoll", "--request-timeout", "20s"]

# Sends some requests.
Round = Callable[[], None]
# Runs the rounds, and returns what each has cost.
Meter = Callable[[Sequence[Round]], list[int]]


@contextlib.contextmanager
def counted_cluster(program: list[str], size: int, options: list[str]) -> Iterator[tuple[list[Node], Meter]]:
    """`program` is the binary, after any more options of callgrind."""
    with tempfile.TemporaryDirectory() as folder:
        valgrind = ["valgrind", "--tool=callgrind", "--separate-threads=yes", f"--callgrind-out-file={folder}/counts.%p"]
        with measured_cluster([*valgrind, *program], size, [*OPTIONS, *options]) as nodes:
            yield nodes, lambda rounds: count_instructions(nodes, Path(folder), rounds)


def send_to_callgrind(nodes: list[Node], command: str) -> None:
    calls = [subprocess.Popen(["vgdb", f"--pid={node.pid}", command], stderr=subprocess.DEVNULL) for node in nodes]
    if any(call.wait(60) for call in calls):
        raise Failure("vgdb cannot reach a node")


def count_instructions(nodes: list[Node], folder: Path, rounds: Sequence[Round]) -> list[int]:
    # It then stays on, because switching it off can stop a node for so long that writes fail.
    send_to_callgrind(nodes, "instrumentation on")
    send_to_callgrind(nodes, "zero")
    return [count_round(nodes, folder, send) for send in rounds]


def count_round(nodes: list[Node], folder: Path, send: Round) -> int:
    send()

    # A worker is recognised by its clients, and a round may have left a node out.
    for node in nodes:
        node.client.ask(b"")
    send_to_callgrind(nodes, "dump")

    totals = []
    for path in folder.glob("counts.*"):
        profile = path.read_text(errors="replace")
        path.unlink()
        if "memring_server::connection::Client" in profile:
            totals += [int(total) for total in re.findall(r"^totals: (\d+)", profile, re.MULTILINE)]
    if len(totals) != len(nodes):
        raise Failure(f"{len(totals)} threads have served clients, not {len(nodes)}")
    return sum(totals)
