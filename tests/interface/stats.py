"""Turns the replies to `stats` into facts."""

import json
import re

from . import masks, program

# Settings that depend on the ports or on the design of the store.
VARYING_SETTINGS = ("tcpport", "inter", "peer_port", "admin_port", "hashpower_init", "hot_lru_pct", "warm_lru_pct")


def query(node, group=""):
    with node.new_client() as client:
        return client.stats(group)


def settings(node, variables=None):
    """Asks through the command, which can use TLS and log in."""
    result = program.run(f"stats settings --json --server {node.address}", variables)
    if result.returncode:
        raise RuntimeError(f"stats settings fails: {result.stderr.strip()}")
    values = json.loads(result.stdout)

    # Not even its shape is stable, because a commit can look like a number.
    if "node_commit" in values:
        values["node_commit"] = "<commit>"

    return {
        name: shape(str(value)) if name in VARYING_SETTINGS else masks.text(str(value))
        for name, value in values.items()
    }


def portable(defaults):
    """A node lowers its connection limit to what the machine's limit of open files allows."""
    return defaults | {"maxconns": shape(defaults["maxconns"])}


def shape(value):
    if re.fullmatch(r"-?\d+", value):
        return masks.type_of(int(value))
    return "<number>" if re.fullmatch(r"-?\d+\.\d+", value) else "<string>"


def describe(values, exact=None, numbered=False):
    """Keeps the values whose names match `exact`. With `numbered`, the names have varying numbers, such as size classes."""
    found = {}
    for name, value in values.items():
        label = re.sub(r"\d+(?=:|$)", "<n>", name) if numbered else name

        # Each pair is a fact of its own, so that a line can gain pairs.
        pairs = {f"{label} {key}": part for key, part in re.findall(r"(\w+)=(\S+)", value)} or {label: value}
        for key, part in pairs.items():
            found[key] = part if exact and re.fullmatch(exact, key, re.VERBOSE) else shape(part)

    return found
