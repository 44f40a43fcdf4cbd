"""Requests to the API server through `kubectl proxy`, and waiting. Must not know the chart."""

import json
import urllib.request

import harness

PROXY = "http://127.0.0.1:8001"
# Generous, because the machine may be busy. No test asserts a shorter time.
TIMEOUT_SECONDS = 420


def request(path, body=None, method=None):
    data = None if body is None else json.dumps(body).encode()
    sent = urllib.request.Request(PROXY + path, data, {"Content-Type": "application/json"}, method=method)
    with urllib.request.urlopen(sent, timeout=60) as answer:
        return answer.read()


def get(path):
    return json.loads(request(path))


def wait_until(what, condition):
    """Returns the first true result. A connection that fails counts as not yet."""
    return harness.wait_until(what, condition, TIMEOUT_SECONDS, pause_seconds=1, retry_on=(OSError,))
