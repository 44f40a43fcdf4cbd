"""Statistics and metrics after a fixed workload, and those that appear only with a disk or under load."""

import json
import re
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from harness import Ports

from . import masks, metrics, program, stats

CONFIG = """
[[namespace]]
prefix = "user:"
memory_min = "25%"
memory_max = "32m"

[[limit]]
prefix = "report:"
operations = 5000
"""

# The counts differ, so that two counters cannot be exchanged unnoticed.
WORKLOAD = {
    "set user:1 0 0 2\r\n50": 1,
    "set other 0 0 1\r\nx": 2,
    "add other 0 0 1\r\nx": 14,
    "get user:1": 12,
    "get user:2": 3,
    "get other": 13,
    "incr user:1 1": 4,
    "incr missing 1": 5,
    "decr user:1 1": 6,
    "decr missing 1": 7,
    "touch other 0": 8,
    "touch missing 0": 9,
    "cas other 0 0 1 1\r\nx": 10,
    "cas missing 0 0 1 1\r\nx": 11,
    "set deleted 0 0 1\r\nx": 1,
    "delete deleted": 16,
}

# The workload and the options determine these statistics.
EXACT = r"""(\d:)?(
    cmd_(get|set|touch|flush) | (get|delete|incr|decr|cas|touch)_(hits|misses) | cas_badval | curr_items | items | evictions
    | limit_maxbytes | max_connections | threads | version | nodes | nodes_answered | prefix | memory_min | memory_max
)"""


def observe(facts):
    Path("memring.toml").write_text(CONFIG)
    with program.cluster("--config memring.toml") as nodes:
        after_workload(facts, nodes)

    ports = Ports()
    options = f"--name n1 -m 64 --config memring.toml --disk values:64m --data-dir state {program.CLUSTER_OPTIONS}"

    with program.single_node(ports, f"serve {ports.options} {options}") as node:
        under_load(facts, node)


def after_workload(facts, nodes):
    node = nodes[0]
    program.send(node, "stats detail on")
    for request, count in WORKLOAD.items():
        for _ in range(count):
            program.send(node, request)

    # This read shows whether a statistic is of one node or of the cluster.
    program.send(nodes[1], "get other")
    program.wait_until("curr_items is 2 on all nodes", lambda: all(stats.query(one)["curr_items"] == "2" for one in nodes))
    program.wait_until_settled(nodes)

    facts.add("metrics", metrics.describe(node))
    for group in ("", "cluster", "namespaces", "tls"):
        facts.add(f"stats {group}".strip(), stats.describe(stats.query(node, group), EXACT))

    facts.add("stats settings", {name: value for name, value in stats.query(node, "settings").items() if "namespace" in name})

    for group in ("items", "slabs", "conns"):
        facts.add(f"stats {group}", stats.describe(stats.query(node, group), numbered=True))

    for group in ("explain user:1", "explain deleted", "sizes"):
        facts.add(f"stats {group}", stats.describe(stats.query(node, group), exact=r"(?!.*(summary|version|note)).*"))

    output = program.run(f"stats --server {node.address}").stdout
    facts.add("memring stats", dict(re.findall(r"(?m)^(get_hits|version) +(\S+)$", output)))
    output = json.loads(program.run(f"stats --json --server {node.address}").stdout)
    facts.add("memring stats --json", {name: json.dumps(output.get(name)) for name in ("get_hits", "version")})

    for group in ("cachedump 1 0", "detail dump", "detail off", "extstore", "no-such-group", "reset"):
        facts.add(f"stats {group}", {"sorted reply": json.dumps(sorted(program.send(node, f"stats {group}")))})

    facts.add("stats reset", {"get_hits afterwards": stats.query(node)["get_hits"]})


def under_load(facts, node):
    keys = [f"user:{number}" for number in range(1000)]
    node.wait_until_started()
    program.send(node, *(f"set {key} 0 0 1\r\nx" for key in keys))

    def is_sampled(group):
        program.send(node, *(f"get {key} user:0" for key in keys))
        return stats.query(node, group)

    for group in ("estimate", "latency", "hotkeys", "usage"):
        program.wait_until(f"stats {group} has an answer", lambda group=group: is_sampled(group))
        facts.add(f"under load: stats {group}", stats.describe(stats.query(node, group), numbered=group != "latency"))

    for section, values in (("stats", stats.describe(stats.query(node))), ("metrics", metrics.describe(node))):
        additional = {name: value for name, value in values.items() if re.search("disk|extstore|estimate", name)}
        facts.add(f"under load, with a disk: {section}", additional)

    for path, names in (("/api/cluster", ["estimate"]), ("/api/node", ["steps", "changes", "hot", "log"])):
        document = node.admin.json(path)
        facts.add(f"under load: GET {path}", masks.types({name: document.get(name) for name in names}))

    for path in ("/api/usage", "/api/node/usage"):
        facts.add(f"under load: GET {path}", masks.types(node.admin.json(path)))

    # `top` has a hit rate only if there are reads while it measures.
    with ThreadPoolExecutor() as pool:
        top = pool.submit(program.run, f"top --usage --json --server {node.address}")
        program.wait_until("top ends", lambda: program.send(node, "get user:0") and top.done())

    output = top.result().stdout
    facts.add("under load: top --usage --json", masks.types(json.loads(output)))
