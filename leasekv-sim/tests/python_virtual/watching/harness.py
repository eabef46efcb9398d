"""Plays a small program under the bench's Python modules, and reads its notes. It stands in for the bench."""

from __future__ import annotations

import json
import os
import socket
import struct
import subprocess
import sys
import tempfile
import textwrap
from pathlib import Path
from typing import Any

MODULES = Path(__file__).resolve().parents[3] / "src/drivers/python"
WAITS, NOTES, PROMPTS, STOP_WITH_SYNTAX = 0, 6, 7, 2**32 - 2
# The first line of every program.
PRELUDE = "from net import *"
NET = """
import json, socket, sys, time
sock = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
def send(message): sock.sendto(json.dumps(message).encode(), ("localhost", 33000))
def receive(): return json.loads(sock.recv(4096))
"""


def show(data: Any) -> Any:
    """A value of the notes, as plain Python."""
    if isinstance(data, str):
        return data
    if len(data) == 1:
        return int(data[0]) if data[0].isdigit() else data[0]
    parts = [show(part) for part in data[2]]
    return parts if data[0] == "list" else {str(key): value for key, value in zip(parts[::2], parts[1::2])}


def apply(data: Any, edit: Any) -> Any:
    if edit == "gone" or "set" in edit:
        return None if edit == "gone" else edit["set"]
    parts = list(data[2])
    if "splice" in edit:
        at, removed, inserted = edit["splice"]
        parts[at : at + removed] = inserted
    else:
        changed, removed = edit["update"]
        entries = {json.dumps(key): (key, value) for key, value in zip((parts + changed)[::2], (parts + changed)[1::2])}
        parts = [part for entry in entries.values() if entry[0] not in removed for part in entry]
    return [data[0], data[1], parts]


class Play:
    """A run of a program that gets one message in each turn. A place is the comment on its line, or the line."""

    def __init__(
        self, program: str, messages: Any = (), look: str = "watch", turns: int = 12, typed: str = "", **files: str
    ) -> None:
        # The debugger's commands, and what it shows before each.
        self.typed = iter(typed.encode().splitlines())
        self.shown: list[str] = []
        self.notes: list[Any] = []
        self.sent: list[tuple[int, bytes]] = []
        with tempfile.TemporaryDirectory() as folder:
            # In `site-packages`, the helpers count as a library.
            library = Path(folder, "site-packages")
            library.mkdir()
            (library / "net.py").write_text(NET)
            for name, text in {"main": program, **files}.items():
                Path(folder, f"{name}.py").write_text(PRELUDE + textwrap.dedent(text))
            ours, theirs = socket.socketpair()
            variables = {"PYTHONPATH": f"{MODULES}:{library}", "PYTHONHASHSEED": "1", "PYTHONDONTWRITEBYTECODE": "1"}
            variables.update(LEASEKV_VIRTUAL_TIME="33000 0 1 0 0 0", LEASEKV_LOOK=look)
            command = [sys.executable, "main.py", "33000"]
            process = subprocess.Popen(command, stdin=theirs.fileno(), cwd=folder, env={**os.environ, **variables})
            with ours, process:
                theirs.close()
                try:
                    self.converse(ours, [json.dumps(it).encode() for it in messages], turns)
                finally:
                    process.kill()
        self.lines = [text.split("\n") for _, text in self.all("source")]
        self.stacks = [[], *([self.place(file, line) for file, line, _ in it] for it in self.all("stack"))]
        names = [name for name, _ in self.all("variable")]
        state: dict[str, Any] = {}
        # By name: each value that the variable got, with the place.
        self.history: dict[str, list[tuple[Any, str | None]]] = {}
        for _, number, stack, edit in self.all("change"):
            data = state[names[number]] = apply(state.get(names[number]), edit)
            entry = None if data is None else show(data), self.stacks[stack][0] if stack else None
            self.history.setdefault(names[number], []).append(entry)
        self.values = {name: show(data) for name, data in state.items() if data is not None}

    def converse(self, connection: socket.socket, messages: list[bytes], turns: int) -> None:
        with connection.makefile("rb") as stream:

            def take(form: str) -> Any:
                return struct.unpack(form, stream.read(struct.calcsize(form)))

            self.printed = ""
            for kind in iter(lambda: stream.read(1), b""):
                if kind[0] == NOTES:
                    self.notes += map(json.loads, stream.read(*take("<I")).splitlines())
                    continue
                if kind[0] == PROMPTS:
                    self.shown.append(stream.read(*take("<I")).decode())
                    line = next(self.typed, b"continue") + b"\n"
                    connection.sendall(struct.pack("<I", len(line)) + line)
                    continue
                now, until, sent, printed = take("<QQII")
                for _ in range(sent):
                    time, size = take("<QI")
                    self.sent.append((time, stream.read(size)))
                for _ in range(printed):
                    self.printed += stream.read(take("<QBI")[2]).decode() + "\n"
                if kind[0] != WAITS or turns < 0:
                    return
                turns -= 1
                if messages and until > now:
                    message = messages.pop(0)
                    connection.sendall(struct.pack("<QII", now + 1_000, 1, len(message)) + message)
                elif turns < 0 or until > 10**15:
                    turns = -1
                    connection.sendall(struct.pack("<QI", now, STOP_WITH_SYNTAX))
                else:
                    connection.sendall(struct.pack("<QI", until, 0))

    def place(self, file: int, line: int) -> str:
        return str(self.lines[file][line - 1].split("# ")[-1].strip())

    def all(self, kind: str) -> list[Any]:
        return [note[kind] for note in self.notes if isinstance(note, dict) and kind in note]
