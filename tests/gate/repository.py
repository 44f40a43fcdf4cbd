"""A temporary git repository with the real scripts of the gate, in which a mock stands for each program that a part runs."""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

TOP = Path(__file__).resolve().parents[2]

REAL_FILES = (
    ".ci/run",
    ".gitignore",
    "Cargo.toml",
    "Makefile",
    "deploy/chart/memring/Chart.yaml",
    "scripts/inputs.toml",
    "scripts/record.py",
    "scripts/release.sh",
    "scripts/resume.sh",
    "scripts/steps.sh",
    "scripts/test-all.sh",
)

# It logs its command. If that contains MOCK_MATCH, it also runs MOCK_ACTION.
MOCK = """#!/bin/sh
command="${0##*/} $*"
echo "$command" >>"$MOCK_LOG"
case $command in *"${MOCK_MATCH:-no command}"*) eval "$MOCK_ACTION" ;; esac
"""

# The real chrt would starve the mocks on a busy machine. Only the record needs the real Python.
PROGRAMS = {
    "cargo": MOCK,
    "chrt": '#!/bin/sh\nshift 2\nexec "$@"\n',
    "python3": MOCK.replace("\n", f'\ncase $1 in *record.py) exec "{sys.executable}" "$@" ;; esac\n', 1),
    "rustc": '#!/bin/sh\necho "rustc ${MOCK_RUSTC:-1}"\n',
}


class Repository:
    def __init__(self, folder: Path, origin: Repository | None = None) -> None:
        self.path = folder / "tree"
        self.log = folder / "commands"

        for name, text in PROGRAMS.items():
            write_program(folder / "bin" / name, text)

        # The variables of the run that started this test must not reach the runs that it starts.
        self.environment = {
            "PATH": f"{folder}/bin:{os.environ['PATH']}",
            "HOME": str(folder),
            "TMPDIR": str(folder),
            "MOCK_LOG": str(self.log),
        }

        self.path.mkdir()
        if origin:
            self.git("clone", str(origin.path), ".")
        else:
            self.populate()

    def populate(self) -> None:
        for script in set(re.findall(r"scripts/[\w-]+\.(?:sh|py)", (TOP / "scripts/test-all.sh").read_text())):
            write_program(self.path / script, MOCK)

        for name in REAL_FILES:
            (self.path / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(TOP / name, self.path / name)

        for name in ("docs/sizing.md", "server/engine/src/lib.rs", "tests/eviction/mix.py", "tests/passed.lock"):
            self.edit(name)

        self.git("init")
        self.commit()

    def edit(self, name: str) -> None:
        """Appends a line to the file, or creates it."""
        (self.path / name).parent.mkdir(parents=True, exist_ok=True)
        with open(self.path / name, "a") as file:
            file.write("# An edit.\n")

    def commit(self) -> None:
        self.git("add", "--all")
        self.git("-c", "user.name=test", "-c", "user.email=test@example.org", "commit", "--message", "test")

    def git(self, *arguments: str) -> str:
        done = self.run("git", *arguments)
        assert done.returncode == 0, done.stdout
        return done.stdout

    def run(self, *command: str, **variables: str) -> subprocess.CompletedProcess[str]:
        self.log.write_text("")

        # A mock can signal the whole run, as a terminal does, without reaching this process.
        # A shell that starts this test in the background makes it ignore SIGINT.
        return subprocess.run(
            ["env", "--default-signal=INT", *command],
            cwd=self.path,
            env=self.environment | variables,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            check=False,
            start_new_session=True,
        )

    def commands(self) -> str:
        """Returns what the mocks were called with in the last run."""
        return self.log.read_text()

    def parts(self) -> list[str]:
        return self.run("scripts/test-all.sh", "list").stdout.split()

    def passed(self, **variables: str) -> set[str]:
        """Returns the parts that have passed with their current inputs."""
        status = self.run("scripts/record.py", "status", *self.parts(), **variables)
        assert status.returncode == 0, status.stdout
        return {line.split()[0] for line in status.stdout.splitlines() if line.endswith(" passed")}


def write_program(path: Path, text: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
    path.chmod(0o755)
