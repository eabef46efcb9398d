"""Flask-Caching: a cached page and a memoized function."""

import time

from flask import Flask
from flask_caching import Cache
from members import MEMBERS, URL

app = Flask(__name__)
app.config.update(TESTING=True)
if URL:
    app.config.update(CACHE_TYPE="RedisCache", CACHE_REDIS_URL=URL)
else:
    app.config.update(
        CACHE_TYPE="RedisSentinelCache", CACHE_REDIS_SENTINELS=MEMBERS, CACHE_REDIS_SENTINEL_MASTER="mymaster"
    )
cache = Cache(app)


@app.route("/")
@cache.cached(timeout=50)
def index() -> str:
    return str(time.monotonic())


@cache.memoize(timeout=50)
def add(a: int, b: int) -> list[float]:
    return [time.monotonic(), a + b]


def use() -> None:
    browser = app.test_client()
    assert browser.get("/").text == browser.get("/").text
    with app.app_context():
        before = add(1, 2)
        assert add(1, 2) == before
        cache.delete_memoized(add)
        assert add(1, 2) != before
