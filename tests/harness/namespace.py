"""A host with a network of its own. Needs root and iproute2."""

import ctypes
import os
import subprocess

from .host import Host

# From linux/sched.h.
CLONE_NEWNET = 0x40000000
LIBC = ctypes.CDLL(None, use_errno=True)


def checked(result: int) -> None:
    if result != 0:
        raise OSError(ctypes.get_errno(), "network namespaces need root")


class Namespace(Host):
    """A network namespace without a name, which ends with its processes. The thread that creates it is then inside."""

    def __init__(self, address: str) -> None:
        super().__init__(address)
        checked(LIBC.unshare(CLONE_NEWNET))
        self._descriptor = os.open("/proc/thread-self/ns/net", os.O_RDONLY)
        self.path = f"/proc/{os.getpid()}/fd/{self._descriptor}"

        self.run("ip link set lo up")

    def enter(self) -> None:
        """The sockets, threads and processes that this thread creates from now on are in the namespace."""
        checked(LIBC.setns(self._descriptor, CLONE_NEWNET))

    def run(self, *commands: str) -> None:
        """Runs commands inside, without a shell. They must succeed."""
        self.enter()
        for command in commands:
            subprocess.run(command.split(), check=True)
