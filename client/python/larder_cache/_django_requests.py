"""Finds the Django request that a cache call belongs to, and ends its renders when it finishes.

Under WSGI, a context variable names the request. Under ASGI, Django sends `request_started` in a copy of the context,
so the request is known by the `ThreadSensitiveContext` that the handler opens for it.
"""

import inspect
import weakref
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import Any

from asgiref.sync import SyncToAsync
from django.core.signals import request_finished, request_started

from ._core import Core
from ._render import Render
from ._runtime import THREADS, run

WSGI_HANDLERS = ("WSGIHandler.__call__", "ClientHandler.__call__")

# A server, and a key that stands for a fragment or for all keys of a URL.
type Subject = tuple[Core, bytes]


@dataclass(eq=False)
class RequestState:
    method: str = "GET"
    is_open: bool = True
    # Seconds spent on waiting for other renders.
    waited: float = 0
    renders: dict[Subject, Render] = field(default_factory=dict)

    async def finish(self) -> None:
        self.is_open = False
        while self.renders:
            await self.renders.popitem()[1].finish()

    def finish_in_background(self) -> None:
        if self.renders:
            THREADS.spawn(self.finish())


wsgi_request: ContextVar[RequestState | None] = ContextVar("larder_cache.request", default=None)
asgi_requests: weakref.WeakKeyDictionary[object, RequestState] = weakref.WeakKeyDictionary()


def current_request() -> RequestState | None:
    """The running request, if there is one whose end Django will announce."""
    state = known_request()
    if state is None:  # Django imports the backend on first use, so the first requests have started unseen.
        if (context := asgi_context()) is not None:
            state = open_asgi(context, "GET")
        elif is_in_wsgi_handler():
            state = RequestState()
            wsgi_request.set(state)
    return state if state and state.is_open else None


def known_request() -> RequestState | None:
    state = wsgi_request.get()
    context = asgi_context()
    return state if context is None or (state and state.is_open) else asgi_requests.get(context, state)


def asgi_context() -> object:
    return SyncToAsync.thread_sensitive_context.get(None)


def open_asgi(context: object, method: str) -> RequestState:
    state = asgi_requests[context] = RequestState(method)
    # A server that cancels the handler prevents `request_finished`.
    weakref.finalize(context, state.finish_in_background)
    return state


def is_in_wsgi_handler() -> bool:
    frame = inspect.currentframe()
    while frame and frame.f_code.co_qualname not in WSGI_HANDLERS:
        frame = frame.f_back
    return frame is not None


def on_started(environ: Any = None, scope: Any = None, **_: Any) -> None:
    on_finished()  # A WSGI server may have failed to close the last response.
    if environ is not None:
        wsgi_request.set(RequestState(environ.get("REQUEST_METHOD", "GET")))
    elif scope is not None and (context := asgi_context()) is not None:
        open_asgi(context, scope.get("method", "GET"))


def on_finished(**_: Any) -> None:
    if state := known_request():
        run(state.finish())


request_started.connect(on_started)
request_finished.connect(on_finished)
