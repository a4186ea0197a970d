"""The option `miss_on_error`: which keys a site can do without while the server is down."""

from collections.abc import Iterable
from typing import Any

from django.core.exceptions import ImproperlyConfigured

# Sessions that exist only in the cache. Those of `cached_db` are copies, like any other cached value.
SESSIONS = "django.contrib.sessions.cache"
SESSION_COPIES = "django.contrib.sessions.cached_db"


class MissOnError:
    def __init__(self, value: Any) -> None:
        if isinstance(value, bool):
            value = [""] if value else []
        if not isinstance(value, (list, tuple, set, frozenset)) or not all(isinstance(each, str) for each in value):
            raise ImproperlyConfigured(
                f'OPTIONS["miss_on_error"] must be True, False or a list of key prefixes such as ["menu:"], not {value!r}'
            )
        self.prefixes = tuple(value)

    def covers(self, keys: Iterable[Any]) -> bool:
        if not self.prefixes:
            return False
        for key in map(str, keys):
            if not key.startswith(self.prefixes) or (key.startswith(SESSIONS) and not key.startswith(SESSION_COPIES)):
                return False
        return True
