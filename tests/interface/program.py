"""Runs commands and nodes of the binary under test. Judges nothing."""

import contextlib
import shlex
import subprocess

import harness
from harness import LOOPBACK, Cluster, Node, die_with_parent

MEMRING = "./memring"
HOST = LOOPBACK.address

# Everything takes a few seconds at most on an idle machine.
WAIT_SECONDS_MAX = 45

# These are explicit, so that neither the machine nor a changed default shows in the facts of a cluster.
CLUSTER_OPTIONS = (
    "--threads 1 --io epoll --replicas 3 --read quorum --write quorum --unmet miss -I 10k -c 500 --hint-memory 32m --hint-disk 64m"
)


def run(arguments, variables=None, stdin=""):
    return subprocess.run(
        [MEMRING, *shlex.split(arguments)],
        env=variables,
        input=stdin,
        capture_output=True,
        errors="backslashreplace",
        timeout=WAIT_SECONDS_MAX,
        check=False,
        preexec_fn=die_with_parent,
    )


def send(node, *lines):
    """Sends lines on a new connection, and returns the lines of the replies."""
    with node.new_client() as client:
        return client.ask("".join(f"{line}\r\n" for line in lines).encode()).decode().splitlines()


def wait_until(description, condition):
    harness.wait_until(description, condition, WAIT_SECONDS_MAX, pause_seconds=0.1)


@contextlib.contextmanager
def single_node(ports, arguments, variables=None):
    """Yields the node as soon as it listens on its client port."""
    assignments = [f"{name}={value}" for name, value in (variables or {}).items()]
    with Node("n1", ["env", *assignments, MEMRING], shlex.split(arguments), ports, wait_seconds=WAIT_SECONDS_MAX) as node:
        node.wait_until_listening()
        yield node


@contextlib.contextmanager
def cluster(options):
    """Yields the nodes once each of them knows that all copies are complete."""
    arguments = f"-l {HOST} --advertise {HOST} -m 64m {CLUSTER_OPTIONS} {options}".split()
    with Cluster([MEMRING], 3, arguments, wait_seconds=WAIT_SECONDS_MAX) as running:
        running.wait_until_synced()
        wait_until_settled(running.nodes)
        yield running.nodes


def wait_until_settled(nodes):
    def is_settled(node):
        return len(node.admin.json("/api/cluster")["health"]["safe_to_stop"]) == len(nodes)

    wait_until("any node may stop", lambda: all(map(is_settled, nodes)))
