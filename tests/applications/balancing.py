"""The shipped HAProxy file with late names, new addresses, a full node and a burst of TLS handshakes."""

import re
import shlex
import socket
import ssl
import struct
import subprocess
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from caches import CLIENT_PORT, SHIPPED_CONFIG, Balancer, Memring, Setup, running
from harness import Process, wait_until
from hosts import ADDRESSES

TYPE_A = b"\0\1"
DNS_HEADER_BYTES = 12
CONNECTIONS_MAX = 20
BURST = 600


def connect() -> socket.socket:
    return socket.create_connection(("memring", CLIENT_PORT), timeout=30)


def pid_behind(connection: socket.socket) -> int | None:
    """Returns the process that answers on a connection, or None if that is refused or closed."""
    with suppress(OSError), connection.makefile("rb") as answer:
        connection.sendall(b"stats\r\n")
        first = answer.readline()
        if first.startswith(b"STAT pid "):
            while answer.readline() not in (b"END\r\n", b""):
                pass
            return int(first.split()[2])
    return None


def pid_of_new_connection() -> int | None:
    with connect() as connection:
        return pid_behind(connection)


def adapted_config(folder: Path, old: str, new: str) -> Path:
    text = SHIPPED_CONFIG.read_text()
    assert old in text, old
    (folder / "haproxy.cfg").write_text(text.replace(old, new))
    return folder / "haproxy.cfg"


@contextmanager
def name_server(addresses: dict[str, str]) -> Iterator[None]:
    """Answers from `addresses`, which may change meanwhile."""
    server = socket.socket(type=socket.SOCK_DGRAM)
    server.bind(("127.0.0.1", 53))
    server.settimeout(0.1)
    done = threading.Event()

    def answer(query: bytes) -> bytes:
        end = query.index(0, DNS_HEADER_BYTES) + 5
        question = query[DNS_HEADER_BYTES:end]
        address = addresses.get(question[1:-5].decode())

        has_record = address is not None and question[-4:-2] == TYPE_A
        record = b"\xc0\x0c" + struct.pack("!HHIH", 1, 1, 1, 4) + socket.inet_aton(address) if has_record else b""
        return query[:2] + struct.pack("!5H", 0x8180 if address else 0x8183, 1, has_record, 0, 0) + question + record

    def serve() -> None:
        while not done.is_set():
            with suppress(TimeoutError):
                query, sender = server.recvfrom(2048)
                server.sendto(answer(query), sender)

    thread = threading.Thread(target=serve)
    thread.start()
    try:
        yield
    finally:
        done.set()
        thread.join()
        server.close()


def follows_names_that_appear_late_and_change(folder: Path) -> None:
    addresses: dict[str, str] = {}

    with running(Setup("memring"), folder) as cache, name_server(addresses):
        cache.balancer.kill()

        # These names are not in /etc/hosts.
        with Balancer(folder, adapted_config(folder, " cache-", " node-")):
            assert pid_of_new_connection() is None

            for server in cache.servers[:2]:
                addresses["node-1"] = ADDRESSES[server.name]
                wait_until(f"connections reach {server.name}", lambda pid=server.pid: pid_of_new_connection() == pid, 30)


def waits_for_a_name_server_that_comes_late(folder: Path) -> None:
    drop_in = SHIPPED_CONFIG.with_name("wait-for-name-server.conf").read_text()
    command = shlex.split(re.findall(r"^ExecStartPre=(.*)", drop_in, re.MULTILINE)[0])
    resolv_conf = Path("/etc/resolv.conf")
    name_servers = resolv_conf.read_text()

    with running(Setup("memring"), folder) as cache, name_server({"node-1": ADDRESSES["cache-1"]}):
        cache.balancer.kill()

        resolv_conf.write_text("# No nameserver yet.\n")
        with subprocess.Popen(command) as waiting:
            with suppress(subprocess.TimeoutExpired):
                waiting.wait(2)
            has_waited = waiting.returncode is None
            resolv_conf.write_text(name_servers)
        assert has_waited and waiting.returncode == 0

        with Balancer(folder, adapted_config(folder, " cache-", " node-")):
            wait_until("connections reach a node", pid_of_new_connection, 30)


def avoids_a_full_node_and_keeps_its_connections(folder: Path) -> None:
    setup = Setup("memring", options=("--conn-limit", str(CONNECTIONS_MAX)))

    with running(setup, folder) as cache, ExitStack() as stack:
        kept = [stack.enter_context(connect()) for _ in cache.servers]
        pids = [pid_behind(connection) for connection in kept]
        assert sorted(pids) == sorted(server.pid for server in cache.servers), pids

        for server in cache.servers:
            for _ in range(CONNECTIONS_MAX):
                stack.enter_context(socket.create_connection((server.name, CLIENT_PORT)))
            cache.balancer.wait_until_logged(f"memring/{server.name}-at-start is stopping")

            if server is not cache.servers[-1]:
                assert None not in [pid_of_new_connection() for _ in range(10)]

        assert [pid_behind(connection) for connection in kept] == pids
        assert not cache.balancer.has_logged("-at-start is DOWN")


def keeps_nodes_through_a_burst_of_tls_handshakes(folder: Path) -> None:
    # Signatures with this key take milliseconds, so that few clients make a long queue.
    request = "openssl req -x509 -newkey rsa:4096 -nodes -keyout key -out crt -days 2 -subj /CN=memring -addext subjectAltName=DNS:memring"
    subprocess.run(request.split(), cwd=folder, check=True, capture_output=True)
    tls = ssl.create_default_context(cafile=folder / "crt")

    options = ["--listen", "0.0.0.0", "--tls-cert", f"{folder}/crt", "--tls-key", f"{folder}/key"]
    node = Process("cache-1", Memring("cache-1", folder, ()).program, ["serve", *options], logs=folder)
    config = adapted_config(folder, "default-server check", f"default-server check-ssl ca-file {folder}/crt check")

    with node, ExitStack() as stack:
        node.wait_until("it listens", lambda: socket.create_connection(("cache-1", CLIENT_PORT)).close() is None)
        balancer = stack.enter_context(Balancer(folder, config))
        balancer.wait_until("it serves", lambda: tls.wrap_socket(connect(), server_hostname="memring").close() is None)
        balancer.wait_until_logged("cache-3-at-start is DOWN")
        kept = stack.enter_context(tls.wrap_socket(connect(), server_hostname="memring"))

        burst = [stack.enter_context(tls.wrap_socket(connect(), server_hostname="memring", do_handshake_on_connect=False)) for _ in range(BURST)]
        for connection in burst:
            connection.setblocking(False)
            with suppress(ssl.SSLWantReadError):
                connection.do_handshake()
        for connection in burst:
            connection.settimeout(30)
            # On a slow machine, the last handshakes exceed the node's time limit.
            with suppress(OSError):
                connection.do_handshake()

        assert pid_behind(kept) == node.pid


CHECKS = (
    follows_names_that_appear_late_and_change,
    waits_for_a_name_server_that_comes_late,
    avoids_a_full_node_and_keeps_its_connections,
    keeps_nodes_through_a_burst_of_tls_handshakes,
)
