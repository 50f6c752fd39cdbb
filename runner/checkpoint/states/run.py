"""The state machine of a run, which is one occurrence of a schedule, or a one-off job, with all its attempts.

A command never sets a run's state. It changes the run's history, from which `run_status.derive_status` derives the
state, so a run cannot claim more than its attempts show. `MOVES` lists the commands that each state allows.

Callers pass all of a run's stored attempts, and store the result in the same command (`apply.runs.write_run`). `Start` and
`Settle` trust their attempt: `states.attempt` has checked the claim or the evidence. A claim needs a Pending run, so
only the last attempt can be unfinished.

Terms:
    permit: an attempt's right to launch once. To fence an attempt is to commit that it never gets one.
    released: an Unknown attempt has given up its slots, so that later runs can start. That causes no retry.
    delivery: a webhook. Unlike other work it may be repeated, under the same idempotency key.
    generation: a number that grows with each restore from a backup.
    claim: the assignment of a new attempt to a worker. It precedes the permit, and allows no launch.
    given up: no further attempt follows, because the run expired, was superseded or had its rerun withdrawn.
    attested: an operator has stated that the work has stopped.
"""

from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from fencepost.runner.checkpoint.records import Attempt, AttemptState, RunState
from fencepost.runner.checkpoint.states import attempt as attempt_states
from fencepost.runner.checkpoint.states import attempt_commands
from fencepost.runner.checkpoint.states.attempt import UNCERTAIN, was_launched
from fencepost.runner.checkpoint.states.attempt_commands import NO_FACTS, REFUSED
from fencepost.runner.checkpoint.states.attempt_numbers import last_attempt_number, with_attempt
from fencepost.runner.checkpoint.states.run_status import (
    UNRESOLVED,
    RunHistory,
    RunStatus,
    derive_status,
    has_attempts_left,
)

__all__ = [
    "COMMANDS",
    "MISSED_WINDOW",
    "MOVES",
    "RETRY_WITHDRAWN",
    "SUPERSEDED",
    "TERMINAL",
    "UNRESOLVED",
    "WITHDRAWN",
    "Cancel",
    "Close",
    "Command",
    "Displace",
    "Reopen",
    "Restore",
    "RunHistory",
    "RunStatus",
    "Settle",
    "Start",
    "derive_status",
    "expiry_ms",
    "has_attempts_left",
    "is_finished_or_released",
    "step",
]

MISSED_WINDOW: Final = "missed_window"
SUPERSEDED: Final = "superseded"
WITHDRAWN: Final = "withdrawn"
RETRY_WITHDRAWN: Final = "retry_withdrawn"

_PENDING = RunState.PENDING
_ACTIVE = RunState.ACTIVE
_CANCELLING = RunState.CANCELLING
_UNKNOWN = RunState.UNKNOWN
_SUCCEEDED = RunState.SUCCEEDED
_FAILED = RunState.FAILED
_CANCELLED = RunState.CANCELLED
_QUIESCED = RunState.QUIESCED
_SKIPPED = RunState.SKIPPED

TERMINAL: Final = (_SUCCEEDED, _FAILED, _CANCELLED, _QUIESCED, _SKIPPED)
# Both include earlier results, which a run returns to if its rerun never launches.
_AFTER_CANCEL: Final = (_CANCELLING, _CANCELLED, _QUIESCED, _SUCCEEDED, _FAILED)
_AFTER_GIVING_UP: Final = (_UNKNOWN, _QUIESCED, _FAILED, _SKIPPED, _SUCCEEDED, _CANCELLED)


class Start(Struct, frozen=True, gc=False):
    """The run's next attempt was claimed."""

    attempt: Attempt


class Settle(Struct, frozen=True, gc=False):
    """One of the run's attempts changed state."""

    attempt: Attempt


class Cancel(Struct, frozen=True, gc=False):
    """An operator, or the overlap policy, cancels the run."""


class Close(Struct, frozen=True, gc=False):
    """The run's start deadline has passed, or a clock rewind skips it. `step` leaves that check to the caller."""


class Displace(Struct, frozen=True, gc=False):
    """The run is given up before its next permit: a later occurrence supersedes it, or a rerun or retry is withdrawn."""

    why: str = SUPERSEDED


class Restore(Struct, frozen=True, gc=False):
    """The cluster was restored from a backup, and a new generation begins.

    Attributes:
        n: the run's next attempt number in the old generation.
        generation: the old generation.
        start_deadline_ms: a delivery is retried at least until this time.
    """

    run_id: str
    n: int
    pool: str
    digest: str
    generation: int
    start_deadline_ms: int


class Reopen(Struct, frozen=True, gc=False):
    """A rerun, redelivery, backfill or clock rewind reopens a finished run. The caller has checked any overrides.

    Attributes:
        start_deadline_ms: the new start deadline.
        skipped: a Skipped run may be reopened too. A Skipped delivery always may.
        after: the next attempt gets a higher number than this.
    """

    start_deadline_ms: int
    skipped: bool = False
    after: int = 0


Command = Start | Settle | Cancel | Close | Displace | Restore | Reopen
COMMANDS: Final[tuple[type[Command], ...]] = (Start, Settle, Cancel, Close, Displace, Restore, Reopen)

MOVES: Final = frozendict[tuple[RunState, type[Command]], tuple[RunState, ...]](
    {
        # Only a Pending run starts an attempt, so none starts while another may be running.
        (_PENDING, Start): (_ACTIVE,),
        (_PENDING, Cancel): _AFTER_CANCEL,
        (_PENDING, Close): _AFTER_GIVING_UP,
        (_PENDING, Displace): _AFTER_GIVING_UP,
        (_PENDING, Restore): (_UNKNOWN, _PENDING),  # only a delivery stays Pending
        (_PENDING, Settle): (_PENDING, _SUCCEEDED),  # a late response to a delivery
        (_ACTIVE, Settle): (_ACTIVE, _PENDING, _SUCCEEDED, _FAILED, _UNKNOWN, _QUIESCED, _CANCELLED, _SKIPPED),
        (_ACTIVE, Cancel): _AFTER_CANCEL,
        (_ACTIVE, Displace): _AFTER_GIVING_UP,  # only before the permit; the claim is fenced
        (_ACTIVE, Restore): (_UNKNOWN, _ACTIVE),  # only a delivery stays Active
        # Unknown and Cancelling work may be running, so it cannot expire, be displaced or be rerun. Only evidence
        # about its attempt finishes it.
        (_UNKNOWN, Settle): (_UNKNOWN, _ACTIVE, _PENDING, _SUCCEEDED, _FAILED, _QUIESCED, _CANCELLED, _SKIPPED),
        (_UNKNOWN, Cancel): (_CANCELLING,),
        (_UNKNOWN, Restore): (_UNKNOWN,),
        (_CANCELLING, Settle): (_CANCELLING, _SUCCEEDED, _FAILED, _QUIESCED, _CANCELLED),
        (_CANCELLING, Restore): (_CANCELLING,),
        # A finished run changes only on an explicit request.
        (_SUCCEEDED, Reopen): (_PENDING,),
        (_FAILED, Reopen): (_PENDING,),
        (_CANCELLED, Reopen): (_PENDING,),
        (_QUIESCED, Reopen): (_PENDING,),
        (_SKIPPED, Reopen): (_PENDING,),
    }
)
"""The states to which each allowed command can lead. docs/internals/state-machines.md is generated from this table."""


def step(history: RunHistory, command: Command, *, now_ms: int) -> tuple[RunHistory, RunStatus | None]:
    """Apply one command to a run, and return its new history and status. The caller stores them.

    A refused command returns the same history, and None as the status.
    """
    state = derive_status(history).state
    next_states = MOVES.get((state, type(command)))
    if next_states is None:
        return history, None
    if isinstance(command, Reopen) and not _may_reopen(history, state, command):
        return history, None
    if isinstance(command, Displace) and not _may_displace(history):
        return history, None
    after = _apply_command(history, command, state, now_ms)
    status = derive_status(after)
    # A state that the table does not list is a bug, and must not be stored.
    assert status.state in next_states, (state, type(command), status.state)
    return after, status


def expiry_ms(history: RunHistory) -> int | None:
    """Return when the run expires if it is still Pending; None if its deadline no longer applies.

    The deadline limits how late work may first start, so retries and reruns of work that has started do not expire.
    A claim is denied from this time on, even before `Close` is committed.
    """
    if history.delivers:
        return history.start_deadline_ms  # a delivery may have no retry limit, so its deadline also ends its retries
    for attempt in history.attempts:
        if not was_launched(attempt):
            continue
        # The worker rejected the target, so a retry would be the work's first start.
        was_refused = attempt.state is AttemptState.FAILED and attempt.reason == REFUSED
        if was_refused and history.expires_after_refusal:
            continue
        return None
    return history.start_deadline_ms


def is_finished_or_released(history: RunHistory, status: RunStatus) -> bool:
    """Return whether a run no longer blocks its schedule's later runs. The caller then sets its `ended_ms`.

    Retention counts from that time, so a released run can be pruned while it is Unknown. Its occurrence then counts as
    one that may have run (`occurrence.is_pruned`).
    """
    if status.state in TERMINAL:
        return True
    if status.state is _ACTIVE:
        return False  # only a shortcut: a released attempt never becomes active again
    unfinished = history.unfinished_attempts()
    if not unfinished:
        return False  # it is Pending, and keeps its turn
    # Its work may be running, so the next run would overlap it. Only a release accepts that risk.
    return all(attempt.released for attempt in unfinished)


def _may_reopen(history: RunHistory, state: RunState, reopen: Reopen) -> bool:
    """Return whether a finished run may become Pending again.

    This does not check whether the work succeeded. The sender of `Reopen` decides whether it may be repeated.
    A Quiesced attempt counts as stopped, because the failure model assumes that an attestation is true.
    """
    if any(attempt.state in UNCERTAIN for attempt in history.attempts):
        return False  # the new attempt could run at the same time as that one
    if state is _SKIPPED:
        return history.delivers or reopen.skipped
    return True


def _may_displace(history: RunHistory) -> bool:
    """Return whether a Pending or Active run can be given up.

    With a permit it may be running, and must be cancelled. `MOVES` has already refused Unknown and Cancelling runs,
    which leaves Admitted and Accepted as the only unfinished states with a permit.
    """
    if not history.attempts:
        return True
    return history.attempts[-1].state not in {AttemptState.ADMITTED, AttemptState.ACCEPTED}


def _apply_command(history: RunHistory, command: Command, previous_state: RunState, now_ms: int) -> RunHistory:  # noqa: PLR0911 - one case per command
    """Return the history after a command that `step` has allowed in `previous_state`."""
    match command:
        case Start(attempt):
            assert attempt.n > last_attempt_number(history.attempts), "attempt numbers must increase"
            return _with_attempt(history, attempt)
        case Settle(attempt):
            history = _with_attempt(history, attempt)
            history = _release_if_unknown(history)
            return _expire_if_too_late(history, previous_state, now_ms)
        case Cancel():
            # The attempts change in the same step, so that no permit can follow the cancellation.
            history = replace(history, cancelled=True)
            return _step_all_attempts(history, attempt_commands.Cancel(), now_ms)
        case Close():
            return replace(history, given_up=MISSED_WINDOW)  # the run is Pending, so it has no claim to fence
        case Displace(why):
            # Without the fence, a claimed attempt could still launch the run that was given up.
            history = replace(history, given_up=why)
            return _step_all_attempts(history, attempt_commands.Fence(why=why, worker=None), now_ms)
        case Restore():
            return _restore(history, command, now_ms)
        case Reopen():
            return _reopen(history, command)


def _release_if_unknown(history: RunHistory) -> RunHistory:
    """Release the last attempt if it is Unknown and the run's policy asks for that. The run must have an attempt."""
    if not history.releases:
        return history
    last = history.attempts[-1]
    # The policy covers only Unknown. A Cancelling attempt that still has its slots keeps them until it finishes.
    if last.state is not AttemptState.UNKNOWN:
        return history
    return _with_attempt(history, replace(last, released=True))


def _expire_if_too_late(history: RunHistory, previous_state: RunState, now_ms: int) -> RunHistory:
    """Give up a run that returns to Pending after its start deadline, because it could never be claimed."""
    if previous_state is _PENDING:
        return history  # a run that was already waiting is expired by `Close`
    deadline_ms = expiry_ms(history)
    if deadline_ms is None or now_ms < deadline_ms:
        return history
    if derive_status(history).state is not _PENDING:
        return history  # the deadline neither stops running work nor replaces a result
    return replace(history, given_up=MISSED_WINDOW)


def _reopen(history: RunHistory, command: Reopen) -> RunHistory:
    """Return the history reset for a rerun: not cancelled or given up, with a new deadline and all its retries.

    The earlier attempts stay, so that a late report on one can still withdraw the rerun (`apply.rerun.recheck`).
    """
    # New attempts are numbered above this. It never decreases, because an earlier rerun or backfill may have skipped
    # the numbers of attempts that a restore lost or retention deleted.
    reopened_after = max(last_attempt_number(history.attempts), history.reopened_after, command.after)
    return replace(
        history,
        cancelled=False,
        given_up=None,
        start_deadline_ms=command.start_deadline_ms,
        reopened_after=reopened_after,
    )


def _restore(history: RunHistory, command: Restore, now_ms: int) -> RunHistory:
    """Make a run that is unfinished in a backup Unknown, because it may have launched since.

    A cancelled run stays Cancelling, and a delivery continues. `apply.recovery.restore` does this before any voter opens the
    tables, so no claim can come first.

    A released run does not get here. It is already Unknown or Cancelling, and no report can finish an attempt of an
    earlier generation, so it is not retried either.
    """
    restore = attempt_commands.Restore(
        run_id=command.run_id, n=command.n, pool=command.pool, digest=command.digest, generation=command.generation
    )
    unfinished = history.unfinished_attempts()
    for attempt in unfinished:
        history = _with_attempt(history, _step_attempt(attempt, restore, now_ms))
    if history.delivers:
        # Its deadline may have passed during the outage, which would drop a webhook that was never sent.
        return replace(history, start_deadline_ms=max(history.start_deadline_ms, command.start_deadline_ms))
    if not unfinished:
        # The run would stay Pending and launch. An Unknown placeholder stands for the attempts that the backup lacks.
        placeholder = _step_attempt(None, restore, now_ms)
        history = _with_attempt(history, placeholder)
    return _release_if_unknown(history)


def _with_attempt(history: RunHistory, attempt: Attempt) -> RunHistory:
    """Return the history with this attempt appended, or replacing the one of the same number."""
    return replace(history, attempts=with_attempt(history.attempts, attempt))


def _step_all_attempts(
    history: RunHistory, command: attempt_commands.Cancel | attempt_commands.Fence, now_ms: int
) -> RunHistory:
    """Apply a command to each attempt. Finished attempts are unaffected, and so keep their results."""
    attempts = tuple(_step_attempt(attempt, command, now_ms) for attempt in history.attempts)
    return replace(history, attempts=attempts)


def _step_attempt(attempt: Attempt | None, command: attempt_commands.Command, now_ms: int) -> Attempt:
    """Apply a `Cancel`, `Fence` or `Restore` through the attempt's state machine. None of them depends on other rows.

    The decision can be ignored, because only a finished attempt refuses, and stays unchanged. `Cancel` and `Restore`
    have no guards. `Fence` names no worker, and `_may_displace` has ruled out an unfinished attempt with a permit.
    """
    after, _decision = attempt_states.step(attempt, command, NO_FACTS, now_ms=now_ms)
    assert after is not None
    return after
