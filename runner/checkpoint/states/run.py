"""The state machine of a run: its state follows from its attempts and its own decisions (docs/internals/state-machines.md, Runs).

`derive_status` derives the state. `MOVES` lists the allowed transitions, and `step` applies one, including its effect on
attempts.
"""

from types import MappingProxyType
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from fencepost.runner.checkpoint.records import Attempt, AttemptState, RunState
from fencepost.runner.checkpoint.states import attempt as attempt_states
from fencepost.runner.checkpoint.states import attempt_commands as commands
from fencepost.runner.checkpoint.states.attempt import EXIT, UNCERTAIN, proved_not_started, was_attested, was_launched
from fencepost.runner.checkpoint.states.attempt_commands import NO_FACTS
from fencepost.runner.checkpoint.states.attempt_numbers import last_attempt_number, with_attempt
from fencepost.worker.protocol import INTERRUPTED, PERMANENT, POSSIBLY_COMPLETE

MISSED_WINDOW: Final = "missed_window"
SUPERSEDED: Final = "superseded"
UNRESOLVED: Final = "unresolved"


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
# Includes earlier results, which a run returns to if its rerun never launches.
_STOPPED: Final = (_CANCELLING, _CANCELLED, _QUIESCED, _SUCCEEDED, _FAILED)
_GIVEN_UP: Final = (_UNKNOWN, _QUIESCED, _FAILED, _SKIPPED, _SUCCEEDED, _CANCELLED)


class RunHistory(Struct, frozen=True, gc=False):
    """The inputs that determine a run's state.

    Attributes:
        attempts: oldest first.
        attempts_allowed: maximum number of launches since the last reopen; None for no limit.
        delivers: it is a webhook delivery, whose deadline also applies to retries.
        releases: its schedule releases Unknown attempts.
        start_deadline_ms: the start deadline; except for deliveries, it applies only until the first launch.
        cancelled: a cancel was committed.
        given_up: why no further attempt may follow (`missed_window`, `superseded`, `withdrawn`, `overlap`), or None.
        reopened_after: the attempts up to this launch number came before the last reopen.
        retried_codes: the exit codes after which it is tried again; None for any failure.
        strict_cancel: an attestation from before a rerun also rules out Cancelled. False under cluster version 1.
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
    retried_codes: frozenset[int] | None = None
    strict_cancel: bool = True
    expires_after_refusal: bool = False


class Start(Struct, frozen=True, gc=False):
    """Its next attempt was claimed."""

    attempt: Attempt


class Settle(Struct, frozen=True, gc=False):
    """One of its attempts changed state."""

    attempt: Attempt


class Cancel(Struct, frozen=True, gc=False):
    """An operator cancels it."""


class Close(Struct, frozen=True, gc=False):
    """Its start deadline has passed."""


class Displace(Struct, frozen=True, gc=False):
    """A later occurrence supersedes it, its schedule changed before it was due, or its rerun is withdrawn."""

    why: str = SUPERSEDED


class Restore(Struct, frozen=True, gc=False):
    """The cluster was restored from a backup, and a new generation begins.

    Attributes:
        n: its next attempt number in the old generation.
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
    """An operator reruns it.

    Attributes:
        start_deadline_ms: its new start deadline.
        skipped: a Skipped command may be reopened too.
        after: its next attempt gets a higher number than this.
    """

    start_deadline_ms: int
    skipped: bool = False
    after: int = 0


Command = Start | Settle | Cancel | Close | Displace | Restore | Reopen
COMMANDS: Final[tuple[type[Command], ...]] = (Start, Settle, Cancel, Close, Displace, Restore, Reopen)


class RunStatus(Struct, frozen=True, gc=False):
    """The state of a run, and the reason for it."""

    state: RunState
    reason: str | None = None


MOVES: Final = MappingProxyType[tuple[RunState, type[Command]], tuple[RunState, ...]](
    {
        (_PENDING, Start): (_ACTIVE,),
        (_PENDING, Cancel): _STOPPED,
        (_PENDING, Close): _GIVEN_UP,
        (_PENDING, Displace): _GIVEN_UP,
        (_PENDING, Restore): (_UNKNOWN, _PENDING),
        (_PENDING, Settle): (_PENDING, _SUCCEEDED),  # a late response to a delivery
        (_ACTIVE, Settle): (_ACTIVE, _PENDING, _SUCCEEDED, _FAILED, _UNKNOWN, _QUIESCED, _CANCELLED, _SKIPPED),
        (_ACTIVE, Cancel): _STOPPED,
        (_ACTIVE, Displace): _GIVEN_UP,  # claimed before it was due: the claim is fenced
        (_ACTIVE, Restore): (_UNKNOWN, _ACTIVE),
        (_UNKNOWN, Settle): (_UNKNOWN, _ACTIVE, _PENDING, _SUCCEEDED, _FAILED, _QUIESCED, _CANCELLED, _SKIPPED),
        (_UNKNOWN, Cancel): (_CANCELLING,),
        (_UNKNOWN, Restore): (_UNKNOWN,),
        (_CANCELLING, Settle): (_CANCELLING, _SUCCEEDED, _FAILED, _QUIESCED, _CANCELLED),
        (_CANCELLING, Restore): (_CANCELLING,),
        **{(state, Reopen): (_PENDING,) for state in TERMINAL},
    }
)

_STATUS_BY_LAST_ATTEMPT: Final = {
    AttemptState.CLAIMED: RunStatus(_ACTIVE),
    AttemptState.ADMITTED: RunStatus(_ACTIVE),
    AttemptState.ACCEPTED: RunStatus(_ACTIVE),
    AttemptState.SUCCEEDED: RunStatus(_SUCCEEDED),
}
"""Run states that follow from the last attempt alone."""


def derive_status(history: RunHistory) -> RunStatus:
    """Derive a run's state from its history."""
    if history.cancelled:
        return _quiesced_if_attested(history, _status_after_cancel(history))
    if history.given_up is not None:
        return _quiesced_if_attested(history, _status_after_giving_up(history, history.given_up))
    last = history.attempts[-1] if history.attempts else None
    if last is None or last.n <= history.reopened_after:
        return RunStatus(_PENDING)
    return _status_from_last_attempt(history, last)


def step(history: RunHistory, command: Command, *, now_ms: int) -> tuple[RunHistory, RunStatus | None]:
    """Apply one command to a run, deterministically.

    Returns:
        The updated history and status; the status is None if the command is refused.
    """
    before = derive_status(history)
    targets = MOVES.get((before.state, type(command)))
    if targets is None or _is_forbidden(history, command):
        return history, None
    after = _apply_command(history, command, before.state, now_ms)
    status = derive_status(after)
    assert status.state in targets, (before.state, type(command), status.state)
    return after, status


def expiry_ms(history: RunHistory) -> int | None:
    """Return when a Pending run expires; None once it may have launched, unless it is a webhook delivery."""
    launches = [each for each in history.attempts if was_launched(each)]
    if history.expires_after_refusal:
        launches = [each for each in launches if (each.state, each.reason) != (AttemptState.FAILED, commands.REFUSED)]
    return history.start_deadline_ms if history.delivers or not launches else None


def is_finished_or_released(history: RunHistory, status: RunStatus) -> bool:
    """Return whether a run no longer blocks its schedule: it finished, or all its open attempts were released."""
    if status.state in TERMINAL or status.state is _ACTIVE:
        return status.state is not _ACTIVE
    unfinished = [attempt for attempt in history.attempts if attempt.state not in attempt_states.TERMINAL]
    return bool(unfinished) and all(attempt.released for attempt in unfinished)


def _is_forbidden(history: RunHistory, command: Command) -> bool:
    """Return whether the run's history rules out this `Reopen` or `Displace`; other commands always pass.

    An unconfirmed attempt bars `Reopen`, as does a Skipped non-webhook run unless `command.skipped` is set.
    An Admitted or Accepted last attempt bars `Displace`.
    """
    match command:
        case Start() | Settle():
            return False
        case Reopen():
            skipped = derive_status(history).state is _SKIPPED and not history.delivers and not command.skipped
            return skipped or any(attempt.state in UNCERTAIN for attempt in history.attempts)
        case Displace():
            # A run with a permit must be cancelled instead.
            return any(last.state in {AttemptState.ADMITTED, AttemptState.ACCEPTED} for last in history.attempts[-1:])
        case _:
            return False


def _status_from_last_attempt(history: RunHistory, last: Attempt) -> RunStatus:
    """Derive an uncancelled run's status from its last attempt; Pending if another attempt is allowed."""
    if (status := _STATUS_BY_LAST_ATTEMPT.get(last.state)) is not None:
        return status
    match last.state:
        case AttemptState.NOT_LAUNCHED | AttemptState.FAILED:
            if _was_delivered(history):
                return RunStatus(_SUCCEEDED)
            if not was_launched(last) or (_is_retryable(history, last) and has_attempts_left(history)):
                return RunStatus(_PENDING)
            return _unconfirmed_status_or(history, RunStatus(_FAILED, last.reason))
        case AttemptState.UNKNOWN | AttemptState.QUIESCED:  # neither is ever retried
            return _unconfirmed_status_or(history, _finished_status(last))
        case _:
            raise AssertionError("an attempt was cancelled without its run")


def _apply_command(history: RunHistory, command: Command, previous_state: RunState, now_ms: int) -> RunHistory:
    """Return the history after `command`, which must already be allowed in the run's state `previous_state`."""
    match command:
        case Start(attempt):
            assert attempt.n > last_attempt_number(history.attempts), "the numbers of attempts only grow"
            return replace(history, attempts=(*history.attempts, attempt))
        case Settle(attempt):
            return _release_or_expire(_with_attempt(history, attempt), previous_state, now_ms)
        case Cancel():
            return _step_all_attempts(replace(history, cancelled=True), commands.Cancel(), now_ms)
        case Close():
            return replace(history, given_up=MISSED_WINDOW)
        case Displace(why):
            return _step_all_attempts(replace(history, given_up=why), commands.Fence(why=why, worker=None), now_ms)
        case Restore() | Reopen():
            return _restore(history, command, now_ms) if isinstance(command, Restore) else _reopen(history, command)


def _release_or_expire(history: RunHistory, previous_state: RunState, now_ms: int) -> RunHistory:
    """Return the history with an Unknown attempt released per policy, and expired if newly Pending but too late."""
    history = _release_if_unknown(history)
    closing = expiry_ms(history)
    # A run that becomes Pending after its deadline expires immediately.
    if (
        closing is not None
        and now_ms >= closing
        and previous_state is not _PENDING
        and derive_status(history).state is _PENDING
    ):
        return replace(history, given_up=MISSED_WINDOW)
    return history


def _reopen(history: RunHistory, command: Reopen) -> RunHistory:
    """Return the history reset for a rerun: not cancelled or expired, with a new deadline and retry budget."""
    n = max(last_attempt_number(history.attempts), history.reopened_after, command.after)
    return replace(
        history, cancelled=False, given_up=None, start_deadline_ms=command.start_deadline_ms, reopened_after=n
    )


def _restore(history: RunHistory, command: Restore, now_ms: int) -> RunHistory:
    """Return a restored run's history as Unknown. A delivery, which is safe to retry, gets a later deadline instead.

    A cancellation stays in force. A run without an open attempt gets a placeholder.
    """
    restore = commands.Restore(command.run_id, command.n, command.pool, command.digest, command.generation)
    unfinished = [each for each in history.attempts if each.state not in attempt_states.TERMINAL]
    for each in unfinished:
        history = _with_attempt(history, _step_attempt(each, restore, now_ms))
    if history.delivers:
        return replace(history, start_deadline_ms=max(history.start_deadline_ms, command.start_deadline_ms))
    return _release_if_unknown(history if unfinished else _with_attempt(history, _step_attempt(None, restore, now_ms)))


def _with_attempt(history: RunHistory, attempt: Attempt) -> RunHistory:
    """Return the history with this attempt appended, or replacing the one of the same number."""
    return replace(history, attempts=with_attempt(history.attempts, attempt))


def _release_if_unknown(history: RunHistory) -> RunHistory:
    """Return the non-empty history with its last attempt released, if that is Unknown and the policy releases."""
    last = history.attempts[-1]
    releases = history.releases and last.state is AttemptState.UNKNOWN
    return _with_attempt(history, replace(last, released=True)) if releases else history


def _step_all_attempts(history: RunHistory, command: commands.Cancel | commands.Fence, now_ms: int) -> RunHistory:
    """Return the history with `command` applied to each attempt; those that deny it stay unchanged."""
    return replace(history, attempts=tuple(_step_attempt(attempt, command, now_ms) for attempt in history.attempts))


def _step_attempt(attempt: Attempt | None, command: commands.Command, now_ms: int) -> Attempt:
    """Return the attempt after the state machine has handled `command`, discarding the decision."""
    moved, _ = attempt_states.step(attempt, command, NO_FACTS, now_ms=now_ms)
    assert moved is not None
    return moved


def _status_after_cancel(history: RunHistory) -> RunStatus:
    """Derive a cancelled run's status: Cancelling until every attempt is terminal, then usually Cancelled.

    An attestation, a result that beat the cancellation or an outcome from before a reopening takes precedence.
    """
    stopping = [attempt for attempt in history.attempts if attempt.state not in attempt_states.TERMINAL]
    if stopping:
        return RunStatus(_CANCELLING, UNRESOLVED if any(attempt.unresolved for attempt in stopping) else None)
    outran_cancel = [
        attempt for attempt in history.attempts if attempt.outran_cancel and attempt.n > history.reopened_after
    ]
    if any(attempt.state is AttemptState.SUCCEEDED for attempt in outran_cancel):
        return RunStatus(_SUCCEEDED)
    if _is_attested(history):
        return RunStatus(_QUIESCED)
    if outran_cancel:
        return RunStatus(_FAILED, outran_cancel[-1].reason)
    launched = [attempt for attempt in history.attempts if attempt.n > history.reopened_after and was_launched(attempt)]
    if not launched:
        return _last_launch_status(history) or RunStatus(_CANCELLED)
    return RunStatus(_CANCELLED, POSSIBLY_COMPLETE if launched[-1].reason == POSSIBLY_COMPLETE else None)


def _quiesced_if_attested(history: RunHistory, status: RunStatus) -> RunStatus:
    """Return Quiesced for a Cancelled run with an attested attempt if `strict_cancel`: its stop is unconfirmed."""
    attested = any(map(was_attested, history.attempts))
    return RunStatus(_QUIESCED) if status.state is _CANCELLED and attested and history.strict_cancel else status


def _status_after_giving_up(history: RunHistory, why: str) -> RunStatus:
    """Return the status of an expired or superseded run: that of its last launch, or else Skipped with reason `why`."""
    return _last_launch_status(history) or RunStatus(_SKIPPED, why)


def _last_launch_status(history: RunHistory) -> RunStatus | None:
    """Return the result of the last finished launch, even before a reopen, or None."""
    ended = [each for each in history.attempts if was_launched(each) and each.state not in UNCERTAIN]
    return _finished_status(ended[-1]) if ended else None


def _finished_status(last: Attempt) -> RunStatus:
    """Return the status of a run whose result is that of this finished attempt."""
    keeps_reason = last.state is AttemptState.FAILED or last.reason in {INTERRUPTED, POSSIBLY_COMPLETE}
    return RunStatus(RunState(last.state.value), last.reason if keeps_reason else None)


def _is_attested(history: RunHistory) -> bool:
    """Return whether an attempt since the last reopen was attested."""
    return any(was_attested(each) and each.n > history.reopened_after for each in history.attempts)


def _unconfirmed_status_or(history: RunHistory, otherwise: RunStatus) -> RunStatus:
    """Return Unknown if any attempt is unconfirmed, Quiesced if one was attested since reopening, else `otherwise`."""
    uncertain = [attempt for attempt in history.attempts if attempt.state in UNCERTAIN]
    if uncertain:
        return RunStatus(_UNKNOWN, uncertain[-1].reason)
    if _is_attested(history):
        return RunStatus(_QUIESCED)
    return otherwise


def _is_retryable(history: RunHistory, failed: Attempt) -> bool:
    """Return whether the retry policy covers this failure. With `on_exit_codes`, timeouts and refusals never match."""
    if failed.reason == PERMANENT:
        return False
    return history.retried_codes is None or (failed.reason == EXIT and failed.exit_code in history.retried_codes)


def _was_delivered(history: RunHistory) -> bool:
    """Return whether a delivery attempt since the last reopen succeeded, possibly through a late response."""
    return history.delivers and any(
        each.state is AttemptState.SUCCEEDED and each.n > history.reopened_after for each in history.attempts
    )


def has_attempts_left(history: RunHistory, *, further_failures: int = 0) -> bool:
    """Return whether failures since the last rerun are below the limit, not counting attempts that never started."""
    if history.attempts_allowed is None:
        return True
    failures = sum(
        attempt.state is AttemptState.FAILED and not proved_not_started(attempt)
        for attempt in history.attempts
        if attempt.n > history.reopened_after
    )
    return failures + further_failures < history.attempts_allowed
