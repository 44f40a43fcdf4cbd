"""Hosts as the manual assumes them: each has a name, an address, a real systemd, and memring from `make install`.

The hosts and the bridge between them have network namespaces of their own, so no packet leaves the machine.
"""

import os
import re
import shutil
import signal
import subprocess
import tempfile
from contextlib import ExitStack
from pathlib import Path

from harness import wait_until

TOP = Path(__file__).resolve().parents[2]
ADDRESSES = {f"cache-{number}": f"192.0.2.{number}" for number in range(1, 6)} | {
    "old-cache": "192.0.2.10",
    "client": "192.0.2.20",
}
WAIT_SECONDS = 120
POLL_SECONDS = 0.5
TERMINAL_CONTROL = re.compile(r"\x1b\[[0-9;?]*[A-Za-z]")


def call(*command: str | Path) -> str:
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True, timeout=WAIT_SECONDS).stdout.strip()


def own_control_group() -> Path | None:
    """Returns the folder of this process's control group of version 2."""
    for mount in Path("/proc/mounts").read_text().splitlines():
        _, folder, kind, *_ = mount.split()
        if kind == "cgroup2":
            return Path(folder + Path("/proc/self/cgroup").read_text().rsplit("0::", 1)[1].strip())
    return None


class Host:
    def __init__(self, name: str, root: Path, group: Path) -> None:
        self.name = name
        self.root = root

        group.mkdir()
        boot = 'echo $$ >"$0/cgroup.procs" && exec unshare --mount --pid --net --ipc --uts --cgroup --kill-child "$@"'
        command = ["sh", "-c", boot, str(group), f"{TOP}/scripts/systemd.sh", "--boot", str(root)]
        quiet = subprocess.DEVNULL
        self.parent = subprocess.Popen(command, stdin=quiet, stdout=quiet, stderr=quiet)

    def init(self) -> str:
        """Returns the process id of the host's systemd, or nothing before it runs."""
        found = subprocess.run(["pgrep", "-xP", str(self.parent.pid), "systemd"], capture_output=True, text=True, check=False)
        return found.stdout.strip()

    def connect(self, network: str) -> None:
        def has_booted() -> bool:
            # Until the process is systemd, its root folder is that of the real machine.
            return bool(self.init()) and self.type("systemctl is-active basic.target") == "active"

        wait_until(f"systemd starts on {self.name}", has_booted, WAIT_SECONDS, POLL_SECONDS)

        call("ip", "-n", network, "link", "add", self.name, "type", "veth", "peer", "name", "eth0", "netns", self.init())
        call("ip", "-n", network, "link", "set", self.name, "master", "hosts", "up")
        self.run(f"ip address add {ADDRESSES[self.name]}/24 dev eth0 && ip link set eth0 up && hostname {self.name}")
        self.run("mount --bind /opt/usr/local /usr/local && systemctl daemon-reload")

    def shell(self, command: str) -> list[str]:
        enter = ["nsenter", f"--target={self.init()}", "--mount", "--pid", "--net", "--uts", "--cgroup"]
        return [*enter, "env", "-i", "PATH=/usr/local/bin:/usr/bin:/usr/sbin", "LANG=C.UTF-8", "bash", "-c", command]

    def run(self, command: str) -> str:
        """Runs a command that must succeed."""
        return call(*self.shell(command))

    def type(self, command: str) -> str:
        """Runs a command in a terminal, and returns what stays on the screen."""
        screen, terminal = os.openpty()
        printed = b""
        with subprocess.Popen(["timeout", str(WAIT_SECONDS), *self.shell(command)], stdout=terminal, stderr=terminal):
            os.close(terminal)
            try:
                while chunk := os.read(screen, 4096):
                    printed += chunk
            except OSError:
                # Linux reports the end of a terminal's output as an error.
                pass
        os.close(screen)

        lines = TERMINAL_CONTROL.sub("", printed.decode()).split("\n")
        return "\n".join(line.rstrip().rsplit("\r", 1)[-1] for line in lines).strip()

    def write(self, path: str, text: str) -> None:
        file = self.root / path.lstrip("/")
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)

    def power_off(self) -> None:
        if self.parent.poll() is None:
            os.kill(int(self.init() or self.parent.pid), signal.SIGKILL)
            self.parent.wait()


class Hosts:
    """Starts each host at its first use. `stack` powers them off, and removes their files."""

    def __init__(self, stack: ExitStack, group: Path, memring: Path, memcached: Path) -> None:
        self.stack = stack
        self.started: dict[str, Host] = {}

        self.folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        self.image = self.folder / "image"
        self.install(memring, memcached)

        self.group = group / f"memring-manual-{os.getpid()}"
        self.group.mkdir()
        stack.callback(call, "find", self.group, "-type", "d", "-delete")

        self.network = self.group.name
        call("ip", "netns", "add", self.network)
        stack.callback(call, "ip", "netns", "delete", self.network)
        call("ip", "-n", self.network, "link", "add", "hosts", "up", "type", "bridge")

    def install(self, memring: Path, memcached: Path) -> None:
        call("make", "-C", TOP, "install", f"MEMRING_BIN={memring}", f"DESTDIR={self.image}/opt")
        shutil.copy(memcached, self.image / "opt/usr/local/bin/memcached")

        etc = (self.image / "opt/etc").rename(self.image / "etc")
        (etc / "hosts").write_text("127.0.0.1 localhost\n" + "".join(f"{ip} {name}\n" for name, ip in ADDRESSES.items()))
        (etc / "machine-id").write_text(call("systemd-id128", "new") + "\n")
        (etc / "passwd").write_text("root:x:0:0::/:/bin/sh\nmemcache:x:100:100::/:/bin/false\n")

        (etc / "systemd/system").mkdir(parents=True)
        for target in ("sysinit", "basic", "multi-user"):
            (etc / f"systemd/system/{target}.target").write_text("[Unit]\n")

    def __getitem__(self, name: str) -> Host:
        if name not in self.started:
            shutil.copytree(self.image, self.folder / name)
            host = self.started[name] = Host(name, self.folder / name, self.group / name)
            self.stack.callback(host.power_off)
            host.connect(self.network)
        return self.started[name]
