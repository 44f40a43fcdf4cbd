"""One fault at a time, with a mirror of each mode between two full clusters under load."""

import contextlib
import signal
import time
from collections.abc import Iterator

from load import Deletes, Values, running
from network import Region
from programs import Cluster, FailoverClient, Mirror, Setup, check

FAULT_SECONDS = 2
# Longer than the mirror's timeouts, so that it gives up connections with requests in them.
SHORT_CUT_SECONDS = 7
# With keys of 240 bytes, these are more deletes than a log of 1 MiB holds, and than a mirror holds in addition.
LOG_DELETES, MIRROR_DELETES = 5000, 90_000
HITS_MIN = 0.8
MIRROR_MEGABYTES_MAX = 100


class Faults:
    def __init__(self, setup: Setup, region: Region) -> None:
        self.network = setup.network
        self.region = region
        self.source = Cluster(setup, setup.network.a, "-m 32")
        self.target = Cluster(setup, setup.network.b, "-m 32")
        self.source.fill()
        self.target.fill()

        self.values = Values(self.source, 5000)
        self.deletes = Deletes(self.source, self.target)
        modes = ("--mode deletes --prefix d:", "--mode values --prefix v:")
        self.mirrors = [Mirror(region, self.source, self.target, options) for options in modes]

    def run(self) -> None:
        for side, cluster in (("source", self.source), ("target", self.target)):
            self.restart_and_scale(side, cluster)

        for how in (signal.SIGKILL, signal.SIGTERM):
            with self.fault(f"{how.name} of the mirrors"):
                for mirror in self.mirrors:
                    mirror.stop(how)
                    time.sleep(FAULT_SECONDS)
                    mirror.start()

        with self.fault("a short cut"), self.network.cut():
            time.sleep(SHORT_CUT_SECONDS)

        count = LOG_DELETES + (MIRROR_DELETES if self.region is self.source.host else 0)
        with self.fault("a long cut", flushes=1), self.network.cut():
            time.sleep(FAULT_SECONDS)
            deletes = (b"md %s:%0238d\r\n" % (prefix, number) for number in range(count) for prefix in (b"d", b"v"))
            FailoverClient(self.source).send(deletes)

        peak = max(mirror.peak_megabytes() for mirror in self.mirrors)
        check(peak < MIRROR_MEGABYTES_MAX, f"a mirror took at most {peak:.0f} MB")

    def restart_and_scale(self, side: str, cluster: Cluster) -> None:
        for number, node in enumerate(cluster.nodes, 1):
            with self.fault(f"SIGKILL of node {number} of the {side}"):
                node.kill()
                time.sleep(FAULT_SECONDS)
                node.start()
                cluster.wait_until_synced()

        with self.fault(f"a rolling restart of the {side}"):
            for node in cluster.nodes:
                node.stop()
                node.start()
                cluster.wait_until_synced()

        with self.fault(f"a fourth node joins and leaves the {side}"):
            cluster.add()
            cluster.wait_until_synced()
            cluster.drain(cluster.nodes[-1])
            cluster.nodes.pop().stop()

    @contextlib.contextmanager
    def fault(self, name: str, flushes: int = 0) -> Iterator[None]:
        self.deletes.deleted.clear()
        self.deletes.kept.clear()
        with running(self.values.step, self.deletes.step):
            time.sleep(0.5)
            yield
            time.sleep(0.5)

        for mirror in self.mirrors:
            mirror.catch_up()
        undeleted, kept = self.deletes.compare(self.target)
        outdated, copied = self.values.compare(self.target)
        flushed = [mirror.log.read_text().count("gap healed") for mirror in self.mirrors]

        has_hits = copied >= HITS_MIN and (kept >= HITS_MIN or flushes > 0)
        check(
            bool(self.deletes.deleted) and undeleted == outdated == 0 and flushed == [flushes] * 2 and has_hits,
            f"{name}: {undeleted} of {len(self.deletes.deleted)} deleted keys and {outdated} outdated values served, "
            f"flushes {flushed}, {kept:.1%} of other keys kept, {copied:.1%} of values copied",
        )
