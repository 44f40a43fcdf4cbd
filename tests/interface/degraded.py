"""Commands and admin routes with a killed node, without a quorum, and before there is a ring."""

import os
import signal
from pathlib import Path

from harness import Ports

from . import masks, program, stats
from .healthy import KEY_SIZE_AND_AGE, overview
from .observer import Observer
from .program import HOST

HEALTH_METRICS = ("memring_members{", "memring_ready ", "memring_majority_lost ", "memring_partitions_without_quorum ")


def observe(facts):
    # However slow the run is, the remaining copies must not start to count as complete.
    with program.cluster("--refound-after 10m") as nodes:
        Observer(facts, "healthy", nodes).output("set greeting hello --level all")

        kill(nodes[2], nodes[:2])
        one_node_down(Observer(facts, "n3 killed", nodes))

        kill(nodes[1], nodes[:1])
        quorum_lost(Observer(facts, "quorum lost", nodes))

    slow_request(facts)
    no_ring(facts)


def kill(node, survivors):
    def has_noticed(survivor):
        states = {member["name"]: member["state"] for member in survivor.admin.json("/api/cluster")["members"]}
        return states[node.name] == "failed" and "suspect" not in states.values()

    node.kill()
    program.wait_until(f"{node.name} has the state failed", lambda: all(map(has_noticed, survivors)))


def one_node_down(observer):
    overview(observer)
    health_metrics(observer)
    observer.report("ring")
    observer.output("keys", mask=KEY_SIZE_AND_AGE)

    for arguments in ("get greeting", "get greeting --level all", "set greeting again", "export items"):
        observer.output(arguments)

    servers = f"--server {observer.nodes[2].address},{observer.nodes[0].address}"
    observer.output(f"get greeting {servers}")
    observer.report(f"ping {servers}")
    observer.json(f"ping {servers}")


def quorum_lost(observer):
    overview(observer)
    health_metrics(observer)

    for arguments in ("get greeting", "get greeting --level one", "set other value", "flush --prefix other", "drain"):
        observer.output(arguments)

    observer.route("POST /api/drain")
    observer.route("POST /api/remove?name=n2,n3")
    observer.report("remove n2 n3")
    observer.json("remove n2 n3 --force")


def slow_request(facts):
    """A read waits until the replicas that hang count as silent. The cluster is its own, so no other counter changes."""
    with program.cluster("--refound-after 10m") as nodes:
        node = nodes[0]
        for other in nodes[1:]:
            os.kill(other.pid, signal.SIGSTOP)
            os.waitid(os.P_PID, other.pid, os.WSTOPPED)

        node.client.exchange(b"get greeting\r\n", b"END\r\n")
        for other in nodes[1:]:
            other.kill()

        facts.add("quorum lost: stats slow", stats.describe(stats.query(node, "slow"), numbered=True))
        facts.add("quorum lost: GET /api/node", masks.types(node.admin.json("/api/node")["slow"], ".slow"))


def health_metrics(observer):
    lines = observer.nodes[0].admin.get("/metrics").splitlines()
    values = dict(line.split() for line in lines if line.startswith(HEALTH_METRICS))
    observer.facts.add(f"{observer.state}: metrics", values)


def no_ring(facts):
    Path("token").write_text("a-token-for-the-admin-port\n")
    ports = Ports()
    arguments = f"serve --name n1 --threads 1 -c 500 {ports.options} --join {HOST}:{ports.peer} --expect 3 --admin-token-file token"

    with program.single_node(ports, arguments) as node:
        node.wait_until("the admin port answers", lambda: node.admin.request("GET", "/livez").status == 200)
        observer = Observer(facts, "no ring, no token", [node])

        for command in ("status", "doctor", "ring", "ping"):
            observer.exit_code(command)

        for path in ("/", "/livez", "/readyz", "/startupz", "/api/homes?key=a", "/api/explain?key=a", "/api/usage"):
            observer.route(f"GET {path}")

        observer.route("GET /api/cluster", varying=("levels", "replicas"))
        for path in ("/api/drain", "/api/drain/cancel", "/api/remove?name=n2"):
            observer.route(f"POST {path}")

        facts.add("serve", {"exit code if its ports are in use": program.run(arguments).returncode})
        facts.add("serve", {"exit code after SIGTERM": node.stop()})
