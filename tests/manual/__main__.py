"""Follows the procedures of the manual word for word: python3 tests/manual MEMRING MEMCACHED.

Each command of a `console` block runs on the host of its prompt, and must print what the page shows. The functions below do
what the pages ask for in prose, such as editing a file. It needs root, systemd and version 2 of control groups.
"""

import os
import re
import sys
from contextlib import ExitStack
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))

from harness import Failure, wait_until
from hosts import POLL_SECONDS, TOP, WAIT_SECONDS, Hosts, own_control_group
from pages import Example, blocks, examples, sections

PAGES = ["first-cluster", "settings", "moving-from-memcached", "upgrading", "scaling", "operations"]
SECTIONS = {heading: text for page in PAGES for heading, text in sections(TOP / f"docs/{page}.md").items()}
FIRST_HOSTS = ["cache-1", "cache-2", "cache-3"]
CONFIG = "/etc/memring/memring.toml"
MEMCACHED_UNIT = "[Service]\nExecStart=/usr/local/bin/memcached -u memcache\n"
# A reader repeats these until the cluster has settled. Every other command gets one try.
REPEATED = re.compile(r"memring (status|stats|doctor|ring|explain) |systemctl is-active ")


class Reader:
    def __init__(self, hosts: Hosts) -> None:
        self.hosts = hosts
        self.followed: set[str] = set()

    def follow(self, heading: str, host: str = "cache-1") -> None:
        """Runs the commands of a section, with `host` in the place of cache-1."""
        for example in examples(SECTIONS[heading].replace("cache-1", host)):
            self.run(example)

        self.followed.add(heading)
        print(f"manual: ok {heading}")

    def run(self, example: Example) -> None:
        host = self.hosts[example.host]
        printed = ""

        def attempt() -> bool:
            nonlocal printed
            printed = host.type(example.command)
            return example.shows(printed)

        seconds = WAIT_SECONDS if REPEATED.match(example.command) else 0
        try:
            wait_until(example.command, attempt, seconds, POLL_SECONDS)
        except Failure:
            sys.exit(f"manual: FAILED {example.command}\nThe page shows:\n{example.output}\nIt printed:\n{printed}")

    def configure(self, names: list[str], more: str = "") -> None:
        """Gives these hosts the file of the first cluster, with their names in `join`."""
        text = re.sub(r"\[.*\]", str(names), block("Start the nodes", "toml"))
        for name in names:
            self.hosts[name].write(CONFIG, text + more)

    def copy_configuration(self, name: str) -> None:
        self.hosts[name].write(CONFIG, self.hosts["cache-1"].run(f"cat {CONFIG}"))

    def restart_in_turn(self) -> None:
        for name in FIRST_HOSTS:
            self.follow("Restart the nodes in turn", name)

    def start_memcached(self, name: str) -> None:
        self.hosts[name].write("/opt/usr/local/lib/systemd/system/memcached.service", MEMCACHED_UNIT)
        self.hosts[name].run("systemctl start memcached")
        self.run(Example("client", f"memring stats --server {name}", "…\ncurr_items 0\n…\n"))

    def edit_memcached(self, name: str, lines: str) -> None:
        self.hosts[name].write("/etc/systemd/system/memcached.service.d/override.conf", lines)
        self.hosts[name].run("systemctl daemon-reload")


def block(heading: str, language: str) -> str:
    return blocks(SECTIONS[heading], language)[0]


def replace_memcached(reader: Reader) -> None:
    replacement = block("Replace the server", "ini")
    for name in FIRST_HOSTS:
        reader.start_memcached(name)
        reader.edit_memcached(name, replacement)
        reader.follow("Replace the server", name)

    for name in FIRST_HOSTS:
        reader.edit_memcached(name, replacement + block("From one node to a cluster", "ini"))
    reader.follow("From one node to a cluster")

    for name in FIRST_HOSTS:
        if name != FIRST_HOSTS[-1]:
            reader.hosts["client"].run(f"memring drain --server {name}")
        reader.follow("Go back", name)

    for name in FIRST_HOSTS:
        reader.hosts[name].run("systemctl stop memcached")


def check_settings(reader: Reader) -> None:
    for lines in blocks((TOP / "docs/settings.md").read_text(), "toml"):
        reader.configure(FIRST_HOSTS, lines)
        reader.hosts["cache-1"].run(f"memring serve --config {CONFIG} --check")


def start_and_fill(reader: Reader) -> None:
    reader.configure(FIRST_HOSTS)
    reader.follow("Start the nodes")
    reader.follow("Survive a crash")

    reader.start_memcached("old-cache")
    reader.hosts["client"].run("memring bench --server old-cache --fill --keys 10000 --prefix user: --operations 1 --warm-up 0s 2>&1")
    reader.follow("Move to a new cluster")


def operate(reader: Reader) -> None:
    reader.restart_in_turn()
    reader.follow("Restart the whole cluster")

    reader.copy_configuration("cache-4")
    reader.follow("Add a node")
    reader.follow("Remove a node")

    reader.follow("Make a backup")
    reader.hosts["client"].run("memring flush --server cache-1")
    reader.follow("Restore a backup")

    reader.configure(FIRST_HOSTS, block("Change the number of copies", "toml"))
    reader.restart_in_turn()
    reader.follow("Change the number of copies")

    # The remaining procedures assume three copies.
    reader.configure(FIRST_HOSTS, "replicas = 3\n")
    reader.restart_in_turn()
    reader.run(Example("client", "memring ring --server cache-1 | grep -o '. copies,'", "3 copies,\n"))


def replace_nodes(reader: Reader) -> None:
    reader.copy_configuration("cache-4")
    reader.follow("Replace a running node")
    reader.configure(["cache-1", "cache-2", "cache-4"])

    reader.hosts["cache-2"].power_off()
    reader.copy_configuration("cache-5")
    reader.follow("Replace a dead node")

    reader.hosts["cache-4"].power_off()
    reader.hosts["cache-5"].power_off()
    reader.follow("Continue without a majority")


def main() -> None:
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    memring, memcached = (Path(argument).resolve() for argument in sys.argv[1:])

    group = own_control_group()
    if os.geteuid() != 0 or not Path("/usr/lib/systemd/systemd").exists() or not group or not os.access(group, os.W_OK):
        print("SKIPPED: the procedures of the manual need root, systemd and version 2 of control groups")
        return

    with ExitStack() as stack:
        reader = Reader(Hosts(stack, group, memring, memcached))
        for part in (replace_memcached, check_settings, start_and_fill, operate, replace_nodes):
            part(reader)

    missed = [heading for heading, text in SECTIONS.items() if examples(text) and heading not in reader.followed]
    if missed:
        sys.exit(f"manual: FAILED nothing follows {missed}")
    print(f"{len(reader.followed)} passed, 0 failed")


main()
