"""The guard for each denial reason in `attempt.MOVES`."""

from collections.abc import Callable
from typing import Any, Final

from msgspec import UNSET

from fencepost.runner.checkpoint.records import Attempt, AttemptState, RunState
from fencepost.runner.checkpoint.states.attempt_commands import (
    Admit,
    Adopt,
    Attest,
    Claim,
    Command,
    Facts,
    Fence,
    Lose,
    Reason,
    Resume,
)
from fencepost.runner.checkpoint.states.evidence import ALIVE
from fencepost.runner.checkpoint.states.former_holders import former_holders
from fencepost.worker.protocol import GRANT_EXPIRY_S, Accept, ConfirmStopped, Finish, Forfeit, Quiet, Report
from fencepost.worker.protocol.kinds import TARGET_KINDS

NO_ANSWER: Final = "no_answer"
"""Reason of a delivery attempt without a complete response."""

_GRANT_EXPIRY_MS: Final = round(GRANT_EXPIRY_S * 1000)
_OBSERVATIONS: Final = (Accept, Finish, ConfirmStopped, Quiet)


def first_denial(
    guard_reasons: tuple[Reason, ...], attempt: Attempt, command: Command, facts: Facts, now_ms: int
) -> Reason | None:
    """Return the first reason whose guard denies the command, or None."""
    guards = _GUARDS.get(type(command), _REPORT_GUARDS)
    for reason in guard_reasons:
        if guards[reason](attempt, command, facts, now_ms):
            return reason
    return None


def is_from_its_ledger(attempt: Attempt, report: Report | Resume, facts: Facts) -> bool:
    """Return whether a report comes from the attempt's worker and ledger, in any incarnation.

    A worker that held the attempt before its adoption observes the same work, so its observations count too.
    Its reports that it cannot observe the work, or is shutting down, do not.
    """
    if facts.worker == attempt.worker and report.ledger == attempt.ledger:
        return True
    return isinstance(report, _OBSERVATIONS) and (facts.worker, report.ledger) in former_holders(attempt)


def resolves_unknown(proof: Quiet, facts: Facts) -> bool:
    """Return whether a proof of stop needs no attestation: the worker saw the stop, or the schedule accepts proofs."""
    return proof.interrupted is not UNSET or facts.accepts_host_proof


def permit_expiry_ms(attempt: Attempt) -> int:
    """Return when an unused launch permit expires; 0 if there is none or the worker has reported the job's status."""
    launched = attempt.execution_id is not None and attempt.kind != "pod"  # a pod is accepted while still gated
    # An adopter's report says nothing about the worker that has the permit.
    reported = launched or (attempt.reported_status is not None and attempt.adopted_from is None)
    return 0 if reported or attempt.admitted_ms is None else attempt.admitted_ms + _GRANT_EXPIRY_MS


def in_flight_until_ms(attempt: Attempt) -> int | None:
    """Return the latest time at which a delivery can be in flight; None for other work.

    A worker uses a permit within a minute or never, and enforces the request timeout itself.
    """
    if attempt.timeout_ms is None or attempt.admitted_ms is None:
        return None
    return attempt.admitted_ms + _GRANT_EXPIRY_MS + attempt.timeout_ms


def _is_disallowed(name: str, allowed: frozenset[str] | None) -> bool:
    """Return whether `name` is not allowed; None allows every name."""
    return allowed is not None and name not in allowed


def _may_be_in_flight(attempt: Attempt, _: Command, __: Facts, now_ms: int) -> bool:
    """Return whether the attempt is a webhook delivery whose request may still be in progress."""
    until_ms = in_flight_until_ms(attempt)
    return until_ms is not None and now_ms < until_ms


def _is_other_incarnation(attempt: Attempt, report: Report, facts: Facts, _: int) -> bool:
    """Return whether another incarnation claims that the permit was never consumed, which it cannot prove."""
    never_consumed = isinstance(report, Forfeit) or (isinstance(report, ConfirmStopped) and not report.consumed)
    same_incarnation = is_from_its_ledger(attempt, report, facts) and report.incarnation == attempt.incarnation
    return never_consumed and not same_incarnation


def _is_not_awaited(attempt: Attempt, report: Report, facts: Facts, _: int) -> bool:
    """Return True unless the report is a late success of an unanswered delivery that its run still awaits."""
    was_lost = attempt.is_delivery and attempt.reason == NO_ANSWER
    return not (was_lost and facts.awaited and isinstance(report, Finish) and report.succeeded)


def _is_other_pod(attempt: Attempt, adopt: Adopt, _: Facts, __: int) -> bool:
    """Return whether the adopter found a pod other than the recorded one. A remote job has several addresses."""
    return attempt.kind == "pod" and len({attempt.execution_id, adopt.execution_id} - {None}) > 1


def _is_incomplete(_: Attempt, attest: Attest, __: Facts, ___: int) -> bool:
    """Return whether the attester, statement or evidence is blank."""
    return not all(text.strip() for text in (attest.attester, attest.statement, attest.evidence))


Guard = Callable[[Attempt, Any, Facts, int], bool]
"""Returns True to deny, given the attempt, command, facts and time."""

_REPORT_GUARDS: Final[dict[Reason, Guard]] = {
    Reason.LEDGER_DIFFERS: lambda attempt, report, facts, _: not is_from_its_ledger(attempt, report, facts),
    Reason.INCARNATION_DIFFERS: _is_other_incarnation,
    Reason.GENERATION_DIFFERS: lambda attempt, _, facts, __: attempt.generation < facts.generation,
    Reason.EXECUTION_DIFFERS: lambda attempt, report, _, __: (
        isinstance(report, Accept) and attempt.execution_id not in {None, report.execution_id}
    ),
    Reason.HELD: lambda _, quiet, facts, __: not resolves_unknown(quiet, facts),
    Reason.OUT_OF_SIGHT: lambda attempt, *_: attempt.reported_status is not None,
    Reason.RELEASED: lambda attempt, *_: attempt.released,
    Reason.MAY_BE_ANSWERED: _may_be_in_flight,
    Reason.NOT_AWAITED: _is_not_awaited,
}
_GUARDS: Final[dict[type[Command], dict[Reason, Guard]]] = {
    Claim: {
        Reason.RUN_NOT_PENDING: lambda _, __, facts, ___: facts.run_state is not RunState.PENDING,
        Reason.ATTEMPT_OPEN: lambda _, __, facts, ___: facts.attempt_open,
        Reason.ATTEMPT_DIFFERS: lambda _, claim, facts, __: claim.n != facts.next_n,
        Reason.NOT_DUE: lambda _, __, facts, now_ms: now_ms < facts.due_ms,
        Reason.WINDOW_PASSED: lambda _, __, facts, now_ms: facts.expires_ms is not None and now_ms >= facts.expires_ms,
        Reason.SLOT_HELD: lambda _, __, facts, ___: not facts.slot_free_or_own,
        Reason.POOL_FULL: lambda _, __, facts, ___: not facts.capacity_free,
        Reason.ENDPOINT_OFF: lambda _, __, facts, ___: facts.endpoint is Reason.ENDPOINT_OFF,
        Reason.CIRCUIT_OPEN: lambda _, __, facts, ___: facts.endpoint is Reason.CIRCUIT_OPEN,
        Reason.ENDPOINT_FULL: lambda _, __, facts, ___: facts.endpoint is Reason.ENDPOINT_FULL,
        Reason.AUTHORITY_DIFFERS: lambda _, claim, __, ___: (
            claim.pool not in claim.authorities or _is_disallowed(claim.namespace, claim.namespaces)
        ),
        Reason.INCARNATION_RETIRED: lambda _, __, facts, ___: facts.retired,
        Reason.SCHEDULE_HELD: lambda _, __, facts, ___: facts.schedule_held,
        Reason.FROZEN: lambda _, __, facts, ___: facts.frozen,
    },
    Admit: {
        Reason.BINDING_DIFFERS: lambda _, admit, __, ___: admit.requested != admit.stored,
        Reason.AUTHORITY_DIFFERS: lambda _, admit, __, ___: (
            _is_disallowed(admit.stored.authority, admit.pools)
            or _is_disallowed(admit.stored.namespace, admit.namespaces)
        ),
        Reason.FENCED: lambda attempt, *_: attempt.fenced,
        Reason.INCARNATION_RETIRED: lambda _, __, facts, ___: facts.retired,
        Reason.SCHEDULE_HELD: lambda _, __, facts, ___: facts.schedule_held,
        Reason.FROZEN: lambda _, __, facts, ___: facts.frozen,
        Reason.NOT_DUE: lambda _, __, facts, now_ms: now_ms < facts.due_ms,
        Reason.RUN_CANCELLING: lambda _, __, facts, ___: facts.run_state is RunState.CANCELLING,
        Reason.ALREADY_PERMITTED: lambda attempt, admit, _, __: (
            admit.requested != admit.stored or admit.reservation != attempt.reservation
        ),
    },
    Attest: {
        Reason.STILL_STOPPING: lambda attempt, *_: attempt.state is AttemptState.CANCELLING and not attempt.unresolved,
        Reason.INCOMPLETE: _is_incomplete,
        Reason.ROW_CHANGED: lambda attempt, attest, _, __: attest.row_revision != attempt.revision,
        Reason.PERMIT_UNUSED: lambda attempt, _, __, now_ms: now_ms <= permit_expiry_ms(attempt),
        Reason.STILL_ALIVE: lambda attempt, attest, _, __: (
            attest.despite is None and (attempt.reported_status == ALIVE or attest.sign_of_life is not None)
        ),
    },
    Adopt: {
        Reason.BOUND_TO_HOST: lambda attempt, *_: not TARGET_KINDS[attempt.kind].runs_elsewhere,
        Reason.GENERATION_DIFFERS: _REPORT_GUARDS[Reason.GENERATION_DIFFERS],
        Reason.ROW_CHANGED: lambda attempt, adopt, _, __: adopt.row_revision != attempt.revision,
        Reason.INCARNATION_RETIRED: lambda _, __, facts, ___: facts.retired,
        Reason.EXECUTION_DIFFERS: _is_other_pod,
    },
    Fence: {Reason.WORKER_DIFFERS: lambda attempt, fence, _, __: fence.worker not in {None, attempt.worker}},
    Lose: {Reason.MAY_BE_ANSWERED: _may_be_in_flight},
}
"""Guards by command type. All reports share one table."""
