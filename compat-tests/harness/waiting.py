"""Waiting for what other processes do in their own time."""

import time
from collections.abc import Callable

# Seconds. Never an expectation: only a broken server lets a test wait this long.
PATIENCE = 120


def eventually[T](
    what: str | Callable[[], str], condition: Callable[[], T | None], patience: float = PATIENCE, interval: float = 0.02
) -> T:
    """Polls until the condition returns something true, and returns that. `what` is a text, or a function for one."""
    __tracebackhide__ = True
    deadline = time.monotonic() + patience
    while True:
        if result := condition():
            return result
        if time.monotonic() > deadline:
            raise AssertionError(f"gave up after {patience} s waiting for: {what() if callable(what) else what}")
        time.sleep(interval)
