"""Uses libraries for Redis as their manuals show, before and after the leader is killed.

`members.py` describes the arguments. Each file `libraries/*.py` is an example for one library. When all of them have
worked once, "ready" is printed. Then the leader must be killed, and stdin closed.
After that, libraries may report errors for a while, but must work again without a restart.
"""

import asyncio
import inspect
import runpy
import sys
import time
from pathlib import Path
from typing import Any, Callable

# The function that exercises one library. It may be asynchronous.
Use = Callable[[], Any]

PATIENCE_S = 30
loop = asyncio.new_event_loop()


def call(use: Use) -> None:
    """Calls an example's function once, and awaits the result if necessary."""
    result = use()
    if inspect.isawaitable(result):
        loop.run_until_complete(result)


def insist(use: Use) -> int:
    """Calls a function until it raises no exception, and returns the number of failures."""
    end = time.monotonic() + PATIENCE_S
    failures = 0
    while True:
        try:
            call(use)
            return failures
        except Exception:
            if time.monotonic() > end:
                raise
            failures += 1
            time.sleep(0.05)


examples = {}
for path in sorted(Path(__file__).with_suffix("").glob("*.py")):
    try:
        examples[path.stem] = runpy.run_path(str(path))["use"]
        call(examples[path.stem])
    except Exception as error:
        raise RuntimeError(path.name) from error
print("ready", flush=True)
sys.stdin.read()
for name, use in examples.items():
    print(f"{name} works again after {insist(use)} errors", file=sys.stderr)
