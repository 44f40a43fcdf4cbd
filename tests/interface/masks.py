"""Replaces what depends on the run, the machine or the implementation by a placeholder in angle brackets."""

import json
import os
import re
import time

TEXT = (
    # 1.6.x is the version of memcached that a node reports.
    (r"(?!1\.6\.)\b\d+\.\d+\.\d+(-dev)?(?![.\d])( \((commit )?[0-9a-f]{7,40}\))?", "<release>"),
    (r"\b[0-9a-f]{8,}-[0-9a-f]{8,}\b", "<item version>"),
    (r"\bring [0-9a-f]{8,16}", "ring <id>"),
    (r"\bepoch \d+", "epoch <n>"),
    (r"\d{4}-\d\d-\d\d", "<date>"),
    (r"\d+ s ago", "<n> s ago"),
    (r"[\d.]+ ms\b", "<n> ms"),
    (r"[\d.]+ MB of", "<n> MB of"),
)

# JSON fields of which only the type is recorded. Each pattern matches the end of a path.
VARYING_FIELDS = re.compile(
    r"""(^|\.)(
        # Identifiers and times
        ring_id | epoch | version | commit | ms | \w*_ms | \w*_s | ttl | ttl_seconds | accessed | \w*expires
        # The layout of the store
        | memory_bytes | (members|nodes)\[\w+\]\.bytes
        # Work in the background
        | recent | connections | hints | hint_bytes | repairs
        # Sentences for people
        | summary | remedy | note | error | stop_blocker | waiting
    )$""",
    re.VERBOSE,
)

# The fields that identify an element of an array better than its position.
IDENTIFIERS = ("name", "node", "prefix")

# A number this close to the clock is taken for a time.
CLOCK_DISTANCE_SECONDS_MAX = 7200


def text(value, nodes=()):
    for node in nodes:
        for kind, port in (("client", node.ports.client), ("peer", node.ports.peer), ("admin", node.ports.admin)):
            value = re.sub(rf"127\.0\.0\.1:{port}\b", f"<{node.name} {kind}>", value)

    for pattern, placeholder in TEXT:
        value = re.sub(rf"(?<![.\d]){pattern}", placeholder, value)

    return value.replace(os.getcwd(), "<folder>")


def type_of(value):
    """Times keep their unit, since a change from seconds to milliseconds leaves the type as it is."""
    if type(value) in (int, float):
        for unit, per_second in (("seconds", 1), ("milliseconds", 1000)):
            if abs(value / per_second - time.time()) < CLOCK_DISTANCE_SECONDS_MAX:
                return f"<Unix {unit}>"

    names = {bool: "boolean", int: "integer", float: "number", str: "string", list: "array", dict: "object"}
    return "null" if value is None else f"<{names[type(value)]}>"


def fields(value, varying=(), path=""):
    """Returns the value at each path of a JSON document. A `varying` field has only its type, and no content."""
    if VARYING_FIELDS.search(path) or path.rpartition(".")[2] in varying or value == {}:
        return {path or ".": type_of(value)}

    if isinstance(value, dict):
        children = {f"{path}.{name}": child for name, child in sorted(value.items())}
    elif isinstance(value, list) and value and isinstance(value[0], dict):
        order = [identifier(child, index) for index, child in enumerate(value)]
        children = {f"{path or '.'}[{name}]": child for name, child in zip(order, value, strict=True)}
        if len(order) > 1 and order != list(range(len(order))):
            children[f"{path or '.'} order"] = order
    else:
        return {path or ".": json.dumps(value, ensure_ascii=False)}

    return {name: leaf for at, child in children.items() for name, leaf in fields(child, varying, at).items()}


def types(value, path=""):
    """Returns the type at each path of a JSON document. The elements of an array share a path, and null is left out."""
    if isinstance(value, dict):
        children = [(f"{path}.{name}", child) for name, child in value.items()]
    elif isinstance(value, list):
        children = [(f"{path}[]", child) for child in value]
    else:
        return {} if value is None else {path: type_of(value)}

    return dict(sorted(leaf for at, child in children for leaf in types(child, at).items()))


def identifier(element, index):
    return next((element[name] for name in IDENTIFIERS if element.get(name)), index)
