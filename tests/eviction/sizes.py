"""Busy counters among pages of 20 bytes to 100 KB, which clients read, write and delete. No counter may be evicted."""

import random

from harness import Client, meta_set

MEGABYTES = 64
SIZES = (20, 300, 9000, 17_000, 100_000)
PAGES = MEGABYTES * 2**20 * len(SIZES) // sum(SIZES)
COUNTERS = [b"counter:%d" % number for number in range(200)]
# Each counter is incremented once in a round, and about thirty times while the memory is written once.
ROUNDS = 120
PAGE_REQUESTS_PER_ROUND = PAGES // 9
# Requests that are sent before their replies are read.
BATCH = 25


def lost_counters(client: Client, seed: int) -> int:
    """Fills the cache, and returns how often a counter is missing afterwards."""
    generator = random.Random(seed)
    for first in range(0, 2 * PAGES, BATCH):
        client.meta([meta_set(b"old:%d" % page, bytes(generator.choice(SIZES))) for page in range(first, first + BATCH)])
    client.meta([meta_set(key, b"0") for key in COUNTERS])

    lost = 0
    for _ in range(ROUNDS):
        for _ in range(PAGE_REQUESTS_PER_ROUND // BATCH):
            client.meta([page_request(generator) for _ in range(BATCH)])

        replies = client.meta([b"ma %b\r\n" % key for key in COUNTERS])
        assert all(reply.line in (b"HD", b"NF") for reply in replies), replies
        missing = [key for key, reply in zip(COUNTERS, replies, strict=True) if reply.line == b"NF"]
        client.meta([meta_set(key, b"0") for key in missing])
        lost += len(missing)
    return lost


def page_request(generator: random.Random) -> bytes:
    key = b"page:%d" % generator.randrange(PAGES)
    choice = generator.random()

    if choice < 0.6:
        return b"mg %b\r\n" % key
    if choice < 0.7:
        return b"md %b\r\n" % key
    return meta_set(key, bytes(generator.choice(SIZES)))
