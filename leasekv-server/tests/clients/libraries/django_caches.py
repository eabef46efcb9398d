"""Django's own cache for Redis, and django-redis."""

import django
from django.conf import settings
from django.core.cache import caches
from members import MEMBERS, URL, sentinel

if URL:
    settings.configure(
        CACHES={
            "default": {"BACKEND": "django.core.cache.backends.redis.RedisCache", "LOCATION": URL},
            "django-redis": {"BACKEND": "django_redis.cache.RedisCache", "LOCATION": f"{URL}/1"},
        }
    )
else:
    settings.configure(
        CACHES={
            "default": {
                "BACKEND": "django.core.cache.backends.redis.RedisCache",
                "LOCATION": "redis://mymaster",
                "OPTIONS": {
                    "pool_class": "redis.sentinel.SentinelConnectionPool",
                    "service_name": "mymaster",
                    "sentinel_manager": sentinel,
                },
            },
            "django-redis": {
                "BACKEND": "django_redis.cache.RedisCache",
                "LOCATION": "redis://mymaster/0",
                "OPTIONS": {"CLIENT_CLASS": "django_redis.client.SentinelClient", "SENTINELS": MEMBERS},
            },
        },
        DJANGO_REDIS_CONNECTION_FACTORY="django_redis.pool.SentinelConnectionFactory",
    )
django.setup()


def use() -> None:
    for name in ["default", "django-redis"]:
        cache = caches[name]
        cache.set("my_key", "hello, world!", 30)
        assert cache.get("my_key") == "hello, world!"
        assert not cache.add("my_key", "again")
        cache.set_many({"a": 1, "b": 2}, 30)
        assert cache.get_many(["a", "b", "c"]) == {"a": 1, "b": 2}
        assert cache.incr("a") == 2 and cache.touch("a", 60)
        assert cache.get_or_set("new", lambda: 5, 30) == 5
        cache.delete_many(["a", "b", "new"])
        assert cache.get("a") is None
    lock = caches["django-redis"].lock("somekey", timeout=5)
    assert lock.acquire()
    lock.release()
