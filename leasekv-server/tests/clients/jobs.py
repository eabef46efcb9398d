"""Test harness for the examples in `queues`. `queues.rs` describes the input and output."""

import os
import sys
import time
import traceback
from typing import Callable

IS_WORKER = os.environ["ROLE"] == "worker"


def report(event: str, number: int) -> None:
    """Writes a line. It avoids `sys.stdout`, which some workers redirect to their log."""
    os.write(1, f"{event} {number}\n".encode())


def run(number: int) -> None:
    """Does the work of a job."""
    time.sleep(0.005)
    report("ran", number)


def main(add: Callable[[int], object], work: Callable[[], object]) -> None:
    """Runs the worker or the producer. The producer adds a job for each line of stdin, without retries."""
    if IS_WORKER:
        work()
        return
    for number in map(int, sys.stdin):
        try:
            add(number)
            report("added", number)
        except Exception:  # noqa: BLE001 - Each library has its own errors.
            traceback.print_exc(limit=0, chain=False)
            report("failed", number)
            time.sleep(0.05)
