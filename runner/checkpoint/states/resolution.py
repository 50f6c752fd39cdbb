"""Resolutions: a person's note that work which ended without success was done, or is not needed.

A resolution is stored beside the state of a run or skip range, and changes no state. All occurrences of a skip range
share its resolution, so resolving some of them splits it.

A rerun leaves the resolution in the row, without effect, until the run finishes again. It is then removed if the rerun
launched. So a rerun that is cancelled, withdrawn or expired leaves the work resolved, and protected if it was done.
"""

from collections.abc import Iterable
from typing import Final

import msgspec

from fencepost.models.outstanding.resolutions import DONE
from fencepost.runner.checkpoint.records import Attempt, Resolution, Run, SkipRange
from fencepost.runner.checkpoint.states import attempt as attempt_states
from fencepost.runner.checkpoint.states.attempt_commands import NOT_STARTED, Command, Facts, Resume
from fencepost.runner.checkpoint.states.completion import FAILED, reported_result
from fencepost.runner.checkpoint.states.evidence import ALIVE, SUCCEEDED, is_trusted
from fencepost.runner.checkpoint.states.run import TERMINAL
from fencepost.worker.protocol import ConfirmStopped, Forfeit

_encoder: Final = msgspec.json.Encoder(order="sorted")  # the bytes must not depend on the order of the class's fields
_decoder: Final = msgspec.json.Decoder(Resolution)


def encode(resolution: Resolution) -> str:
    """Return a resolution as JSON text for a `resolution` column."""
    return _encoder.encode(resolution).decode()


def stored_resolution(record: Run | SkipRange) -> Resolution | None:
    """Return the resolution in a row, even while a rerun suspends it."""
    return None if record.resolution is None else _decoder.decode(record.resolution)


def resolution_of(record: Run | SkipRange | None) -> Resolution | None:
    """Return the resolution that is in effect. An unfinished rerun has none."""
    if record is None:
        return None
    if isinstance(record, Run) and record.state not in TERMINAL:
        return None
    return stored_resolution(record)


def is_resolved(record: Run | SkipRange | None) -> bool:
    return resolution_of(record) is not None


def is_done(record: Run | SkipRange | None) -> bool:
    """Return whether a person has stated that the work was done."""
    resolution = resolution_of(record)
    return resolution is not None and resolution.outcome == DONE


def result_outside_attempts(run: Run) -> str | None:
    """Return `succeeded` if the work is complete although no attempt shows it; this is for `completion.may_be_complete`.

    A resolution counts during a rerun too, so that the rerun's override is checked again before its permit.
    """
    resolution = stored_resolution(run)
    if resolution is not None and resolution.outcome == DONE:
        return SUCCEEDED
    return run.lost_result


def is_replaced_by_rerun(attempts: Iterable[Attempt], reopened_after: int) -> bool:
    """Return whether the latest rerun launched, so that the run's result is no longer the one that was resolved."""
    return any(attempt.n > reopened_after and attempt_states.was_launched(attempt) for attempt in attempts)


def new_finding(before: Attempt, after: Attempt, report: Command, facts: Facts) -> str | None:
    """Return what a report newly shows about a finished attempt: the result of its work, `alive`, or None.

    Whatever was stored before, the person who resolved the run could have known.
    """
    if before.state not in attempt_states.TERMINAL:
        return None  # it belongs to a rerun, whose result replaces the resolved one
    if isinstance(report, Resume):
        # The owner sends this while the worker's polls list the work as running.
        return ALIVE if (facts.worker, report.ledger) == (before.worker, before.ledger) else None
    result = reported_result(after)
    if result != reported_result(before):
        return result
    if after.reported_status == ALIVE and before.reported_status != ALIVE:
        return ALIVE
    is_unused = isinstance(report, Forfeit) or (isinstance(report, ConfirmStopped) and not report.consumed)
    if is_unused and after != before and is_trusted(before, report, facts):
        return NOT_STARTED
    return None


def contradicts(resolution: Resolution, finding: str | None) -> bool:
    """Return whether a worker's finding is at odds with a resolution."""
    if finding == ALIVE:
        return True  # the work is neither finished nor abandoned
    if resolution.outcome == DONE:
        return finding in {FAILED, NOT_STARTED}
    return finding == SUCCEEDED
