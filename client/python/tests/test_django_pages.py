"""`cache_page`, the cache middleware and `{% cache %}`. Django's stock backend is the control."""

import os
import subprocess
import sys
import threading
from contextlib import closing

import pytest
from django.core.cache import cache
from django.core.cache.utils import make_template_fragment_key
from django.http import Http404, HttpResponse
from django.test import RequestFactory, override_settings
from django.utils.cache import _generate_cache_header_key, _generate_cache_key, get_cache_key, learn_cache_key
from django_site import MIDDLEWARE, Asgi, fragment, renders, wsgi
from support import HOST, PATIENCE, PATIENT, Call, Gate, until

from larder_cache import _core, _runtime

STOCK = "django.core.cache.backends.redis.RedisCache"
LARDER = "larder_cache.django.LarderCache"
PART = make_template_fragment_key("part")


@pytest.fixture
def site(stack, monkeypatch):
    monkeypatch.setattr("larder_cache.django.SOCKET_TIMEOUT", PATIENCE)
    monkeypatch.setattr("larder_cache._render.FAILURE_TTL_MIN", 600)
    renders.clear()

    def site(node, backend=LARDER, middleware=(), params=None, **settings):
        default = {"BACKEND": backend, "LOCATION": node.url, "LARDER": PATIENT | settings, **(params or {})}
        stack.enter_context(override_settings(CACHES={"default": default}, MIDDLEWARE=middleware))

    return site


@pytest.fixture
def asgi(stack):
    return stack.enter_context(closing(Asgi()))


@pytest.fixture
def herd(monkeypatch):
    """Starts visitors, and returns once each of them waits for a render."""
    waiters = set()
    for name in "sleep", "wait":
        original = getattr(_runtime.Threads, name)

        def pause(*arguments, original=original):
            if threading.current_thread().name != "larder-cache":
                waiters.add(threading.current_thread())
            return original(*arguments)

        monkeypatch.setattr(_runtime.Threads, name, pause)

    def herd(visit, url, count=3, **headers):
        expected = len(waiters) + count
        calls = [Call(visit, url, **headers) for _ in range(count)]
        until(lambda: len(waiters) == expected)
        return calls

    return herd


def begin(visit, url, outcome, **options):
    """Starts a request, and returns once it renders."""
    gate = Gate(outcome)
    renders.append(gate)
    gate.call = Call(visit, url, **options)
    until(lambda: gate.calls)
    return gate


def results(calls):
    return [call.result() for call in calls]


def header_key(url):
    return _generate_cache_header_key("", RequestFactory().get(url))


def page_key(url):
    return _generate_cache_key(RequestFactory().get(url), "GET", [], "")


def test_the_stock_backend_renders_for_everyone_and_stores_outdated_pages(node, site):
    site(node, STOCK)
    for url in "/page", "/fragment":
        gates = [begin(wsgi, url, "old") for _ in range(3)]
        cache.clear()
        assert [gate.finish() for gate in gates] == ["old"] * 3
        assert wsgi(url) == "old"


@pytest.mark.parametrize("middleware", [[], MIDDLEWARE], ids=["decorator", "middleware"])
def test_a_herd_renders_once(node, site, herd, asgi, middleware):
    site(node, middleware=middleware)
    for visit in wsgi, asgi:
        for url in "/page", "/varied", "/template", "/fragment", *(["/plain"] if middleware else []):
            cache.clear()
            first = begin(visit, url, "first")
            rest = herd(visit, url)
            assert [first.finish(), *results(rest), visit(url)] == ["first"] * 5


def test_each_variant_renders_once(node, site, herd):
    site(node)
    sweet = begin(wsgi, "/varied", "sweet", flavor="sweet")
    sour = Gate("sour")
    renders.append(sour)
    calls = herd(wsgi, "/varied", flavor="sour")
    sweet.finish()
    until(lambda: sour.calls)
    assert begin(wsgi, "/varied", "salty", flavor="salty").finish() == "salty"
    sour.opened.set()
    assert results(calls) == ["sour"] * 3
    for flavor in "sweet", "sour", "salty":
        assert wsgi("/varied", flavor=flavor) == flavor


def test_expired_pages_are_served_only_if_asked_for(start, site, herd):
    strict, lenient = start(), start()
    keys = [f":1:{key}" for key in (header_key("/brief"), page_key("/brief"), PART)]
    for node, stale in (strict, 0), (lenient, 600):
        site(node, stale=stale)
        for url in "/brief", "/fragment/1":
            begin(wsgi, url, "old").finish()
    for node in strict, lenient:
        until(lambda node=node: not node.client.exists(*keys))
    reload = begin(wsgi, "/brief", "new")
    assert [wsgi("/brief"), reload.finish()] == ["old", "new"]
    reload = begin(wsgi, "/fragment/1", Http404())
    assert [wsgi("/fragment/1"), reload.finish(), wsgi("/fragment/1")] == ["old", 404, "fresh"]
    site(strict)
    for url in "/brief", "/fragment/1":
        reload = begin(wsgi, url, "new")
        calls = herd(wsgi, url)
        assert reload.finish() == "new"
        assert "old" not in results(calls)


def with_cookie():
    response = HttpResponse("mine", headers={"Vary": "Cookie"})
    response.set_cookie("id", "1")
    return response


@pytest.mark.parametrize("is_shared", [True, False], ids=["one process", "many processes"])
def test_requests_do_not_queue_up_for_what_is_never_cached(node, site, herd, asgi, monkeypatch, is_shared):
    site(node)
    if not is_shared:
        monkeypatch.setattr(_core.Core, "newest", lambda *_: None)
    cases = [
        (wsgi, "/page", Http404(), 404),
        (asgi, "/page", ValueError(), 500),
        (wsgi, "/page", HttpResponse("mine", headers={"Cache-Control": "private"}), "mine"),
        (wsgi, "/page", with_cookie(), "mine"),
        (wsgi, "/fragment", ValueError(), 500),
        (wsgi, "/fragment/0", "mine", "mine"),
    ]
    for visit, url, outcome, expected in cases:
        cache.clear()
        first = begin(visit, url, outcome)
        rest = Gate(outcome)
        renders.extend([rest] * 3)
        calls = herd(visit, url)
        assert first.finish() == expected
        until(lambda rest=rest: len(rest.calls) == 3)
        rest.opened.set()
        assert results(calls) == [expected] * 3


def test_nobody_waits_after_three_uncached_renders_until_one_is_cached(node, site, herd):
    site(node)
    for _ in range(3):
        begin(wsgi, "/page", Http404()).finish()
    slow = begin(wsgi, "/page", Http404())
    for purge in cache.clear, lambda: cache.delete(page_key("/page")):
        outdated = begin(wsgi, "/page", "old")
        purge()
        outdated.finish()
        slow.finish()
        for _ in range(3):
            assert begin(wsgi, "/page", Http404()).finish() == 404
        slow = begin(wsgi, "/page", Http404())
    assert [begin(wsgi, "/page", "found").finish(), slow.finish(), wsgi("/page")] == ["found", 404, "found"]
    cache.delete(header_key("/page"))
    begin(wsgi, "/page", Http404()).finish()
    first = begin(wsgi, "/page", "again")
    rest = herd(wsgi, "/page")
    assert [first.finish(), *results(rest)] == ["again"] * 4


def test_a_request_that_gives_up_waiting_stores_its_page(node, site):
    site(node, wait_max=0.05)
    stuck = begin(wsgi, "/page", "stuck")
    assert begin(wsgi, "/page", "second").finish() == wsgi("/page") == "second"
    assert [stuck.finish(), wsgi("/page")] == ["stuck", "second"]


@pytest.mark.parametrize("middleware", [[], MIDDLEWARE], ids=["decorator", "nested"])
@pytest.mark.parametrize("has_header", [False, True], ids=["no header list", "header list"])
def test_a_purge_outdates_a_render(node, site, middleware, has_header):
    site(node, middleware=middleware)
    purges = [
        ("/page", cache.clear),
        ("/page", node.client.flushdb),
        ("/page", lambda: cache.delete(header_key("/page"))),
        ("/page", lambda: cache.delete(page_key("/page"))),
        ("/page", lambda: cache.delete_many([page_key("/page")])),
        ("/page", lambda: cache.set(page_key("/page"), None, 0)),
        ("/page", lambda: node.run("CACHE.CLEAR", ":1:views.")),
        ("/fragment", cache.clear),
        ("/composed", cache.clear),
        *([] if middleware else [("/fragment", lambda: cache.delete(PART))]),
    ]
    for url, purge in purges:
        for has_later_reader in False, True:
            cache.clear()
            if has_header:
                cache.set(header_key(url), [])
            old = begin(wsgi, url, "old")
            purge()
            new = has_later_reader and begin(wsgi, url, "new")
            keys = sorted(node.client.scan_iter(count=1000))  # KEYS would be another purge.
            assert old.finish() == "old"
            assert sorted(node.client.scan_iter(count=1000)) == keys
            assert [new.finish(), wsgi(url)] == ["new"] * 2 if new else wsgi(url) == "fresh"


def test_a_clear_outdates_any_number_of_concurrent_renders(node, site):
    site(node, wait_max=0)
    gates = [begin(wsgi, "/composed", "old") for _ in range(8)]
    cache.clear()
    assert [gate.finish() for gate in gates] == ["old"] * 8
    assert node.client.keys() == []
    gates = [begin(wsgi, "/composed", "new") for _ in range(8)]
    gates[-1].finish()
    assert cache.get(PART) == "new"
    assert [gate.finish() for gate in gates] == ["new"] * 8


def test_a_clear_between_the_two_writes_outdates_both(node, site):
    site(node)

    def render():
        request = RequestFactory().get("/other")
        assert get_cache_key(request) is None
        key = learn_cache_key(request, HttpResponse())
        assert get_cache_key(request) == key
        node.client.flushdb()
        cache.set(key, "old")

    renders.append(lambda: render() or "done")
    assert [wsgi("/plain"), node.client.keys()] == ["done", []]


@pytest.mark.parametrize("has_header", [False, True], ids=["no header list", "header list"])
def test_waiters_share_one_render_after_a_flush(node, site, herd, has_header):
    site(node)
    if has_header:
        cache.set(header_key("/page"), [])
    old = begin(wsgi, "/page", "old")
    calls = herd(wsgi, "/page")
    new = Gate("new")
    renders.append(new)
    node.client.flushdb()
    until(lambda: new.calls)
    old.finish()
    new.opened.set()
    assert [*results(calls), wsgi("/page")] == ["new"] * 4


def test_a_page_outlives_the_header_list_that_led_to_it(node, site):
    site(node)
    cache.set(header_key("/page"), [], 1)
    render = begin(wsgi, "/page", "kept")
    until(lambda: not cache.has_key(header_key("/page")))
    assert render.finish() == wsgi("/page") == "kept"


def test_deleting_a_variant_spares_the_others(node, site):
    site(node)
    begin(wsgi, "/varied", "plain").finish()
    begin(wsgi, "/varied", "sweet", flavor="sweet").finish()
    sour = begin(wsgi, "/varied", "sour", flavor="sour")
    assert cache.delete(get_cache_key(RequestFactory().get("/varied")))
    sour.finish()
    assert [wsgi("/varied"), wsgi("/varied", flavor="sweet"), wsgi("/varied", flavor="sour")] == [
        "fresh",
        "sweet",
        "sour",
    ]


def test_a_rule_or_a_second_location_changes_nothing(node, site, herd):
    node.run("CACHE.RULE", "SET", ":1:views.decorators.cache.", "lease", "on")
    for url, location in ("/page", node.url), ("/fragment", [node.url] * 2):
        site(node, params={"LOCATION": location})
        first = begin(wsgi, url, "first")
        rest = herd(wsgi, url)
        assert [first.finish(), *results(rest), wsgi(url)] == ["first"] * 5


def test_a_cluster_leases_pages(cluster, site, herd):
    site(cluster[0], params={"LOCATION": f"redis://{HOST}:{cluster[0].forward_port}"})
    for number in range(4):
        url = f"/page?{number}"
        old = begin(wsgi, url, "old")
        cache.clear() if number % 2 else cache.delete(page_key(url))
        new = begin(wsgi, url, "new")
        calls = herd(wsgi, url, 1)
        assert [old.finish(), new.finish(), *results(calls)] == ["old", "new", "new"]


def test_an_async_view_never_blocks_its_event_loop(node, site, asgi):
    site(node)
    gates = [begin(asgi, "/coroutine", "old") for _ in range(2)]
    cache.clear()
    assert [gate.finish() for gate in gates] == ["old"] * 2
    assert begin(asgi, "/coroutine", "new").finish() == asgi("/coroutine") == "new"


def test_a_visitor_who_disconnects_releases_the_page(node, site, asgi):
    site(node)
    gone = begin(asgi, "/coroutine", "gone")
    asgi.disconnect()
    until(lambda: node.status(f":1:{header_key('/coroutine')}") == "lease")
    gone.opened.set()


@pytest.mark.parametrize("command", ["cache.get", "cache.fill", "cache.renew"])
def test_a_user_without_the_lease_commands_caches_pages(node, site, command):
    node.run("ACL", "SETUSER", "default", f"-{command}")
    site(node)
    wsgi("/page?first")
    for url in "/page", "/fragment":
        assert begin(wsgi, url, "stored").finish() == wsgi(url) == "stored"


def test_a_render_outside_a_request_holds_nobody_up(node, site):
    site(node)
    wsgi("/plain")
    renders.append(lambda: 1 / 0)
    with pytest.raises(ZeroDivisionError):
        fragment()
    assert begin(wsgi, "/fragment", "stored").finish() == fragment().content.decode() == "stored"


def test_a_head_request_does_not_wait_for_a_page_that_it_has(node, site):
    site(node)
    begin(wsgi, "/page", "head", method="HEAD").finish()
    get = begin(wsgi, "/page", "get")
    assert [Call(wsgi, "/page", "HEAD").result(), get.finish(), wsgi("/page")] == ["head", "get", "get"]


def test_the_first_request_of_a_process_is_protected(node):
    """Django imports the backend only after that request has started."""
    script = f"""
import django, django.conf, redis
caches = {{"default": {{"BACKEND": {LARDER!r}, "LOCATION": {node.url!r}, "LARDER": {PATIENT!r}}}}}
django.conf.settings.configure(ALLOWED_HOSTS=["*"], ROOT_URLCONF="django_site", CACHES=caches)
django.setup()
import django_site
django_site.renders.append(redis.Redis.from_url({node.url!r}).flushdb)
assert [django_site.wsgi("/page"), django_site.wsgi("/page")] == ["True", "fresh"]
"""
    subprocess.run([sys.executable, "-c", script], cwd=os.path.dirname(__file__), check=True)


def reversed_key(key, prefix, version):
    return f"{prefix}:{version}:{key}"[::-1]


@pytest.mark.parametrize("params", [{"KEY_PREFIX": "shop", "VERSION": 3}, {"KEY_FUNCTION": reversed_key}])
def test_both_backends_store_and_serve_the_same(either, site, params):
    def by_hand():
        for name, timeout in ("forever", None), ("never", 0), ("timed", 600):
            key = make_template_fragment_key(name)
            assert cache.get(key) is None
            cache.set(key, "other version", version=7)
            cache.set(key, "first", timeout)
            cache.set(key, name, timeout)
        for name, write in ("added", cache.add), ("loaded", lambda key, value: cache.get_or_set(key, lambda: value)):
            assert cache.get(make_template_fragment_key(name)) is None
            assert write(make_template_fragment_key(name), name) and cache.get(make_template_fragment_key(name)) == name
        request = RequestFactory().get("/header-alone")
        assert get_cache_key(request) is None
        learn_cache_key(request, HttpResponse())
        return "done"

    urls = ["/page", "/varied", "/template", "/fragment"]
    stored = []
    for writer, reader in (STOCK, LARDER), (LARDER, STOCK):
        either.client.flushdb()
        site(either, writer, params=params, jitter=0)
        for url in urls:
            begin(wsgi, url, url).finish()
        renders.append(by_hand)
        assert wsgi("/plain") == "done"
        keys = [key for key in either.client.scan_iter() if not key.endswith(b"|uncached")]
        stored.append({key: either.client.ttl(key) // 101 for key in keys})
        site(either, reader, params=params)
        assert [wsgi(url) for url in urls] == urls
    assert stored[0] == stored[1]


def test_a_page_is_served_if_the_server_dies_during_its_render(node, site, herd):
    site(node, middleware=MIDDLEWARE)
    first = begin(wsgi, "/plain", "first")
    calls = herd(wsgi, "/plain")
    node.kill()
    assert [*results(calls), first.finish()] == ["fresh"] * 3 + ["first"]
