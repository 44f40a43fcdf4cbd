"""A process that serves on known ports: a node of memring, a memcached or a mirror."""

import subprocess
from collections.abc import Sequence
from pathlib import Path

from .admin import Admin
from .client import TIMEOUT_SECONDS, Client
from .host import LOOPBACK, Host
from .ports import Ports
from .process import Process
from .wait import WAIT_SECONDS_MAX


class Node(Process):
    """`arguments` must name those of the `ports` that the test uses. `Cluster` does that for `memring serve`."""

    def __init__(
        self,
        name: str,
        program: Sequence[str],
        arguments: Sequence[str],
        ports: Ports,
        host: Host = LOOPBACK,
        logs: Path | None = None,
        wait_seconds: float = WAIT_SECONDS_MAX,
    ) -> None:
        super().__init__(name, program, arguments, host, logs, wait_seconds)
        self.ports = ports
        self.address = f"{host.address}:{ports.client}"
        self.admin = Admin(host, ports.admin)
        self.client = self.new_client()

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        self.client.close()
        super().__exit__(kind)

    def start(self) -> None:
        # Its connection would lead to the previous process.
        self.client.close()
        super().start()

    def new_client(self, timeout_seconds: float = TIMEOUT_SECONDS) -> Client:
        return Client(self.host, self.ports.client, timeout_seconds)

    def run(self, *command: str) -> str:
        """Runs a command of memring against this node, and returns its output. It must succeed."""
        self.host.enter()
        return subprocess.check_output([*self.program, *command, "--server", self.address], text=True, timeout=self.wait_seconds)

    def wait_until_listening(self) -> None:
        def accepts() -> bool:
            with self.new_client():
                return True

        self.wait_until(f"{self.name} listens", accepts)

    def wait_until_started(self) -> None:
        """Waits as the startup probe of Kubernetes does, until the node holds its share."""
        self.wait_until(f"{self.name} has started", lambda: self.admin.request("GET", "/startupz").status == 200)
