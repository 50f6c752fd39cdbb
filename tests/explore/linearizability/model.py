"""The sequential specification that the checker requires."""

from collections.abc import Hashable
from typing import Any, Protocol


class Model(Protocol):
    """One object, used by one call at a time.

    Attributes:
        initial: its state at first.
    """

    initial: Hashable

    def step(self, state: Any, call: Any) -> tuple[Any, object]:
        """Return the state after a call, and its result; total and deterministic, over hashable values."""
        ...

    def observes(self, call: Any, result: object) -> bool:
        """Return whether a call with this result never changes the state. False is always safe."""
        ...
