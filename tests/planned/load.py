"""The clients: one stores and counts the items, and one reads and writes all the time."""

import contextlib
import random
import socket
import threading
import time

from cluster import HOST

VALUE = b"x" * 16_000
BATCH = 50

# The load reads this share of the items, and rewrites so many others that are not counted.
HOT_SHARE = 0.05
REWRITTEN = 50


def request(node, requests):
    """Returns the lines of the replies, none of which may have a value."""
    with socket.create_connection((HOST, node.port), timeout=10) as connection, connection.makefile("rb") as replies:
        connection.sendall(b"".join(requests) + b"mn\r\n")
        return [replies.readline() for _ in requests]


def batches(keys):
    return (keys[start : start + BATCH] for start in range(0, len(keys), BATCH))


def store(node, keys):
    for batch in batches(keys):
        request(node, [b"ms %s %d\r\n%s\r\n" % (key, len(VALUE), VALUE) for key in batch])
        # Spare copies must wait for their keepers' acknowledgements.
        time.sleep(0.02)


def found(node, keys):
    """Returns the keys that hit, without making them popular."""
    replies = (reply for batch in batches(keys) for reply in request(node, [b"mg %s s u\r\n" % key for key in batch]))
    return {key for key, reply in zip(keys, replies, strict=True) if reply.startswith(b"HD")}


def hot_of(keys):
    return keys[:: round(1 / HOT_SHARE)]


@contextlib.contextmanager
def running(ring, keys):
    """Sends about 1,000 reads and 100 writes a second through all members. It stores no key that it misses."""
    is_over = threading.Event()
    hot = hot_of(keys)
    rewritten = [b"%s-rewritten" % key for key in keys[:REWRITTEN]]
    choose = random.Random(1).choice

    def run():
        while not is_over.wait(0.02):
            requests = [b"mg %s s\r\n" % choose(hot) for _ in range(20)]
            requests += [b"ms %s %d\r\n%s\r\n" % (choose(rewritten), len(VALUE), VALUE) for _ in range(2)]
            # The node may be restarting.
            with contextlib.suppress(OSError):
                request(choose(list(ring.members)), requests)

    thread = threading.Thread(target=run)
    thread.start()
    try:
        yield
    finally:
        is_over.set()
        thread.join()
