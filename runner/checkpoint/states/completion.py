"""What a run's work reported about itself, and whether it may therefore be complete.

`Attempt.result` keeps the report, whatever stopped the work and whichever state the attempt is in.
"""

from collections.abc import Iterable, Sequence
from typing import Final

from msgspec import UNSET
from msgspec.structs import replace

from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.records import Attempt, AttemptState, Run
from fencepost.runner.checkpoint.states.attempt_commands import NOT_STARTED, REFUSED, Command
from fencepost.runner.checkpoint.states.attempt_guards import NO_ANSWER
from fencepost.runner.checkpoint.states.evidence import ALIVE, SUCCEEDED, reason_if_cancelled, reports_of
from fencepost.runner.checkpoint.states.new_attempt import RESTORED
from fencepost.runner.checkpoint.states.stop_result import STOPPED_EARLY
from fencepost.worker.protocol import (
    INTERRUPTED,
    PERMANENT,
    POSSIBLY_COMPLETE,
    ConfirmStopped,
    Finish,
    Interruption,
    Quiet,
    Report,
)

FAILED: Final = "failed"
HAS_SUCCEEDED: Final = "has_succeeded"
STILL_ALIVE: Final = "still_alive"
_FAILURES: Final[dict[str | None, str]] = {NOT_STARTED: NOT_STARTED, REFUSED: NOT_STARTED, NO_ANSWER: "unknown"}
"""Maps a failure's reason to its `WorkResult`. Any other reason gives `failed`."""


def may_be_complete(attempts: Iterable[Attempt], lost_result: str | None = None) -> bool:
    """Return whether the work of any attempt reported success, so that repeating it needs an override.

    An interruption from before cluster version 5 counts too: its result was not stored, and was usually a success.

    Args:
        lost_result: as in `Run`.
    """
    return lost_result == SUCCEEDED or any(
        reported_result(each) == SUCCEEDED or (each.result is None and each.reason == INTERRUPTED) for each in attempts
    )


def left_work_in_flight(attempt: Attempt) -> bool:
    """Return whether a task gave up while work that it had started continued. That is stored as a success."""
    return any(each.in_flight for each in reports_of(attempt))


def objections(attempts: Sequence[Attempt], lost_result: str | None = None) -> list[str]:
    """Return the refusals of a rerun that follow from what was reported on a run's attempts."""
    raised = {
        HAS_SUCCEEDED: may_be_complete(attempts, lost_result),
        STILL_ALIVE: any(each.reported_status == ALIVE for each in attempts),
    }
    return [reason for reason, applies in raised.items() if applies]


def is_declared_permanent(run: Run, attempts: Sequence[Attempt]) -> bool:
    """Return whether a run failed with `PermanentError`, or permanently for a cause that was not recorded."""
    failures = [each for each in attempts if each.reason == PERMANENT]
    return run.reason == PERMANENT and not (failures and failures[-1].retry_excluded)


def reported_result(attempt: Attempt) -> str | None:
    """Return the `WorkResult` that an attempt's work reported, or None."""
    return attempt.result or _result_in_older_row(attempt)


def result_in(report: Command) -> str | None:
    """Return the `WorkResult` that a report gives, or None."""
    match report:
        case Finish():
            return SUCCEEDED if report.succeeded else _FAILURES.get(report.reason, FAILED)
        case ConfirmStopped(consumed=True) if report.result is not UNSET:
            return report.result
        case Quiet(interrupted=Interruption(result)):
            return result
        case _:
            return None


def with_result(attempt: Attempt, report: Command, version: int) -> Attempt:
    """Return the attempt with any result in a trusted report. No later report replaces a success."""
    if not isinstance(report, Report) or (result := result_in(report)) is None:
        return attempt
    is_partial = attempt.reason == RESTORED or report.attempt != attempt.n  # a lost attempt may have followed it
    if not Feature.REPORTED_RESULTS.is_in(version) or (is_partial and result != SUCCEEDED):
        return attempt
    return replace(attempt, result=SUCCEEDED if reported_result(attempt) == SUCCEEDED else result)


def _result_in_older_row(attempt: Attempt) -> str | None:
    """Derive the result of an attempt that was stored before cluster version 5."""
    reason = reason_if_cancelled(attempt)
    if attempt.state is AttemptState.SUCCEEDED or attempt.reported_status == SUCCEEDED or reason == POSSIBLY_COMPLETE:
        return SUCCEEDED
    for each in reports_of(attempt):  # an attestation or a later report overwrites `reported_status`
        is_trusted = each.same_ledger is not False or attempt.reason == RESTORED
        if is_trusted and (each.code == SUCCEEDED or each.reason == POSSIBLY_COMPLETE):
            return SUCCEEDED
    if attempt.state is AttemptState.FAILED:
        return _FAILURES.get(attempt.reason, FAILED)
    return FAILED if reason == STOPPED_EARLY else None
