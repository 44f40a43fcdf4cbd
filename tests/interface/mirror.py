"""`memring mirror` between two single nodes: the lines that a move waits for, its exit code and its metrics."""

from contextlib import AbstractContextManager
from pathlib import Path

from e2e.cluster import HOST, Node, free_base_port

from . import metrics, program
from .facts import Facts
from .observer import Observer

CAUGHT_UP = "caught up: clients can move"
STOPPED = "stopped: the target has all changes"


def observe(facts: Facts) -> None:
    with single_node("source") as source, single_node("target") as target:
        for node in (source, target):
            program.wait_until("the node is ready", lambda node=node: node.admin("/startupz")[0] == 200)

        Observer(facts, "source of a mirror", [source]).output("set greeting hello")
        move(facts, source, target)
        Observer(facts, "target of a mirror", [target]).output("get greeting")


def single_node(name: str) -> AbstractContextManager[Node]:
    port = free_base_port(1)
    return program.single_node(port, f"serve --port {port} --peer-port 0 --admin-port {port + 2} --name {name} --threads 1")


def move(facts: Facts, source: Node, target: Node) -> None:
    port = free_base_port(1)
    log = Path("mirror.log")
    arguments = f"mirror --from {source.address} --to {target.address} --mode values --metrics-listen {HOST}:{port + 2}"

    mirror = Node("mirror", port, [program.MEMRING, *arguments.split()], log)
    mirror.start()
    try:
        program.wait_until(CAUGHT_UP, lambda: CAUGHT_UP in log.read_text())
        facts.add("mirror: metrics", metrics.describe(mirror))

        mirror.process.terminate()
        exit_code = mirror.process.wait(program.WAIT_SECONDS_MAX)
        facts.add("mirror: SIGTERM", {"exit code": exit_code, f"prints {STOPPED}": STOPPED in log.read_text()})
    finally:
        if mirror.is_running():
            mirror.kill()
