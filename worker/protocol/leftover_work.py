"""The reports on work that a task's function started, and that was still running when the function finished."""

from typing import Final

LEFTOVER_WORK: Final = "leftover work"
"""The `execution_id` of the `Accept` that carries the report.

Voters of every release keep an `Accept` for another execution as evidence, and change no state. The function's result
therefore survives whatever then happens to the worker or the owner.
"""
FIX: Final = "start shared helpers in fencepost.lifespan or fencepost.detached(), and wait for other work in the task"
HELPERS: Final = "left as a helper: "
"""Begins a note in the evidence of a success. Names follow it. `status` finds such attempts by this text."""
RETURNED: Final = "the function returned"
"""Begins the evidence of a success, and no other. The state machine reads it, so it must never change."""
_MAX_PART: Final = 400


def describe_wait(result: str = "has finished", work: str = "work that it started") -> str:
    """Return the report's evidence. The defaults reveal nothing of the job."""
    return f"the function {result[:_MAX_PART]}, but the run waits for {work[:_MAX_PART]}; {FIX}"
