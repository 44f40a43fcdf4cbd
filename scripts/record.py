#!/usr/bin/env python3
"""Keeps tests/passed.lock, the record of the parts of scripts/test-all.sh that have passed.

record.py status PART…           prints `PART HASH passed` or `PART HASH missing` for each part
record.py add PART HASH SECONDS  records a pass, unless the inputs have changed since `status` printed the hash
record.py inputs PART            lists the files that the part reads

A hash covers those files, the compiler's version, the architecture, and the binary that MEMRING_BIN names.
"""

import fcntl
import hashlib
import os
import platform
import subprocess
import sys
import tomllib
from fnmatch import fnmatchcase
from functools import cache
from pathlib import Path

TOP = Path(__file__).resolve().parents[1]
INPUTS = tomllib.loads((TOP / "scripts/inputs.toml").read_text())
RECORD = "tests/passed.lock"
HEADER = "# The parts that have passed, as PART HASH SECONDS. scripts/test-all.sh writes this file. Do not edit it.\n"

# The hash only has to notice accidental changes.
HASH_DIGITS = 16


def main(arguments: list[str]) -> None:
    match arguments:
        case ["status", *parts]:
            print_status(parts)
        case ["add", part, earlier_hash, seconds]:
            add(part, earlier_hash, seconds)
        case ["inputs", part]:
            print(*inputs_of(part), sep="\n")
        case _:
            sys.exit(__doc__)


def print_status(parts: list[str]) -> None:
    recorded = [line.split()[:2] for line in read_record()]

    for part in parts:
        current = hash_of(part)
        print(part, current, "passed" if [part, current] in recorded else "missing")


def add(part: str, earlier_hash: str, seconds: str) -> None:
    if hash_of(part) != earlier_hash:
        print(f"{part} is not recorded, because its inputs have changed during the run")
        return

    # Another run may be adding a part too.
    with open(__file__, "rb") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        lines = [line for line in read_record() if line.split()[0] != part]
        lines.append(f"{part} {earlier_hash} {seconds}\n")

        # An interruption must not leave half a record.
        temporary = TOP / f"{RECORD}.new"
        temporary.write_text(HEADER + "".join(sorted(lines)))
        temporary.replace(TOP / RECORD)


def read_record() -> list[str]:
    """Returns the lines of the parts, without the header or the markers of a merge conflict."""
    if not (TOP / RECORD).exists():
        return []

    return [f"{line}\n" for line in (TOP / RECORD).read_text().splitlines() if line[:1].isalpha()]


def hash_of(part: str) -> str:
    facts = [part, *environment()]
    facts += [f"{path} {file_state(path)}" for path in inputs_of(part)]

    if part in INPUTS["read_head"]:
        entries = output_of("git", "ls-tree", "-r", "-z", "HEAD").split("\0")[:-1]
        facts += [entry for entry in entries if reads(part, entry.partition("\t")[2])]

    return hashlib.sha256(os.fsencode("\0".join(facts))).hexdigest()[:HASH_DIGITS]


def inputs_of(part: str) -> list[str]:
    return [path for path in files() if reads(part, path)]


def reads(part: str, path: str) -> bool:
    if path.startswith(RECORD):
        return False
    if part in INPUTS["read_everything"] or path in INPUTS["shared"]:
        return True

    matches = matching_readers(path)
    return not matches or any(part in readers for readers in matches)


@cache
def matching_readers(path: str) -> list[list[str]]:
    return [readers for pattern, readers in INPUTS["readers"].items() if fnmatchcase(path, pattern)]


@cache
def files() -> list[str]:
    """Returns the files of the working tree, committed or not, that git does not ignore."""
    listed = output_of("git", "ls-files", "-z", "--cached", "--others", "--exclude-standard")
    return sorted(path for path in set(listed.split("\0")) if (TOP / path).is_file() or (TOP / path).is_symlink())


@cache
def file_state(path: str) -> str:
    """Describes a file by what git keeps of it, so that each clone has the same state."""
    file = TOP / path
    if file.is_symlink():
        return f"link {file.readlink()}"

    return f"{file.stat().st_mode & 0o100:o} {content_hash(file)}"


@cache
def environment() -> list[str]:
    facts = [output_of("rustc", "--version"), platform.machine()]

    if binary := os.environ.get("MEMRING_BIN"):
        facts.append(content_hash(TOP / binary))
    return facts


def content_hash(file: Path) -> str:
    return hashlib.sha256(file.read_bytes()).hexdigest()


def output_of(*command: str) -> str:
    return os.fsdecode(subprocess.check_output(command, cwd=TOP))


if __name__ == "__main__":
    try:
        main(sys.argv[1:])
    except (OSError, subprocess.CalledProcessError) as error:
        sys.exit(f"record: {error}")
