"""Decides whether an occurrence of required work is *outstanding*: it is neither done nor closed by a person.

The decision is made once, in the command that finishes or skips the occurrence, and is stored with its record. Later
changes to the schedule therefore neither clear nor revive it. Only the occurrence's own success removes the mark, and a
resolution suspends it. The table in docs/reference/required-work.md is tested against `decide`.
"""

from enum import Enum
from typing import Final

from msgspec import Struct

from fencepost.runner.checkpoint.records import Run, RunState, SkipRange
from fencepost.runner.checkpoint.states.occurrence import DELIBERATE
from fencepost.runner.checkpoint.states.run import TERMINAL
from fencepost.runner.ids import MAX_TIMESTAMP_MS

KEPT: Final = MAX_TIMESTAMP_MS
"""The `retained_from_ms` of a record that retention must not delete."""


class Effect(Enum):
    """What an outcome does to an occurrence of required work. Only `DONE` clears an earlier `OUTSTANDING`."""

    DONE = "done"
    OUTSTANDING = "outstanding"
    EXCUSED = "excused"
    UNFINISHED = "unfinished"


class Outcome(Struct, frozen=True, gc=False):
    """The state that an occurrence has just reached, whatever its kind of target.

    Attributes:
        reason: of a skip.
        is_released: it is Unknown, and no longer blocks later runs.
        is_superseded: `overlap = "cancel_previous"` cancelled it, and not a person.
        is_paused: it got no run, and its schedule is paused or deleted.
        is_earlier_result: a rerun or forced backfill ended without a launch, so this is the result from before it.
    """

    state: RunState
    reason: str | None = None
    is_released: bool = False
    is_superseded: bool = False
    is_paused: bool = False
    is_earlier_result: bool = False


def decide(outcome: Outcome) -> Effect:
    """Return what an outcome means for required work. A state or skip reason without a rule is outstanding."""
    if outcome.state is RunState.SUCCEEDED:
        return Effect.DONE
    if outcome.state not in TERMINAL:
        # Nothing waits for a released run, so nothing else would make a person look at it.
        return Effect.OUTSTANDING if outcome.is_released else Effect.UNFINISHED
    return Effect.EXCUSED if _is_excused(outcome) else Effect.OUTSTANDING


def _is_excused(outcome: Outcome) -> bool:
    """Return whether a person or a deliberate exclusion stopped the occurrence."""
    if outcome.is_earlier_result:
        return True  # it was decided at the time, which may have been before the work was required
    if outcome.state is RunState.CANCELLED:
        # A run that was cancelled, yet is Failed or Quiesced, was stopped by something else.
        return not outcome.is_superseded
    if outcome.state is RunState.SKIPPED:
        return outcome.is_paused or outcome.reason in DELIBERATE
    return False


def is_outstanding(record: Run | SkipRange) -> bool:
    """Return whether a run, or every occurrence of a skip range, is outstanding. It stays so during a rerun."""
    return record.outstanding_revision is not None and record.resolution is None
