"""sites [--default-winner] LARDER STORE...: web sessions in two active sites, through a partition and a lost site.

Each site has a node, and a web server for each session store. The links pass through tests/network. Replication is
asynchronous, so a visitor waits until the sites agree before it changes to the other one.
"""

import argparse
import hashlib
import json
import re
import sys
import urllib.error
import urllib.parse
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import redis
from children import Children, wait_for
from injector import Injector
from larder_cluster import Node, free_ports

HERE = Path(__file__).resolve().parent
DJANGO = [sys.executable, HERE / "sites_django.py"]
DJANGO_PREFIX = ":1:django.contrib.sessions.cache"
EXPRESS = ["node", HERE / "sites_express.cjs", "{port}"]
PHP = ["php", "-d", "larder.port={port}", "-S", "127.0.0.1:0"]
# The default key prefix of each store, and the command of its web server.
STORES = {
    "django": (DJANGO_PREFIX, [*DJANGO, "django.core.cache.backends.redis.RedisCache", "{port}"]),
    "django-redis": (DJANGO_PREFIX, [*DJANGO, "django_redis.cache.RedisCache", "{port}"]),
    "connect-redis": ("sess:", EXPRESS),
    "connect-redis-no-resave": ("sess:", [*EXPRESS, "--no-resave"]),
    "php": ("PHPREDIS_SESSION:", [*PHP, HERE / "sites_php.php"]),
    "laravel": ("laravel_database_laravel_cache:", [*PHP, HERE / "sites_laravel.php"]),
    "rack": ("rack:session:", ["ruby", HERE / "sites_rack.rb", "{port}"]),
}
# Shorter than the TTL of any store, and longer than the test.
AGED_TTL_SECONDS = 300


class Site:
    def __init__(self, children, options, name, port, peer):
        self.children = children
        self.name = name
        flags = ["--site", name, "--site-peer", peer]
        for prefix in {STORES[store][0] for store in options.stores}:
            fields = "site-winner deletion" + (" site-locks local" if prefix == STORES["php"][0] else "")
            flags += ["--rule", f"{prefix} sites replicate {'' if options.default_winner else fields}"]
        self.server = Node(children, options.larder, *flags, name=name, port=port).start()
        self.node = redis.Redis("127.0.0.1", port, socket_timeout=60)
        for store in options.stores:
            children.start(f"{store}-{name}", *(str(word).replace("{port}", str(port)) for word in STORES[store][1]))

    def url(self, store):
        started = r"(?:listening on |Development Server \(http://127.0.0.1:)(\d+)\D"
        return "http://127.0.0.1:" + self.children.wait_for_line(f"{store}-{self.name}", started)[1]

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
        name = re.search(r"=(?:s:)?([^.]+)", urllib.parse.unquote(self.cookie))[1]
        if self.store == "rack":
            name = "2::" + hashlib.sha256(name.encode()).hexdigest()
        self.key = STORES[self.store][0] + name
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
        """Views a page that only reads the session. Most stores rewrite it all the same."""
        self.request(site, "GET", "/quiet")
        wait_for("the TTL is extended", lambda: self.is_extended(site))

    def is_extended(self, site):
        ttl = site.node.ttl(self.key)
        return ttl == -1 if self.store == "rack" else ttl > AGED_TTL_SECONDS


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
    assert visitor.is_extended(here)

    old_key = visitor.key
    visitor.log_in(there)
    converge(here, there)
    assert not here.node.exists(old_key), "a login replaces the key"
    assert visitor.count_page(here) == 1

    converge(here, there)
    visitor.log_out(there)
    converge(here, there)
    assert not here.node.exists(visitor.key)
    assert visitor.count_page(here) is None


def overlap(east, west):
    """PHP locks a session in both sites at once, and fails a request whose lock has changed by its end."""
    visitor = Visitor("php", east)
    converge(east, west)
    with ThreadPoolExecutor() as pool:
        for _ in range(3):
            list(pool.map(lambda site: visitor.request(site, "GET", "/slow"), [east, west]))
    converge(east, west)
    assert visitor.count_page(west) > 1


def partition(options, network, east, west):
    """With the default winner, a touch loses against any change. Otherwise, even an update loses against a logout."""
    cases = [(store, *sites) for store in options.stores for sites in [(east, west), (west, east)]]
    leaving = [(Visitor(store, here), here, there) for store, here, there in cases]
    staying = [(Visitor(store, here), here, there) for store, here, there in cases]
    for visitor, here, _ in leaving:
        here.node.expire(visitor.key, AGED_TTL_SECONDS)
    converge(east, west)

    network.set_links(loss_percent=100)
    for visitor, here, there in leaving:
        visitor.log_out(here)
        visitor.touch(there)
        if not options.default_winner:
            assert visitor.count_page(there) == 1, visitor.store
    for visitor, here, there in staying:
        assert visitor.count_page(here) == 1, visitor.store
        if options.default_winner:
            visitor.touch(there)
        else:
            assert visitor.count_page(there) == 1, visitor.store
    arriving = [(Visitor(store, here), there) for store, here, there in cases]
    assert all(there.node.exists(visitor.key) for visitor, _, there in leaving), "no logout has crossed"

    network.set_links()
    converge(east, west)
    for visitor, _, there in staying:
        assert visitor.count_page(there) == 2, f"{visitor.store}: an update is lost"
    for visitor, there in arriving:
        assert visitor.count_page(there) == 1, f"{visitor.store}: a login is lost"
    for visitor, here, there in leaving:
        # The key comes first, since PHP and Laravel store a guest's session under any id that they are sent.
        assert not here.node.exists(visitor.key), f"{visitor.store}: a page view has undone a logout"
        assert visitor.count_page(there) is None, visitor.store


def lose_site(stores, lost, survivor):
    staying = [Visitor(store, lost) for store in stores]
    leaving = [Visitor(store, lost) for store in stores]
    converge(lost, survivor)

    lost.server.kill()
    for visitor in staying:
        assert visitor.count_page(survivor) == 1, f"{visitor.store}: a login is lost with its site"
    for visitor in leaving:
        visitor.log_out(survivor)

    lost.server.start()
    converge(lost, survivor)
    for visitor in staying:
        assert visitor.count_page(lost) == 2, f"{visitor.store}: a login is lost when its site returns empty"
    for visitor in leaving:
        assert visitor.count_page(lost) is None, visitor.store


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--default-winner", action="store_true", help="leave the `site-*` fields out of the rules")
    parser.add_argument("larder")
    parser.add_argument("stores", nargs="+", choices=STORES)
    options = parser.parse_args()
    ports = free_ports(2)
    with Injector("ports", *ports) as network, Children() as children:
        east = Site(children, options, "east", ports[0], f"west 127.0.0.1:{network.endpoints[1]}")
        west = Site(children, options, "west", ports[1], f"east 127.0.0.1:{network.endpoints[0]}")
        converge(east, west)
        for store in options.stores:
            print(f"alternating requests with {store}", flush=True)
            alternate(store, east, west)
        if "php" in options.stores and not options.default_winner:
            overlap(east, west)
        partition(options, network, east, west)
        lose_site(options.stores, east, west)


if __name__ == "__main__":
    main()
