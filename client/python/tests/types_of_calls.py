"""Checked by mypy against the installed package, never run."""

from typing import assert_type

from larder_cache import AsyncCache, Cache, Loaded


def find(id: int) -> Loaded[str] | None:
    return Loaded("v") if id else None


def widen(loaded: Loaded[str]) -> Loaded[object]:
    return loaded


def blocking(cache: Cache) -> None:
    assert_type(cache.get_or_load("k", lambda: 1), int)
    assert_type(cache.get_or_load("k", lambda: Loaded(1, ttl=5)), int)
    assert_type(cache.get_or_load("k", lambda: find(1)), str | None)
    assert_type(cache.get_or_load_many([1], lambda ids: {id: "v" for id in ids}), dict[int, str])
    assert_type(cache.get_or_load_many([1], lambda ids: {id: Loaded("v") for id in ids}), dict[int, str])
    assert_type(cache.get_or_load_many([1], lambda ids: {id: find(id) for id in ids}), dict[int, str])
    assert_type(cache.cached("k:{id}")(find)(1), str | None)


async def with_asyncio(cache: AsyncCache) -> None:
    @cache.cached("k:{id}")
    async def load(id: int) -> Loaded[str]:
        return Loaded("v")

    async def plain() -> int:
        return 1

    assert_type(await load(1), str)
    assert_type(await cache.get_or_load("k", plain), int)
