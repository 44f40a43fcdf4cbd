"""Runs commands and nodes of the binary under test. Judges nothing."""

import contextlib
import http.client
import json
import os
import shlex
import shutil
import subprocess
import time

from e2e.cluster import HOST, Cluster, Node, die_with_parent
from local_cluster import Client
from servers import wait

MEMRING = "./memring"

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


def request(node, line, headers=None):
    """Sends "METHOD PATH" to the admin port, and returns status, content type and body."""
    with contextlib.closing(http.client.HTTPConnection(HOST, node.admin_port, timeout=WAIT_SECONDS_MAX)) as connection:
        connection.request(*line.split(), headers=headers or {})
        response = connection.getresponse()
        return response.status, response.getheader("Content-Type"), response.read().decode(errors="replace")


def api(node, path):
    return json.loads(request(node, f"GET {path}")[2])


def send(node, *lines):
    """Sends lines to the client port, and returns the lines of the replies."""
    client = Client(node.port)
    with client.socket:
        return [reply.decode() for reply in client.request("".join(f"{line}\r\n" for line in lines).encode())]


def wait_until(description, condition):
    deadline = time.monotonic() + WAIT_SECONDS_MAX
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError(f"not within {WAIT_SECONDS_MAX} s: {description}")
        time.sleep(0.1)


@contextlib.contextmanager
def single_node(port, arguments, variables=None):
    """Yields the node as soon as it listens on `port`."""
    assignments = [f"{name}={value}" for name, value in (variables or {}).items()]
    node = Node("n1", port, ["env", *assignments, MEMRING, *shlex.split(arguments)], f"{port}.log")
    node.start()
    try:
        wait(port, node.process)
        yield node
    except SystemExit as error:
        raise RuntimeError(f"{error}: {node.log_tail()[-1:]}") from error
    finally:
        node.kill()
        os.remove(node.log_path)


@contextlib.contextmanager
def cluster(options):
    """Yields the nodes once each of them knows that all copies are complete."""
    running = Cluster(MEMRING, "64m", more=f"{CLUSTER_OPTIONS} {options}".split())
    try:
        running.start()
        wait_until_settled(running.nodes)
        yield running.nodes
    finally:
        for node in running.nodes:
            if node.is_running():
                node.kill()
        shutil.rmtree(running.logs)


def wait_until_settled(nodes):
    def is_settled(node):
        return len(api(node, "/api/cluster")["health"]["safe_to_stop"]) == len(nodes)

    wait_until("any node may stop", lambda: all(map(is_settled, nodes)))
