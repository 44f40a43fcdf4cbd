"""Runs the rows of tests/text on one node and on three: `python tests/e2e/tables.py MEMRING`.

This is the core of the part `text`, for an emulated machine, where the whole part takes too long.
"""

import sys

import rows
import text
from cluster import Cluster
from report import Report


def main(binary):
    report = Report()
    report.part = "text"
    table = [row for row in rows.load() if row.file != rows.AUTH]
    with Cluster(binary, more=("-I", "1m")) as three, three.alike(nodes=1) as one:
        targets = [
            text.Target("one node", "memring", one.nodes, 1),
            text.Target("three nodes", "memring", three.nodes[:1], 3),
        ]
        text.tables(table, targets, report)
    return 1 if report.failed else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1]))
