"""Reads the examples of a page, and compares their output with what a command has printed."""

import re
import textwrap
from dataclasses import dataclass
from pathlib import Path

PROMPT = re.compile(r"^(\$|[\w-]+#) (.*)\n", re.MULTILINE)
# These differ from run to run: ids and versions, epochs, and the columns of `memring status` after ITEMS.
VARYING = re.compile(r"\b[0-9a-f]{12,16}\b|(?<=epoch )\d+|[\d.]+ MB of .*")


@dataclass(frozen=True)
class Example:
    host: str
    command: str
    output: str

    def shows(self, printed: str) -> bool:
        pattern = "".join(r"(.*\n)*" if line == "…\n" else re.escape(line) for line in comparable(self.output))
        return re.fullmatch(pattern, "".join(comparable(printed))) is not None


def comparable(output: str) -> list[str]:
    return [" ".join(VARYING.sub("*", line).split()) + "\n" for line in output.splitlines()]


def sections(page: Path) -> dict[str, str]:
    """Returns the text below each heading of the second level."""
    parts = (part.partition("\n") for part in page.read_text().split("\n## ")[1:])
    return {heading: text for heading, _, text in parts}


def blocks(text: str, language: str) -> list[str]:
    return [textwrap.dedent(block) for block in re.findall(rf"```{language}\n(.*?) *```", text, re.DOTALL)]


def examples(text: str) -> list[Example]:
    found = []
    for block in blocks(text, "console"):
        parts = PROMPT.split(block)
        for prompt, command, output in zip(parts[1::3], parts[2::3], parts[3::3], strict=True):
            found.append(Example("client" if prompt == "$" else prompt.removesuffix("#"), command, output))
    return found
