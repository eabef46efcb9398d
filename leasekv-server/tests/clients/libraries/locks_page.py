"""Runs the Python example from `docs/server/locks.md` against the test cluster."""

import re
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from contention import HOUR_S, assert_excludes
from members import connect
from redis import Redis

page = (Path(__file__).resolve().parents[4] / "docs/server/locks.md").read_text()
(code,) = re.findall(r"```python\n(.*?)```", page, re.DOTALL)
before, after = code.split('redis.Redis.from_url("redis://10.0.0.1:6379")')
code = f"{before}connect(){after}"


def use() -> None:
    names: dict[str, Any] = {"connect": connect}
    exec(code, names)  # noqa: S102
    client, number = names["client"], names["number"]
    assert names["is_written"] == 1 and client.get("orders:total") == b"42"
    with names["lock"]("orders", 10_000) as next_number:
        assert next_number == number + 1
        assert client.eval(names["WRITE"], 2, "orders:number", "orders:total", number, 41) == 0
    assert client.get("orders:total") == b"42" and not client.exists("orders")


def contend(clients: list[Redis]) -> None:
    definitions, _ = code.split('with lock("orders"')
    numbers = []

    @contextmanager
    def locked(client: Redis) -> Iterator[None]:
        names: dict[str, Any] = {"connect": lambda: client}
        exec(definitions, names)  # noqa: S102
        with names["lock"]("orders", HOUR_S * 1000) as number:
            numbers.append(number)
            yield

    assert_excludes(clients, locked)
    assert numbers == sorted(set(numbers)), f"the fencing tokens do not increase: {numbers}"
