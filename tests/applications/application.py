"""What the harness needs from an application, and the content that all applications serve."""

import re
from abc import ABC, abstractmethod
from pathlib import Path
from typing import ClassVar

from children import Children
from databases import Database
from larder_cluster import Node
from web import RequestError, Response, Session, Web

PAGES = range(1, 31)
USERS = [f"user{number}" for number in range(6)]
EDITOR = "editor"
PASSWORD = "only-for-this-test"
# The lifetime of cached pages. It is short, so that a run can wait for a real expiry.
TTL_SECONDS = 4
VISITORS_MAX = 12


def marker(page: int) -> str:
    """Occurs in every version of this page's text, and in no other page."""
    return f"Text of page {page} in version "


def page_text(page: int, version: int) -> str:
    return f"{marker(page)}{version}."


def version_shown(page: int, response: Response) -> int:
    if not (match := re.search(marker(page) + r"(\d+)", response.text)):
        raise RequestError(f"{response.path}: the page's text is missing")
    return int(match[1])


class Application(ABC):
    """An installed application. Its requests raise `RequestError` if they fail."""

    database: ClassVar[type[Database]]
    # Whether its cached content has a TTL, which is then `TTL_SECONDS`.
    expires: ClassVar[bool] = True
    has_adapter: ClassVar[bool] = False
    missing_status: ClassVar[int] = 404
    # Set by `start`.
    web: Web

    def __init__(self, folder: Path, database_port: int) -> None:
        self.folder = folder
        self.database_port = database_port

    @abstractmethod
    def create(self) -> None:
        """Installs the application if need be, and creates a site with `PAGES` in version 0, `USERS` and `EDITOR`."""

    @abstractmethod
    def start(self, children: Children, cache_port: int, adapter: bool) -> None:
        """Starts processes that can serve `VISITORS_MAX` requests at once, and waits until they listen."""

    @abstractmethod
    def path(self, page: int) -> str:
        """The address of a page, which need not exist."""

    @abstractmethod
    def log_in(self, user: str) -> Session: ...

    @abstractmethod
    def is_logged_in(self, session: Session) -> bool: ...

    @abstractmethod
    def save(self, editor: Session, page: int, text: str) -> None:
        """Publishes a page's new text through the application, which purges its cache as it sees fit."""

    def flush(self, editor: Session, cache: Node) -> None:
        """Removes all cached content, as the application's own command for that does."""
        cache.call("FLUSHDB")
