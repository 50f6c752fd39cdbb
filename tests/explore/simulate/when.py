"""Faults triggered by attempt transitions."""

from collections.abc import Callable
from dataclasses import dataclass


@dataclass(eq=False)
class StateTrigger:
    """Calls `act` once, `delay_s` after an attempt of `worker` (any worker if empty) enters `state`."""

    state: str
    worker: str
    delay_s: float
    act: Callable[[], object]
