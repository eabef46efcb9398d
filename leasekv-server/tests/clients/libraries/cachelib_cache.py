"""cachelib: the cache of Werkzeug and Flask."""

from cachelib import RedisCache
from members import connect

cache = RedisCache(connect(), key_prefix="cachelib:")


def use() -> None:
    assert cache.set("foo", {"bar": 1}, timeout=60) and cache.get("foo") == {"bar": 1}
    assert cache.set_many({"a": 1, "b": 2}) and cache.get_many("a", "b", "c") == [1, 2, None]
    assert cache.has("a") and cache.delete("a") and not cache.has("a")
    cache.set("count", 1)
    assert cache.inc("count") == 2
    assert cache.clear() and cache.get("foo") is None
