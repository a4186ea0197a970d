"""advice_jobs LARDER: busy job queues, sessions and rate limiters get no advice, while a stampede beside them does.

All are real libraries. Where they can be named, their keys have prefixes that tell the advisor nothing.
"""

import json
import os
import subprocess
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import django.conf
import limits
import redis
from children import Children
from larder_cluster import Node

SECONDS = 8
CALLERS = 6


def repeat(step: Callable[[int], object]) -> int:
    """Several callers take the same steps at the same time. Returns how many each has taken at least."""
    end = time.monotonic() + SECONDS

    def call(_: int) -> int:
        steps = 0
        while time.monotonic() < end:
            step(steps)
            steps += 1
        return steps

    with ThreadPoolExecutor(CALLERS) as pool:
        return min(pool.map(call, range(CALLERS)))


def celery(port: int, children: Children) -> int:
    os.environ["JOB_PORT"] = str(port)
    import celery_job

    def step(number: int) -> None:
        result = celery_job.add.delay(number, 1)
        while not result.ready():
            time.sleep(0.002)
        assert result.result == number + 1

    celery_job.start_worker(children, "worker", "celery", 2)
    steps = repeat(step)
    children.stop("worker")
    return steps


def sessions(port: int) -> int:
    cache = {"BACKEND": "django_redis.cache.RedisCache", "LOCATION": f"redis://127.0.0.1:{port}/0"}
    django.conf.settings.configure(CACHES={"default": cache}, SECRET_KEY="test", SESSION_COOKIE_AGE=2)
    from django.contrib.sessions.backends.cache import SessionStore

    class Visits(SessionStore):
        cache_key_prefix = "visit:"

    def step(number: int) -> None:
        # One visitor in ten has an outdated cookie.
        visit = Visits(f"{number:032}" if number % 10 == 0 else None)
        for page in range(3):
            visit["page"] = page
            visit.save()
            visit = Visits(visit.session_key)
            assert visit["page"] == page
        if number % 3 == 0:
            visit.flush()

    return repeat(step)


def rate_limiters(port: int) -> int:
    limit = limits.parse("20/second")
    limiters = [
        strategy(limits.storage.RedisStorage(f"redis://127.0.0.1:{port}", key_prefix=f"api{name[0]}"))
        for name, strategy in limits.strategies.STRATEGIES.items()
    ]

    def step(number: int) -> None:
        for limiter in limiters:
            for user in ("everyone", str(number)):
                if limiter.test(limit, user):
                    limiter.hit(limit, user)

    return repeat(step)


def stampede(port: int) -> int:
    client = redis.Redis(port=port)

    def step(_: int) -> None:
        is_missing = client.get("product:1") is None
        time.sleep(0.05 if is_missing else 0.005)
        if is_missing:
            client.set("product:1", "honey", px=300)

    return repeat(step)


def main() -> None:
    with Children() as children:
        node = Node(children, sys.argv[1]).start()
        for queue in ("a", "b", "c"):
            job = ["node", str(Path(__file__).parent / "bullmq_job.cjs"), str(node.port)]
            subprocess.run(job, env=os.environ | {"JOB_PREFIX": queue}, check=True)
        steps = [celery(node.port, children), sessions(node.port), rate_limiters(node.port), stampede(node.port)]
        output = subprocess.check_output([node.program, "advise", "--json", "--at", f"{node.host}:{node.port}"])
    advice = json.loads(output)
    print(steps, advice)
    assert min(steps) >= 20 and sum(advice["misses"].values()) > 1000
    assert [(finding["prefix"], finding["kind"]) for finding in advice["findings"]] == [("product:", "stampede")]


if __name__ == "__main__":
    main()
