"""Measures a mirror's lag and memory at 5,000 changes a second, and what it costs the source."""

import itertools
import statistics
import time

from harness import meta_set, wait_until
from load import running
from programs import WAIT_SECONDS_MAX, Cluster, FailoverClient, Mirror, Setup, check

RATE = 5000
STEP_CHANGES = 50
KEYS = 20_000
VALUE = b"1" * 200
LAG_SECONDS = 20
COST_ROUNDS, COST_SECONDS = 9, 2
LAG_SECONDS_MAX, MEGABYTES_MAX, COST_MAX = 1, 100, 0.15


class Writer:
    """Changes keys at a fixed rate, in turn through each node."""

    def __init__(self, cluster: Cluster) -> None:
        self.clients = [FailoverClient(cluster, node) for node in range(3)]
        self.numbers = itertools.count()

    def step(self, deletes_in_ten: int) -> None:
        numbers = list(itertools.islice(self.numbers, STEP_CHANGES))
        keys = [(b"key:%026d" % (number % (KEYS + 1)), number % 10 < deletes_in_ten) for number in numbers]
        requests = (b"md %s\r\n" % key if deletes else meta_set(key, VALUE) for key, deletes in keys)
        self.clients[numbers[0] // STEP_CHANGES % 3].send(requests)


def write(writers: list[Writer], seconds: int, deletes_in_ten: int) -> float:
    """Returns the rate that was reached."""
    began = time.monotonic()
    for step in range(seconds * RATE // STEP_CHANGES):
        time.sleep(max(0, began + step * STEP_CHANGES / RATE - time.monotonic()))
        for writer in writers if step % 2 else reversed(writers):
            writer.step(deletes_in_ten)
    return seconds * RATE / (time.monotonic() - began)


class Probes:
    """Measures the time from a change in the source until the target no longer serves the old value."""

    def __init__(self, source: Cluster, target: Cluster, mode: str) -> None:
        self.source = FailoverClient(source)
        self.target = FailoverClient(target)
        self.mode = mode
        self.numbers = itertools.count()
        self.pending: dict[bytes, float] = {}
        self.lags: list[float] = []

    def step(self) -> None:
        key = b"probe:%d" % next(self.numbers)
        self.target.send([meta_set(key, b"0")])
        self.pending[key] = time.monotonic()
        self.source.send([b"md %s\r\n" % key if self.mode == "deletes" else meta_set(key, b"1")])
        self.have_arrived()

    def have_arrived(self) -> bool:
        served = self.target.values(list(self.pending))
        for key in [key for key in self.pending if served.get(key) != 0]:
            self.lags.append(time.monotonic() - self.pending.pop(key))
        return not self.pending


def lag(setup: Setup, mode: str) -> None:
    source = Cluster(setup, setup.network.a, "-m 256")
    target = Cluster(setup, setup.network.b, "-m 256")
    mirror = Mirror(source.host, source, target, f"--mode {mode}")

    # The first write of each partition elects its leader, in both clusters.
    writers = [Writer(source)]
    deletes_in_ten = 10 if mode == "deletes" else 1
    write(writers, KEYS // RATE, deletes_in_ten)

    probes = Probes(source, target, mode)
    with running(probes.step):
        rate = write(writers, LAG_SECONDS, deletes_in_ten)
    wait_until("all probes arrive", probes.have_arrived, WAIT_SECONDS_MAX)

    percentiles = statistics.quantiles(probes.lags, n=100)
    megabytes = mirror.peak_megabytes()
    check(
        rate > 0.98 * RATE and percentiles[98] < LAG_SECONDS_MAX and megabytes < MEGABYTES_MAX,
        f"{mode}, {rate:.0f} changes a second: lag p50 {percentiles[49]:.2f} s, p99 {percentiles[98]:.2f} s "
        f"of {len(probes.lags)} probes, {megabytes:.0f} MB",
    )


def cost(setup: Setup) -> None:
    """Two clusters get the same load at the same time, so that the machine's noise affects both."""
    plain, mirrored = clusters = [Cluster(setup, setup.network.a, "-m 256") for _ in range(2)]
    target = Cluster(setup, setup.network.b, "-m 256")
    mirror = Mirror(mirrored.host, mirrored, target, "--mode deletes")
    writers = [Writer(plain), Writer(mirrored)]
    write(writers, KEYS // RATE, 0)

    def used() -> list[float]:
        return [sum(node.processor_seconds() for node in cluster.nodes) for cluster in clusters]

    for deletes_in_ten in (1, 5, 10):
        rounds = []
        for _ in range(COST_ROUNDS):
            before = used()
            write(writers, COST_SECONDS, deletes_in_ten)
            rounds.append([(end - begin) / (COST_SECONDS * RATE) for begin, end in zip(before, used(), strict=True)])
        mirror.catch_up()

        rise = statistics.median(with_mirror / without - 1 for without, with_mirror in rounds)
        microseconds = 1e6 * statistics.median(without for without, _ in rounds)
        check(rise <= COST_MAX, f"{deletes_in_ten * 10} % deletes: {microseconds:.1f} µs a write, {rise:+.1%} with a mirror")
