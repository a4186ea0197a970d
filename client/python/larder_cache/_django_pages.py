"""Turns the `get` and `set` calls of Django's page and fragment caches into renders.

The page cache reads a URL's header list, and after a hit the page that it leads to. Whichever misses begins the render.
It then writes the header list and the page. The list is held back until the page comes, so that waiters find both.
"""

import asyncio
import math
import weakref
from collections.abc import Callable, Iterable
from time import monotonic
from typing import Any

from django.core.cache.backends.base import BaseCache

from ._core import UNUSABLE, Core, Settings
from ._django_keys import RenderKey, parse
from ._django_requests import RequestState, Subject, current_request
from ._render import Render, Write, spare_keys
from ._requests import Reply, Request
from ._runtime import run


def is_on_event_loop() -> bool:
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        return False
    return True


class Pages:
    def __init__(self, backend: BaseCache, settings: Settings[Any], core: Core, has_replicas: bool) -> None:
        self.backend: BaseCache = weakref.proxy(backend)  # Under ASGI, each request's backend must be freed at once.
        self.settings = settings
        self.core = core
        self.has_replicas = has_replicas

    def get(self, key: Any, version: int | None, read: Callable[[], Any]) -> Any:
        """Returns the value, or None if the caller should render it. `read` is the stock backend's way."""
        parsed = parse(key)
        state = parsed and current_request()
        if not parsed or not state or not self._has_leases():
            return read()
        if not parsed.is_written_by(state.method):
            return read()
        subject = self._subject(parsed, version)
        request = self._request(key, version, math.inf)
        if render := state.renders.get(subject):
            return self._read_again(render, parsed, request.key, read)
        if self.has_replicas and (value := read()) is not None:
            return value
        header = self._name(parsed.header, version) if parsed.header else None
        # Waiting on an event loop would stop all its requests, and perhaps the awaited render.
        wait_max = 0 if is_on_event_loop() else self.settings.wait_max - state.waited
        render = Render(self.core, request, wait_max, is_page=parsed.kind != "fragment")
        found = run(render.read())
        state.waited += render.waited
        if not isinstance(found, Reply):
            return found
        if found.status in (b"plain", b"down"):
            return None
        run(render.begin(found, header))
        stale = self.core.usable(self.settings, found.data) if parsed.kind == "header" else None
        if stale is not None and stale is not UNUSABLE:
            run(render.cancel())  # A stale header list leads to the page, whose lease decides who renders.
            return stale
        if self._is_in_outdated_page(state):
            run(render.cancel())
        state.renders[subject] = render
        return None

    def _has_leases(self) -> bool:
        return self.core.may_renew and self.core.may_fill and monotonic() >= self.core.server.plain_until

    def _is_in_outdated_page(self, state: RequestState) -> bool:
        """Whether the request's page was purged. Its fragments may show what its view read before that."""
        return any(each.is_page and not run(each.is_guarded()) for each in list(state.renders.values()))

    def _read_again(self, render: Render, parsed: RenderKey, name: bytes, read: Callable[[], Any]) -> Any:
        """A request never waits for itself, as it would with `cache_page` inside the middleware."""
        if write := render.writes.get(name):
            return self.settings._decode(write.data)
        if parsed.kind == "header":
            render.depth += 1
        return None if name == render.request.key else read()

    def set(self, key: Any, value: Any, ttl: float | None, version: int | None) -> bool:
        """Returns whether the write belongs to a render, which stores it unless it is outdated."""
        parsed = parse(key)
        state = parsed and current_request()
        if not parsed or not state:
            return False
        subject = self._subject(parsed, version)
        render = state.renders.get(subject)
        if not render:
            return False
        if ttl != 0:
            request = self._request(key, version, math.inf if ttl is None else ttl)
            render.writes[request.key] = Write(request, self.settings._encode(value), parsed.kind == "header")
            if parsed.kind != "header":
                render.depth -= 1
        if ttl == 0 or render.depth == 0:
            state.renders.pop(subject, None)
            run(render.finish())
        return ttl != 0

    def cancel(self, key: Any, version: int | None) -> None:
        """Ends this request's render of a key that it is about to fill in another way."""
        parsed = parse(key)
        state = parsed and current_request()
        if parsed and state and (render := state.renders.pop(self._subject(parsed, version), None)):
            run(render.finish() if render.writes else render.cancel())

    def guards(self, keys: Iterable[Any], version: int | None, exists: Callable[[str], object]) -> list[str]:
        """The other keys whose leases may guard a render of these, and which a deletion must therefore include."""
        names: list[bytes] = []
        for key in keys:
            if parsed := parse(key):
                names += spare_keys(self._name(key, version))
                if parsed.header:
                    header = self._name(parsed.header, version)
                    names += spare_keys(header)
                    # A stored header list guards no render, and other variants of the page need it.
                    if not exists(header.decode()):
                        names.append(header)
        return [name.decode() for name in names]

    def _name(self, key: str, version: int | None) -> bytes:
        return self.backend.make_key(key, version).encode()

    def _subject(self, parsed: RenderKey, version: int | None) -> Subject:
        return self.core, self._name(parsed.subject, version)

    def _request(self, key: str, version: int | None, ttl: float) -> Request:
        name = self.backend.make_and_validate_key(key, version).encode()
        return Request(self.settings, name, lambda: None, ttl, 0, ())
