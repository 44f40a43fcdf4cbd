"""Tests that scripts and test drivers that run at the same time never choose the same port."""

import multiprocessing
import socket
import sys
import unittest
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "scripts"))

from e2e.cluster import HOST, free_base_port
from servers import free_ports

# Both are large enough that independent random choices would almost certainly collide.
PORTS = 600
DRIVERS, NODES = 60, 6

TIMEOUT_SECONDS = 60


def choose_base_port(results, all_have_chosen):
    results.put(free_base_port(NODES))
    all_have_chosen.wait(TIMEOUT_SECONDS)


class Ports(unittest.TestCase):
    def test_the_kernel_does_not_assign_a_reserved_port_again(self):
        ports = {free_ports(1)[0] for _ in range(PORTS)}

        self.assertEqual(len(ports), PORTS)

    def test_a_server_starts_and_restarts_on_a_reserved_port(self):
        address = (HOST, *free_ports(1))

        for _ in range(2):
            self.assertRaises(ConnectionRefusedError, socket.create_connection, address)
            with socket.create_server(address), socket.create_connection(address) as client:
                self.assertEqual(client.getpeername(), address)

    def test_parallel_drivers_get_different_ports_before_their_nodes_listen(self):
        context = multiprocessing.get_context("fork")
        results = context.Queue()
        all_have_chosen = context.Barrier(DRIVERS)
        drivers = [context.Process(target=choose_base_port, args=(results, all_have_chosen)) for _ in range(DRIVERS)]

        for driver in drivers:
            driver.start()
        bases = [results.get(timeout=TIMEOUT_SECONDS) for _ in drivers]
        for driver in drivers:
            driver.join()

        client_ports = {base + 10 * node for base in bases for node in range(NODES)}
        self.assertEqual(len(client_ports), DRIVERS * NODES)


if __name__ == "__main__":
    unittest.main()
