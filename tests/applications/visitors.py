"""The requests of visitors and editors. Each checks its response, and counts what is wrong with it."""

import contextlib
import threading
import time
from collections.abc import Iterator
from dataclasses import dataclass, field

from application import EDITOR, Application, page_text, version_shown
from larder_cluster import Node
from web import RequestError


@dataclass
class Tally:
    """What happened in one phase."""

    # Requests that began after a save had returned, and showed an earlier version.
    old_pages: int = 0
    lost_sessions: int = 0
    errors: list[str] = field(default_factory=list)
    # The latency of each page and 404.
    seconds: list[float] = field(default_factory=list)
    # The queries of the calm phase, or of each herd.
    queries: list[int] = field(default_factory=list)
    # The queries of one visitor in a herd's place.
    queries_alone: int = 0
    # The slow queries of all herds, beyond those of one visitor in the place of each.
    excess_slow_queries: int = 0


class Visitors:
    """Any thread may send requests, but only one may edit."""

    def __init__(self, application: Application, versions: dict[int, int]) -> None:
        """`versions` has the latest saved version of each page, and is kept up to date."""
        self._application = application
        self._versions = versions
        self._lock = threading.Lock()
        self._sessions = {EDITOR: application.log_in(EDITOR)}
        self.tally = Tally()

    def visit(self, page: int) -> None:
        saved = self._versions.get(page)
        with self._counting_errors():
            start = time.monotonic()
            response = self._application.web.get(self._application.path(page))
            self.tally.seconds.append(time.monotonic() - start)
            if saved is None:
                response.expect(self._application.missing_status)
            elif version_shown(page, response.expect(200)) < saved:
                with self._lock:
                    self.tally.old_pages += 1

    def edit(self, page: int) -> None:
        version = self._versions[page] + 1
        with self._counting_errors():
            self._application.save(self._sessions[EDITOR], page, page_text(page, version))
            self._versions[page] = version

    def flush(self, cache: Node) -> None:
        with self._counting_errors():
            self._application.flush(self._sessions[EDITOR], cache)

    def log_in(self, user: str) -> None:
        with self._counting_errors():
            self._sessions[user] = self._application.log_in(user)

    def check_session(self, user: str) -> None:
        """A user whose session is lost logs in again, so that each loss counts once."""
        session = self._sessions.get(user)
        with self._counting_errors():
            if session and not self._application.is_logged_in(session):
                with self._lock:
                    self.tally.lost_sessions += 1
                self.log_in(user)

    def check_sessions(self) -> None:
        for user in list(self._sessions):
            self.check_session(user)

    @contextlib.contextmanager
    def _counting_errors(self) -> Iterator[None]:
        try:
            yield
        except RequestError as error:
            self.tally.errors.append(str(error))
