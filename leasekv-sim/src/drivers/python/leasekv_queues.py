"""Finds the line that put a message into a list or queue, from which the program sends it later."""

from __future__ import annotations

import json
from typing import Any, NamedTuple

from leasekv_values import MAX_TEXT, Copy

# The most messages that are remembered. The oldest are forgotten.
MAX_WAITING = 500

_decode = json.JSONDecoder().decode
_CONSTANTS = {"None": None, "True": True, "False": False}


class _Waiting(NamedTuple):
    # The message's text, or its fields that are strings, numbers or constants.
    message: str | dict[str, Any]
    item: object
    # `None` for a list that is no variable.
    variable: Any
    stack: int


def _message(data: Any) -> str | dict[str, Any] | None:
    """The message in an item of a queue, such as a dict, its JSON, or a pair of a receiver and one of these."""
    if type(data) is str:
        return data.strip() if data.startswith("{") else None
    if len(data) == 1:
        return None
    if data[0] == "list":
        return next(filter(None, map(_message, data[2][:4])), None)
    fields: dict[str, Any] = {}
    for key, value in zip(data[2][::2], data[2][1::2]):
        if type(key) is str and type(value) is str and len(value) <= MAX_TEXT:
            fields[key] = value
        elif type(key) is str and len(value) == 1 and (value[0] in _CONSTANTS or value[0].lstrip("-").isdigit()):
            fields[key] = _CONSTANTS[value[0]] if value[0] in _CONSTANTS else int(value[0])
    # Entries of a log often are the clients' requests.
    return fields if ("type" in fields or "dst" in fields) and fields.get("type") not in ("get", "put") else None


def _matches(message: str | dict[str, Any], text: str, fields: dict[str, Any]) -> bool:
    if isinstance(message, str):
        return message == text or len(message) > MAX_TEXT and text.startswith(message[:MAX_TEXT])
    shared = message.keys() & fields.keys()
    return ("type" in shared or "dst" in shared) and all(message[key] == fields[key] for key in shared)


def _held(copy: Copy | None) -> set[int]:
    """The addresses of the items in a list, or in the lists of a dict."""
    if not copy or not copy.parts:
        return set()
    lists = [copy] if copy.data[0] == "list" else copy.children
    return {address for it in lists for address in map(id, it.parts or ())}


def _parse(datagram: bytes) -> tuple[str, dict[str, Any]]:
    text = datagram.decode("utf-8", "replace").strip()
    try:
        fields = _decode(text)
    except ValueError:
        fields = None
    return text, fields if isinstance(fields, dict) else {}


class Queues:
    def __init__(self) -> None:
        self.waiting: list[_Waiting] = []
        # The last datagram of this turn, if it came from no queue.
        self.direct = b""

    def add(self, variable: Any, items: list[Copy], stack: int) -> None:
        """Remembers the messages among the items that `stack` has put into a variable."""
        for item in items if stack else ():
            message = _message(item.data)
            # A list of what has been sent is no queue.
            if message and not (self.direct and _matches(message, *_parse(self.direct))):
                self.waiting.append(_Waiting(message, item.value, variable, stack))
        del self.waiting[:-MAX_WAITING]

    def take(self, datagram: bytes) -> int:
        """The stack that queued a datagram, or 0."""
        if self.waiting:
            text, fields = _parse(datagram)
            for at, it in enumerate(self.waiting):
                if _matches(it.message, text, fields):
                    self.direct = b""
                    return self.waiting.pop(at).stack
        self.direct = datagram
        return 0

    def end_turn(self) -> None:
        """Forgets the messages that have left their queue without being sent."""
        self.direct = b""
        held = {it: _held(it and it.copy) for it in {it.variable for it in self.waiting}}
        self.waiting = [it for it in self.waiting if id(it.item) in held[it.variable]]
