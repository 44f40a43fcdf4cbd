"""OpenTelemetry's variables, as a receiver on loopback sees their effect."""

from http.server import BaseHTTPRequestHandler, HTTPServer

from harness import Ports

from . import program
from .program import HOST

HEADERS = ("content-type", "content-encoding", "x-tenant")


def observe(facts):
    received = {}

    class Receiver(BaseHTTPRequestHandler):
        def do_POST(self):
            received["path"] = self.path
            received.update({name: self.headers[name] for name in HEADERS})

    def has_exported(node, server):
        program.send(node, "get traced")
        server.handle_request()
        return received

    with HTTPServer((HOST, 0), Receiver) as server:
        server.timeout = 0.1
        variables = {
            "OTEL_EXPORTER_OTLP_ENDPOINT": f"http://{HOST}:{server.server_port}/base",
            "OTEL_EXPORTER_OTLP_HEADERS": "x-tenant=sample",
            "OTEL_EXPORTER_OTLP_TRACES_COMPRESSION": "gzip",
        }

        ports = Ports()
        arguments = f"serve --port {ports.client} --peer-port 0 --admin-port 0 --threads 1 --traces-ratio 1"
        with program.single_node(ports, arguments, variables) as node:
            program.wait_until("a trace arrives at OTEL_EXPORTER_OTLP_ENDPOINT", lambda: has_exported(node, server))

    facts.add("export with OTEL_EXPORTER_OTLP_ENDPOINT, _HEADERS and _TRACES_COMPRESSION", received)
