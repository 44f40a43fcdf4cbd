"""The Helm chart: its default values, what its schema accepts, and the objects that the defaults render."""

import json
import subprocess
from pathlib import Path

import yaml
from chart.charts import ROOT, Chart

from . import masks

KUBERNETES = "1.34.0"


def observe(facts, root=ROOT):
    chart = Chart(root)
    for path in (chart.path / "values.yaml", *chart.tiers()):
        facts.add(f"defaults: {path.name}", dict(leaves(yaml.safe_load(path.read_text()))))

    facts.add("schema", dict.fromkeys(accepted(json.loads((chart.path / "values.schema.json").read_text())), "accepted"))

    # The templates compute some defaults, and the names and selectors that an upgrade cannot change.
    succeeded, text = chart.render("3", chart.path / "values.yaml", KUBERNETES)
    if not succeeded:
        raise RuntimeError(text)

    for document in filter(None, yaml.safe_load_all(text)):
        if "helm.sh/hook" not in (document["metadata"].get("annotations") or {}):
            values = {name: masks.text(value) for name, value in leaves(document) if "checksum" not in name}
            facts.add(f"defaults: {document['kind']} {document['metadata']['name']}", values)


def observe_commit(commit, facts):
    archive = subprocess.check_output(["git", "-C", ROOT, "archive", commit, "deploy/chart"])
    subprocess.run(["tar", "--extract"], input=archive, check=True)
    observe(facts, Path.cwd())


def leaves(value, path=""):
    # A selector is one value, since an additional label changes what it selects.
    if isinstance(value, dict) and value and path != "spec.selector":
        for name, child in value.items():
            yield from leaves(child, f"{path}.{name}" if path else name)
    elif isinstance(value, list) and value and isinstance(value[0], dict):
        for index, child in enumerate(value):
            yield from leaves(child, f"{path}[{masks.identifier(child, index)}]")
    elif path.endswith((".args", ".command")):
        for argument in value:
            name, _, content = argument.partition("=")
            yield f"{path}[{name}]", content or "given"
    else:
        yield path, json.dumps(value, sort_keys=True)


def accepted(schema, path=""):
    kinds = schema.get("type", [])
    for kind in [kinds] if isinstance(kinds, str) else kinds:
        yield f"{path or '.'} <{kind}>"
    for choice in schema.get("enum", []):
        yield f"{path} {json.dumps(choice)}"

    for alternative in schema.get("anyOf", []):
        yield from accepted(alternative, path)
    for name, child in schema.get("properties", {}).items():
        yield from accepted(child, f"{path}.{name}" if path else name)
    if "items" in schema:
        yield from accepted(schema["items"], f"{path}[]")
