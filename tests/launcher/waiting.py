"""Waits for conditions."""

import time
from collections.abc import Callable

# The default limit of a wait. It is long, because only a failing run uses it up.
SECONDS = 180
PAUSE_SECONDS = 0.2


class Failed(Exception):
    """A check, or a process that it needs, has failed."""


def holds_within(condition: Callable[[], object], seconds: float, pause: float = 0.02) -> bool:
    """Returns whether the condition became true in time. `pause` is the time between two evaluations."""
    deadline = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > deadline:
            return False
        time.sleep(pause)
    return True


def until(condition: Callable[[], object], what: str, seconds: float = SECONDS, pause: float = PAUSE_SECONDS) -> None:
    """Fails unless the condition becomes true in time."""
    if not holds_within(condition, seconds, pause):
        raise Failed(f"{what}: not within {seconds} s")
