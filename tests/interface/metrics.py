"""Turns the text of /metrics into facts."""

import re

from . import masks

# The workload and the options determine these values.
EXACT = re.compile(
    r"""memcached_(commands_total | current_items | limit_bytes | max_connections | up | item_too_large_total)
    | memring_(members | ready | replicas | partitions | partitions_without_quorum | majority_lost | drain_state)
    | memring_(request_duration_seconds_count | namespace_(gets_total | items | share_bytes) | (hint|disk)_limit_bytes)""",
    re.VERBOSE,
)

# The values of these labels depend on the build or on the layout of the store.
VARYING_LABELS = ("version", "commit", "slab")


def describe(node):
    """Returns the type of each metric, its labels with each of their values, and the samples that are `EXACT`."""
    text = node.admin.get("/metrics")
    found = dict(re.findall(r"(?m)^# TYPE (\S+) (\S+)", text))

    for name, labels, value in re.findall(r"(?m)^(\w+)(\{.*\})? (\S+)", text):
        if EXACT.fullmatch(name):
            found[f"{name}{labels} value"] = f"{float(value):.15g}"
            continue

        if not labels:
            found[f"{name} value"] = masks.type_of(float(value))

        for label, content in re.findall(r'(\w+)="([^"]*)"', labels):
            selector = label if label in VARYING_LABELS else f'{label}="{content}"'
            found[f"{name}{{{selector}}}"] = "exists"

    return dict(sorted(found.items()))
