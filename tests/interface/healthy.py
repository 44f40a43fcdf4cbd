"""Commands and admin routes on a cluster whose nodes are all up."""

import json
from pathlib import Path

from . import masks, mirror, program
from .observer import Observer
from .program import HOST

# These fields of /api/node depend on the clock or on sampling. The parts `monitoring` and `degraded` record their types.
HISTORY = ("steps", "changes", "hot", "slow", "log")

# In a row of `top`: the memory in use, and everything after the limit.
TOP_MEASUREMENTS = r"\S+(?=/64M)|(?<=/64M  ).*"

# In a row of `keys`, with their padding.
KEY_SIZE_AND_AGE = r"^ +\d+| +<n>"

BENCH = "bench --operations 50 --warm-up 0 --keys 10 --connections 1 --fill"


def observe(facts):
    with program.cluster("--profiling") as nodes:
        observer = Observer(facts, "healthy", nodes)
        observer.output("set greeting hello --flags 7 --level all")
        observer.output("get greeting")
        observer.output("get missing")

        program.wait_until_settled(nodes)
        for step in (overview, inspection, routes, items, transfers, tools, flushes):
            step(observer)

        drain(facts, nodes)

    mirror.observe(facts)


def overview(observer):
    """What operators and probes ask in any state of a cluster."""
    for arguments in ("status", "doctor", "ring greeting", "explain greeting"):
        observer.report(arguments)
        observer.json(arguments)

    observer.report("top --interval 100ms", mask=TOP_MEASUREMENTS)

    for path in ("/", "/livez", "/readyz", "/startupz", "/startupz?strict", "/api/findings", "/api/safe-to-stop", "/api/remove?name=n3"):
        observer.route(f"GET {path}")


def inspection(observer):
    for arguments in ("ring", "explain missing", "ping"):
        observer.report(arguments)
        observer.json(arguments)

    observer.report(f"status --admin {HOST}:{observer.nodes[0].ports.admin}")
    observer.output("keys", mask=KEY_SIZE_AND_AGE)
    observer.output("keys 'no*match'")
    observer.json("keys greet", varying=("bytes",))
    observer.output("remove n3")
    observer.output("stats no-such-group")


def routes(observer):
    for path in ("cluster", "drain", "homes?key=greeting", "explain?key=greeting", "explain?key=missing"):
        observer.route(f"GET /api/{path}")

    observer.route("GET /api/notes")
    observer.route("GET /readyz?serving")
    observer.route("GET /api/node", varying=HISTORY)
    observer.route("GET /api/live?keys=false&since=0", varying=("cluster", *HISTORY))

    for path in ("homes", "explain?key=", "remove?name=", "remove?name=n9", "no-such-route"):
        observer.route(f"GET /api/{path}")

    for path in ("/", "/livez", "/readyz", "/startupz"):
        observer.route(f"OPTIONS {path}")
        observer.route(f"HEAD {path}")

    for path in ("/metrics", "/api/usage", "/api/node/usage", "/api/report", "/api/node/key?key=greeting"):
        observer.route(f"GET {path}", body=False)

    observer.route("POST /api/remove?name=n3")
    observer.route("POST /api/drain/cancel")
    observer.route("POST /api/cluster")
    observer.route("GET /debug/flamegraph?seconds=1")
    observer.route("GET /debug/pprof/profile?seconds=1")

    for path, accepted in (("/", "text/html"), ("/metrics", "application/openmetrics-text")):
        Observer(observer.facts, f"accepts {accepted}", observer.nodes).route(f"GET {path}", headers={"Accept": accepted})


def items(observer):
    observer.output("set lines - --level all", stdin="one\ntwo\n")
    observer.output("get lines")
    observer.output("set too-large -", stdin="x" * 20_000)

    for arguments in (
        "set counter 41",
        "incr counter",
        "decr counter 10",
        "incr missing",
        "incr greeting",
        "get greeting lines missing counter",
        "touch counter --ttl 1h",
        "touch counter missing",
        "delete counter --level all",
    ):
        observer.output(arguments)
        observer.json(arguments)

    observer.json("explain counter")

    observer.output("set session value --ttl 1h --level all")
    observer.json("explain session")
    observer.json("keys session", varying=("bytes",))


def transfers(observer):
    observer.output("export items")
    observer.json("export some --prefix greet")
    observer.output("delete lines missing")
    observer.output("import items")
    observer.json("import items")
    observer.output("import missing")
    observer.output("get lines --level all")

    # A cluster cannot be its own source.
    observer.output(f"import --from {observer.nodes[1].address}")
    observer.output(f"mirror --from {observer.nodes[0].address} --to {observer.nodes[1].address} --mode values")


def tools(observer):
    observer.output(f"prestop --admin {HOST}:{observer.nodes[0].ports.admin}")
    observer.report(f"{BENCH} --csv -", lines_max=1)
    observer.report(BENCH, mask=r"(?<![\w.:])\d+\.\d+|\d+(?= per second)", lines_max=10)

    result = program.run(f"{BENCH} --json", observer.variables).stdout
    observer.facts.add(f"healthy: {BENCH} --json", masks.types(json.loads(result)))

    Path("run.json").write_text(result)
    observer.output("bench plot run.json --plot run.svg")


def flushes(observer):
    observer.output("flush --prefix greet")
    observer.json("flush --prefix greet")
    observer.output("get greeting lines")

    observer.json("flush --over 1s", progress=True)
    observer.output("flush")
    observer.json("flush")
    observer.output("get lines greeting")


def drain(facts, nodes):
    program.wait_until_settled(nodes)

    observer = Observer(facts, "n3 leaves", nodes[::-1])
    observer.route("POST /api/drain", body=False)
    observer.json("drain", progress=True)
    observer.report("drain")
    observer.route("GET /api/drain")
    observer.route("GET /readyz")
    observer.exit_code("drain --cancel")
