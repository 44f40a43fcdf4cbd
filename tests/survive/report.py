"""Writes results as lines, as tables, and as docs/survive.md with its plots. Measures nothing."""

import os
import pathlib
import platform
import statistics
import subprocess
import textwrap

import plots
from settings import SETUPS
from timeline import KINDS

TITLES = {
    "kill": "A node is killed (SIGKILL) and starts again",
    "pause": "A node hangs (SIGSTOP)",
    "roll": "Every node restarts in turn (SIGTERM)",
    "scale": "Two nodes join and leave",
    "outage": "A node hangs for longer and gets the writes that it missed",
}
# Durations that events report.
SPANS = {"stopped_s": "stopping", "started_s": "starting", "joined_s": "joining", "drained_s": "draining"}
REASONS_SHOWN = 6
PAGE_WIDTH = 120
PREFACE = """\
# What clients see while nodes come and go

This page compares memring with memcached while nodes fail, restart, join and leave. `make survive` generated it
{where}. The servers and the load share the machine.

Three nodes with `-m {memory}` are filled until they evict, and then get {keys:,} keys of {value_bytes} bytes. grafana/gomemcache sends {rate:,} operations a second,
{set_share:.0%} of them sets, and reads {batch_keys} keys at once every {batch_ms} ms. Its timeout is {timeout_ms} ms. It does not
write a missed key again, so only the regular sets bring lost keys back. A killed node starts again after {down:.0f} s, a hang lasts
{pause:.0f} s or {outage:.0f} s, each node of a rolling restart is down for {restart:.0f} s, and added nodes stay for {hold:.0f} s.

memring keeps three copies, and clients reach it through one address, as with a Kubernetes Service (*service* in the charts).
*For Loki* has the chart's values for Loki: two copies, and [one of a cold item](capacity.md#cold-replicas), so that it holds about as many items as
memcached does in the same memory.
memcached servers do not share keys, so two of three gets would miss behind such an address. Its clients hash over the ready
servers, which they look up every {refresh:.0f} s (*list*).
The difference in failed requests comes from these setups: a client with a list also keeps sending to a memring node that is away.

The hit ratio is that of the worst 5 s from the start of the event, among the answered gets. Failed requests are single operations and
multi-gets that got an error or timed out. The table was measured with `RUNS={runs}`; several runs give their median.
`make survive` also prints latencies, memory and the figures of other setups.
"""
# The page's table compares each server as people deploy it.
COMPARED = (("service", "memring N=3"), ("service", "memring N=2 cold=1"), ("list", "memcached"))

# Each column: its heading, and whether a small number is the worse one. Waits count from an operation's planned start.
# "The node away" is the one that was killed, stopped or restarted at that moment. "After 100 ms" counts from the start of the event.
# A slow second has a p99 above five times the calm one. "First second" compares the answers in it with those of a calm second.
# The limit of RSS is 1.05 times `-m`, plus 15 MB, 64 MB for hints and 4 KB a connection.
COLUMNS = {
    "lowest hit rate, %: before / within / after": min,
    "failed on the node away: gets / sets / batches": max,
    "failed elsewhere": max,
    "batches failed after 100 ms": max,
    "p50, ms: calm / event": max,
    "p99, ms: calm / event": max,
    "slowest, ms": max,
    "slow seconds": max,
    "first second, %": min,
    "RSS, % of its limit": max,
    "pymemcache: failed": max,
    "its hit rate, %": min,
}
HEAD = ["set-up", "server", "runs", *COLUMNS]


def row(cell):
    """For each of COLUMNS its figures, each with its unit's factor and decimals."""
    figures, thin = cell["figures"], cell["thin"]
    limits = cell["memory"]["limit_mb"]
    used = [rss / limits[name] for name, rss in cell["memory"]["rss_mb"].items() if name in limits]
    return [
        [share(figures["hit_rate"][phase]) for phase in ("before", "within", "after")],
        *([count(figures["failed"][kind][side]) for kind in KINDS] for side in (0, 1)),
        [count(sum(figures["batches_failed_late"]))],
        *([millis(wait) for wait in figures[name]] for name in ("p50", "p99")),
        [millis(figures["longest"])],
        [count(figures["slow_seconds"])],
        [share(figures["first_second"])],
        [share(max(used, default=None))],
        [count(sum(thin["failed"].values()))],
        [share(thin["hit_share"])],
    ]


def share(number):
    return None if number is None else (100 * number, 1)


def count(number):
    return (number, 0)


def millis(seconds):
    return None if seconds is None else (1000 * seconds, 1 if seconds < 0.1 else 0)


def merged(cells):
    """A text for each column: the medians of the runs, with the worst in brackets where it differs."""
    columns = zip(COLUMNS.values(), zip(*map(row, cells)))
    return [" / ".join(middle(figures, worse) for figures in zip(*runs)) for worse, runs in columns]


def middle(figures, worse):
    known = [figure for figure in figures if figure is not None]
    if not known:
        return "-"
    numbers, decimals = [number for number, _ in known], max(decimals for _, decimals in known)
    median, worst = (f"{number:.{decimals}f}" for number in (statistics.median(numbers), worse(numbers)))
    return median if median == worst else f"{median} ({worst})"


def show(cell):
    """Prints one run as soon as it is over."""
    print(f"survive: run {cell['run']}, {cell['event']}, {cell['setup']}, {cell['server']}: "
          f"{cell['event_seconds']:.1f} s, {cell['notes']}")  # fmt: skip
    print("  " + "; ".join(f"{name}: {text}" for name, text in zip(COLUMNS, merged([cell]))))
    changes = [f"{one['node']} {'ready' if one['live'] else 'out'} at {one['at']:.1f} s" for one in cell["liveness"]]
    print(f"  {', '.join(changes) or 'every node was ready all the time'}")
    for kind, node, reason, away, count in cell["figures"]["reasons"][:REASONS_SHOWN]:
        print(f"  {count} {kind} failed on {node or 'nobody'}{' (away)' if away else ''}: {reason}")
    for reason, count in cell["thin"]["failed"].items():
        print(f"  {count} get of pymemcache failed: {reason}", flush=True)


def grouped(cells, event):
    """{(set-up, server): its runs}, always in the same order."""
    groups = {}
    for cell in cells:
        if cell["event"] == event:
            groups.setdefault((cell["setup"], cell["server"]), []).append(cell)
    servers = list(plots.COLORS)
    return dict(sorted(groups.items(), key=lambda group: (SETUPS.index(group[0][0]), servers.index(group[0][1]))))


def tables(cells):
    """Lines of Markdown: one table an event."""
    lines = []
    for event, title in TITLES.items():
        groups = grouped(cells, event)
        if not groups:
            continue
        lines += ["", f"## {title}", "", "| " + " | ".join(HEAD) + " |", "|" + "---|" * len(HEAD)]
        lines += [f"| {' | '.join([*names, str(len(runs)), *merged(runs)])} |" for names, runs in groups.items()]
        notes = [line for names, runs in groups.items() for line in asides(names, runs)]
        lines += ["", *notes] if notes else []
    return lines


def asides(names, runs):
    """Notes that only some events have: how long nodes took to start, stop, join and drain, and the slowest delivery of hints."""
    notes = [run["notes"] for run in runs]
    told = []
    catch_ups = [note["catch_up"] for note in notes if note.get("catch_up")]
    if catch_ups:
        one = max(catch_ups, key=lambda one: (one["left"], one["seconds"]))
        rate = "" if one["bytes_a_second"] is None else f", {one['bytes_a_second'] / 1e6:.0f} MB/s of values"
        told.append(f"{one['delivered']} hints delivered in {one['seconds']:.1f} s{rate}, {one['left']} left")
    for name, what in SPANS.items():
        spans = [span for note in notes for span in note.get(name, [])]
        never = spans.count(None)
        spans = [span for span in spans if span is not None]
        if spans:
            told.append(f"{what} took {statistics.median(spans):.1f} s, {max(spans):.1f} s at most")
        if never:
            told.append(f"{what} did not end in time {never} times")
    return [f"- {names[1]}, {names[0]}: {'; '.join(told)}."] if told else []


def lowest_hit_rate(cell):
    rates = cell["figures"]["hit_rate"]
    return 100 * min(rates[phase] or 0 for phase in ("within", "after"))


def failed_requests(cell):
    return sum(map(sum, cell["figures"]["failed"].values()))


def summary(groups):
    """The figures of one event in the page's table."""
    return [
        format(statistics.median(map(figure, groups[names])), style) if names in groups else "-"
        for figure, style in ((lowest_hit_rate, ".1f"), (failed_requests, ",.0f"))
        for names in COMPARED
    ]


def write(cells):
    """Writes docs/survive.md up to its section on applications, and docs/survive/*.png."""
    folder = pathlib.Path("docs/survive")
    folder.mkdir(exist_ok=True)
    servers = ("memring", "for Loki", "memcached")
    head = ["event", *(f"{server}: {figure}" for figure in ("hits, %", "failed") for server in servers)]
    table = ["", f"| {' | '.join(head)} |", "|---" * len(head) + "|"]
    charts = []
    for event, title in TITLES.items():
        groups = grouped(cells, event)
        if groups:
            plots.draw(folder / f"{event}.png", {names: runs[0] for names, runs in groups.items()})
            table.append(f"| {' | '.join([title, *summary(groups)])} |")
            charts += ["", f"## {title}", "", f"![Hit ratio and p99 over time](survive/{event}.png)"]
    page = pathlib.Path("docs/survive.md")
    _, heading, rest = page.read_text().partition("\n## Applications\n")
    page.write_text("\n".join(preface(cells[0]["settings"]) + table + charts) + "\n" + heading + rest)
    print("survive: docs/survive.md is written", flush=True)


def preface(settings):
    """The first lines: the method, and the meaning of the columns."""
    version = subprocess.check_output([os.environ["MEMRING_BIN"], "--version"], text=True).splitlines()[0]
    where = f"with {version}, on {os.cpu_count()} cores, {platform.machine()}, Linux {platform.release().split('-')[0]}"
    facts = settings | {"where": where}
    paragraphs = PREFACE.format(**facts).split("\n\n") + [text for text in [os.environ.get("REMARK", "")] if text]
    return "\n\n".join(textwrap.fill(text, PAGE_WIDTH) for text in paragraphs).splitlines()
