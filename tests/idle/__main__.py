"""What idle nodes cost, and how soon many of them agree: real processes in a network namespace of their own.

    python3 tests/idle --memring target/release/memring [growth] [hundred]

`growth`: packets that each node receives a second and CPU time that it takes, with 4 nodes and with 30: neither may grow by
more than 1.3 times. `hundred`: a hundred nodes that start at once agree on one ring, idle on less than one core together, and
all know of a killed one within three seconds. Prints one line a question; exits 1 if an answer is wrong.
"""
import argparse
import os
import socket
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

FEW, MANY, HUNDRED = 4, 30, 100
GROWS_AT_MOST = 1.3
CORES_AT_MOST = 1.0
KNOWN_WITHIN_S = 3.0
# How long nodes are left alone before they are measured, and how long that takes: all periodic work comes several times.
SETTLES_S, MEASURED_S = 15, 30
AGREES_WITHIN_S = 120
TICKS_A_SECOND = os.sysconf("SC_CLK_TCK")


class Idle:
    """So many nodes that are told of the first three, and of how many they are."""

    def __init__(self, memring, count, base):
        self.ports = [base + 3 * number for number in range(count)]
        join = ",".join(f"127.0.0.1:{port + 1}" for port in self.ports[:3])
        self.logs = tempfile.TemporaryDirectory(prefix="memring-idle-")
        self.links = [None] * count
        self.began = time.monotonic()
        self.nodes = []
        for number, port in enumerate(self.ports):
            told = ["--name", f"n{number:03}", "-p", port, "--peer-port", port + 1, "--admin-port", port + 2, "-m", 16, "-t", 1]
            told += ["--cluster-name", f"idle{count}", "--join", join, "--expect", count]
            with open(Path(self.logs.name) / f"n{number:03}", "wb") as log:
                self.nodes.append(subprocess.Popen([memring, "serve", *map(str, told)], stdout=log, stderr=log))

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for node in self.nodes:
            node.kill()
        for node in self.nodes:
            node.wait()
        self.logs.cleanup()

    def ring(self, number):
        """What a node tells of the ring's members, by name: their states."""
        try:
            if self.links[number] is None:
                self.links[number] = socket.create_connection(("127.0.0.1", self.ports[number]), timeout=5)
            link, got = self.links[number], b""
            link.sendall(b"config get ring\r\n")
            while not got.endswith(b"END\r\n"):
                part = link.recv(1 << 18)
                if not part:
                    raise OSError("closed")
                got += part
        except OSError:
            self.links[number] = None
            return {}
        lines = (line.split()[1:] for line in got.decode().splitlines() if line.startswith("member "))
        members = (dict(word.split("=", 1) for word in words) for words in lines)
        return {member["name"]: member for member in members}

    def until(self, seconds, numbers, holds):
        """How long it took until this held for the rings that all of these nodes tell; ends the program if it never did."""
        began, waiting = time.monotonic(), list(numbers)
        while waiting:
            waiting = [number for number in waiting if not holds(self.ring(number))]
            if time.monotonic() - began > seconds:
                lines = (Path(self.logs.name) / f"n{waiting[0]:03}").read_text().splitlines() if waiting else []
                sys.exit("\n".join([*lines[-12:], f"WRONG: {len(waiting)} of {len(self.nodes)} nodes are not so far after {seconds} s"]))
            time.sleep(0.05)
        return time.monotonic() - began

    def agree(self):
        count = len(self.nodes)
        whole = lambda ring: len(ring) == count and all(m["state"] == "alive" and m["synced"] == "1000" for m in ring.values())
        self.until(AGREES_WITHIN_S, range(count), whole)
        return time.monotonic() - self.began

    def measure(self):
        """Packets a node receives a second, CPU seconds that all take a second, and how often one is woken a second."""
        time.sleep(SETTLES_S)
        before, began = self.counts(), time.monotonic()
        time.sleep(MEASURED_S)
        took = time.monotonic() - began
        packets, cpu, switches = ((after - was) / took for after, was in zip(self.counts(), before))
        return packets / len(self.nodes), cpu, switches / len(self.nodes)

    def counts(self):
        loopback = next(line for line in Path("/proc/net/dev").read_text().splitlines() if "lo:" in line)
        cpu = switches = 0
        for node in self.nodes:
            fields = Path(f"/proc/{node.pid}/stat").read_text().rsplit(")", 1)[1].split()
            cpu += (int(fields[11]) + int(fields[12])) / TICKS_A_SECOND
            for status in Path(f"/proc/{node.pid}/task").glob("*/status"):
                switches += int(status.read_text().split("\nvoluntary_ctxt_switches:")[1].split()[0])
        return int(loopback.split(":")[1].split()[1]), cpu, switches


def told(right, line):
    print(f"{'ok' if right else 'WRONG'}: {line}", flush=True)
    return right


def growth(memring):
    with Idle(memring, FEW, 12000) as small:
        small_agreed = small.agree()
        small_packets, _, _ = small.measure()
        # The cost of a wakeup varies with the machine's load, so both clusters are timed in the same seconds.
        with Idle(memring, MANY, 13000) as large, ThreadPoolExecutor(2) as pool:
            large_agreed = large.agree()
            (_, *small_costs), (both_packets, *large_costs) = pool.map(Idle.measure, (small, large))
    # The loopback device counts the packets of both.
    large_packets = both_packets - small_packets * FEW / MANY
    rows = (FEW, small_agreed, small_packets, *small_costs), (MANY, large_agreed, large_packets, *large_costs)
    costs = []
    for count, agreed, packets, cpu, switches in rows:
        costs.append((packets, cpu / count))
        print(f"    {count} idle nodes, agreed after {agreed:.1f} s: each receives {packets:.1f} packets a second, takes "
              f"{1000 * cpu / count:.2f} ms of CPU time a second and is woken {switches:.0f} times", flush=True)
    packets, cpu = (many / few for few, many in zip(*costs))
    return told(max(packets, cpu) <= GROWS_AT_MOST,
                f"from {FEW} to {MANY} idle nodes packets of each grow {packets:.2f} times, CPU time {cpu:.2f} times")


def hundred(memring):
    with Idle(memring, HUNDRED, 14000) as idle:
        right = told(True, f"{HUNDRED} nodes that start at once agree on one ring after {idle.agree():.1f} s")
        packets, cpu, switches = idle.measure()
        right &= told(cpu < CORES_AT_MOST, f"idle, they take {cpu:.2f} cores together; each receives {packets:.1f} packets a "
                      f"second and is woken {switches:.0f} times")
        victim = HUNDRED // 2
        others = [number for number in range(HUNDRED) if number != victim]
        idle.nodes[victim].kill()
        took = idle.until(30, others, lambda ring: ring.get(f"n{victim:03}", {}).get("state") == "failed")
        false = sum(member["state"] != "alive" for member in idle.ring(others[0]).values()) - 1
        return right & told(took <= KNOWN_WITHIN_S and false == 0,
                            f"a killed one is known to all others after {took:.1f} s; {false} others are taken for failed")


def main():
    arguments = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    arguments.add_argument("--memring", required=True)
    arguments.add_argument("parts", nargs="*", help="growth, hundred; both by default")
    told_to = arguments.parse_args()
    if not os.environ.get("MEMRING_IDLE_INSIDE"):
        inside = ["unshare", "--map-root-user", "--net", "sh", "-c", 'ip link set lo up && exec "$@"', "sh"]
        os.environ["MEMRING_IDLE_INSIDE"] = "1"
        os.execvp(inside[0], [*inside, sys.executable, *sys.argv])
    parts = {"growth": growth, "hundred": hundred}
    results = [parts[part](told_to.memring) for part in told_to.parts or parts]
    sys.exit(not all(results))


if __name__ == "__main__":
    main()
