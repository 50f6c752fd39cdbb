"""A run's result as lists show it. It is outside `tables`, which client commands must not load."""

from msgspec import Struct

from fencepost.runner.checkpoint.records import RunState


class RunEnd(Struct, frozen=True, gc=False):
    """A run's final or Unknown state. `at_ms` is its end time, or else its creation time."""

    run_id: str
    state: RunState
    at_ms: int
    is_resolved: bool = False
