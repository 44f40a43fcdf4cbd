"""Waits for what a test can observe."""

import time
from collections.abc import Callable

# Generous, because the machine may be busy.
WAIT_SECONDS_MAX = 120


class Failure(Exception):
    """A test cannot continue."""


def wait_until[T](
    what: str,
    condition: Callable[[], T | None],
    seconds: float = WAIT_SECONDS_MAX,
    pause_seconds: float = 0.05,
    retry_on: tuple[type[Exception], ...] = (),
) -> T:
    """Returns the first true result of `condition`. An error in `retry_on` counts as not yet. With 0 seconds it gets one try."""
    deadline = time.monotonic() + seconds
    last_error = ""

    while True:
        try:
            if result := condition():
                return result
        except retry_on as error:
            last_error = f" (last error: {error})"

        if time.monotonic() >= deadline:
            raise Failure(f"not within {seconds} s: {what}{last_error}")
        time.sleep(pause_seconds)
