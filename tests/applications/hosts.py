"""The three hosts of docs/first-cluster.md, as network namespaces with the names that the manual uses."""

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

TOP = Path(__file__).resolve().parents[2]
ADDRESSES = {f"cache-{number}": f"192.0.2.{number}" for number in (1, 2, 3)}
OWN_ADDRESS = "192.0.2.20"


def run(command: str) -> None:
    subprocess.run(command.split(), check=True)


def create() -> None:
    """The caller has network and mount namespaces of its own, whose end removes all of this."""
    run("mount -t tmpfs tmpfs /run")
    names = "".join(f"{address} {name}\n" for name, address in ADDRESSES.items())
    Path("/run/hosts").write_text(f"127.0.0.1 localhost memring\n{names}")
    run("mount --bind /run/hosts /etc/hosts")
    Path("/run/resolv.conf").write_text("nameserver 127.0.0.1\n")
    run("mount --bind /run/resolv.conf /etc/resolv.conf")

    run("ip link set lo up")
    run("ip link add hosts up type bridge")
    run(f"ip address add {OWN_ADDRESS}/24 dev hosts")

    for name, address in ADDRESSES.items():
        run(f"ip netns add {name}")
        run(f"ip link add {name} up master hosts type veth peer name eth0 netns {name}")
        run(f"ip -n {name} address add {address}/24 dev eth0")
        run(f"ip -n {name} link set eth0 up")
        run(f"ip -n {name} link set lo up")


@contextmanager
def cut_off(name: str) -> Iterator[None]:
    """Drops the packets between this host and the other two. The applications still reach it."""
    others = ", ".join(other for other in ADDRESSES if other != name)
    nft = f"ip netns exec {name} nft"

    run(f"{nft} add table ip cut")
    try:
        for hook, field in (("input", "saddr"), ("output", "daddr")):
            run(f"{nft} add chain ip cut {hook} {{ type filter hook {hook} priority 0 ; }}")
            run(f"{nft} add rule ip cut {hook} ip {field} {{ {others} }} drop")
        yield
    finally:
        run(f"{nft} delete table ip cut")
