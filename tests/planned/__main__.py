"""What planned operations keep on real nodes under load. Started by scripts/planned.sh.

An operation should keep 99 % of the items where the remaining nodes have room for them or save them. Otherwise it should
keep 95 % of what those nodes can hold, and 99 % of the items that are read. A result below these goals is printed as MISSED
if benches/known-misses.txt accepts it, and fails otherwise.
"""

import os
import sys
import time
from dataclasses import dataclass
from pathlib import Path

import load
from ring import NODES, Ring, started_ring

# Keys of the cold items of each product.
PREFIXES = {"loki": b"fake/57f628c7f6d57aad/", "mimir": b"subrange:01KDVDNA00ABYZR1S1G9JMY5HZ:", "tempo": b"page:"}

# More items than three nodes hold.
TOO_MANY = 14_000

# How full the nodes that must hold all items are. Partitions are not spread evenly, so one of them is fuller.
FILL = 0.85

KEPT_GOAL = 0.99
CAPACITY_KEPT_GOAL = 0.95

KNOWN_MISSES = Path(__file__).resolve().parents[2] / "benches/known-misses.txt"

# Spare copies go some seconds after their keepers have returned.
SETTLE_SECONDS = 6

# Each drain leaves three nodes of equal weight, which have room for all items.
WITH_ALL_NODES = (Ring.join, Ring.cancel_drain, Ring.change_weight, Ring.drain, Ring.replace)
WITH_RESTARTS = (Ring.restart_in_turn, Ring.change_copies)


@dataclass(frozen=True)
class Result:
    setup: str
    operation: str
    share: float
    verdict: str

    def __str__(self):
        return f"{100 * self.share:.1f}" if self.verdict == "ok" else f"{100 * self.share:.1f} {self.verdict}"


def keys_of(product, count):
    return [b"%s%06d" % (PREFIXES[product], number) for number in range(count)]


def refill(ring, keys):
    """Stores the keys that are missing, and returns all that hit then."""
    held = load.found(ring.nodes[0], keys)
    load.store(ring.nodes[0], [key for key in keys if key not in held])
    time.sleep(2)
    return load.found(ring.nodes[0], keys)


def capacity_of_one_node(ring, product):
    """Overfills the ring, and leaves it empty."""
    keys = keys_of(product, TOO_MANY)
    with load.running(ring, keys):
        held = len(refill(ring, keys))
    ring.nodes[0].run("flush")
    return held // NODES


def accepted_shortfall(setup, operation):
    """Returns by what share of the items the operation may miss its goals."""
    for line in KNOWN_MISSES.read_text(encoding="utf-8").splitlines():
        name, _, figures = line.rpartition(" = ")
        if name == f"planned, {setup}: {operation.__name__}":
            accepted, noise = figures.split(" ± ")
            return (float(accepted) + float(noise)) / 100
    return 0


def check(product, ring, keys, operations, capacity=None):
    """Performs the operations, and returns what each has kept. `capacity` limits what they can keep."""
    setup = "no room" if capacity else "--data-dir" if ring.data else "in memory"
    label = f"{product}, {setup}"

    results = []
    with load.running(ring, keys):
        for operation in operations:
            before = refill(ring, keys)
            operation(ring)
            ring.wait_until_synced()
            time.sleep(SETTLE_SECONDS)
            kept = before & load.found(ring.nodes[0], keys)

            hot = before.intersection(load.hot_of(keys))
            hot_share = len(hot & kept) / len(hot)
            share = len(kept) / (capacity or len(before))
            shortfall = max((CAPACITY_KEPT_GOAL if capacity else KEPT_GOAL) - share, KEPT_GOAL - hot_share)
            is_known_miss = shortfall <= accepted_shortfall(setup, operation)
            verdict = "ok" if shortfall <= 0 else "MISSED" if is_known_miss else "FAIL"
            results.append(Result(setup, operation.__name__, share, verdict))

            whole = f"the {capacity} items that two nodes hold" if capacity else f"{len(before)} items"
            print(f"planned: {verdict} {label}, {operation.__name__}: {share:.1%} of {whole}, {hot_share:.1%} of those read")
    return results


def check_product(binary, product):
    results = []
    with started_ring(binary, product, has_data_dir=False) as ring:
        per_node = capacity_of_one_node(ring, product)
        for_two = keys_of(product, int(FILL * (NODES - 1) * per_node))
        for_three = keys_of(product, int(FILL * NODES * per_node))

        results += check(product, ring, for_two, WITH_RESTARTS[:1])
        results += check(product, ring, for_three, WITH_ALL_NODES)
        results += check(product, ring, for_three, WITH_RESTARTS, capacity=(NODES - 1) * per_node)

    with started_ring(binary, product, has_data_dir=True) as ring:
        results += check(product, ring, for_three, (Ring.restart_all, *WITH_ALL_NODES, *WITH_RESTARTS))
    return results


def print_table(by_product):
    print("\nItems kept, in %\n")
    print(f"| setup | operation | {' | '.join(by_product)} |")
    print("|---" * (2 + len(by_product)) + "|")

    for row in zip(*by_product.values(), strict=True):
        print(f"| {row[0].setup} | {row[0].operation} | {' | '.join(map(str, row))} |")


def main(products):
    if unknown := set(products) - set(PREFIXES):
        sys.exit(f"planned: {', '.join(unknown)}: expected any of {', '.join(PREFIXES)}")

    by_product = {product: check_product(os.environ["MEMRING_BIN"], product) for product in products or PREFIXES}
    print_table(by_product)

    failures = sum(result.verdict == "FAIL" for results in by_product.values() for result in results)
    print(f"\nplanned: {failures} failed")
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
