"""Two regions: network namespaces with a round trip of 80 ms between them, on a link that can be cut.

Not every kernel has netem, so a process carries the packets between two TUN devices.
"""

import collections
import contextlib
import ctypes
import fcntl
import multiprocessing
import os
import select
import struct
import time
from collections.abc import Iterator

from harness import Namespace

ONE_WAY_SECONDS = 0.04
# From linux/if_tun.h.
TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x400454CA, 0x0001, 0x1000


class Region(Namespace):
    def __init__(self, address: str) -> None:
        super().__init__(address)

        self.device = os.open("/dev/net/tun", os.O_RDWR)
        fcntl.ioctl(self.device, TUNSETIFF, struct.pack("16sH22x", b"wan", IFF_TUN | IFF_NO_PI))
        self.run(f"ip address add {address}/24 dev wan", "ip link set wan txqueuelen 10000 up")


class Network:
    def __init__(self) -> None:
        self.a = Region("192.0.2.1")
        self.b = Region("192.0.2.2")
        self.is_cut = multiprocessing.RawValue(ctypes.c_bool, False)
        multiprocessing.get_context("fork").Process(target=self.carry, daemon=True).start()

    def carry(self) -> None:
        other = {self.a.device: self.b.device, self.b.device: self.a.device}
        queue: collections.deque[tuple[float, int, bytes]] = collections.deque()
        while True:
            timeout = max(0, queue[0][0] - time.monotonic()) if queue else None
            for device in select.select(list(other), [], [], timeout)[0]:
                packet = os.read(device, 2048)
                if not self.is_cut.value:
                    queue.append((time.monotonic() + ONE_WAY_SECONDS, other[device], packet))

            while queue and queue[0][0] <= time.monotonic():
                os.write(*queue.popleft()[1:])

    @contextlib.contextmanager
    def cut(self) -> Iterator[None]:
        self.is_cut.value = True
        try:
            yield
        finally:
            self.is_cut.value = False
