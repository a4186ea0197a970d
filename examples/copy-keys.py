"""Copies all keys and function libraries from one server to another, with ordinary commands.

    pip install redis
    python3 examples/copy-keys.py redis://:SECRET@old.example:6379 redis://:SECRET@new.example:6379

Use it where a server does not let others replicate from it, as with most managed services, and for clusters. Each side is a Redis, a Valkey or a
Larder, or a node of a cluster. rediss:// connects with TLS. Keys that exist on the target are replaced.

Stop writes first: a key that changes after it has been copied keeps its old value on the target.
"""

import sys
from itertools import islice

import redis

KEYS_PER_REQUEST = 100
# Replies of PTTL.
NO_EXPIRY, EXPIRED = -1, -2


def connect(url, database=0):
    """A client for all keys of a database. RedisCluster knows only database 0; any Larder node forwards keys of other nodes."""
    client = redis.Redis.from_url(url, db=database)
    return redis.RedisCluster.from_url(url) if database == 0 and is_cluster(client) else client


def connect_to_each(url, database=0):
    """A client for the server, or for each primary of its cluster."""
    client = redis.Redis.from_url(url, db=database)
    if not is_cluster(client):
        return [client]
    pool, nodes = client.connection_pool, redis.RedisCluster.from_url(url).get_primaries()
    settings = [pool.connection_kwargs | {"host": node.host, "port": node.port} for node in nodes]
    return [redis.Redis(connection_pool=redis.ConnectionPool(pool.connection_class, **each)) for each in settings]


def is_cluster(client):
    return bool(client.info("cluster").get("cluster_enabled"))


def databases(url):
    """The numbers of the databases with keys."""
    names = {name for client in connect_to_each(url) for name in client.info("keyspace")}
    return sorted(int(name.removeprefix("db")) for name in names) or [0]


def copy_keys(source, target):
    """Returns how many keys were copied, and an error for each key that the target refused."""
    copied, errors = 0, []
    keys = source.scan_iter(count=KEYS_PER_REQUEST)
    while batch := list(islice(keys, KEYS_PER_REQUEST)):
        reads = source.pipeline(transaction=False)
        for key in batch:
            reads.dump(key)
            reads.pttl(key)
        replies = reads.execute()
        found = [
            (key, payload, restore_ttl(ttl)) for key, payload, ttl in zip(batch, replies[::2], replies[1::2]) if payload and ttl != EXPIRED
        ]
        writes = target.pipeline(transaction=False)
        for key, payload, ttl in found:
            writes.restore(key, ttl, payload, replace=True)
        for (key, _, _), reply in zip(found, writes.execute(raise_on_error=False)):
            if isinstance(reply, Exception):
                errors.append(f"{key!r}: {reply}")
            else:
                copied += 1
    return copied, errors


def restore_ttl(ttl):
    """RESTORE takes 0 for a key that does not expire, and PTTL returns 0 in its last millisecond."""
    return 0 if ttl == NO_EXPIRY else max(ttl, 1)


def copy_functions(source, target):
    try:
        libraries = source.function_dump()
    except redis.ResponseError as error:
        print(f"functions are not copied: {error}")
        return
    target.function_restore(libraries, "REPLACE")


def main():
    if len(sys.argv) != 3:
        sys.exit("usage: copy-keys.py SOURCE-URL TARGET-URL")
    source_url, target_url = sys.argv[1:]
    failed = False
    for database in databases(source_url):
        target, copied, errors = connect(target_url, database), 0, []
        for source in connect_to_each(source_url, database):
            copied_here, errors_here = copy_keys(source, target)
            copied, errors = copied + copied_here, errors + errors_here
        print(f"database {database}: {copied} keys copied, {len(errors)} refused")
        for error in errors[:10]:
            print(f"  {error}")
        failed = failed or bool(errors)
    copy_functions(connect(source_url), connect(target_url))
    sys.exit(failed)


try:
    main()
except redis.RedisError as error:
    sys.exit(f"copy-keys.py: {error}")
