#!/usr/bin/env python3
"""Copies the checkout to TREE with all mutants, so that one build serves them all: mutate.py TREE < MUTANTS

The input has a line for each replacement: name, file, old text and new text, separated by tabs. The function that contains the
old text gets a mutated copy of its body, which runs if the variable MUTANT has that name.
"""

import re
import subprocess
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


def read_checkout() -> dict[Path, bytes]:
    listing = subprocess.check_output(["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"], text=True)
    return {path: path.read_bytes() for path in map(Path, listing.split("\0")) if path.is_file()}


def write_tree(tree: Path, files: dict[Path, bytes]) -> None:
    """Leaves unchanged files as they are, so that cargo does not build them again."""
    for copy in list(tree.rglob("*")):
        if copy.is_file() and copy.relative_to(tree) not in files:
            copy.unlink()

    for path, content in files.items():
        copy = tree / path
        if not copy.is_file() or copy.read_bytes() != content:
            copy.parent.mkdir(parents=True, exist_ok=True)
            copy.write_bytes(content)
            copy.chmod(path.stat().st_mode)


def main() -> int:
    by_file: dict[str, list[Replacement]] = defaultdict(list)
    for line in sys.stdin:
        name, file, old, new = line.removesuffix("\n").split("\t")
        by_file[file].append((name, old, new))

    files = read_checkout()
    status = 0
    for file, replacements in by_file.items():
        path = Path(file)
        try:
            files[path] = mutate(path.read_text(), replacements).encode()
        except (OSError, ValueError) as error:
            print(f"{file}: {error}", file=sys.stderr)
            status = 1

    write_tree(Path(sys.argv[1]), files)
    return status


if __name__ == "__main__":
    sys.exit(main())
