"""Measures which attempt and run transitions a simulation exercises."""

from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any
from unittest.mock import patch

from fencepost.runner.checkpoint.states import attempt, attempt_commands, run

Pair = tuple[str, str]


class Coverage:
    """Counts pairs of (state, command).

    Attributes:
        on: whether to count; set while a command is applied for the first time.
    """

    def __init__(self) -> None:
        self.on = False
        self.attempts: Counter[Pair] = Counter()
        self.runs: Counter[Pair] = Counter()

    @contextmanager
    def recorded(self) -> Iterator[None]:
        """Patch both `step` functions to count transitions for the duration of the block."""
        with (
            patch.object(attempt, "step", self._counting(attempt.step, self.attempts, _attempt_state)),
            patch.object(run, "step", self._counting(run.step, self.runs, _run_state)),
        ):
            yield

    def _counting(
        self, step: Callable[..., Any], pairs: Counter[Pair], state: Callable[[Any], str]
    ) -> Callable[..., Any]:
        """Wrap `step` to count each (state, command) in `pairs` while `on` is set."""

        def counted_step(record: Any, command: Any, *args: Any, **options: Any) -> Any:
            if self.on:
                pairs[state(record), type(command).__name__] += 1
            return step(record, command, *args, **options)

        return counted_step


def _attempt_state(record: Any) -> str:
    return "-" if record is None else record.state.value


def _run_state(record: Any) -> str:
    return run.derive_status(record).state.value


def tables() -> tuple[set[Pair], set[Pair]]:
    """Return the (state, command) pairs of the attempt and run transition tables."""
    attempts = {("-" if state is None else state.value, command.__name__) for state, command in attempt.MOVES}
    return attempts, {(state.value, command.__name__) for state, command in run.MOVES}


def every_pair_of_attempts() -> set[Pair]:
    """Return every (state, command), those that are refused included."""
    states = ("-", *(state.value for state in attempt.AttemptState))
    return {(state, command.__name__) for state in states for command in attempt_commands.COMMANDS}
