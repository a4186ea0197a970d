"""A Django site whose renders a test controls, and visitors that reach it through the real WSGI and ASGI handlers."""

import asyncio
import threading
from collections import deque

from django.core.handlers.asgi import ASGIHandler
from django.core.handlers.wsgi import WSGIHandler
from django.http import HttpResponse
from django.template.backends.django import DjangoTemplates
from django.template.response import SimpleTemplateResponse
from django.test import RequestFactory
from django.urls import path
from django.views.decorators.cache import cache_page
from django.views.decorators.vary import vary_on_headers

ENGINE = DjangoTemplates({"NAME": "site", "DIRS": [], "APP_DIRS": False, "OPTIONS": {}})
FRAGMENT = ENGINE.from_string("{% load cache %}{% cache timeout part %}{{ content }}{% endcache %}")
MIDDLEWARE = ["django.middleware.cache.UpdateCacheMiddleware", "django.middleware.cache.FetchFromCacheMiddleware"]

# Each render calls the next of these for its content. Without one, the content is "fresh".
renders = deque()


def content():
    try:
        render = renders.popleft()
    except IndexError:
        return "fresh"
    return render()


def view(request):
    result = content()
    return result if isinstance(result, HttpResponse) else HttpResponse(result)


def template(request):
    return SimpleTemplateResponse(ENGINE.from_string("{{ content }}"), {"content": content})


def fragment(request=None, timeout=600):
    return HttpResponse(FRAGMENT.render({"content": content, "timeout": timeout}))


def composed(request):
    """The view reads what the fragment shows."""
    return HttpResponse(FRAGMENT.render({"content": content(), "timeout": 600}))


async def coroutine(request):
    return await asyncio.to_thread(view, request)


urlpatterns = [
    path("page", cache_page(600)(view)),
    path("varied", cache_page(600)(vary_on_headers("Flavor")(view))),
    path("template", cache_page(600)(template)),
    path("coroutine", cache_page(600)(coroutine)),
    path("composed", cache_page(600)(composed)),
    path("brief", cache_page(1)(view)),
    path("plain", view),
    path("fragment", fragment),
    path("fragment/<int:timeout>", fragment),
]


def wsgi(url, method="GET", **headers):
    response = WSGIHandler()(RequestFactory().generic(method, url, headers=headers).environ, lambda *_: None)
    response.close()
    return response.content.decode() if response.status_code == 200 else response.status_code


class Asgi:
    """All requests share one event loop, as in a server."""

    def __init__(self):
        self.loop = asyncio.new_event_loop()
        threading.Thread(target=self.loop.run_forever, daemon=True).start()

    def __call__(self, url, method="GET", **headers):
        return asyncio.run_coroutine_threadsafe(self.request(url, method, headers), self.loop).result()

    async def request(self, url, method, headers):
        incoming = self.incoming = asyncio.Queue()
        incoming.put_nowait({"type": "http.request"})
        outgoing = asyncio.Queue()
        fields = [(name.encode(), value.encode()) for name, value in {"host": "testserver", **headers}.items()]
        scope = {"type": "http", "method": method, "path": url, "headers": fields}
        await ASGIHandler()(scope, incoming.get, outgoing.put)
        status = outgoing.get_nowait()["status"]
        return outgoing.get_nowait()["body"].decode() if status == 200 else status

    def disconnect(self):
        """Disconnects the last visitor."""
        self.loop.call_soon_threadsafe(self.incoming.put_nowait, {"type": "http.disconnect"})

    def close(self):
        self.loop.call_soon_threadsafe(self.loop.stop)
