"""Runs the Python example from `docs/locks.md` against the test cluster."""

import re
from pathlib import Path
from typing import Any

from members import MEMBERS

page = (Path(__file__).resolve().parents[4] / "docs/locks.md").read_text()
(code,) = re.findall(r"```python\n(.*?)```", page, re.DOTALL)
for number, (host, port) in enumerate(MEMBERS, 1):
    code = code.replace(f'("10.0.0.{number}", 7001)', f'("{host}", {port})')


def use() -> None:
    names: dict[str, Any] = {}
    exec(code, names)  # noqa: S102
    client, number = names["client"], names["number"]
    assert names["is_written"] == 1 and client.get("orders:total") == b"42"
    with names["lock"]("orders", 10_000) as next_number:
        assert next_number == number + 1
        assert client.eval(names["WRITE"], 2, "orders:number", "orders:total", number, 41) == 0
    assert client.get("orders:total") == b"42" and not client.exists("orders")
