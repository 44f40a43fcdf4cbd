"""A client of the admin port."""

import contextlib
import http.client
import json
from dataclasses import dataclass
from typing import Any

from .host import Host

TIMEOUT_SECONDS = 30


@dataclass
class Response:
    status: int
    content_type: str | None
    text: str


@dataclass
class Admin:
    host: Host
    port: int

    def request(self, method: str, path: str, headers: dict[str, str] | None = None) -> Response:
        with contextlib.closing(http.client.HTTPConnection(self.host.address, self.port)) as connection:
            connection.sock = self.host.connect(self.port, TIMEOUT_SECONDS)
            connection.request(method, path, headers=headers or {})

            response = connection.getresponse()
            return Response(response.status, response.getheader("Content-Type"), response.read().decode(errors="replace"))

    def get(self, path: str) -> str:
        """Returns the body. Any status but 200 is an `OSError`, as a refused connection is."""
        response = self.request("GET", path)
        if response.status != http.client.OK:
            raise OSError(f"{path}: {response.status} {response.text.strip()}")
        return response.text

    def json(self, path: str) -> Any:
        return json.loads(self.get(path))
