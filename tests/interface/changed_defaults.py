"""Applies a release's changed-defaults.toml, the only exception to its recorded facts."""

import re
import tomllib
from pathlib import Path

from .facts import Facts

FILE = "changed-defaults.toml"
GUIDES = ("docs/upgrading.md", "CHANGELOG.md")


def apply(release: Path, parts: dict[str, Facts], changelog: str, guides: list[str]) -> list[str]:
    """Puts the permitted new values into `parts`, the facts of each part, and returns why the others are refused."""
    if not (release / FILE).exists():
        return []

    row = re.search(rf"(?m)^\| ([^|]+) \| {release.name} \|", changelog)
    if not row:
        return [f"CHANGELOG.md has no row for {release.name} in its table of releases"]

    heading = f"From {row[1]}"
    upgrading = sections_through(heading, guides)
    defaults = {
        f"{part} [{section}] {name}": (facts, (section, name))
        for part, facts in parts.items()
        for section, name in facts
        if section.startswith("defaults") or name.endswith(" default")
    }

    refusals = []
    for setting, values in tomllib.loads((release / FILE).read_text()).items():
        if f"`{setting}`" not in upgrading:
            refusals.append(f'no `{setting}` under "{heading}" or a later release in {" or ".join(GUIDES)}')
            continue

        for label, value in values.items():
            if label in defaults:
                facts, key = defaults[label]
                if value is False:
                    facts.pop(key, None)
                else:
                    facts[key] = str(value)
            else:
                refusals.append(f"{label} is not a recorded default")

    return [f"{FILE}: {refusal}" for refusal in refusals]


def sections_through(heading: str, guides: list[str]) -> str:
    """The guides list the newest release first. The section of an older one cannot announce a later change."""
    text = ""
    for guide in guides:
        for _, title, body in re.findall(r"(?ms)^(###?) (From [^\n]+)$(.*?)(?=^\1 |^## |\Z)", guide):
            text += str(body)
            if title == heading:
                return text

    return ""
