#!/usr/bin/env python3
"""Prints the licences and notices of the libraries in the binary: scripts/notices.py

Most of these licences require that their text is distributed with a binary. scripts/licences.sh checks which ones are allowed.
"""

import json
import re
import subprocess
import sys
from collections import defaultdict
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
NOTICE_FILE = re.compile(r"(licen[cs]e|copying|copyright|notice)", re.IGNORECASE)
SEPARATOR = "=" * 80

# Files of other projects that this repository holds, and the binary embeds.
EMBEDDED = {
    "uPlot": "server/daemon/src/admin/page/uplot/LICENSE",
    "the font of `memring bench --plot`": "cli/src/commands/bench/plot/font/LICENSE",
}


@dataclass(frozen=True, order=True)
class Library:
    name: str
    version: str
    licence: str
    folder: Path

    def notices(self) -> list[str]:
        # Bundled C code, such as jemalloc's, has its licence in a subfolder.
        files = sorted(path for path in self.folder.rglob("*") if NOTICE_FILE.match(path.name) and path.is_file())
        return [path.read_text(encoding="utf-8", errors="replace").strip("\n") for path in files]


def output_of(command: str) -> str:
    return subprocess.check_output(command.split(), cwd=ROOT, encoding="utf-8")


def libraries() -> list[Library]:
    # `cargo metadata` knows the folders, but also lists what only tests and builds need.
    tree = output_of("cargo tree --locked --package memring --edges normal,no-proc-macro --prefix none")
    linked = set(re.findall(r"^(\S+) v(\S+)", tree, re.MULTILINE))

    host = output_of("rustc --print host-tuple")
    metadata = json.loads(output_of(f"cargo metadata --locked --format-version 1 --filter-platform {host}"))

    return sorted(
        Library(package["name"], package["version"], package["license"], Path(package["manifest_path"]).parent)
        for package in metadata["packages"]
        if package["source"] and (package["name"], package["version"]) in linked
    )


def main() -> None:
    if len(sys.argv) != 1:
        sys.exit(__doc__)

    lines = ["memring contains these crates, unchanged. `cargo vendor` in memring's source folder fetches their source code.", ""]
    names_by_text: dict[str, set[str]] = defaultdict(set)

    for library in libraries():
        lines.append(f"{library.name} {library.version}: {library.licence}")
        for text in library.notices():
            names_by_text[text].add(library.name)

    for name, path in EMBEDDED.items():
        names_by_text[(ROOT / path).read_text(encoding="utf-8")].add(name)

    for text, names in names_by_text.items():
        lines += ["", SEPARATOR, *sorted(names), SEPARATOR, "", text]

    sys.stdout.buffer.write("\n".join([*lines, ""]).encode())


if __name__ == "__main__":
    main()
