"""The state machine of an attempt: its moves, their guards and their effects (docs/internals/state-machines.md, Attempts).

`MOVES` defines all transitions, and `step` denies any other pair. A repeated command gets its original decision.
"""

from dataclasses import dataclass
from types import MappingProxyType
from typing import Final

from msgspec import UNSET
from msgspec.structs import replace

from fencepost.runner.checkpoint.records import Attempt, AttemptState
from fencepost.runner.checkpoint.states.attempt_commands import (
    CANNOT_TELL,
    NOT_CONSUMED,
    NOT_STARTED,
    REPORTS,
    Admit,
    Adopt,
    Attest,
    Cancel,
    Claim,
    Command,
    Decision,
    Denied,
    Facts,
    Fence,
    Granted,
    Kept,
    Lose,
    Moved,
    PermitExists,
    Reason,
    Restore,
    Resume,
)
from fencepost.runner.checkpoint.states.attempt_guards import (
    NO_ANSWER,
    first_denial,
    is_from_its_ledger,
    resolves_unknown,
)
from fencepost.runner.checkpoint.states.completion import result_in, with_result
from fencepost.runner.checkpoint.states.evidence import GONE, is_trusted, with_evidence, with_reported_liveness
from fencepost.runner.checkpoint.states.former_holders import may_be_stopped_by_another, with_adopter
from fencepost.runner.checkpoint.states.new_attempt import RESTORED, claimed_attempt, restore_placeholder
from fencepost.runner.checkpoint.states.stop_result import cancelled_reason
from fencepost.worker.protocol import (
    INTERRUPTED,
    MAX_TAIL_BYTES,
    PERMANENT,
    Accept,
    CannotTell,
    ConfirmStopped,
    Finish,
    Forfeit,
    HandOver,
    Interruption,
    Quiet,
    Report,
)

CANCELLED_BEFORE_LAUNCH: Final = "cancelled"
EXIT: Final = "exit"
PROVED_STOPPED: Final = "proved_quiet"

_CLAIMED = AttemptState.CLAIMED
_ADMITTED = AttemptState.ADMITTED
_ACCEPTED = AttemptState.ACCEPTED
_CANCELLING = AttemptState.CANCELLING
_UNKNOWN = AttemptState.UNKNOWN
_SUCCEEDED = AttemptState.SUCCEEDED
_FAILED = AttemptState.FAILED
_CANCELLED = AttemptState.CANCELLED
_NOT_LAUNCHED = AttemptState.NOT_LAUNCHED
_QUIESCED = AttemptState.QUIESCED

DEFINITE: Final = (_SUCCEEDED, _FAILED, _CANCELLED, _NOT_LAUNCHED)
"""The outcome is proved."""
UNCERTAIN: Final = (_ADMITTED, _ACCEPTED, _CANCELLING, _UNKNOWN)
"""It may have been launched, and its outcome is not proved."""
TERMINAL: Final = (*DEFINITE, _QUIESCED)
_PERMITTED: Final = (*UNCERTAIN, _SUCCEEDED, _FAILED, _CANCELLED, _QUIESCED)


@dataclass(frozen=True, slots=True)
class Transition:
    """A transition.

    Attributes:
        to: the possible next states; the last one is for a delivery without a reported result.
        unless: guards, checked in order. A report that fails one is kept as evidence.
    """

    to: tuple[AttemptState, ...]
    unless: tuple[Reason, ...] = ()


@dataclass(frozen=True, slots=True)
class KeepAsEvidence:
    """A late report: unchanged, kept as evidence."""


@dataclass(frozen=True, slots=True)
class FixedDecision:
    """A fixed decision without a state change."""

    decision: Denied | PermitExists


@dataclass(frozen=True, slots=True)
class Regrant:
    """The same reservation gets its permit again."""

    unless: tuple[Reason, ...]


Rule = Transition | KeepAsEvidence | FixedDecision | Regrant
Pair = tuple[AttemptState | None, type[Command]]

_CLAIM_GUARDS = (
    Reason.RUN_NOT_PENDING,
    Reason.ATTEMPT_OPEN,
    Reason.ATTEMPT_DIFFERS,
    Reason.NOT_DUE,
    Reason.WINDOW_PASSED,
    Reason.SLOT_HELD,
    Reason.POOL_FULL,
    Reason.ENDPOINT_OFF,
    Reason.CIRCUIT_OPEN,
    Reason.ENDPOINT_FULL,
    Reason.AUTHORITY_DIFFERS,
    Reason.SCHEDULE_HELD,
    Reason.INCARNATION_RETIRED,
    Reason.FROZEN,
)
_ADMIT_GUARDS = (
    Reason.BINDING_DIFFERS,
    Reason.AUTHORITY_DIFFERS,
    Reason.FENCED,
    Reason.SCHEDULE_HELD,
    Reason.INCARNATION_RETIRED,
    Reason.FROZEN,
    Reason.NOT_DUE,
    Reason.RUN_CANCELLING,
)
_REPEATED_ADMIT_GUARDS = (Reason.ALREADY_PERMITTED, Reason.AUTHORITY_DIFFERS, Reason.INCARNATION_RETIRED)
_ATTEST_GUARDS = (
    Reason.STILL_STOPPING,
    Reason.INCOMPLETE,
    Reason.ROW_CHANGED,
    Reason.PERMIT_UNUSED,
    Reason.STILL_ALIVE,
)
_ADOPT_GUARDS = (
    Reason.BOUND_TO_HOST,
    Reason.GENERATION_DIFFERS,
    Reason.ROW_CHANGED,
    Reason.INCARNATION_RETIRED,
    Reason.EXECUTION_DIFFERS,
)
_SAME_LEDGER = (Reason.LEDGER_DIFFERS, Reason.GENERATION_DIFFERS)
_SAME_LEDGER_AND_EXECUTION = (*_SAME_LEDGER, Reason.EXECUTION_DIFFERS)
_SAME_INCARNATION = (*_SAME_LEDGER, Reason.INCARNATION_DIFFERS)
_LEDGER_MATCHES = (Reason.LEDGER_DIFFERS,)
_NOT_IN_FLIGHT = (Reason.MAY_BE_ANSWERED,)
_RESULT = (_SUCCEEDED, _FAILED)

_LATE: Final[dict[Pair, Rule]] = {
    (state, report): KeepAsEvidence() for state in (_UNKNOWN, *TERMINAL) for report in REPORTS
}
_FENCE_AFTER_PERMIT: Final[dict[Pair, Rule]] = {
    (state, Fence): FixedDecision(PermitExists(state)) for state in _PERMITTED
}
_ADMITTED_BEFORE: Final[dict[Pair, Rule]] = {
    (state, Admit): FixedDecision(Denied(Reason.ALREADY_PERMITTED, state)) for state in _PERMITTED
}
_RESTORED: Final[dict[Pair, Rule]] = {
    **{(state, Restore): Transition((_UNKNOWN,)) for state in (None, _UNKNOWN)},
    **{(state, Restore): Transition((_UNKNOWN, _ADMITTED)) for state in (_CLAIMED, _ADMITTED, _ACCEPTED)},
    (_CANCELLING, Restore): Transition((_CANCELLING,)),
}

MOVES: Final = MappingProxyType[Pair, Rule](
    {
        # Late reports are kept as evidence, unless an entry below overrides that.
        **_LATE,
        **_FENCE_AFTER_PERMIT,
        **_ADMITTED_BEFORE,
        **_RESTORED,
        (None, Claim): Transition((_CLAIMED,), _CLAIM_GUARDS),
        (_CLAIMED, Admit): Transition((_ADMITTED,), _ADMIT_GUARDS),
        (_ADMITTED, Admit): Regrant(_REPEATED_ADMIT_GUARDS),
        (_NOT_LAUNCHED, Admit): FixedDecision(Denied(Reason.FENCED, _NOT_LAUNCHED)),
        (_CLAIMED, Fence): Transition((_NOT_LAUNCHED,), (Reason.WORKER_DIFFERS,)),
        (_CLAIMED, Cancel): Transition((_NOT_LAUNCHED,)),
        (_ADMITTED, Cancel): Transition((_CANCELLING,)),
        (_ACCEPTED, Cancel): Transition((_CANCELLING,)),
        (_UNKNOWN, Cancel): Transition((_CANCELLING,)),  # unresolved at once
        (_ADMITTED, Accept): Transition((_ACCEPTED,), _SAME_LEDGER),
        (_ACCEPTED, Accept): KeepAsEvidence(),  # a different execution or a pod's status; repeats never reach the table
        (_UNKNOWN, Accept): Transition((_UNKNOWN,), _SAME_LEDGER_AND_EXECUTION),  # the execution id is kept
        (_CANCELLING, Accept): Transition((_CANCELLING,), _SAME_LEDGER_AND_EXECUTION),
        (_ADMITTED, Finish): Transition(_RESULT, _SAME_LEDGER),
        (_ACCEPTED, Finish): Transition(_RESULT, _SAME_LEDGER),
        # The work finished before the stop, unless another of its holders may have stopped it.
        (_CANCELLING, Finish): Transition((*_RESULT, _CANCELLED), _SAME_LEDGER),
        (_UNKNOWN, Finish): Transition(_RESULT, _SAME_LEDGER),
        (_ADMITTED, Forfeit): Transition((_FAILED,), _SAME_INCARNATION),
        (_UNKNOWN, Forfeit): Transition((_FAILED,), _SAME_INCARNATION),
        (_CANCELLING, Forfeit): Transition((_CANCELLED,), _SAME_INCARNATION),
        # Any incarnation can confirm a stop, but only the permit's holder that it was never consumed.
        (_CANCELLING, ConfirmStopped): Transition((_CANCELLED,), _SAME_INCARNATION),
        # A late 2xx for a delivery that was presumed lost, while no other attempt is in flight.
        (_FAILED, Finish): Transition((_SUCCEEDED,), (Reason.NOT_AWAITED, *_SAME_LEDGER)),
        **{(state, HandOver): Transition((state,), _SAME_LEDGER) for state in (_ADMITTED, _ACCEPTED, _CANCELLING)},
        # A delivery is never Unknown: after its timeout it cannot be running, so it fails.
        **{
            (state, lost): Transition((_UNKNOWN, _FAILED), (*guards, *_NOT_IN_FLIGHT))
            for state in (_ADMITTED, _ACCEPTED)
            for lost, guards in ((CannotTell, _LEDGER_MATCHES), (Lose, ()))
        },
        **{
            (state, Quiet): Transition((_UNKNOWN, _QUIESCED, _FAILED), _SAME_LEDGER) for state in (_ADMITTED, _ACCEPTED)
        },
        (_UNKNOWN, Quiet): Transition((_QUIESCED,), (*_SAME_LEDGER, Reason.HELD)),
        (_CANCELLING, Quiet): Transition((_CANCELLED,), _SAME_LEDGER),
        # A lost delivery becomes Cancelled. Other work stays Cancelling, and is marked unresolved.
        (_CANCELLING, CannotTell): Transition((_CANCELLING, _CANCELLED), (*_LEDGER_MATCHES, *_NOT_IN_FLIGHT)),
        (_CANCELLING, Lose): Transition((_CANCELLING, _CANCELLED), _NOT_IN_FLIGHT),
        (_UNKNOWN, Attest): Transition((_QUIESCED,), _ATTEST_GUARDS),
        (_CANCELLING, Attest): Transition((_QUIESCED,), _ATTEST_GUARDS),  # only once it is unresolved
        # Not after the worker reported `cannot_tell`: that is final, and the poll may be stale.
        (_UNKNOWN, Resume): Transition((_ADMITTED, _ACCEPTED), (*_SAME_LEDGER, Reason.OUT_OF_SIGHT, Reason.RELEASED)),
        **{(state, Resume): Transition((state,), _LEDGER_MATCHES) for state in (_ADMITTED, _ACCEPTED, _CANCELLING)},
        (_ADMITTED, Adopt): Transition((_ADMITTED, _ACCEPTED), _ADOPT_GUARDS),
        **{(state, Adopt): Transition((state,), _ADOPT_GUARDS) for state in (_ACCEPTED, _CANCELLING, _UNKNOWN)},
    }
)


def step(attempt: Attempt | None, command: Command, facts: Facts, *, now_ms: int) -> tuple[Attempt | None, Decision]:
    """Apply one command to an attempt, deterministically.

    Args:
        attempt: None if it does not exist yet.
        facts: the state of related rows, and the reporting worker.

    Returns:
        The updated attempt (the same object if unchanged) and the decision.
    """
    if attempt is None:
        return _step_new(command, facts, now_ms)
    if _is_repeat(attempt, command, facts):
        return attempt, Moved(again=True)
    rule = MOVES.get((attempt.state, type(command)))
    if rule is None:
        return attempt, Denied(Reason.ILLEGAL_MOVE, attempt.state)
    if isinstance(rule, Transition):
        return _apply_transition(rule, attempt, command, facts, now_ms)
    return _decide_without_transition(rule, attempt, command, facts, now_ms)


def holds_capacity(attempt: Attempt) -> bool:
    """Return whether an attempt occupies a pool slot: from its claim until it is terminal or released."""
    return attempt.state not in TERMINAL and not attempt.released


def was_launched(attempt: Attempt) -> bool:
    """Return whether the job may have started."""
    return attempt.state not in {_CLAIMED, _NOT_LAUNCHED} and not proved_not_started(attempt)


def is_attestable(attempt: Attempt) -> bool:
    """Return whether the attempt is Unknown, or Cancelling and unresolved."""
    return attempt.state is _UNKNOWN or (attempt.state is _CANCELLING and attempt.unresolved)


def was_attested(attempt: Attempt) -> bool:
    """Return whether only an attestation or a host proof shows that the attempt has stopped."""
    return attempt.state is _QUIESCED and attempt.reason != INTERRUPTED


def proved_not_started(attempt: Attempt) -> bool:
    """Return whether the worker proved that the job never started, through no fault of the job. This uses no retry."""
    return attempt.state in {_FAILED, _CANCELLED} and attempt.reason in {NOT_CONSUMED, NOT_STARTED}


def _step_new(command: Command, facts: Facts, now_ms: int) -> tuple[Attempt | None, Decision]:
    """Create an attempt for an allowed Claim or a Restore, with the decision; deny any other command."""
    if isinstance(command, Claim):
        rule, first = MOVES[None, Claim], claimed_attempt(command, now_ms)
        assert isinstance(rule, Transition)
        denial = first_denial(rule.unless, first, command, facts, now_ms)
        return (first, Moved()) if denial is None else (None, Denied(denial, None))
    if isinstance(command, Restore):
        return restore_placeholder(command, now_ms), Moved()
    return None, Denied(Reason.ILLEGAL_MOVE, None)


def _apply_transition(
    rule: Transition, attempt: Attempt, command: Command, facts: Facts, now_ms: int
) -> tuple[Attempt, Decision]:
    """Return the next attempt and decision. If a guard fails, keep a report as evidence and deny anything else.

    A permit is answered with its fencing token. An attestation, or a report's message, is added to the evidence.
    """
    denial = first_denial(rule.unless, attempt, command, facts, now_ms)
    if denial is not None and isinstance(command, REPORTS):
        return keep_report(attempt, command, facts, now_ms), Kept(denial)
    if denial is not None:
        return attempt, Denied(denial, attempt.state)
    moved = _with_effects(attempt, _next_state(rule, attempt, command, facts), command, now_ms)
    if isinstance(command, Admit):
        return moved, Granted(command.token)
    if isinstance(command, Attest) or (isinstance(command, REPORTS) and command.evidence):
        moved = with_evidence(moved, command, facts, now_ms)
    return with_result(moved, command, facts.version), Moved()


def keep_report(attempt: Attempt, report: Command, facts: Facts, now_ms: int) -> Attempt:
    """Return the attempt in the same state, with the report as evidence and, if it is trusted, its result."""
    if is_trusted(attempt, report, facts):
        attempt = with_result(attempt, report, facts.version)
    return with_evidence(attempt, report, facts, now_ms)


def _next_state(rule: Transition, attempt: Attempt, command: Command, facts: Facts) -> AttemptState:
    """Choose among a transition's states by result, execution id, target kind or `on_unknown`."""
    if len(rule.to) == 1:
        return rule.to[0]
    if isinstance(command, Finish):
        is_stop = not command.succeeded and may_be_stopped_by_another(attempt, facts.version)
        return _CANCELLED if is_stop else rule.to[not command.succeeded]
    if isinstance(command, Resume):
        return rule.to[attempt.execution_id is not None]
    if isinstance(command, Adopt):
        return rule.to[command.execution_id is not None]
    if attempt.is_delivery:
        return rule.to[-1]
    return rule.to[isinstance(command, Quiet) and resolves_unknown(command, facts)]


def _decide_without_transition(
    rule: KeepAsEvidence | FixedDecision | Regrant, attempt: Attempt, command: Command, facts: Facts, now_ms: int
) -> tuple[Attempt, Decision]:
    """Return the attempt in the same state, with evidence added, a fixed answer, or a regrant unless denied."""
    match rule:
        case KeepAsEvidence():
            return keep_report(attempt, command, facts, now_ms), Kept()
        case FixedDecision(decision):
            return attempt, decision
        case Regrant(unless):
            denial = first_denial(unless, attempt, command, facts, now_ms)
            if denial is not None:
                return attempt, Denied(denial, attempt.state)
            assert attempt.token is not None, "Admitted without a token"
            return attempt, Granted(attempt.token, again=True)


def _is_repeat(attempt: Attempt, command: Command, facts: Facts) -> bool:  # noqa: C901, PLR0912 - one line per command
    """Return whether this exact command was already applied.

    The table itself has a row for a repeated Admit; an attestation names the revision it is about, so it never repeats.
    """
    state, same = attempt.state, False
    match command:
        case Accept():
            is_status = attempt.kind == "pod" and bool(command.evidence)
            same = attempt.execution_id == command.execution_id and not is_status
        case Finish():
            result = (_SUCCEEDED if command.succeeded else _FAILED, _failure_reason(command), command.exit_code)
            same = (state, attempt.reason, attempt.exit_code) == result and attempt.ended_ms == command.ended_ms
        case Admit() | Adopt() | Attest():
            pass
        case Claim():
            same = state is _CLAIMED and _worker_identity(attempt) == (
                command.worker,
                command.incarnation,
                command.ledger,
            )
        case ConfirmStopped():
            same = (state, attempt.exit_code, attempt.ended_ms) == (_CANCELLED, command.exit_code, command.ended_ms)
        case Forfeit():
            same = proved_not_started(attempt) and attempt.incarnation == command.incarnation
        case HandOver():
            same = attempt.handed_over_by == command.by
        case Resume():
            same = state in {_ADMITTED, _ACCEPTED, _CANCELLING} and attempt.handed_over_by in {
                None,
                command.incarnation,
            }
        case CannotTell():
            # The reported liveness may have changed, for example after a worker restart.
            unchanged = with_reported_liveness(attempt, command).reported_status == attempt.reported_status
            return facts.worker == attempt.worker and _is_lost(attempt, CANNOT_TELL) and unchanged
        case Quiet(interrupted=interrupted):
            has_its_end = interrupted is not UNSET and attempt.ended_ms == interrupted.ended_ms
            same = attempt.reason == PROVED_STOPPED or has_its_end
        case Lose():
            same = _is_lost(attempt, command.why)
        case Fence():
            same = state is _NOT_LAUNCHED and command.worker in {None, attempt.worker}
        case Cancel():
            same = state is _CANCELLING
        case Restore():
            same = state is _UNKNOWN and attempt.reason == RESTORED
    return same and (not isinstance(command, Report) or is_from_its_ledger(attempt, command, facts))


def _is_lost(attempt: Attempt, why: str) -> bool:
    """Return whether the attempt is Unknown or unresolved, and its reason is `why`."""
    return (attempt.state is _UNKNOWN or attempt.unresolved) and attempt.reason == why


def _with_effects(attempt: Attempt, state: AttemptState, command: Command, now_ms: int) -> Attempt:  # noqa: C901, PLR0911, PLR0912 - one line per command
    """Return the attempt in its next state, with the fields that the command sets."""
    match command:
        case Admit(reservation=reservation, token=token):
            return replace(attempt, state=state, reservation=reservation, token=token, admitted_ms=now_ms)
        case Accept():
            return replace(attempt, state=state, execution_id=command.execution_id, started_ms=command.started_ms)
        case Finish():
            return replace(
                attempt,
                state=state,
                reason=cancelled_reason(result_in(command)) if state is _CANCELLED else _failure_reason(command),
                exit_code=command.exit_code,
                http_status=command.http_status,
                ended_ms=command.ended_ms,
                outran_cancel=attempt.state is _CANCELLING and state is not _CANCELLED,
                retry_excluded=(command.permanent is True and command.retry_excluded is True) or None,
                unresolved=False,
                tail="" if command.succeeded else command.tail.encode()[-MAX_TAIL_BYTES:].decode(errors="ignore"),
            )
        case ConfirmStopped(consumed=consumed, exit_code=exit_code, ended_ms=ended_ms):
            reason = cancelled_reason(command.result) if consumed else NOT_CONSUMED
            return replace(
                attempt, state=state, reason=reason, exit_code=exit_code, ended_ms=ended_ms, unresolved=False
            )
        case Adopt():
            return with_adopter(replace(attempt, state=state), command)
        case Forfeit():
            return replace(attempt, state=state, reason=NOT_CONSUMED, ended_ms=now_ms, unresolved=False)
        case HandOver(by=by):
            return replace(attempt, state=state, handed_over_by=by, handed_over_ms=now_ms)
        case CannotTell() | Lose() | Quiet() if attempt.is_delivery:
            return replace(attempt, state=state, reason=NO_ANSWER, ended_ms=now_ms)
        case Resume():
            reason = attempt.reason if state is _CANCELLING else None
            return replace(attempt, state=state, reason=reason, handed_over_by=None)
        case CannotTell() | Lose():
            why = command.why if isinstance(command, Lose) else CANNOT_TELL
            lost = replace(attempt, state=state, reason=why, unresolved=attempt.state is _CANCELLING)
            return with_reported_liveness(lost, command)
        case Quiet(interrupted=Interruption(result, ended_ms)):
            reason = INTERRUPTED if state is _QUIESCED else cancelled_reason(result)
            return replace(
                attempt, state=state, reason=reason, ended_ms=ended_ms, unresolved=False, reported_status=GONE
            )
        case Quiet():
            lost = replace(attempt, state=state, unresolved=False, reported_status=GONE, reason=CANNOT_TELL)
            return lost if state is _UNKNOWN else replace(lost, reason=PROVED_STOPPED, ended_ms=now_ms)
        case Fence(why=why):
            return replace(attempt, state=state, fenced=True, reason=why, ended_ms=now_ms)
        case Cancel() if attempt.state is _CLAIMED:
            return replace(attempt, state=state, fenced=True, reason=CANCELLED_BEFORE_LAUNCH, ended_ms=now_ms)
        case Cancel():
            return replace(attempt, state=state, cancelling_ms=now_ms, unresolved=attempt.state is _UNKNOWN)
        case Attest():
            return replace(attempt, state=state, unresolved=False, ended_ms=now_ms, reported_status=GONE)
        case Restore() if attempt.is_delivery:
            return replace(attempt, state=state, admitted_ms=now_ms)  # it may have been permitted after the backup
        case Restore():
            return replace(attempt, state=state, reason=RESTORED, unresolved=state is _CANCELLING)
        case Claim():
            raise AssertionError("a claim makes an attempt; it never moves one")


def _failure_reason(finish: Finish) -> str | None:
    """Return None for a success; otherwise `PERMANENT` or the reported reason, which defaults to `EXIT`."""
    if finish.succeeded:
        return None
    return PERMANENT if finish.permanent is True else finish.reason or EXIT


def _worker_identity(attempt: Attempt) -> tuple[str, str, str]:
    """Return the attempt's worker, incarnation and ledger."""
    return attempt.worker, attempt.incarnation, attempt.ledger
