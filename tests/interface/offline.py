"""Commands without a cluster: usage errors, a port on which nobody listens, and commands that need no server."""

import os
from pathlib import Path

from harness import Node, Ports

from .config import ANY_PORTS
from .observer import Observer
from .program import HOST, MEMRING

USAGE_ERRORS = (
    "no-such-command",
    "status --no-such-option",
    "get",
    "get 'a b'",
    "get key --level most",
    "set key",
    "set key value --ttl soon",
    "incr key many",
    "flush --over soon",
    "remove",
    "import",
    "mirror",
    "bench --ratio half",
    "completions no-such-shell",
    f"serve --check {ANY_PORTS} -m much",
    f"serve --check {ANY_PORTS} --replicas 2 --write 3",
    f"serve --check {ANY_PORTS} --config missing.toml",
    f"serve --check {ANY_PORTS} --config unknown-key.toml",
    f"serve --check {ANY_PORTS} --auth-file missing",
    f"memcached -l {HOST} -p -1 --no-such-option",
    f"memcached -l {HOST} -p -1 -t 0",
    f"memcached -l {HOST} -p -1 -o no_such_option",
)

NEED_A_SERVER = (
    "status",
    "status --json",
    "ping",
    "doctor",
    "doctor --json",
    "top --interval 100ms",
    "get key",
    "set key value",
    "delete key",
    "touch key",
    "incr key",
    "decr key",
    "stats",
    "ring",
    "explain key",
    "keys",
    "flush",
    "drain",
    "remove n3",
    "export items",
    "bench --operations 1",
)

GOSSIP_KEY_NAME = r"\b[0-9a-f]{8}\b"


def observe(facts):
    # The node never starts, so its reserved ports refuse connections.
    nodes = [Node("n1", [MEMRING], [], Ports())]

    usage_errors(Observer(facts, "usage error", nodes))
    nobody_listens(Observer(facts, "nobody listens", nodes))
    local_commands(Observer(facts, "local", nodes))

    for folder in ("tls", "pages"):
        facts.add(f"files in {folder}", dict.fromkeys(sorted(os.listdir(folder)), "exists"))


def usage_errors(observer):
    Path("unknown-key.toml").write_text("no-such-key = 1\n")
    for arguments in USAGE_ERRORS:
        observer.output(arguments)


def nobody_listens(observer):
    for arguments in NEED_A_SERVER:
        observer.output(arguments)

    observer.json("ping")

    address = observer.nodes[0].address
    observer.output(f"mirror --from {address} --to {address} --mode deletes")


def local_commands(observer):
    for arguments in ("version", "--version", "memcached -V"):
        observer.output(arguments)

    for arguments in ("completions bash", "completions zsh", "completions fish", "manual pages", "memcached -i"):
        observer.exit_code(arguments)

    for arguments in ("create tls --node n1", "client tls billing", "renew tls n1", "show tls"):
        observer.report(f"certs {arguments}", mask=GOSSIP_KEY_NAME)

    for step in ("add", "use", "remove"):
        observer.report(f"certs gossip-key tls {step}", mask=GOSSIP_KEY_NAME)

    observer.json("certs show tls", varying=("gossip_keys",))
