"""The table that decides an attempt's outcome for every engine. docs/reference/run-states.md prints it.

An engine reports two facts: how the work ended, and what had asked it to stop. The verdict answers two separate
questions: whether the work has stopped, and what it did.
"""

from collections.abc import Mapping
from enum import Enum
from typing import Final, NamedTuple

from msgspec.structs import replace

from fencepost.worker.outcome import RESULT_LOST, Outcome
from fencepost.worker.protocol import CUT_OFF, INTERRUPTED, KILL, PERMANENT, POSSIBLY_COMPLETE, WorkResult
from fencepost.worker.protocol.kinds import TARGET_KINDS, Kind


class StopCause(Enum):
    """What first asked the work to stop. A cancellation also replaces the worker's earlier request for a shutdown."""

    CANCEL = "cancellation"
    TIMEOUT = "timeout"
    SHUTDOWN = "shutdown"
    """The worker is shutting down, or something outside Fencepost sent SIGTERM or deleted the pod."""


class Ending(Enum):
    """What the engine observed. All but `UNCONFIRMED` prove that the work has fully stopped."""

    COMPLETED = "completed"
    """It reported success, and no stop request can have cut it short."""
    SUCCESS_AFTER_STOP = "success_after_stop"
    """It reported success after a stop request reached it, so it may have finished or given up."""
    UNFINISHED = "unfinished"
    """It reported success, but a hook then raised or background work was killed. The engine names which."""
    WORK_IN_FLIGHT = "work_in_flight"
    """A task raised after a stop request, but work that it had in flight did not fail and may have completed."""
    FAILED = "failed"
    PERMANENT = "permanent"
    """It failed, and declared that a retry cannot help."""
    NO_RESULT = "no_result"
    """It may have finished, given up or never started."""
    NOT_STARTED = "not_started"
    UNCONFIRMED = "unconfirmed"
    """The engine raised `OutcomeUnknown`: the work may still be running."""


class Verdict(Enum):
    """The outcome of an attempt. Unless the work is idempotent, only `FAILED` is ever retried automatically."""

    SUCCEEDED = "Succeeded"
    FAILED = "Failed"
    PERMANENT = f"Failed (`{PERMANENT}`)"
    CANCELLED = "Cancelled"
    POSSIBLY_COMPLETE = f"Cancelled (`{POSSIBLY_COMPLETE}`)"
    INTERRUPTED = f"Quiesced (`{INTERRUPTED}`)"
    PROVED_STOPPED = "Unknown, with a [host proof](#host-proofs)"
    UNKNOWN = "Unknown"
    CANCELLING = "Cancelling"


class Row(NamedTuple):
    """The verdicts for one ending, in the order of `CAUSES`. None marks a combination that cannot occur."""

    kinds: tuple[Kind, ...]
    ending: Ending
    verdicts: tuple[Verdict | None, Verdict | None, Verdict | None, Verdict | None]


CAUSES: Final = (None, StopCause.CANCEL, StopCause.TIMEOUT, StopCause.SHUTDOWN)

_ALL: Final = tuple(TARGET_KINDS)
_V = Verdict
_MAY_BE_COMPLETE: Final = (None, _V.POSSIBLY_COMPLETE, _V.INTERRUPTED, _V.INTERRUPTED)
ROWS: Final = (
    Row(_ALL, Ending.COMPLETED, (_V.SUCCEEDED, _V.SUCCEEDED, _V.SUCCEEDED, _V.SUCCEEDED)),
    Row(("command", "task", "pod"), Ending.SUCCESS_AFTER_STOP, _MAY_BE_COMPLETE),
    Row(("command", "task"), Ending.UNFINISHED, (_V.INTERRUPTED, _V.POSSIBLY_COMPLETE, _V.INTERRUPTED, _V.INTERRUPTED)),
    Row(("task",), Ending.WORK_IN_FLIGHT, _MAY_BE_COMPLETE),
    Row(_ALL, Ending.FAILED, (_V.FAILED, _V.CANCELLED, _V.FAILED, _V.FAILED)),
    Row(("task",), Ending.PERMANENT, (_V.PERMANENT, _V.CANCELLED, _V.PERMANENT, _V.PERMANENT)),
    Row(("webhook",), Ending.NO_RESULT, (_V.FAILED, _V.CANCELLED, _V.FAILED, _V.FAILED)),
    Row(("pod",), Ending.NO_RESULT, (_V.PROVED_STOPPED, _V.CANCELLED, _V.INTERRUPTED, _V.INTERRUPTED)),
    Row(_ALL, Ending.NOT_STARTED, (_V.FAILED, _V.CANCELLED, _V.FAILED, _V.FAILED)),
    Row(
        tuple(kind for kind in _ALL if kind != "webhook"),
        Ending.UNCONFIRMED,
        (_V.UNKNOWN, _V.CANCELLING, _V.UNKNOWN, _V.UNKNOWN),
    ),
)

VERDICTS: Final[Mapping[tuple[Kind, Ending, StopCause | None], Verdict]] = frozendict(
    {
        (kind, row.ending, cause): verdict
        for row in ROWS
        for kind in row.kinds
        for cause, verdict in zip(CAUSES, row.verdicts, strict=True)
        if verdict is not None
    }
)

RESULTS: Final[Mapping[Ending, WorkResult]] = {
    Ending.COMPLETED: "succeeded",
    Ending.SUCCESS_AFTER_STOP: "succeeded",
    Ending.UNFINISHED: "succeeded",
    Ending.WORK_IN_FLIGHT: "succeeded",  # so that voters of every release require an override for a rerun
    Ending.FAILED: "failed",
    Ending.PERMANENT: "failed",
    Ending.NO_RESULT: "unknown",
    Ending.NOT_STARTED: "not_started",
}
"""What stopped work reported about itself, whatever the verdict."""

_REASONS: Final = {
    Verdict.SUCCEEDED: None,
    Verdict.POSSIBLY_COMPLETE: POSSIBLY_COMPLETE,
    Verdict.INTERRUPTED: INTERRUPTED,
    Verdict.PROVED_STOPPED: RESULT_LOST,
}


def apply_verdict(observed: Outcome, kind: Kind, ending: Ending, cause: StopCause | None) -> Outcome:
    """Return the outcome of stopped work, as the table decides it.

    Args:
        observed: supplies the details, and the `reason` to use if the attempt failed or was cancelled. Its
            `failure_kind` is set if the engine knows more than the exit code and `cause` show, and its `stop_cause`
            if the work is `UNFINISHED`.
    """
    verdict = VERDICTS[kind, ending, cause]
    timed_out = cause is StopCause.TIMEOUT and ending is not Ending.NOT_STARTED
    failure_kind = _failure_kind(observed, kind, ending, cause)
    was_cut_short = failure_kind == CUT_OFF or verdict is Verdict.INTERRUPTED
    return replace(
        observed,
        succeeded=verdict is Verdict.SUCCEEDED,
        reason=_REASONS.get(verdict, "timeout" if timed_out else observed.reason),
        before_stop=verdict not in {Verdict.CANCELLED, Verdict.POSSIBLY_COMPLETE},
        result=RESULTS[ending],
        permanent=verdict is Verdict.PERMANENT,
        retry_excluded=observed.retry_excluded and verdict is Verdict.PERMANENT,
        in_flight=ending is Ending.WORK_IN_FLIGHT,
        failure_kind=failure_kind,
        stop_cause=_name_stop_cause(observed, ending, cause) if was_cut_short else None,
    )


def _name_stop_cause(observed: Outcome, ending: Ending, cause: StopCause | None) -> str | None:
    if ending is Ending.UNFINISHED:
        return observed.stop_cause
    if cause is not None:
        return cause.value
    # Without a stop request, only the status of a process shows a kill. A task can also cancel its own run.
    return KILL if observed.exit_code else None


def _failure_kind(observed: Outcome, kind: Kind, ending: Ending, cause: StopCause | None) -> str | None:
    """Return whether failed work asked for a retry or was cut off. The cluster decides what follows from that."""
    if TARGET_KINDS[kind].is_delivery:
        return None
    # `PermanentError` is never retried. A failure that `retry_on` excludes may still have been cut off.
    is_excluded = ending is Ending.PERMANENT and observed.retry_excluded
    if ending is not Ending.FAILED and not is_excluded:
        return None
    if observed.failure_kind is not None:
        return observed.failure_kind
    # The owner adds `KILLED_EXIT_CODES`, because their meaning depends on the cluster version.
    is_killed = observed.exit_code is not None and observed.exit_code < 0
    return CUT_OFF if cause is not None or is_killed else None
