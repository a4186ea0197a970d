"""The phases that every application goes through. A seed gives the same requests on every target.

calm      pages by Zipf's law, 404s, logins and session checks, with edits between batches
expiry    a herd visits one slow page after all cached content has expired,
flush     after the cache was emptied,
edit      and after that page was saved
race      a load reads the page's row, a save overtakes it, and further visitors come before and after it ends
"""

import functools
import random
import threading
import time
from collections.abc import Callable, Sequence
from concurrent.futures import Future, ThreadPoolExecutor

from application import PAGES, TTL_SECONDS, USERS, VISITORS_MAX, Application, marker
from larder_cluster import Node
from proxy import Delay, Proxy
from visitors import Tally, Visitors

HERDS = ("expiry", "flush", "edit")
PHASES = ("calm", *HERDS, "race")
ROUNDS = 3

CALM_VISITORS = 3
CALM_BATCH_REQUESTS = 100
POPULARITY = [1 / rank for rank in PAGES]
DEAD_LINKS = range(1000, 1003)

HERD_VISITORS_MIN = 8
HERD_ARRIVAL_SECONDS = 0.1

RACE_VISITORS = 3
# How long the overtaken load waits for the later visitors to reach the database, which a lease keeps them from.
# It is shorter than a slow query, so their loads end last.
RACE_OVERLAP_SECONDS = 0.4
RACE_START_SECONDS_MAX = 10


class Workload:
    def __init__(
        self,
        application: Application,
        versions: dict[int, int],
        proxy: Proxy,
        cache: Node,
        seed: int,
        announce: Callable[[str], None],
    ) -> None:
        self._application = application
        self._proxy = proxy
        self._cache = cache
        self._announce = announce
        self._random = random.Random(seed)
        self._slow_page = self._random.choice(PAGES)
        self._slow_text = marker(self._slow_page).encode()
        self._visitors = Visitors(application, versions)
        self._pool = ThreadPoolExecutor(VISITORS_MAX)
        self._tallies: dict[str, Tally] = {}

    def run(self, phases: Sequence[str]) -> dict[str, Tally]:
        herds = [name for name in HERDS if name in phases and (name != "expiry" or self._application.expires)]
        with self._pool:
            self._warm_up()
            if "calm" in phases:
                self._calm()
            # In this order, an edit meets content that was cached just before, and that does not expire in its herd.
            slow_alone = {}
            for name in herds:
                tally = self._enter(name, "one visitor")
                tally.queries_alone, slow_alone[name] = self._herd(name, 1)
            for _ in range(ROUNDS):
                for name in herds:
                    size = self._random.randint(HERD_VISITORS_MIN, VISITORS_MAX)
                    tally = self._enter(name, f"{size} visitors")
                    queries, slow = self._herd(name, size)
                    tally.queries.append(queries)
                    tally.excess_slow_queries += max(0, slow - slow_alone[name])
            if herds:
                self._visitors.check_sessions()
            if "race" in phases:
                for number in range(ROUNDS):
                    self._enter("race", f"round {number + 1}")
                    self._race()
                self._visitors.check_sessions()
        return self._tallies

    def _enter(self, phase: str, detail: str) -> Tally:
        self._announce(f"{phase}, {detail}")
        self._visitors.tally = self._tallies.setdefault(phase, Tally())
        return self._visitors.tally

    def _warm_up(self) -> None:
        """Lets every process load its code, and leaves the same content in every target."""
        self._enter("warm-up", "all pages")
        self._visitors.flush(self._cache)
        for _ in self._application.web.ports:
            self._visitors.edit(self._slow_page)
        for page in PAGES:
            self._visitors.visit(page)

    def _calm(self) -> None:
        tally = self._enter("calm", "mixed traffic")
        queries = self._proxy.queries
        for batch in range(ROUNDS):
            requests = [self._calm_request() for _ in range(CALM_BATCH_REQUESTS)]
            for user in USERS[batch::ROUNDS]:
                requests.insert(self._random.randrange(len(requests)), functools.partial(self._visitors.log_in, user))
            with ThreadPoolExecutor(CALM_VISITORS) as pool:
                _finish([pool.submit(request) for request in requests])
            # An edit during a batch would overtake loads by chance, and give different targets different races.
            page = self._popular_page()
            self._visitors.edit(page)
            self._visitors.visit(page)
        self._visitors.check_sessions()
        tally.queries.append(self._proxy.queries - queries)

    def _calm_request(self) -> Callable[[], None]:
        choice = self._random.random()
        if choice < 0.1:
            return functools.partial(self._visitors.check_session, self._random.choice(USERS))
        if choice < 0.15:
            return functools.partial(self._visitors.visit, self._random.choice(DEAD_LINKS))
        if choice < 0.2:
            return functools.partial(self._visitors.visit, self._random.randrange(DEAD_LINKS.stop, 10**6))
        return functools.partial(self._visitors.visit, self._popular_page())

    def _popular_page(self) -> int:
        return self._random.choices(PAGES, POPULARITY)[0]

    def _herd(self, cause: str, size: int) -> tuple[int, int]:
        """Returns the visitors' queries, and the slow ones among them."""
        if cause == "expiry":
            time.sleep(TTL_SECONDS + 0.1)
        elif cause == "flush":
            self._visitors.flush(self._cache)
        else:
            self._visitors.edit(self._slow_page)
        queries = self._proxy.queries
        delay = Delay(self._slow_text)
        with self._proxy.delaying(delay):
            _finish(self._arrive(size, HERD_ARRIVAL_SECONDS))
        return self._proxy.queries - queries, delay.take_count()

    def _race(self) -> None:
        self._visitors.flush(self._cache)
        release = threading.Event()
        overtaken = Delay(self._slow_text, release)
        later = Delay(self._slow_text)
        try:
            with self._proxy.delaying(overtaken):
                visits = self._arrive(1)
                if not overtaken.held.acquire(timeout=RACE_START_SECONDS_MAX):
                    self._visitors.tally.errors.append("the visitor after a flush did not read the page's row")
            self._visitors.edit(self._slow_page)
            with self._proxy.delaying(later):
                visits += self._arrive(RACE_VISITORS)
                deadline = time.monotonic() + RACE_OVERLAP_SECONDS
                for _ in range(RACE_VISITORS):
                    later.held.acquire(timeout=max(0, deadline - time.monotonic()))
                release.set()
                _finish(visits)
        finally:
            release.set()
        with self._proxy.delaying(later):
            for _ in range(RACE_VISITORS):
                self._visitors.visit(self._slow_page)

    def _arrive(self, count: int, spread_seconds: float = 0) -> list[Future[None]]:
        """Starts visits of the slow page."""

        def visit(pause: float) -> None:
            time.sleep(pause)
            self._visitors.visit(self._slow_page)

        return [self._pool.submit(visit, self._random.uniform(0, spread_seconds)) for _ in range(count)]


def _finish(requests: list[Future[None]]) -> None:
    for request in requests:
        request.result()
