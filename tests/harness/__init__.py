"""Starts real nodes for Python tests and benchmarks, and talks to them. Must not know a suite.

With the folder `tests` on Python's path:

    with Cluster(["target/quick/memring"]) as cluster:
        cluster.wait_until_synced()
        first, second, third = cluster.nodes
        assert first.client.ask(b"set key 0 0 2\\r\\nhi\\r\\n") == b"STORED\\r\\n"

        third.kill()
        assert second.client.ask(b"get key\\r\\n") == b"VALUE key 0 2\\r\\nhi\\r\\nEND\\r\\n"
"""

from .admin import Admin
from .client import Client, Reply, meta_set
from .cluster import Cluster, measured_cluster
from .host import LOOPBACK, Host
from .namespace import Namespace
from .node import Node
from .ports import Ports
from .process import Process, die_with_parent, stop_together
from .wait import Failure, wait_until

__all__ = [
    "LOOPBACK",
    "Admin",
    "Client",
    "Cluster",
    "Failure",
    "Host",
    "Namespace",
    "Node",
    "Ports",
    "Process",
    "Reply",
    "die_with_parent",
    "measured_cluster",
    "meta_set",
    "stop_together",
    "wait_until",
]
