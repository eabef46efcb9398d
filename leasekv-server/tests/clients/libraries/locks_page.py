"""Runs the Python example from `docs/server/locks.md` against the test cluster."""

import re
from pathlib import Path
from typing import Any

from members import connect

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
