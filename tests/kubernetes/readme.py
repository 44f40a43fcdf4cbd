"""The shell blocks of the chart's README, and which of them have been run."""

import re
import textwrap

from environment import ROOT
from harness import Failure

TEXT = (ROOT / "deploy/chart/memring/README.md").read_text()
BLOCKS = [textwrap.dedent(block) for block in re.findall(r"^ *```sh\n(.*?)^ *```", TEXT, re.MULTILINE | re.DOTALL)]

taken = set()


def block(words):
    """The only block that contains these words."""
    found = [one for one in BLOCKS if words in one]
    if len(found) != 1:
        raise Failure(f"{len(found)} shell blocks of the README contain {words!r}")
    taken.add(found[0])
    return found[0]


def values_file():
    """The values of the production set-up."""
    return TEXT.split("## Install for production\n")[1].split("```yaml\n")[1].split("```")[0]


def blocks_not_run():
    return [one.splitlines()[0] for one in BLOCKS if one not in taken]
