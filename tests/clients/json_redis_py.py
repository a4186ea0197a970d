"""The JSON API of redis-py: on the node at PORT, or, as nodes.py starts it, on a cluster with PORT and FORWARD_PORT of one node."""

import sys
from typing import Any

from redis import Redis
from redis.cluster import RedisCluster

port, *forward_port = map(int, sys.argv[1:])
PRODUCT = {
    "name": "tea",
    "price": 4.5,
    "stock": 3,
    "sold": False,
    "tags": ["green"],
    "sizes": [{"g": 50}, {"g": 250}],
    "note": None,
}


def use_one_document(client: Any, key: str) -> None:
    documents = client.json()
    client.delete(key)
    assert documents.get(key) is None
    assert documents.set(key, "$", PRODUCT) and not documents.set(key, "$", 1, nx=True)
    assert documents.get(key) == PRODUCT and documents.get(key, ".name") == "tea"
    assert documents.get(key, "$.sizes[?(@.g > 100)].g") == [250]
    assert documents.get(key, "$.name", "$.price") == {"$.name": ["tea"], "$.price": [4.5]}
    assert documents.numincrby(key, "$.stock", 2) == [5]
    assert documents.toggle(key, "$.sold") == [1]
    assert documents.strappend(key, " caf\u00e9", "$.name") == [9] == documents.strlen(key, "$.name")
    assert documents.arrappend(key, "$.tags", "loose", "dry") == [3]
    assert documents.arrinsert(key, "$.tags", 0, "new") == [4] == documents.arrlen(key, "$.tags")
    assert documents.arrindex(key, "$.tags", "loose") == [2]
    assert documents.arrpop(key, ".tags") == "dry"
    assert documents.arrtrim(key, "$.tags", 1, 1) == [1]
    assert documents.objkeys(key, "$.sizes[0]") == [["g"]] and documents.objlen(key) == 7
    assert documents.merge(key, "$", {"note": None, "origin": {"country": "JP"}})
    assert documents.clear(key, "$.sizes") == 1 == documents.delete(key, "$.price")
    assert documents.debug("MEMORY", key) > 0
    expected = {
        "name": "tea caf\u00e9",
        "stock": 5,
        "sold": True,
        "tags": ["green"],
        "sizes": [],
        "origin": {"country": "JP"},
    }
    assert documents.get(key) == expected, documents.get(key)
    assert documents.forget(key) == 1 and not client.exists(key)


def use_many_documents(client: Any, prefix: str) -> None:
    keys = [f"{prefix}{number}" for number in range(20)]
    assert client.json().mset([(key, "$", {"id": key}) for key in keys])
    assert client.json().mget([*keys, f"{prefix}none"], "$.id") == [*([key] for key in keys), None]


for protocol in (2, 3):
    options = {"protocol": protocol, "decode_responses": True, "socket_timeout": 60}
    plain: Any = Redis("127.0.0.1", [*forward_port, port][0], **options)
    assert "ReJSON" in [module["name"] for module in plain.module_list()]
    assert "ReJSON" in [module["name"] for module in plain.info("modules")["modules"]]
    for number in range(6):
        use_one_document(plain, f"product:{number}")
    use_many_documents(plain, "row:")
    assert plain.json().pipeline().set("a", "$", [1]).arrappend("a", "$", 2).get("a").execute() == [True, [2], [1, 2]]
    if forward_port:
        cluster = RedisCluster("127.0.0.1", port, **options)
        for number in range(6):
            use_one_document(cluster, f"product:{number}")
        use_many_documents(cluster, "{row}:")
