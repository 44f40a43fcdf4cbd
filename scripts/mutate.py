#!/usr/bin/env python3
"""Puts all mutants into a source tree, so that one build serves them all: mutate.py TREE < MUTANTS

The input has a line for each replacement: name, file, old text and new text, separated by tabs. The function that contains the
old text gets a mutated copy of its body, which runs if the variable MUTANT has that name.
"""

import re
import sys
from collections import defaultdict
from pathlib import Path

# rustfmt ends a function with a brace at the indentation of its first line.
FUNCTION = re.compile(r"^( *)(?:pub(?:\([^)]*\))? )?(?:async )?fn [^;]*?\{\n(.*?)^\1\}$", re.MULTILINE | re.DOTALL)
SWITCH = """{{
static IS_ON: std::sync::LazyLock<bool> = std::sync::LazyLock::new(|| std::env::var("MUTANT").is_ok_and(|on| on == "{name}"));
if *IS_ON {{ return {{ {body} }}; }}
}}
"""

Replacement = tuple[str, str, str]


def mutate(source: str, replacements: list[Replacement]) -> str:
    """Raises ValueError if an old text is not in a function exactly once."""
    bodies = [function.span(2) for function in FUNCTION.finditer(source)]
    copies: dict[int, dict[str, str]] = defaultdict(dict)
    for name, old, new in replacements:
        body = next(((start, end) for start, end in bodies if old in source[start:end]), None)
        if source.count(old) != 1 or not body:
            raise ValueError(f"the text of mutant {name} is not in a function exactly once: {old}")
        start, end = body
        copies[start][name] = copies[start].get(name, source[start:end]).replace(old, new)
    for start in sorted(copies, reverse=True):
        switches = "".join(SWITCH.format(name=name, body=body) for name, body in copies[start].items())
        source = source[:start] + switches + source[start:]
    return source


def main() -> int:
    by_file: dict[str, list[Replacement]] = defaultdict(list)
    for line in sys.stdin:
        name, file, old, new = line.removesuffix("\n").split("\t")
        by_file[file].append((name, old, new))
    status = 0
    for file, replacements in by_file.items():
        path = Path(sys.argv[1]) / file
        try:
            path.write_text(mutate(path.read_text(), replacements))
        except (OSError, ValueError) as error:
            print(f"{file}: {error}", file=sys.stderr)
            status = 1
    return status


if __name__ == "__main__":
    sys.exit(main())
