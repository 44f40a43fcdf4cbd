"""Clients with pools of connections, from the library of Grafana's query tiers, and how they are spread over the pods."""

import json
import subprocess
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from checker import CLIENT_PORT
from environment import ROOT
from harness import Client, Host
from release import Release

# The most connections of a pod, as a multiple of the fewest.
IMBALANCE_MAX = 1.5
LOAD_SAMPLE_SECONDS = 10


@contextmanager
def running(release: Release) -> Iterator[Callable[[], Counter[str]]]:
    """Yields a function that returns the number of `requests` so far, and of the `failed` ones."""
    command = [str(ROOT / ".tools/dskit-load"), "pools", f"{release.host()}:{CLIENT_PORT}"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:

        def totals() -> Counter[str]:
            assert process.stdin and process.stdout
            print(file=process.stdin, flush=True)
            return Counter(json.loads(process.stdout.readline()))

        yield totals


def statistic(release: Release, name: str) -> list[int]:
    """One value of `stats` from each pod."""
    values = []
    for pod in release.pods().values():
        with Client(Host(pod["status"]["podIP"]), CLIENT_PORT) as client:
            values.append(int(client.stats()[name]))
    return values


def connections(release: Release) -> list[int]:
    """The connections of each pod, without the one that asks."""
    return [count - 1 for count in statistic(release, "curr_connections")]


def are_spread(counts: list[int]) -> bool:
    return 0 < max(counts) <= IMBALANCE_MAX * min(counts)


def load_percent(release: Release) -> list[int]:
    """Each pod's share of the bytes that clients send."""
    before = statistic(release, "bytes_read")
    time.sleep(LOAD_SAMPLE_SECONDS)
    received = [end - start for start, end in zip(before, statistic(release, "bytes_read"), strict=True)]
    return [round(100 * count / sum(received)) for count in received]
