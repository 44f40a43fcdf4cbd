"""docs/reference/compatibility.md and commands.toml held against the tables: no command or flag is missing, no named test is made up.

The page names each command, and its section "Differences on purpose" has a table: `id` | what | why. commands.toml gives each
command and flag a test: "file.toml: name of a row", or "e2e part" for what a row cannot ask.
"""

import os
import re
import tomllib

PAGE = os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "..", "docs", "reference", "compatibility.md")
INDEX = os.path.join(os.path.dirname(os.path.abspath(__file__)), "commands.toml")
DIFFERENCES_MAX = 10
PARTS = {"e2e text", "e2e random", "e2e semantics", "e2e files", "e2e kill"}

# The words of the protocol: each needs a line of the index, and a row of the tables that sends it in its simplest form; those
# of WITHOUT_ROWS are sent beside others, or are no words of a client.
FLAGS = {
    "mg": "bkOqPLcCEfhlstTNRuv",
    "ms": "bkOqPLcCEFfhlstvuTNIM",
    "md": "bkOqPLcCEfhlstvuTFIx",
    "ma": "bkOqPLcCEfhlstvuTNMJD",
}
COMMANDS = [
    "set", "add", "replace", "append", "prepend", "cas", "get", "gets", "gat", "gats", "touch", "delete", "incr", "decr",
    "flush_all", "flush_over", "flush_prefix", "version", "verbosity", "quit", "shutdown", "cache_memlimit", "lru mode", "lru tune", "lru temp_ttl",
    "lru_crawler enable", "lru_crawler sleep", "lru_crawler tocrawl", "lru_crawler crawl", "lru_crawler metadump",
    "lru_crawler mgdump", "lru_crawler disable", "slabs reassign", "slabs automove", "watch fetchers", "watch mutations", "watch", "stats", "stats settings", "stats items",
    "stats slabs", "stats sizes", "stats conns", "stats reset", "stats detail", "stats cachedump", "config get",
    "debugtime", "debugitem", "misbehave", "refresh_certs", "extstore", "noreply", "mg", "ms", "md", "ma", "me", "mn",
]  # fmt: skip
WITHOUT_ROWS = ["watch evictions", "watch connevents", "-Y"]
VOCABULARY = {*COMMANDS, *(f"{command} {flag}" for command, flags in FLAGS.items() for flag in flags)}


def words_of(row):
    """The commands and flags that a row sends, of those in the vocabulary."""
    found = set()
    for line in re.split(r"\r?\n", row.sent):
        words = line.split()
        if not words:
            continue
        found |= {words[0], " ".join(words[:2])}
        found |= {"noreply"} if words[-1] == "noreply" else set()
        if words[0] in FLAGS:
            found |= {f"{words[0]} {word[0]}" for word in words[2:]}
    return found & VOCABULARY


def cells(section_text):
    lines = [line for line in section_text.splitlines() if line.startswith("| `")]
    return [[cell.strip() for cell in line.strip("|").split(" | ")] for line in lines]


def check(table, report):
    with open(PAGE, encoding="utf-8") as file:
        page = file.read()
    with open(INDEX, "rb") as file:
        index = tomllib.load(file)
    differences = page.partition("## Differences on purpose\n")[2].partition("\n## ")[0]
    wrong = [f"no row of the tables sends {word}" for word in sorted(VOCABULARY - set().union(*map(words_of, table)))]
    wrong += lines_of_words(index, table)
    ids = lines_of_differences(cells(differences), table)
    report.check(f"commands.toml names {len(VOCABULARY) + len(WITHOUT_ROWS)} commands and flags, each with a test", wrong)
    report.check("docs/reference/compatibility.md names each command", unnamed_commands(page))
    report.check("every difference on purpose has its reason there, and there are few", ids)


def unnamed_commands(page):
    """The commands, without their subcommands, that the page does not have in backticks."""
    named = set(re.findall(r"`(\w+)[ `]", page))
    return [f"missing: {word}" for word in sorted({command.split()[0] for command in COMMANDS} - named)]


def lines_of_words(index, table):
    wrong = []
    rows = {str(row): row for row in table}
    for word, test in index.items():
        if test not in rows and test not in PARTS:
            wrong.append(f"{word}: there is no such test: {test}")
        if test in rows and word not in WITHOUT_ROWS and word not in words_of(rows[test]):
            wrong.append(f"{word}: the row does not send it: {test}")
    missing = (VOCABULARY | set(WITHOUT_ROWS)) - set(index)
    return wrong + [f"missing: {word}" for word in sorted(missing)]


def lines_of_differences(lines, table):
    used = {row.difference for row in table if row.difference}
    named = {line[0].strip("`"): line[1:] for line in lines}
    wrong = [f"{name} is used by a row and not in the page" for name in sorted(used - set(named))]
    wrong += [f"{name} is in the page and no row shows it" for name in sorted(set(named) - used)]
    wrong += [f"{name} has no reason" for name, rest in named.items() if len(rest) != 2 or not all(rest)]
    if len(named) > DIFFERENCES_MAX:
        wrong.append(f"{len(named)} differences, at most {DIFFERENCES_MAX}")
    return wrong
