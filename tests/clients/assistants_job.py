"""assistants_job.py PORT: the workload of a chat assistant service, with redis-py and the password in REDISCLI_AUTH.

Answers are cached, one process at a time does the work for a document, a limit counts the requests of the last minute, and a message stops a
running answer.
"""

import os
import sys
import time

import redis

PASSWORD = os.environ["REDISCLI_AUTH"]
PORT = int(sys.argv[1])


def main():
    client = redis.Redis(port=PORT, password=PASSWORD, decode_responses=True)
    try:
        redis.Redis(port=PORT).ping()
        raise AssertionError("no password is needed")
    except redis.AuthenticationError:
        pass

    client.setex("answer:1", 600, "42")
    assert client.get("answer:1") == "42" and 590 < client.ttl("answer:1") <= 600

    with client.lock("document:1", timeout=60):
        assert not client.lock("document:1", timeout=60).acquire(blocking=False)
    assert client.lock("document:1", timeout=60).acquire(blocking=False)

    now = time.time()
    client.zadd("requests:ann", {"old": now - 61, "first": now - 1, "second": now})
    client.zremrangebyscore("requests:ann", "-inf", now - 60)
    assert client.zcard("requests:ann") == 2

    events = client.pubsub()
    events.subscribe("stop:answer")
    assert events.get_message(timeout=10)["type"] == "subscribe"
    assert client.publish("stop:answer", "1") == 1
    assert events.get_message(timeout=10)["data"] == "1"


main()
