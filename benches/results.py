#!/usr/bin/env python3
"""`make bench-results`: runs benchmarks, and puts their results into the pages that keep them.

    benches/results.py [NAME]…    all by default, which takes hours; needs an idle machine

MEMRING_BIN names another binary. TRACE_DIR is the folder of the recorded traces that benches/README.md lists. With BASELINE, a
binary of another build, `production` and `speed` also check for regressions.
"""

import os
import platform
import re
import subprocess
import sys
import textwrap
from dataclasses import dataclass
from datetime import UTC, datetime
from itertools import groupby
from pathlib import Path

TOP = Path(__file__).resolve().parents[1]
LINE_WIDTH = 140


@dataclass(frozen=True)
class Benchmark:
    # The pages show this command, so it names no path of one machine.
    command: str
    # What scripts/install-tools.sh must install first.
    tools: str = ""
    # The output before the line that starts with `first` is left out, and so is all from the line that starts with `end`.
    first: str = ""
    end: str | None = None
    page: str = "benches/results.md"


SIDE_BY_SIDE = "scripts/side-by-side.sh"
KEY_TRACES = "$TRACE_DIR/orm-night.trace.xz:4:8192 $TRACE_DIR/scarab-recs.trace.xz:8:2048"

BENCHMARKS = {
    "production": Benchmark(
        f'TRACES="$TRACE_DIR/thanos.trace.xz" {SIDE_BY_SIDE} production --baseline "${{BASELINE:-none}}"', end="The baseline is"
    ),
    "rolling-restart": Benchmark(f"{SIDE_BY_SIDE} hits --parts restart --quick"),
    "planned": Benchmark("scripts/planned.sh", first="Items kept"),
    "overload": Benchmark(f"{SIDE_BY_SIDE} overload --quick"),
    "speed": Benchmark(f'{SIDE_BY_SIDE} speed --baseline "${{BASELINE:-none}}"', end="Details"),
    "latency": Benchmark('scripts/latency.py "$MEMRING_BIN" .tools/bin/memcached', page="docs/performance.md"),
    "io-cost": Benchmark('scripts/io-cost.py "$MEMRING_BIN" 15'),
    "tls-cost": Benchmark('scripts/tls-cost.py "$MEMRING_BIN" .tools/memcached-tls/memcached 15', tools="memcached-tls"),
    "large-values": Benchmark('python3 -B tests/large_values "$MEMRING_BIN" copies network', tools="counting"),
    "memory": Benchmark(f"{SIDE_BY_SIDE} memory", end="Resident memory at that moment"),
    "hits": Benchmark(f"{SIDE_BY_SIDE} hits --parts one-node"),
    "recorded-hits": Benchmark(f'TRACES="{KEY_TRACES}" {SIDE_BY_SIDE} hits --parts one-node'),
    "applications": Benchmark(f"{SIDE_BY_SIDE} hits --parts applications"),
    "clusters": Benchmark(f'TRACES="{KEY_TRACES}" {SIDE_BY_SIDE} hits --parts clusters --setups memcached,cold'),
    "estimate": Benchmark(
        'scripts/estimate.py "$MEMRING_BIN" --memory 128 --reads 2000000 --options "--eviction adaptive" '
        '--keys "$TRACE_DIR/orm-night.trace.xz" 4 8192 --keys "$TRACE_DIR/scarab-recs.trace.xz" 8 2048 '
        '--blocks "$TRACE_DIR/tempo-sizes.txt"'
    ),
    "disk": Benchmark('TMPDIR=/dev/shm scripts/bench-disk.py "$MEMRING_BIN" .tools/bin/memcached'),
    "size": Benchmark(f"{SIDE_BY_SIDE} size", first="Medians of"),
    "mirror": Benchmark('python3 -B tests/mirror "$MEMRING_BIN" lag-deletes lag-values cost', tools="container"),
}


def main(names: list[str]) -> int:
    os.chdir(TOP)
    names = names or list(BENCHMARKS)
    check_arguments(names)

    if not os.environ.get("MEMRING_BIN"):
        subprocess.run(["cargo", "build", "--profile", "dist", "--locked", "--package", "memring"], check=True)
        os.environ["MEMRING_BIN"] = f"{os.environ.get('CARGO_TARGET_DIR', 'target')}/dist/memring"

    failed = [name for name in names if not measure(name, BENCHMARKS[name])]
    if failed:
        print(f"results: these benchmarks have failed: {', '.join(failed)}", file=sys.stderr)
    return 1 if failed else 0


def check_arguments(names: list[str]) -> None:
    """Refuses a run at once that would fail after the benchmarks before it."""
    for name in names:
        if name not in BENCHMARKS:
            sys.exit(f"results: unknown benchmark {name}: one of {' '.join(BENCHMARKS)}")

        benchmark = BENCHMARKS[name]
        if not section_pattern(name).search(Path(benchmark.page).read_text()):
            sys.exit(f"results: {benchmark.page} has no section for {name}")

        for trace in re.findall(r"\$TRACE_DIR/([\w.-]+)", benchmark.command):
            if not Path(os.environ.get("TRACE_DIR", ""), trace).is_file():
                sys.exit(f"results: {name} needs {trace}; set TRACE_DIR to its folder")


def measure(name: str, benchmark: Benchmark) -> bool:
    """Runs a benchmark, and replaces its section. A failed one is written too, because it may only have missed a bar."""
    subprocess.run(["scripts/install-tools.sh", "memcached", *benchmark.tools.split()], check=True)

    # The pages keep whole runs only.
    environment = {variable: value for variable, value in os.environ.items() if variable not in ("QUICK", "TRACES")}
    run = subprocess.run(["bash", "-c", benchmark.command], env=environment, stdout=subprocess.PIPE, text=True, check=False)
    print(run.stdout, end="", flush=True)

    lines = selected_lines(benchmark, run.stdout.splitlines())
    if not any(lines):
        return False

    section = f"{header(benchmark, run.returncode)}\n\n{as_markdown(lines)}"
    page = Path(benchmark.page)
    page.write_text(section_pattern(name).sub(lambda marks: f"{marks[1]}\n\n{section}\n\n{marks[2]}", page.read_text()))
    return run.returncode == 0


def section_pattern(name: str) -> re.Pattern[str]:
    return re.compile(rf"(<!-- begin {name}: written by benches/results.py -->).*?(<!-- end {name} -->)", re.DOTALL)


def selected_lines(benchmark: Benchmark, lines: list[str]) -> list[str]:
    def index_of(start: str | None) -> int:
        return next((at for at, line in enumerate(lines) if start is not None and line.startswith(start)), len(lines))

    return lines[index_of(benchmark.first) : index_of(benchmark.end)]


def header(benchmark: Benchmark, exit_code: int) -> str:
    version = subprocess.check_output([os.environ["MEMRING_BIN"], "--version"], text=True).splitlines()[0]
    model = re.search(r"^model name\s*: (.*)", Path("/proc/cpuinfo").read_text(), re.MULTILINE)
    kernel = platform.release().partition("-")[0]

    facts = [
        f"- measured: {version}, on {datetime.now(UTC):%Y-%m-%d}",
        f"- machine: {model[1] if model else platform.machine()}, {os.cpu_count()} cores, Linux {kernel}",
        f"- command: `{benchmark.command}`",
    ]
    if exit_code != 0:
        facts.append(f"- exit code: {exit_code}, so the run has missed a bar or is incomplete")
    return "\n".join(facts)


def as_markdown(lines: list[str]) -> str:
    """Returns the tables with the text above each, or all lines as a code block if there is no table."""
    blocks = [(kind, list(block)) for kind, block in groupby(lines, key=kind_of) if kind != "blank"]
    if all(kind != "table" for kind, _ in blocks):
        return "\n".join(["```text", *filter(None, lines), "```"])

    # Verdicts and descriptions of the rows follow the last table.
    while blocks[-1][0] != "table":
        blocks.pop()

    return "\n\n".join(unpadded(block) if kind == "table" else textwrap.fill(" ".join(block), LINE_WIDTH) for kind, block in blocks)


def kind_of(line: str) -> str:
    if not line.strip():
        return "blank"
    return "table" if line.startswith("|") else "text"


def unpadded(table: list[str]) -> str:
    """Removes the alignment, so that a new run changes only the lines whose figures differ."""
    return "\n".join(re.sub("-{4,}", "---", re.sub(" +", " ", row)) for row in table)


if __name__ == "__main__":
    try:
        sys.exit(main(sys.argv[1:]))
    except (OSError, subprocess.CalledProcessError) as error:
        sys.exit(f"results: {error}")
