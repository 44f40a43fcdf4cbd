"""`memring mirror` between two single nodes: the lines that a move waits for, its exit code and its metrics."""

from contextlib import AbstractContextManager

from harness import Node, Ports

from . import metrics, program
from .facts import Facts
from .observer import Observer
from .program import HOST, MEMRING, WAIT_SECONDS_MAX

CAUGHT_UP = "caught up: clients can move"
STOPPED = "stopped: the target has all changes"


def observe(facts: Facts) -> None:
    with single_node("source") as source, single_node("target") as target:
        for node in (source, target):
            node.wait_until_started()

        Observer(facts, "source of a mirror", [source]).output("set greeting hello")
        move(facts, source, target)
        Observer(facts, "target of a mirror", [target]).output("get greeting")


def single_node(name: str) -> AbstractContextManager[Node]:
    ports = Ports()
    return program.single_node(ports, f"serve {ports.options} --name {name} --threads 1")


def move(facts: Facts, source: Node, target: Node) -> None:
    ports = Ports()
    arguments = f"mirror --from {source.address} --to {target.address} --mode values --metrics-listen {HOST}:{ports.admin}"

    with Node("mirror", [MEMRING], arguments.split(), ports, wait_seconds=WAIT_SECONDS_MAX) as mirror:
        mirror.wait_until_logged(CAUGHT_UP)
        facts.add("mirror: metrics", metrics.describe(mirror))

        exit_code = mirror.stop()
        facts.add("mirror: SIGTERM", {"exit code": exit_code, f"prints {STOPPED}": mirror.has_logged(STOPPED)})
