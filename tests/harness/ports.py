"""The ports of a node, which stay reserved while it is down."""

import sys
from pathlib import Path

from .host import LOOPBACK, Host

sys.path.append(str(Path(__file__).resolve().parents[2] / "scripts"))

from servers import reserve_port


class Ports:
    """Three ports that the kernel assigns to no other socket until this process exits."""

    def __init__(self, host: Host = LOOPBACK) -> None:
        host.enter()
        self.client = reserve_port()
        self.peer = reserve_port()
        self.admin = reserve_port()

    @property
    def options(self) -> str:
        """The options that give them to `memring serve`."""
        return f"--port {self.client} --peer-port {self.peer} --admin-port {self.admin}"
