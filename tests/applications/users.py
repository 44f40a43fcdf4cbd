"""Users who click through an application, and what they notice."""

import itertools
import json
import threading
import time
import urllib.error
import urllib.request
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass, field
from http import HTTPStatus
from http.cookiejar import CookieJar

USERS = 20
CLICK_EVERY_SECONDS = 2
TIMEOUT_SECONDS = 10


@dataclass(frozen=True, order=True)
class Hold:
    lock: str
    start: int
    end: int


@dataclass
class Outcome:
    """What the users of one application have noticed. Times are those at which the requests began."""

    answers: list[float] = field(default_factory=list)
    failures: list[float] = field(default_factory=list)
    # By user, the last time that the session or the counter had begun anew.
    resets: dict[int, float] = field(default_factory=dict)
    holds: list[Hold] = field(default_factory=list)

    def is_warm(self) -> bool:
        return len(self.answers) >= 2 * USERS

    def double_holds(self) -> int:
        return sum(first.lock == second.lock and second.start < first.end for first, second in itertools.pairwise(sorted(self.holds)))

    def losses(self) -> int:
        return len(self.resets) + self.double_holds()


class User:
    def __init__(self, number: int, url: str, outcome: Outcome) -> None:
        self.number = number
        self.url = f"{url}?user={number}"
        self.outcome = outcome
        self.browser = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPCookieProcessor(CookieJar()))
        self.has_count = False

    def browse(self, done: threading.Event) -> None:
        own_moment = CLICK_EVERY_SECONDS * self.number / USERS
        while not done.wait((own_moment - time.monotonic()) % CLICK_EVERY_SECONDS):
            self.click()

    def click(self) -> None:
        start = time.monotonic()
        try:
            status, body = self.request()
            answer = json.loads(body)
        except (OSError, ValueError):
            self.outcome.failures.append(start)
            return

        if "hold" in answer:
            self.outcome.holds.append(Hold(**answer["hold"]))
        if status != HTTPStatus.OK:
            self.outcome.failures.append(start)
            return

        self.outcome.answers.append(start)
        if self.has_count and answer["count"] == 1:
            self.outcome.resets[self.number] = start
        self.has_count = "count" in answer

    def request(self) -> tuple[int, bytes]:
        try:
            with self.browser.open(self.url, timeout=TIMEOUT_SECONDS) as response:
                return response.status, response.read()
        except urllib.error.HTTPError as error:
            return error.code, error.read()


@contextmanager
def browsing(urls: dict[str, str]) -> Iterator[dict[str, Outcome]]:
    outcomes = {name: Outcome() for name in urls}
    users = [User(number, url, outcomes[name]) for name, url in urls.items() for number in range(USERS)]
    done = threading.Event()

    with ThreadPoolExecutor(len(users)) as pool:
        visits = [pool.submit(user.browse, done) for user in users]
        try:
            yield outcomes
        finally:
            done.set()

    for visit in visits:
        visit.result()
