"""The state machine of an attempt, which is one try at launching a run's work.

It enforces two guarantees. An attempt gets at most one *permit*, the right to launch: only a Claimed attempt gets one,
and nothing returns to Claimed. And except for a webhook, an attempt with a permit finishes only on evidence: silence
makes it Unknown.

    Claimed -> Admitted (has the permit) -> Accepted (launched) -> Succeeded or Failed

`MOVES` lists what each command does in each state, and `step` denies any other pair. The checks are in
`attempt_guards`, and the fields that a transition sets in `attempt_effects`.

Every voter applies committed commands one at a time and in the same order, so two commands never race on an attempt.
A worker learns of a permit only after its commit, so a failover cannot lose a permit that was used. That assumes that
fsync is durable on a majority of voters, and that their data is rolled back only by a restore.

Terms:
    fence: to commit that an attempt has no permit and never gets one. It is then NotLaunched.
    ledger: a worker's durable record of its attempts. An incarnation is one lifetime of the worker's process.
    attestation: an operator's statement that work has stopped. A host proof, such as a reboot, is a worker's.
    Quiesced: the work has stopped, but its result is unknown.
    unresolved: Cancelling, but the worker is lost or cannot confirm the stop.
    delivery: a webhook. It may be repeated under its idempotency key, so a lost one fails and is never Unknown.
    claim: the assignment of a new attempt to a worker, which *reserves* it in its ledger and then requests the permit.
    fencing token: a number that identifies a permit, and grows with each one.
"""

from dataclasses import dataclass
from typing import Final

from fencepost.runner.checkpoint.records import Attempt, AttemptState
from fencepost.runner.checkpoint.states.attempt_commands import (
    REPORTS,
    Admit,
    Adopt,
    Attest,
    Cancel,
    Claim,
    Command,
    ConfirmExit,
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
from fencepost.runner.checkpoint.states.attempt_effects import is_already_applied, with_effects, with_killed_leftovers
from fencepost.runner.checkpoint.states.attempt_guards import Request, first_denial, resolves_unknown
from fencepost.runner.checkpoint.states.completion import proved_not_started, with_result
from fencepost.runner.checkpoint.states.evidence import is_trusted, with_evidence
from fencepost.runner.checkpoint.states.former_holders import may_be_stopped_by_another
from fencepost.runner.checkpoint.states.new_attempt import claimed_attempt, restore_placeholder
from fencepost.worker.protocol import INTERRUPTED, Accept, CannotTell, ConfirmStopped, Finish, Forfeit, HandOver, Quiet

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

UNCERTAIN: Final = (_ADMITTED, _ACCEPTED, _CANCELLING, _UNKNOWN)
"""The work may be running."""
TERMINAL: Final = (_SUCCEEDED, _FAILED, _CANCELLED, _NOT_LAUNCHED, _QUIESCED)
"""The work has stopped, or never started."""
_WITHOUT_PERMIT: Final = (_CLAIMED, _NOT_LAUNCHED)
"""In every other state a permit exists, or one may have been lost in a restore."""


@dataclass(frozen=True, slots=True)
class Transition:
    """The command takes effect, unless a guard denies it.

    Attributes:
        to: the possible next states, among which `_next_state` chooses.
        unless: the guards, checked in order. A report that fails one is kept as evidence.
    """

    to: tuple[AttemptState, ...]
    unless: tuple[Reason, ...] = ()


@dataclass(frozen=True, slots=True)
class KeepAsEvidence:
    """The report is recorded on the attempt, whose state does not change."""


@dataclass(frozen=True, slots=True)
class FixedDecision:
    """The command changes nothing, and always gets this answer."""

    decision: Denied | PermitExists


@dataclass(frozen=True, slots=True)
class Regrant:
    """The worker gets the existing permit again, unless a guard denies it."""

    unless: tuple[Reason, ...]


Rule = Transition | KeepAsEvidence | FixedDecision | Regrant
Pair = tuple[AttemptState | None, type[Command]]
"""A state and a type of command. The state is None if the attempt does not exist yet."""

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
"""The report comes from a ledger that observed the work, and the cluster has not been restored since the claim."""
_SAME_EXECUTION = (*_SAME_LEDGER, Reason.EXECUTION_DIFFERS)
_SAME_INCARNATION = (*_SAME_LEDGER, Reason.INCARNATION_DIFFERS)
_EXIT_GUARDS = (*_SAME_LEDGER, Reason.MAY_OVERLAP)
_SAME_LEDGER_IN_ANY_GENERATION = (Reason.LEDGER_DIFFERS,)
"""For commands that only say whether the worker is following the work. These also count after a restore."""
_LOSE_GUARDS = (Reason.MAY_BE_ANSWERED,)
_CANNOT_TELL_GUARDS = _SAME_LEDGER_IN_ANY_GENERATION + _LOSE_GUARDS


def _default_rules() -> dict[Pair, Rule]:
    """Return the rules for commands that come too late to change the state. A row of `MOVES` overrides its default."""
    rules: dict[Pair, Rule] = {}
    for state in AttemptState:
        if state not in _WITHOUT_PERMIT:
            # The work may have started. A second permit could repeat it, and a fence would falsely rule it out.
            rules[state, Admit] = FixedDecision(Denied(Reason.ALREADY_PERMITTED, state))
            rules[state, Fence] = FixedDecision(PermitExists(state))
        if state is _UNKNOWN or state in TERMINAL:
            # A late report may show that the work succeeded or is still running, which must block a rerun.
            for report in REPORTS:
                rules[state, report] = KeepAsEvidence()
    return rules


MOVES: Final = frozendict[Pair, Rule](
    {
        **_default_rules(),
        (None, Claim): Transition((_CLAIMED,), _CLAIM_GUARDS),
        # A permit and a fence both require Claimed, so only the first to commit succeeds.
        (_CLAIMED, Admit): Transition((_ADMITTED,), _ADMIT_GUARDS),
        (_CLAIMED, Fence): Transition((_NOT_LAUNCHED,), (Reason.WORKER_DIFFERS,)),
        (_NOT_LAUNCHED, Admit): FixedDecision(Denied(Reason.FENCED, _NOT_LAUNCHED)),
        # The reply that carried the permit may have been lost.
        (_ADMITTED, Admit): Regrant(_REPEATED_ADMIT_GUARDS),
        # Before the permit, a cancellation is a fence. After it the work may be running, so it only requests a stop.
        (_CLAIMED, Cancel): Transition((_NOT_LAUNCHED,)),
        (_ADMITTED, Cancel): Transition((_CANCELLING,)),
        (_ACCEPTED, Cancel): Transition((_CANCELLING,)),
        (_UNKNOWN, Cancel): Transition((_CANCELLING,)),
        (_CANCELLING, ConfirmStopped): Transition((_CANCELLED,), _SAME_INCARNATION),
        # The worker confirms the launch. A late confirmation only records the execution ID: it must not undo a
        # cancellation, and does not show that lost work is still being followed.
        (_ADMITTED, Accept): Transition((_ACCEPTED,), _SAME_LEDGER),
        (_UNKNOWN, Accept): Transition((_UNKNOWN,), _SAME_EXECUTION),
        (_CANCELLING, Accept): Transition((_CANCELLING,), _SAME_EXECUTION),
        # This is a different execution or a pod's status, because repeats never reach the table.
        (_ACCEPTED, Accept): KeepAsEvidence(),
        # The work has a definite result. That also resolves Unknown, and wins over a stop request that came too late.
        # Work that is not idempotent and was cut off is Quiesced, because it may have had its effect.
        (_ADMITTED, Finish): Transition((_SUCCEEDED, _FAILED, _QUIESCED), _SAME_LEDGER),
        (_ACCEPTED, Finish): Transition((_SUCCEEDED, _FAILED, _QUIESCED), _SAME_LEDGER),
        (_UNKNOWN, Finish): Transition((_SUCCEEDED, _FAILED, _QUIESCED), _SAME_LEDGER),
        (_CANCELLING, Finish): Transition((_SUCCEEDED, _FAILED, _CANCELLED, _QUIESCED), _SAME_LEDGER),
        # The only way out of a terminal state: a late 2xx for a delivery that was presumed lost saves its retry.
        (_FAILED, Finish): Transition((_SUCCEEDED,), (Reason.NOT_AWAITED, *_SAME_LEDGER)),
        # The worker proves that it never used the permit, and never will. Accepted has no row, because it did launch.
        (_ADMITTED, Forfeit): Transition((_FAILED,), _SAME_INCARNATION),
        (_UNKNOWN, Forfeit): Transition((_FAILED,), _SAME_INCARNATION),
        (_CANCELLING, Forfeit): Transition((_CANCELLED,), _SAME_INCARNATION),
        # The worker missed a deadline (`Lose`), or cannot observe the work (`CannotTell`). The work may be running, so
        # the attempt stays unfinished. Only a delivery takes the second state, once its request must have timed out.
        (_ADMITTED, Lose): Transition((_UNKNOWN, _FAILED), _LOSE_GUARDS),
        (_ACCEPTED, Lose): Transition((_UNKNOWN, _FAILED), _LOSE_GUARDS),
        (_CANCELLING, Lose): Transition((_CANCELLING, _CANCELLED), _LOSE_GUARDS),
        (_ADMITTED, CannotTell): Transition((_UNKNOWN, _FAILED), _CANNOT_TELL_GUARDS),
        (_ACCEPTED, CannotTell): Transition((_UNKNOWN, _FAILED), _CANNOT_TELL_GUARDS),
        (_CANCELLING, CannotTell): Transition((_CANCELLING, _CANCELLED), _SAME_LEDGER + _LOSE_GUARDS),
        # The worker proves that the work has stopped, but has no result. The work may be complete, so only a delivery
        # becomes Failed, which allows a retry.
        (_ADMITTED, Quiet): Transition((_UNKNOWN, _QUIESCED, _FAILED), _SAME_LEDGER),
        (_ACCEPTED, Quiet): Transition((_UNKNOWN, _QUIESCED, _FAILED), _SAME_LEDGER),
        (_UNKNOWN, Quiet): Transition((_QUIESCED,), (*_SAME_LEDGER, Reason.HELD)),
        (_CANCELLING, Quiet): Transition((_CANCELLED,), _SAME_LEDGER),
        # Weaker evidence, for idempotent work. It never gives Cancelled, which promises that nothing runs.
        (_UNKNOWN, ConfirmExit): Transition((_QUIESCED,), _EXIT_GUARDS),
        (_CANCELLING, ConfirmExit): Transition((_QUIESCED,), _EXIT_GUARDS),
        # An attestation is neither a result nor a worker's confirmation, so it never gives Failed or Cancelled.
        (_UNKNOWN, Attest): Transition((_QUIESCED,), _ATTEST_GUARDS),
        (_CANCELLING, Attest): Transition((_QUIESCED,), _ATTEST_GUARDS),
        # The worker restarts gracefully, and leaves the work running.
        (_ADMITTED, HandOver): Transition((_ADMITTED,), _SAME_LEDGER),
        (_ACCEPTED, HandOver): Transition((_ACCEPTED,), _SAME_LEDGER),
        (_CANCELLING, HandOver): Transition((_CANCELLING,), _SAME_LEDGER),
        # A poll shows that the worker is following the work again, after a handover or a loss of contact.
        (_ADMITTED, Resume): Transition((_ADMITTED,), _SAME_LEDGER_IN_ANY_GENERATION),
        (_ACCEPTED, Resume): Transition((_ACCEPTED,), _SAME_LEDGER_IN_ANY_GENERATION),
        (_CANCELLING, Resume): Transition((_CANCELLING,), _SAME_LEDGER_IN_ANY_GENERATION),
        (_UNKNOWN, Resume): Transition((_ADMITTED, _ACCEPTED), (*_SAME_LEDGER, Reason.OUT_OF_SIGHT, Reason.RELEASED)),
        # Another worker takes over a pod or remote job. It gets no permit, so it cannot launch the work again.
        (_ADMITTED, Adopt): Transition((_ADMITTED, _ACCEPTED), _ADOPT_GUARDS),
        (_ACCEPTED, Adopt): Transition((_ACCEPTED,), _ADOPT_GUARDS),
        (_CANCELLING, Adopt): Transition((_CANCELLING,), _ADOPT_GUARDS),
        (_UNKNOWN, Adopt): Transition((_UNKNOWN,), _ADOPT_GUARDS),
        # A permit may have been granted after the backup, so even a Claimed or missing attempt may have launched.
        # A delivery becomes Admitted instead of Unknown, so that it times out and is sent again.
        (None, Restore): Transition((_UNKNOWN,)),
        (_CLAIMED, Restore): Transition((_UNKNOWN, _ADMITTED)),
        (_ADMITTED, Restore): Transition((_UNKNOWN, _ADMITTED)),
        (_ACCEPTED, Restore): Transition((_UNKNOWN, _ADMITTED)),
        (_UNKNOWN, Restore): Transition((_UNKNOWN,)),
        (_CANCELLING, Restore): Transition((_CANCELLING,)),
    }
)
"""docs/internals/state-machines.md is generated from this table."""


def step(attempt: Attempt | None, command: Command, facts: Facts, *, now_ms: int) -> tuple[Attempt | None, Decision]:
    """Apply one command to an attempt, and return the resulting attempt and the decision. The caller stores them.

    Args:
        attempt: None if it does not exist yet.
        facts: the state of related rows, and the reporting worker.
    """
    if attempt is None:
        return _create_attempt(command, facts, now_ms)
    # A sender whose reply was lost repeats its command. The state has moved on by then, so the table could deny a
    # command that did take effect.
    if is_already_applied(attempt, command, facts):
        return attempt, Moved(again=True)
    rule = MOVES.get((attempt.state, type(command)))
    if rule is None:
        return attempt, Denied(Reason.ILLEGAL_MOVE, attempt.state)
    request = Request(attempt, command, facts, now_ms)
    if isinstance(rule, Transition):
        return _apply_transition(rule, request)
    if isinstance(rule, KeepAsEvidence):
        return keep_report(attempt, command, facts, now_ms), Kept()
    decision = _regrant(rule, request) if isinstance(rule, Regrant) else rule.decision
    return attempt, decision


def _create_attempt(command: Command, facts: Facts, now_ms: int) -> tuple[Attempt | None, Decision]:
    """Apply a command to an attempt that does not exist. Only a claim or a restore creates one, without a permit.

    A restore needs no guard: its placeholder is Unknown, so it can never get a permit, and its run cannot be claimed.
    """
    if isinstance(command, Restore):
        return restore_placeholder(command, now_ms), Moved()
    if not isinstance(command, Claim):
        return None, Denied(Reason.ILLEGAL_MOVE, None)
    rule = MOVES[None, Claim]
    assert isinstance(rule, Transition)
    claimed = claimed_attempt(command, now_ms)
    denial = first_denial(rule.unless, Request(claimed, command, facts, now_ms))
    if denial is not None:
        return None, Denied(denial, None)
    return claimed, Moved()


def _apply_transition(rule: Transition, request: Request[Command]) -> tuple[Attempt, Decision]:
    """Check a transition's guards and, if all of them pass, return the attempt in its next state."""
    attempt = request.attempt
    command = request.command
    denial = first_denial(rule.unless, request)
    if denial is not None:
        if isinstance(command, REPORTS):
            # The worker stops sending a report once it is answered, and an operator may need what it says.
            return keep_report(attempt, command, request.facts, request.now_ms), Kept(denial)
        return attempt, Denied(denial, attempt.state)

    moved = with_effects(attempt, _next_state(rule, request), command, request.now_ms)
    if isinstance(command, Admit):
        return moved, Granted(command.token)
    # The attempt's fields now show what happened. Only free text and an interruption's cause need a line of evidence.
    has_message = isinstance(command, REPORTS) and bool(command.evidence)
    has_cause = moved.state is _QUIESCED and isinstance(command, Finish | Quiet) and bool(command.stop_cause)
    if has_message or has_cause or isinstance(command, Attest | ConfirmExit):
        moved = with_evidence(moved, command, request.facts, request.now_ms)
    moved = with_killed_leftovers(moved, command, request.facts.version)
    return with_result(moved, command, request.facts.version), Moved()


def _next_state(rule: Transition, request: Request[Command]) -> AttemptState:
    """Choose among the next states that a row of `MOVES` lists."""
    if len(rule.to) == 1:
        return rule.to[0]
    command = request.command
    if isinstance(command, Finish):
        return _state_after_result(request.attempt, command, request.facts)
    # Accepted means that the launch is confirmed, which takes an execution ID.
    if isinstance(command, Resume):
        return _ADMITTED if request.attempt.execution_id is None else _ACCEPTED
    if isinstance(command, Adopt):
        return _ADMITTED if command.execution_id is None else _ACCEPTED
    return _state_without_result(rule, request)


def _state_after_result(attempt: Attempt, finish: Finish, facts: Facts) -> AttemptState:
    """Return the state for a reported result. A success stands even after a cancellation, because the work is done.

    Failed allows a retry, so workers report work that was interrupted, or whose result is lost, as `Quiet` instead.
    """
    if finish.succeeded:
        return _SUCCEEDED
    # Two workers may follow adopted work. If one of them stops it for a cancellation, the other sees a failure.
    # This holds only for a Cancelling attempt, whose row lists Cancelled. Either way the work has stopped.
    if may_be_stopped_by_another(attempt, facts.version):
        return _CANCELLED
    return _QUIESCED if facts.is_interruption else _FAILED


def _state_without_result(rule: Transition, request: Request[Command]) -> AttemptState:
    """Return the state after `Lose`, `CannotTell`, `Quiet` or `Restore`, none of which has a definite result.

    Their rows list first the state that waits for evidence (Unknown or Cancelling), and last the state of a delivery,
    which is safe to send again and so need not wait.
    """
    if request.attempt.is_delivery:
        return rule.to[-1]
    if isinstance(request.command, Quiet) and resolves_unknown(request.command, request.facts):
        return _QUIESCED
    return rule.to[0]


def _regrant(rule: Regrant, request: Request[Command]) -> Granted | Denied:
    """Answer a repeated permit request with the stored fencing token.

    This is not a second permit: the guards require the same reservation in the same ledger, which consumes it once.
    Nor does it extend the permit, whose age the worker measures from its first request.
    A freeze or hold does not deny it: they stop only new permits, and this one may already have been used.
    """
    attempt = request.attempt
    denial = first_denial(rule.unless, request)
    if denial is not None:
        return Denied(denial, attempt.state)
    assert attempt.token is not None, "an attempt with a reservation has a fencing token"
    return Granted(attempt.token, again=True)


def keep_report(attempt: Attempt, report: Command, facts: Facts, now_ms: int) -> Attempt:
    """Return the attempt in the same state, with the report added to its evidence.

    A result from a worker that may have observed the work is stored too, so that a late success still blocks a rerun.
    `apply.runs.reports` also passes reports on attempts that a restore lost, with the run's last attempt from before it.
    """
    if is_trusted(attempt, report, facts):
        attempt = with_result(attempt, report, facts.version)
    return with_evidence(attempt, report, facts, now_ms)


def holds_capacity(attempt: Attempt) -> bool:
    """Return whether an attempt occupies a pool slot. The pool's count also leaves out `exempt` attempts.

    An Unknown attempt does, because its work may be running, unless it was released (`on_unknown = "release"`, or a
    one-off job that a restore found Pending). A released attempt's run is not Pending, so it is not launched again.
    """
    return attempt.state not in TERMINAL and not attempt.released


def was_launched(attempt: Attempt) -> bool:
    """Return whether the job may have started. A permit counts as a launch until the worker proves otherwise.

    Retries and backfills take False to mean that another launch repeats nothing, so doubt must give True.
    """
    return attempt.state not in _WITHOUT_PERMIT and not proved_not_started(attempt)


def is_attestable(attempt: Attempt) -> bool:
    """Return whether no worker is expected to finish the attempt, so that an operator may attest it.

    This selects the advice that operators get, and the attempts that a host's attestation may list. True does not mean
    that the work has stopped: every attestation must still pass `_ATTEST_GUARDS`.
    """
    if attempt.state is _CANCELLING:
        return attempt.unresolved
    return attempt.state is _UNKNOWN


def was_attested(attempt: Attempt) -> bool:
    """Return whether only an attestation, a host proof or its process's exit shows that the attempt has stopped.

    Work that a timeout or shutdown interrupted is Quiesced too, but its worker saw it stop. The difference matters
    because an attestation can be wrong, so `run_status` does not count it as a confirmed cancellation, and a rerun
    first checks the workers' polls for it.
    """
    return attempt.state is _QUIESCED and attempt.reason != INTERRUPTED
