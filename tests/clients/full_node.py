"""full_node SERVER [--control]: job queues, sessions and a cache share one node, which has only `maxmemory` and `warm` set.

Celery and BullMQ each have a queue with a worker, and a backlog without one. While both grow and visitors use their sessions, the
cache receives ten times `maxmemory`. No job may be lost, and no write refused. Then the node saves, takes more writes, and is
killed. It must return with the saved queues, whose jobs run, and without the sessions that have ended since the save.

With --control, SERVER is a Redis under `volatile-lru`. All pages then have a TTL, and logouts may be undone. Sessions may be
evicted too, since its clock for LRU counts seconds, and the cache turns over faster than that.
"""

import argparse
import base64
import http.client
import json
import random
import re
import signal
import sys
from abc import ABC, abstractmethod
from contextlib import closing
from pathlib import Path

from celery import Celery
from children import PATIENCE, Children
from larder_cluster import Node

APP = Path(__file__).with_name("full_node_app.cjs")
MAXMEMORY = 16 << 20
# In each turnover, the cache receives `MAXMEMORY` bytes.
TURNOVERS = 10
ROUNDS_PER_TURNOVER = 10
PAGE_BYTES = 8 << 10
JOBS_AT_START = 100
JOBS_PER_ROUND = 2
VISITORS = 5
ORDERS_AT_START = 5000

celery = Celery("full_node")
failures: list[str] = []


@celery.task(name="note")
def note(number: int) -> None:
    print(f"ran job {number}.")


def check(holds: bool, finding: str) -> None:
    """Goes on after a failure, so that a run shows all that is wrong."""
    print("ok:" if holds else "FAILED:", finding, flush=True)
    if not holds:
        failures.append(finding)


class DefaultNode(Node):
    """Unlike a `Node`, it keeps the default of `save`."""

    def run(self) -> None:
        command = [self.program, "--bind", self.host, "--port", self.port, "--dir", self.folder, *self.flags]
        self.process = self.children.start(self.name, *command, end_signal=signal.SIGKILL)


class Site:
    """The web server, with sessions in connect-redis and the producers of BullMQ."""

    def __init__(self, node: Node) -> None:
        self.node = node

    def start(self) -> None:
        self.node.children.start("site", "node", APP, self.node.port)
        self.port = int(self.node.children.wait_for_line("site", r"listening on (\d+)\n")[1])

    def request(self, method: str, path: str, cookie: str = "") -> tuple[http.client.HTTPResponse, bytes]:
        with closing(http.client.HTTPConnection("127.0.0.1", self.port, timeout=PATIENCE)) as connection:
            connection.request(method, path, headers={"Cookie": cookie})
            response = connection.getresponse()
            body = response.read()
        assert response.status in (200, 401), f"{method} {path}: {response.status} {body!r}"
        return response, body

    def log_in(self, visitors: int) -> list[str]:
        """Returns their cookies."""
        responses = [self.request("POST", f"/login/visitor{number}")[0] for number in range(visitors)]
        return [response.headers["Set-Cookie"].partition(";")[0] for response in responses]

    def visit(self, cookies: list[str]) -> int:
        """Requests a page for each visitor. Returns how many are logged in."""
        return sum(self.request("GET", "/page", cookie)[0].status == 200 for cookie in cookies)


class Queue(ABC):
    """Jobs are numbered from 0. The worker runs them in order, and logs their numbers."""

    def __init__(self, site: Site, name: str) -> None:
        self.site = site
        self.node = site.node
        self.name = name
        self.label = f"{type(self).__name__}-{name}"
        self.added = 0

    @abstractmethod
    def send(self, number: int) -> None: ...

    @abstractmethod
    def waiting(self) -> set[int]: ...

    @abstractmethod
    def worker_command(self) -> list[object]: ...

    def add(self, count: int) -> None:
        for _ in range(count):
            self.send(self.added)
            self.added += 1

    def start_worker(self) -> None:
        self.node.children.start(self.label, *self.worker_command())

    def finish(self) -> set[int]:
        """Adds a last job, waits until it has run, and ends the worker. Returns the jobs that have run."""
        self.add(1)
        log = self.node.children.wait_for_line(self.label, rf"ran job {self.added - 1}\.").string
        self.node.children.kill(self.label)
        return set(map(int, re.findall(r"ran job (\d+)\.", log)))


class CeleryQueue(Queue):
    def send(self, number: int) -> None:
        note.apply_async([number], queue=self.name)

    def waiting(self) -> set[int]:
        messages = map(json.loads, self.node.call("LRANGE", self.name, 0, -1, timeout=PATIENCE))
        return {json.loads(base64.b64decode(message["body"]))[0][0] for message in messages}

    def worker_command(self) -> list[object]:
        program = [sys.executable, "-B", "-m", "celery", "--app", "full_node", "--broker", celery.conf.broker_url]
        return [*program, "worker", "--queues", self.name, "--pool", "solo", "--without-mingle", "--loglevel", "INFO"]


class BullQueue(Queue):
    def send(self, number: int) -> None:
        self.site.request("POST", f"/{self.name}/{number}")

    def waiting(self) -> set[int]:
        return set(json.loads(self.site.request("GET", f"/{self.name}")[1]))

    def worker_command(self) -> list[object]:
        return ["node", APP, self.node.port, self.name]


def check_jobs(queue: Queue, expected: set[int], found: set[int], state: str) -> None:
    check(expected <= found, f"{queue.label}: {len(expected & found)} of {len(expected)} jobs {state}")


def fill(site: Site, queues: list[Queue], is_control: bool) -> None:
    """A refused write raises an error. Pages do not compress, and a third of them are read, once."""
    page = random.Random(1).randbytes(PAGE_BYTES)
    pages_per_round = MAXMEMORY // ROUNDS_PER_TURNOVER // PAGE_BYTES + 1
    cookies = site.log_in(VISITORS)
    evicted = []
    reads = hits = visits = 0
    with closing(site.node.connect(PATIENCE)) as cache:
        for turnover in range(TURNOVERS):
            for step in range(ROUNDS_PER_TURNOVER):
                keys = [f"page:{turnover}:{step}:{number}" for number in range(pages_per_round)]
                # Every other page has no TTL, which is how WordPress caches.
                ttls = [("EX", 3600) if is_control or number % 2 else () for number in range(pages_per_round)]
                cache.pipeline([("SET", key, page, *ttl) for key, ttl in zip(keys, ttls)])
                replies = cache.pipeline([("GET", key) for key in keys[::3]], as_bytes=True)
                reads += len(replies)
                hits += replies.count(page)
                visits += site.visit(cookies)
                for queue in queues:
                    queue.add(JOBS_PER_ROUND)
            evicted.append(int(cache.info("stats")["evicted_keys"]))
        used = int(cache.info("memory")["used_memory"])
        refusals = cache.info("errorstats").get("errorstat_OOM", "count=0")
    check(refusals == "count=0", f"refused writes, also those of workers: {refusals}")
    check(evicted == sorted(set(evicted)), f"evicted keys after each turnover: {evicted}")
    check(used < MAXMEMORY * 1.25, f"{used} bytes are used, with a limit of {MAXMEMORY}")
    check(hits > reads / 2, f"{hits} of {reads} reads of new pages were hits")
    visits_all = TURNOVERS * ROUNDS_PER_TURNOVER * len(cookies)
    check(visits == visits_all or is_control, f"{visits} of {visits_all} visits found their session")


def overflow(site: Site, backlogs: list[Queue], is_control: bool) -> None:
    busy = [CeleryQueue(site, "busy"), BullQueue(site, "busy")]
    for queue in busy:
        queue.start_worker()
    for queue in backlogs:
        queue.add(JOBS_AT_START)
    site.node.call("INCRBY", "orders", ORDERS_AT_START, timeout=PATIENCE)
    for queue in busy:
        site.node.children.wait_for_line(queue.label, r"ready\.")

    fill(site, busy + backlogs, is_control)

    orders = site.node.call("INCR", "orders", timeout=PATIENCE)
    check(orders == ORDERS_AT_START + 1, f"the idle counter went from {ORDERS_AT_START} to {orders}")
    for queue in backlogs:
        check_jobs(queue, set(range(queue.added)), queue.waiting(), "are waiting")
    for queue in busy:
        ran = queue.finish()
        check_jobs(queue, set(range(queue.added)), ran, "have run")


def crash(site: Site, backlogs: list[Queue], is_control: bool) -> None:
    node = site.node
    leaving = site.log_in(VISITORS)
    staying = site.log_in(VISITORS)
    saved_jobs = {queue: queue.waiting() for queue in backlogs}
    saved_orders = node.call("INCR", "orders", timeout=PATIENCE)
    node.call("SAVE", timeout=PATIENCE)
    for cookie in leaving:
        site.request("POST", "/logout", cookie)
    for queue in backlogs:
        queue.add(1)
    node.call("INCR", "orders", timeout=PATIENCE)

    node.children.kill("site")
    node.kill()
    node.start()
    site.start()

    # Writes after the save may survive, if the node has just written its list of hot keys.
    orders = node.call("INCR", "orders", timeout=PATIENCE)
    check(orders - saved_orders in (1, 2), f"the counter was saved at {saved_orders}, and goes on with {orders}")
    for queue, jobs in saved_jobs.items():
        check_jobs(queue, jobs, queue.waiting(), "are waiting after the kill")
        queue.start_worker()
    undone = site.visit(leaving)
    check(undone == 0 or is_control, f"{undone} of {len(leaving)} logouts are undone")
    # A warm start may leave out an unchanged session: its marks are a Bloom filter.
    stayed = site.visit(staying)
    check(stayed >= len(staying) - 1, f"{stayed} of {len(staying)} other visitors are still logged in")
    for queue, jobs in saved_jobs.items():
        check_jobs(queue, jobs, queue.finish(), "have run after the kill")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("server")
    parser.add_argument("--control", action="store_true")
    options = parser.parse_args()
    flags = ("--maxmemory-policy", "volatile-lru") if options.control else ("--warm", "yes")
    with Children() as children:
        node = DefaultNode(children, options.server, "--maxmemory", MAXMEMORY, *flags, name="server").start()
        celery.conf.broker_url = f"redis://{node.host}:{node.port}"
        site = Site(node)
        site.start()
        backlogs = [CeleryQueue(site, "backlog"), BullQueue(site, "backlog")]
        overflow(site, backlogs, options.control)
        crash(site, backlogs, options.control)
        if failures:
            sys.exit("\n".join(["FAILED:", *failures]))


if __name__ == "__main__":
    main()
