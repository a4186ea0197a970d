"""sites LARDER: the sessions of Django and Express in two active sites, with requests that alternate between them.

Each site has a node, and a web server for each session store. The links pass through tests/network. Replication is
asynchronous, so a visitor waits until the sites agree before it changes to the other one.
"""

import json
import os
import re
import sys
import urllib.error
import urllib.parse
import urllib.request
from pathlib import Path

import redis
from children import Children, wait_for
from injector import Injector
from larder_cluster import Node, free_ports

HERE = Path(__file__).resolve().parent
DJANGO = [sys.executable, HERE / "sites_django.py"]
DJANGO_PREFIX = ":1:django.contrib.sessions.cache"
# The default key prefix of each store, and the command of its web server.
STORES = {
    "django": (DJANGO_PREFIX, [*DJANGO, "django.core.cache.backends.redis.RedisCache"]),
    "django-redis": (DJANGO_PREFIX, [*DJANGO, "django_redis.cache.RedisCache"]),
    "connect-redis": ("sess:", ["node", HERE / "sites_express.cjs"]),
}
# Shorter than the TTL of any store, and longer than the test.
AGED_TTL_SECONDS = 300


class Site:
    def __init__(self, children, larder, name, port, peer):
        self.children = children
        self.name = name
        self.port = port
        Node(children, larder, "--site", name, "--site-peer", peer, name=name, port=port).start()
        self.node = redis.Redis("127.0.0.1", port, socket_timeout=60)
        for prefix, _ in STORES.values():
            self.node.execute_command("CACHE.RULE", "SET", prefix, "sites", "replicate")

    def start_web_servers(self):
        for store, (_, command) in STORES.items():
            self.children.start(f"{store}-{self.name}", *command, str(self.port))

    def url(self, store):
        return "http://127.0.0.1:" + self.children.wait_for_line(f"{store}-{self.name}", r"listening on (\d+)\n")[1]

    def is_idle(self):
        link = self.node.info("sites")["site_link0"]
        return link["state"] == "up" and link["queue_bytes"] == 0

    def sessions(self):
        return {key: (self.node.get(key), self.node.pexpiretime(key)) for key in self.node.scan_iter()}


class Visitor:
    """Logs in at a site. Unlike a browser, it keeps its cookie after a logout, as a thief would."""

    def __init__(self, store, site):
        self.store = store
        self.cookie = ""
        self.log_in(site)

    def request(self, site, method, path):
        request = urllib.request.Request(site.url(self.store) + path, method=method, headers={"Cookie": self.cookie})
        with urllib.request.urlopen(request, timeout=60) as response:
            return response.headers, response.read()

    def log_in(self, site):
        headers, _ = self.request(site, "POST", "/login/ann")
        self.cookie = headers["Set-Cookie"].partition(";")[0]
        # Express signs the id: s:ID.SIGNATURE.
        self.key = STORES[self.store][0] + re.search(r"=(?:s:)?([^.]+)", urllib.parse.unquote(self.cookie))[1]
        assert site.node.exists(self.key), self.key

    def log_out(self, site):
        self.request(site, "POST", "/logout")

    def count_page(self, site):
        """Updates the session. Returns the number of pages since the login, or None if it is logged out."""
        try:
            return json.loads(self.request(site, "GET", "/page")[1])["pages"]
        except urllib.error.HTTPError as error:
            if error.code != 401:
                raise
            return None

    def touch(self, site):
        self.request(site, "GET", "/quiet")
        wait_for("the TTL is extended", lambda: site.node.ttl(self.key) > AGED_TTL_SECONDS)


def converge(one, other):
    wait_for("the sites agree", lambda: one.is_idle() and other.is_idle() and one.sessions() == other.sessions())


def alternate(store, here, there):
    visitor = Visitor(store, here)
    for pages, site in enumerate([there, here] * 2, start=1):
        converge(here, there)
        assert visitor.count_page(site) == pages

    here.node.expire(visitor.key, AGED_TTL_SECONDS)
    converge(here, there)
    assert 0 < there.node.ttl(visitor.key) <= AGED_TTL_SECONDS
    visitor.touch(there)
    converge(here, there)
    assert here.node.ttl(visitor.key) > AGED_TTL_SECONDS

    old_key = visitor.key
    visitor.log_in(there)
    converge(here, there)
    assert not here.node.exists(old_key), "a login replaces the key"
    assert visitor.count_page(here) == 1

    converge(here, there)
    visitor.log_out(there)
    converge(here, there)
    assert visitor.count_page(here) is None
    assert here.sessions() == {}


def partition(network, east, west):
    cases = [(store, *sites) for store in STORES for sites in [(east, west), (west, east)]]
    leaving = [(Visitor(store, here), here, there) for store, here, there in cases]
    staying = [(Visitor(store, here), here, there) for store, here, there in cases]
    for visitor, here, _ in leaving:
        here.node.expire(visitor.key, AGED_TTL_SECONDS)
    converge(east, west)

    network.set_links(loss_percent=100)
    for visitor, here, there in leaving:
        visitor.log_out(here)
        visitor.touch(there)
    for visitor, here, there in staying:
        assert visitor.count_page(here) == 1, visitor.store
        visitor.touch(there)
    arriving = [(Visitor(store, here), there) for store, here, there in cases]
    assert all(there.node.exists(visitor.key) for visitor, _, there in leaving), "no logout has crossed"

    network.set_links()
    converge(east, west)
    for visitor, *sites in leaving:
        assert all(visitor.count_page(site) is None for site in sites), f"{visitor.store}: a touch has undone a logout"
    for visitor, _, there in staying:
        assert visitor.count_page(there) == 2, f"{visitor.store}: a touch has undone an update"
    for visitor, there in arriving:
        assert visitor.count_page(there) == 1, f"{visitor.store}: a login is lost"


def main(larder):
    ports = free_ports(2)
    with Injector("ports", *ports) as network, Children() as children:
        east = Site(children, larder, "east", ports[0], f"west 127.0.0.1:{network.endpoints[1]}")
        west = Site(children, larder, "west", ports[1], f"east 127.0.0.1:{network.endpoints[0]}")
        for site in east, west:
            site.start_web_servers()
        converge(east, west)
        for store in STORES:
            print(f"alternating requests with {store}", flush=True)
            alternate(store, east, west)
        partition(network, east, west)


if __name__ == "__main__":
    main(os.path.abspath(sys.argv[1]))
