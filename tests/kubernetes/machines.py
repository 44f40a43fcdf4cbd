"""What can happen to the cluster's machines and its API server. Each change is undone afterwards. Must not know the chart."""

import os
import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import api
from api import wait_until
from environment import NODES

ZONE_LABEL = "topology.kubernetes.io/zone"


def run(*command: str) -> str:
    return subprocess.check_output(command, text=True)


@contextmanager
def zones(*names: str) -> Iterator[None]:
    """Gives each machine its zone label."""
    for node, zone in zip(NODES, names, strict=True):
        run("kubectl", "label", "node", node, f"{ZONE_LABEL}={zone}")
    try:
        yield
    finally:
        run("kubectl", "label", "nodes", "--all", f"{ZONE_LABEL}-")


@contextmanager
def cordoned(node: str) -> Iterator[None]:
    run("kubectl", "cordon", node)
    try:
        yield
    finally:
        run("kubectl", "uncordon", node)


@contextmanager
def silent(node: str) -> Iterator[None]:
    """Cuts a machine's link and freezes its processes. The others cannot tell that from its death."""
    state = Path(f"/sys/fs/cgroup/freezer/{node}/freezer.state")
    run("ip", "link", "set", node, "down")
    state.write_text("FROZEN")
    try:
        yield
    finally:
        state.write_text("THAWED")
        run("ip", "link", "set", node, "up")


@contextmanager
def feature_gate(name: str) -> Iterator[None]:
    command = Path(f"/proc/{api_server_pid()}/cmdline").read_text().split("\0")[:-1]
    restart_api_server([*command, f"--feature-gates={name}=true"])
    try:
        yield
    finally:
        restart_api_server(command)


def api_server_pid() -> int:
    return int(run("pgrep", "--runstates", "R,S,D", "--exact", "kube-apiserver"))


def restart_api_server(command: list[str]) -> None:
    os.kill(api_server_pid(), signal.SIGKILL)
    wait_until("its port is free", lambda: not run("ss", "--no-header", "--listening", "--tcp", "sport = 6443"))

    # It ends with the cluster's PID namespace.
    subprocess.run(["setsid", "--fork", *command], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, check=True)
    wait_until("the API server is back", lambda: api.request("/readyz"))
