"""The clients: one stores and counts the items, and one reads and writes all the time."""

import contextlib
import random
import threading
import time

from harness import meta_set

VALUE = b"x" * 16_000
BATCH = 50
TIMEOUT_SECONDS = 10

# The load reads this share of the items, and rewrites so many others that are not counted.
HOT_SHARE = 0.05
REWRITTEN = 50


def request(node, requests):
    """Uses a new connection, because the node may have restarted."""
    with node.new_client(TIMEOUT_SECONDS) as client:
        return client.meta(requests)


def batches(keys):
    return (keys[start : start + BATCH] for start in range(0, len(keys), BATCH))


def store(node, keys):
    for batch in batches(keys):
        request(node, [meta_set(key, VALUE) for key in batch])
        # Spare copies must wait for their keepers' acknowledgements.
        time.sleep(0.02)


def found(node, keys):
    """Returns the keys that hit, without making them popular."""
    replies = (reply for batch in batches(keys) for reply in request(node, [b"mg %s s u\r\n" % key for key in batch]))
    return {key for key, reply in zip(keys, replies, strict=True) if reply.line.startswith(b"HD")}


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
            requests += [meta_set(choose(rewritten), VALUE) for _ in range(2)]
            # The node may be restarting.
            with contextlib.suppress(OSError):
                request(choose(list(ring.nodes)), requests)

    thread = threading.Thread(target=run)
    thread.start()
    try:
        yield
    finally:
        is_over.set()
        thread.join()
