"""A child process with a log, which does not outlive its test."""

import signal
import subprocess
import sys
import tempfile
import uuid
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Self

from e2e.cluster import die_with_parent

from .host import LOOPBACK, Host
from .wait import WAIT_SECONDS_MAX, Failure, wait_until

__all__ = ["Process", "die_with_parent", "stop_together"]

LOG_LINES_SHOWN = 60
# Benchmarks measure the time until a line appears.
LOG_PAUSE_SECONDS = 0.01


class Process:
    """`with` starts it, and kills it at the end. The kernel kills it if the thread that has started it ends.

    `program` is the binary, after any wrapper such as an emulator. It and `arguments` may change between starts.
    The log stays in the folder `logs`. Without one it is temporary, and its end is printed after an error.
    """

    def __init__(
        self,
        name: str,
        program: Sequence[str],
        arguments: Sequence[str],
        host: Host = LOOPBACK,
        logs: Path | None = None,
        wait_seconds: float = WAIT_SECONDS_MAX,
    ) -> None:
        self.name = name
        self.program = list(program)
        self.arguments = list(arguments)
        self.host = host
        self.wait_seconds = wait_seconds

        self.keeps_log = logs is not None
        self.log = (logs or Path(tempfile.gettempdir())) / f"memring-{host.address}-{name}-{uuid.uuid4().hex[:8]}.log"

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        self.kill()
        if self.keeps_log:
            return

        if kind is not None:
            print(f"--- last lines of {self.name}", *self.log_tail(), sep="\n", file=sys.stderr)
        self.log.unlink()

    @property
    def pid(self) -> int:
        return self.popen.pid

    def start(self) -> None:
        self.host.enter()
        with self.log.open("ab") as log:
            self._earlier_log_bytes = log.tell()
            self.popen = subprocess.Popen(
                [*self.program, *self.arguments],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                preexec_fn=die_with_parent,  # noqa: PLW1509 - It takes no lock that another thread could hold.
            )

    def stop(self, how: signal.Signals = signal.SIGTERM) -> int:
        """Returns the exit code."""
        self.popen.send_signal(how)
        return self.popen.wait(self.wait_seconds)

    def kill(self) -> None:
        self.stop(signal.SIGKILL)

    def wait_until(self, what: str, condition: Callable[[], object], pause_seconds: float = 0.05) -> None:
        """A connection that fails counts as not yet. The wait fails at once if the process has ended."""

        def holds() -> object:
            if (code := self.popen.poll()) is not None:
                raise Failure(f"{what}: {self.name} has exited with {code}: {self.log_tail()[-1:]}")
            return condition()

        wait_until(what, holds, self.wait_seconds, pause_seconds, retry_on=(OSError,))

    def wait_until_logged(self, text: str) -> None:
        self.wait_until(f"{self.name} logs {text!r}", lambda: self.has_logged(text), LOG_PAUSE_SECONDS)

    def has_logged(self, text: str) -> bool:
        """Only the lines since the last start count."""
        return text.encode() in self.log.read_bytes()[self._earlier_log_bytes :]

    def log_tail(self) -> list[str]:
        return self.log.read_text(errors="replace").splitlines()[-LOG_LINES_SHOWN:]

    def processor_seconds(self) -> float:
        """Returns the time of the threads that still exist, to the nanosecond."""
        threads = Path(f"/proc/{self.pid}/task").glob("*/schedstat")
        return sum(int(thread.read_text().split()[0]) for thread in threads) / 1e9

    def peak_megabytes(self) -> float:
        status = Path(f"/proc/{self.pid}/status").read_text()
        return int(status.split("VmHWM:")[1].split()[0]) * 1024 / 1e6


def stop_together(processes: Sequence[Process]) -> list[int]:
    """Sends SIGTERM to all before it waits for any, and returns the exit codes."""
    for process in processes:
        process.popen.terminate()
    return [process.popen.wait(process.wait_seconds) for process in processes]
