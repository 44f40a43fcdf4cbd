"""Flags, variables and configuration keys: how `serve --check` reads them, and what a running node makes of them."""

import json
import re
import shutil
import tomllib
from pathlib import Path

from harness import Ports

from . import masks, metrics, program, stats, traces
from .observer import Observer
from .program import HOST

SAMPLES = tomllib.loads((Path(__file__).parent / "samples.toml").read_text())
ANY_PORTS = "--port 0 --peer-port 0 --admin-port 0"
LOG_FIELDS = ("timestamp", "level", "target", "message")

# These exist only with one of the samples, or show its value.
CONFIGURED_STATS = re.compile(r"idle_|ssl_|time_since_")
CONFIGURED_METRICS = re.compile(r"memring_(tls|peers_refused|hint_limit|disk_limit|node_info)")

# The node with the samples requires TLS, a certificate and a login, which shows that the commands read these.
CLIENT_VARIABLES = {
    "MEMRING_USER": "alice",
    "MEMRING_PASSWORD_FILE": "users",
    "MEMRING_CA": "tls/ca.crt",
    "MEMRING_CERT": "tls/client.crt",
    "MEMRING_KEY": "tls/client.key",
    "MEMRING_SERVER_NAME": "localhost",
}

TABLES = """
[[namespace]]
prefix = "lock:"
read = "all"
write = "one"
cold_replicas = 1
memory_min = "25%"
memory_max = "32m"

[[limit]]
prefix = "report:"
user = "alice"
address = "127.0.0.0/8"
operations = 5000
bytes = "10m"
"""


def observe(facts):
    create_credentials()
    observe_defaults(facts)

    for source in (flags, variables, file):
        observe_samples(facts, source)

    observe_precedence(facts)
    observe_tables(facts)
    traces.observe(facts)


def create_credentials():
    Path("users").write_text("alice:password\n")
    Path("token").write_text("a-token-for-the-admin-port\n")
    program.run("certs create tls --cluster-name sample").check_returncode()
    program.run("certs client tls client").check_returncode()

    # The random name of a single key can look like a number, which changes its type in `stats tls --json`.
    program.run("certs gossip-key tls add").check_returncode()


def observe_defaults(facts):
    for name, option in check(ANY_PORTS)["options"].items():
        if option["from"] == "default":
            facts.add("defaults: serve --check", {name: option["derived"] or json.dumps(option["value"])})

    ports = Ports()
    with program.single_node(ports, f"serve --port {ports.client} --peer-port 0 --admin-port 0 --name n1 --threads 1") as node:
        facts.add("defaults: stats settings", stats.portable(stats.settings(node)))


def observe_samples(facts, source):
    ports = Ports()
    with_ports = {
        "port": ports.client,
        "peer-port": ports.peer,
        "admin-port": ports.admin,
        "advertise-client-port": ports.client,
        "advertise-admin-port": ports.admin,
        "traces-to": f"http://{HOST}:{Ports().client}",
    }
    arguments, environment = source(SAMPLES | with_ports)

    for name, option in check(arguments, environment)["options"].items():
        is_port = name in with_ports and option["value"] == str(with_ports[name])
        value = "<as given>" if is_port else json.dumps(option["value"])
        facts.add(f"{source.__name__}: serve --check", {name: f"{value} from {option['from']}"})

    with program.single_node(ports, f"serve {arguments}", environment) as node:
        observe_effects(facts, source.__name__, node)

    shutil.rmtree(SAMPLES["data-dir"])


def observe_effects(facts, state, node):
    """`--check` repeats the text of a value. Only a running node shows its unit and its effect."""
    node.wait_until_started()
    observer = Observer(facts, state, [node])
    observer.variables |= CLIENT_VARIABLES

    for name, value in stats.settings(node, CLIENT_VARIABLES).items():
        if value != facts.get(("defaults: stats settings", name)):
            facts.add(f"{state}: stats settings that differ from their defaults", {name: value})

    observer.json("status", varying=("health",))
    observer.json("stats tls", varying=("gossip_keys", "seconds_since_read", "handshakes", "handshake_errors"))
    observer.exit_code("flush")
    observer.exit_code("keys")
    observer.exit_code(f"ping --server {Path(SAMPLES['socket']).resolve()}")

    counters = json.loads(program.run("stats --json", observer.variables).stdout)
    facts.add(f"{state}: stats", {name: masks.type_of(value) for name, value in counters.items() if CONFIGURED_STATS.match(name)})

    configured = {name: value for name, value in metrics.describe(node).items() if CONFIGURED_METRICS.match(name)}
    facts.add(f"{state}: metrics", configured)

    entry = json.loads(node.log_tail()[0])
    facts.add(f"{state}: log line", {name: masks.type_of(entry.get(name)) for name in LOG_FIELDS})


def observe_precedence(facts):
    file({"zone": "file", "name": "file", "cluster-name": "file"})
    environment = {"MEMRING_CONFIG": "memring.toml", "MEMRING_ZONE": "variable", "MEMRING_NAME": "variable"}

    options = check(f"{ANY_PORTS} --zone flag", environment)["options"]
    facts.add("precedence", {name: options[name]["value"] for name in ("zone", "name", "cluster-name")})

    # The text output is promised to be a configuration file.
    saved = tomllib.loads(program.run(f"serve --check {ANY_PORTS}", environment).stdout)
    facts.add("serve --check, read as TOML", masks.fields(saved))


def observe_tables(facts):
    Path("tables.toml").write_text(TABLES)
    result = check(f"{ANY_PORTS} -m 64 --auth-file users --config tables.toml")
    facts.add("tables of the file", masks.fields(result, varying=("options",)))


def check(arguments, environment=None):
    result = program.run(f"serve --check --json {arguments}", environment)
    if result.returncode:
        raise RuntimeError(f"serve --check exits with {result.returncode}: {result.stderr.strip()}")
    return json.loads(result.stdout)


def flags(options):
    words = [f"--{name}" if value is True or name == "verbose" else f"--{name}={value}" for name, value in options.items()]
    return " ".join(words), {}


def variables(options):
    return "", {f"MEMRING_{name.upper().replace('-', '_')}": json.dumps(value).strip('"') for name, value in options.items()}


def file(options):
    Path("memring.toml").write_text("".join(f"{name} = {json.dumps(value)}\n" for name, value in options.items()))
    return "--config memring.toml", {}
