"""Derives a run's state from its attempts, and from whether it was cancelled, given up or rerun.

Only a Pending run can be claimed, so this module decides whether work is launched again. A run is Pending only before
its first attempt, after an attempt that provably never started, after a confirmed failure that may be retried, or
because a rerun, redelivery, backfill or clock rewind reopened it. Doubt leads to an automatic retry only for a webhook,
whose lost attempt is stored as Failed, and for idempotent work that has stopped (`repeats`).

The attempts' states are trusted: except for a webhook, `states.attempt` sets Failed only on the report of a worker that
held the attempt. Only the last attempt can be unfinished, because a claim needs a Pending run. `states.run` neither
gives up nor reopens a run whose work may be running.

Terms:
    rerun: an operator reopens a finished run. Its earlier attempts stay in the history.
    Quiesced: the work has stopped, but its result is unknown.
    attested: Quiesced on an operator's statement or a host's proof, such as a reboot. No worker saw the work stop.
    delivery: a webhook. Unlike other work it may be repeated, under the same idempotency key.
    launched: the attempt may have had a permit to start its work, and no worker has proved that it never did.
"""

from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from fencepost.runner.checkpoint.records import Attempt, AttemptState, RunState
from fencepost.runner.checkpoint.states.attempt import TERMINAL, UNCERTAIN, was_attested, was_launched
from fencepost.runner.checkpoint.states.completion import proved_not_started
from fencepost.runner.checkpoint.states.repeats import RepeatPolicy, may_repeat
from fencepost.worker.protocol import INTERRUPTED, POSSIBLY_COMPLETE

UNRESOLVED: Final = "unresolved"
"""Reason of a Cancelling run whose worker is lost or cannot confirm the stop."""


class RunHistory(Struct, frozen=True, gc=False):
    """The inputs that determine a run's state.

    Attributes:
        attempts: oldest first.
        attempts_allowed: maximum number of launches since the last rerun; None for no limit.
        delivers: it is a delivery, whose deadline also applies to retries.
        releases: an Unknown attempt gives up its slots (`on_unknown = "release"`).
        start_deadline_ms: the start deadline; except for deliveries, it applies only until the first launch.
        cancelled: a cancellation was committed.
        given_up: why no further attempt may follow (such as `missed_window`, `superseded` or `withdrawn`), or None.
        reopened_after: the attempts up to this number came before the last rerun or forced backfill.
        policy: which attempts may be repeated.
        strict_cancel: an attestation from before a rerun also rules out Cancelled. False under cluster version 1,
            and for a run that is already Cancelled, so that an upgrade changes no result.
        strict_failure: an attestation also rules out Failed once a retry or a rerun is called off. False before
            cluster version 12, and for a run that is already Failed.
        expires_after_refusal: a refused attempt, which uses a retry but starts no work, leaves the deadline in force.
    """

    attempts: tuple[Attempt, ...] = ()
    attempts_allowed: int | None = 1
    delivers: bool = False
    releases: bool = False
    start_deadline_ms: int = 0
    cancelled: bool = False
    given_up: str | None = None
    reopened_after: int = 0
    policy: RepeatPolicy = RepeatPolicy()
    strict_cancel: bool = True
    strict_failure: bool = True
    expires_after_refusal: bool = False

    def current_attempts(self) -> list[Attempt]:
        """Return the attempts since the last rerun, or all without one. Only these count toward the retry limit."""
        return [attempt for attempt in self.attempts if attempt.n > self.reopened_after]

    def unfinished_attempts(self) -> list[Attempt]:
        """Return the attempts whose work may be running, or may still start."""
        return [attempt for attempt in self.attempts if attempt.state not in TERMINAL]


class RunStatus(Struct, frozen=True, gc=False):
    """The state of a run, and the reason for it."""

    state: RunState
    reason: str | None = None


_PENDING: Final = RunStatus(RunState.PENDING)
_ACTIVE: Final = RunStatus(RunState.ACTIVE)
_SUCCEEDED: Final = RunStatus(RunState.SUCCEEDED)
_CANCELLED: Final = RunStatus(RunState.CANCELLED)
_QUIESCED: Final = RunStatus(RunState.QUIESCED)

_IN_PROGRESS: Final = (AttemptState.CLAIMED, AttemptState.ADMITTED, AttemptState.ACCEPTED)


def derive_status(history: RunHistory) -> RunStatus:
    """Derive a run's state from its history."""
    # These two come first, so that the run is not Pending again even if it has retries left.
    if history.cancelled:
        return _quiesced_if_attested(history, _status_after_cancel(history))
    if history.given_up is not None:
        return _quiesced_if_attested(history, _status_after_giving_up(history, history.given_up))
    if not history.attempts:
        return _PENDING
    last = history.attempts[-1]
    if last.n <= history.reopened_after:
        return _PENDING  # a rerun that has no attempt yet
    return _status_from_last_attempt(history, last)


def _status_from_last_attempt(history: RunHistory, last: Attempt) -> RunStatus:
    """Derive the status of a run that was neither cancelled nor given up."""
    if last.state in _IN_PROGRESS:
        return _ACTIVE
    match last.state:
        case AttemptState.SUCCEEDED:
            return _SUCCEEDED
        case AttemptState.NOT_LAUNCHED | AttemptState.FAILED:
            return _status_after_failure(history, last)
        case AttemptState.QUIESCED if _is_retried(history, last):
            return _PENDING
        case AttemptState.UNKNOWN | AttemptState.QUIESCED:
            # The work may be complete. Unknown work may even be running, and is not retried under any setting.
            return _unconfirmed_status(history) or _status_of_attempt(last)
        case _:
            # Only the run's `Cancel` leads to Cancelling or Cancelled, and it also sets `history.cancelled`.
            raise AssertionError("an attempt was cancelled without its run")


def _status_after_failure(history: RunHistory, last: Attempt) -> RunStatus:
    """Decide whether another attempt follows one that is Failed or NotLaunched.

    Pending needs no check for an unfinished earlier attempt: `last` could not have been claimed beside one.
    """
    if _was_delivered(history):
        return _SUCCEEDED
    if not was_launched(last):
        return _PENDING  # nothing ran, so another attempt repeats nothing and needs no retry
    if _is_retried(history, last):
        return _PENDING
    return _unconfirmed_status(history) or RunStatus(RunState.FAILED, last.reason)


def _was_delivered(history: RunHistory) -> bool:
    """Return whether a delivery has succeeded since the last rerun.

    The last attempt does not tell: an earlier one that was presumed lost may have received a late 2xx.
    """
    if not history.delivers:
        return False
    return any(attempt.state is AttemptState.SUCCEEDED for attempt in history.current_attempts())


def _is_retried(history: RunHistory, last: Attempt) -> bool:
    """Return whether a launched attempt that is Failed or Quiesced is retried. No other automatic retry exists."""
    return may_repeat(history.policy, last, history.current_attempts()) and has_attempts_left(history)


def has_attempts_left(history: RunHistory, *, further_failures: int = 0) -> bool:
    """Return whether the retry limit allows another launch.

    Failed and Quiesced attempts are counted, so that work which kills its worker stops too. No other launch is retried.
    An excused `RetryLater` has limits of its own (`postponements`).

    Args:
        further_failures: failures to assume beyond the recorded ones; 1 asks whether an open attempt can be retried.
    """
    if history.attempts_allowed is None:
        return True
    failures = 0
    for attempt in history.current_attempts():
        # A broken worker must not use up the retries of a job that it never started (reason `not_started`).
        if attempt.state is AttemptState.FAILED and not proved_not_started(attempt) and not attempt.excused:
            failures += 1
        if attempt.state is AttemptState.QUIESCED:
            failures += 1
    return failures + further_failures < history.attempts_allowed


def _unconfirmed_status(history: RunHistory) -> RunStatus | None:
    """Return Unknown if any attempt may be running, Quiesced if a current one was attested, and otherwise None.

    Callers prefer this to the last attempt's result, which must not hide doubt about another attempt.
    """
    for attempt in reversed(history.attempts):
        if attempt.state in UNCERTAIN:
            return RunStatus(RunState.UNKNOWN, attempt.reason)
    if any(was_attested(attempt) for attempt in history.current_attempts()):
        return _QUIESCED
    return None


def _status_after_cancel(history: RunHistory) -> RunStatus:
    """Derive a cancelled run's status. Cancelled promises that nothing is running, so it waits for every attempt."""
    stopping = history.unfinished_attempts()
    if not stopping:
        return _status_after_stop(history)
    if any(attempt.unresolved for attempt in stopping):
        return RunStatus(RunState.CANCELLING, UNRESOLVED)
    return RunStatus(RunState.CANCELLING)


def _status_after_stop(history: RunHistory) -> RunStatus:
    """Derive the status of a cancelled run whose attempts have all finished."""
    attempts = history.current_attempts()
    # Work that finished before the stop reached it keeps its result. Cancelled would invite a rerun of completed work.
    finished_before_stop = [attempt for attempt in attempts if attempt.outran_cancel]
    if any(attempt.state is AttemptState.SUCCEEDED for attempt in finished_before_stop):
        return _SUCCEEDED
    # Attested work may have succeeded, which both Failed and Cancelled would hide.
    if any(was_attested(attempt) for attempt in attempts):
        return _QUIESCED
    if finished_before_stop:
        return _status_of_attempt(finished_before_stop[-1])
    launched = [attempt for attempt in attempts if was_launched(attempt)]
    if not launched:
        # Cancelling a rerun before its launch must not erase the run's earlier result.
        return _status_so_far(history) or _CANCELLED
    if launched[-1].reason == POSSIBLY_COMPLETE:
        return RunStatus(RunState.CANCELLED, POSSIBLY_COMPLETE)
    return _CANCELLED


def _quiesced_if_attested(history: RunHistory, status: RunStatus) -> RunStatus:
    """Replace Cancelled by Quiesced if any attempt was attested, even before a rerun.

    Cancelled promises that a worker confirmed the stop of all the run's work, which is not true of that attempt.
    """
    if status.state is not RunState.CANCELLED or not history.strict_cancel:
        return status
    if any(was_attested(attempt) for attempt in history.attempts):
        return _QUIESCED
    return status


def _status_after_giving_up(history: RunHistory, why: str) -> RunStatus:
    """Derive the status of a run that expired, was superseded or had its rerun withdrawn.

    Skipped means that no recorded attempt launched. A run that did launch therefore keeps that result.
    No attempt is unfinished here: a run is given up only while Pending, or in the step that fences its claim.
    """
    return _status_so_far(history) or RunStatus(RunState.SKIPPED, why)


def _status_so_far(history: RunHistory) -> RunStatus | None:
    """Return the status of a run whose next attempt is called off; None if none has launched.

    A failure must not hide an attested attempt, which may have done the work.
    """
    status = _last_launch_status(history)
    if status is None or status.state is not RunState.FAILED or not history.strict_failure:
        return status
    if not any(map(was_launched, history.current_attempts())):
        history = replace(history, reopened_after=0)  # a rerun that never launched has superseded nothing
    return _unconfirmed_status(history) or status


def _last_launch_status(history: RunHistory) -> RunStatus | None:
    """Return the result of the last finished launch, even from before a rerun, or None.

    Attempts that never started are passed over, because they say nothing about the work.
    """
    for attempt in reversed(history.attempts):
        if was_launched(attempt) and attempt.state not in UNCERTAIN:
            return _status_of_attempt(attempt)
    return None


def _status_of_attempt(finished: Attempt) -> RunStatus:
    """Return the status of a run whose result is that of this launched and finished attempt."""
    state = RunState(finished.state.value)  # such an attempt's states have the same names as a run's
    # The run shows why its work failed, or that stopped work may be complete. Other reasons concern only the attempt.
    if state is RunState.FAILED or finished.reason in {INTERRUPTED, POSSIBLY_COMPLETE}:
        return RunStatus(state, finished.reason)
    return RunStatus(state)
