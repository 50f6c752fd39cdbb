"""Decides which open attempts to fence or declare lost (runner/DESIGN.md, Workers)."""

from collections.abc import Callable, Mapping, Sequence
from typing import Final

from msgspec import Struct

from fencepost.runner.checkpoint.ops.attempt_ops import FenceOp, LastPoll, LoseOp
from fencepost.runner.checkpoint.records import Attempt, AttemptState
from fencepost.runner.checkpoint.states.attempt_guards import NO_ANSWER, in_flight_until_ms
from fencepost.runner.checkpoint.tables.runs.open_attempts import AttemptsByWorker
from fencepost.runner.settings import Timing
from fencepost.runner.workers.contact import AttemptKey, Contact
from fencepost.runner.workers.orphans import awaits_adoption
from fencepost.runner.workers.registry import PermitRequestSeen

ContactOf = Callable[[str], Contact | None]

HANDOVER_TIMEOUT_MS: Final = 600_000
"""How long a gracefully stopped worker may be down before the attempts that it left running are lost."""


class StateTimer(Struct, frozen=True, gc=False):
    """An attempt's state, and the served time at which this owner first saw it in that state and with these holders."""

    state: AttemptState
    since_s: float
    adopted_from: str | None = None


def attempts_to_check(
    by_worker: AttemptsByWorker,
    permit_requests: Mapping[AttemptKey, PermitRequestSeen],
    contact_of: ContactOf,
    *,
    served_s: float,
    timing: Timing,
) -> list[Attempt]:
    """Return the attempts that can be overdue or have a permit request on record, without visiting the others."""
    found: list[Attempt] = []
    for worker, attempts in by_worker.items():
        contact = contact_of(worker)
        if contact is None or _silence_reason(contact, served_s, timing.contact_s):
            found += attempts.values()
        else:
            keys = attempts.not_simply_running(contact.held, contact.incarnation)
            found += (attempts[key] for key in sorted(keys | (attempts.keys() & permit_requests.keys())))
    return found


def update_timers(
    before: Mapping[AttemptKey, StateTimer], attempts: Sequence[Attempt], served_s: float
) -> dict[AttemptKey, StateTimer]:
    """Return a timer for each attempt, restarting it if the state or the holder has changed.

    A webhook attempt's timer is not restarted once it has a permit, because it measures that permit's age.
    """
    timers: dict[AttemptKey, StateTimer] = {}
    for attempt in attempts:
        key = (attempt.run_id, attempt.n)
        known = before.get(key)
        if (known and attempt.is_delivery and known.state is not AttemptState.CLAIMED) or (
            known and known.state is attempt.state and known.adopted_from == attempt.adopted_from
        ):
            timers[key] = known
        else:
            timers[key] = StateTimer(attempt.state, served_s, attempt.adopted_from)
    return timers


def overdue_attempt_ops(
    attempts: Sequence[Attempt],
    timers: Mapping[AttemptKey, StateTimer],
    permit_requests: Mapping[AttemptKey, PermitRequestSeen],
    contact_of: ContactOf,
    *,
    epoch: int,
    served_s: float,
    now_ms: int,
    timing: Timing,
    lose_silent: bool = True,
) -> list[FenceOp | LoseOp]:
    """Return at most one fence or lose operation for each attempt that is overdue or abandoned by its worker.

    Args:
        timers: the result of `update_timers` for these attempts.
        permit_requests: each attempt's last permit request to this owner.
        contact_of: a worker's latest poll in this epoch.
        lose_silent: whether silence makes a worker lost. False while messages are queued.
    """
    ops: list[FenceOp | LoseOp] = [
        _lose_op(attempt, NO_ANSWER, contact_of(attempt.worker))
        for attempt in attempts
        if attempt.is_delivery and _response_deadline_passed(attempt, now_ms)
        if _is_unsendable(attempt, contact_of(attempt.worker), timers, permit_requests, epoch, served_s, timing)
    ]
    silence_s = timing.contact_s if lose_silent else float("inf")
    for attempt in attempts:
        key = (attempt.run_id, attempt.n)
        contact = contact_of(attempt.worker)
        if _is_exempt_from_loss(attempt, contact, now_ms) or awaits_adoption(attempt, contact, served_s, timing):
            continue
        waited_s = served_s - timers[key].since_s
        match attempt.state:
            case AttemptState.CLAIMED:
                reason = _fence_reason(
                    attempt,
                    contact,
                    waited_s=min(waited_s, _since_permit_request_s(permit_requests.get(key), served_s)),
                    timing=timing,
                )
                if reason is not None:
                    ops.append(FenceOp(attempt.run_id, attempt.n, reason))
            case AttemptState.ADMITTED | AttemptState.ACCEPTED:
                reason = _silence_reason(contact, served_s, silence_s) or _abandoned_reason(
                    attempt, contact, permit_requests.get(key), epoch
                )
                if reason is not None and not _awaits_successor(attempt, contact, reason, waited_s, timing):
                    ops.append(_lose_op(attempt, reason, contact))
            case AttemptState.CANCELLING if not attempt.unresolved:
                reason = _silence_reason(contact, served_s, silence_s) or _replaced_reason(attempt, contact)
                reason = reason or _stop_overdue_reason(attempt, contact, waited_s, served_s, timing)
                if reason is not None and not _awaits_successor(attempt, contact, reason, waited_s, timing):
                    ops.append(_lose_op(attempt, reason, contact))
            case _:
                pass
    return ops


def _response_deadline_passed(attempt: Attempt, now_ms: int) -> bool:
    """Whether a webhook attempt's response deadline has passed."""
    until_ms = in_flight_until_ms(attempt)
    return until_ms is not None and now_ms >= until_ms


def _may_still_send(attempt: Attempt, contact: Contact | None, served_s: float, contact_s: float) -> bool:
    """Whether a worker that has not timed out lists the webhook as unfinished, or has yet to list all its attempts.

    This keeps a clock step from expiring a request that is still in flight.
    """
    if _silence_reason(contact, served_s, contact_s) is not None:
        return False
    row = None if contact is None else contact.held.get((attempt.run_id, attempt.n))
    return contact is None or (not contact.complete if row is None else row.phase != "ended")


def _is_unsendable(
    attempt: Attempt,
    contact: Contact | None,
    timers: Mapping[AttemptKey, StateTimer],
    permit_requests: Mapping[AttemptKey, PermitRequestSeen],
    epoch: int,
    served_s: float,
    timing: Timing,
) -> bool:
    """Whether a webhook attempt's worker can no longer send it, judging by polls and monotonic time alone."""
    key = (attempt.run_id, attempt.n)
    return not _may_still_send(attempt, contact, served_s, timing.contact_s) and (
        _has_outlived_permit(attempt, served_s - timers[key].since_s)
        or _is_released_by_worker(attempt, contact, permit_requests.get(key), epoch)
    )


def _has_outlived_permit(attempt: Attempt, waited_s: float) -> bool:
    """Whether this owner has watched a webhook attempt for its permit's lifetime plus its request timeout.

    The worker measures both on its monotonic clock, so a forward step of cluster time does not shorten them.
    """
    until_ms = in_flight_until_ms(attempt)
    assert until_ms is not None
    assert attempt.admitted_ms is not None
    return waited_s * 1000 >= until_ms - attempt.admitted_ms


def _is_released_by_worker(
    attempt: Attempt, contact: Contact | None, permit_request: PermitRequestSeen | None, epoch: int
) -> bool:
    """Whether the worker's last poll shows that it has finished or abandoned a webhook attempt."""
    row = None if contact is None else contact.held.get((attempt.run_id, attempt.n))
    if row is not None:
        return row.phase == "ended"
    return _abandoned_reason(attempt, contact, permit_request, epoch) is not None


def _is_exempt_from_loss(attempt: Attempt, contact: Contact | None, now_ms: int) -> bool:
    """Whether an attempt is exempt from loss detection.

    That applies while a gracefully stopped worker may still return, and to webhook attempts, which have their own
    timeout.
    """
    if in_flight_until_ms(attempt) is not None:
        return True
    return (
        attempt.handed_over_ms is not None
        and is_handed_over(attempt, contact)
        and now_ms < attempt.handed_over_ms + HANDOVER_TIMEOUT_MS
    )


def is_handed_over(attempt: Attempt, contact: Contact | None) -> bool:
    """Whether the attempt's worker stopped gracefully, handed it over and has not restarted."""
    return attempt.handed_over_by is not None and (contact is None or contact.incarnation == attempt.handed_over_by)


def _since_permit_request_s(permit_request: PermitRequestSeen | None, served_s: float) -> float:
    """Return the owner's serving time since a permit request, or infinity if none was seen."""
    return float("inf") if permit_request is None else served_s - permit_request.served_s


def _fence_reason(attempt: Attempt, contact: Contact | None, *, waited_s: float, timing: Timing) -> str | None:
    """Return `incarnation_replaced` if the worker restarted, `claim_deadline` after `timing.claim_s`, else None.

    Fencing a claim is always safe: no permit exists, and none will.
    """
    if contact is not None and contact.incarnation != attempt.incarnation:
        return "incarnation_replaced"
    return "claim_deadline" if waited_s >= timing.claim_s else None


def _silence_reason(contact: Contact | None, served_s: float, timeout_s: float) -> str | None:
    """Return `worker_out_of_contact` after `timeout_s` of the owner's serving time without a poll, else None."""
    last_poll_s = 0.0 if contact is None else contact.served_s
    return "worker_out_of_contact" if served_s - last_poll_s >= timeout_s else None


def _replaced_reason(attempt: Attempt, contact: Contact | None) -> str | None:
    """Return a loss reason if a newer incarnation is polling and cannot observe the attempt."""
    if contact is None or contact.incarnation == attempt.incarnation:
        return None
    row = contact.held.get((attempt.run_id, attempt.n))
    observable = row is not None and row.observable and contact.ledger == attempt.ledger
    return None if observable or not contact.complete else "incarnation_replaced"


def _awaits_successor(attempt: Attempt, contact: Contact | None, reason: str, waited_s: float, timing: Timing) -> bool:
    """Whether a restarted worker is about to report on idempotent work, which may then be Quiesced at once.

    Its first poll can overtake that report. Declaring the attempt lost in between would raise the event `unknown`.
    """
    if not attempt.idempotent or reason != "incarnation_replaced" or contact is None:
        return False
    is_listed = contact.ledger == attempt.ledger and (attempt.run_id, attempt.n) in contact.held
    return is_listed and waited_s < timing.contact_s


def _stop_overdue_reason(
    attempt: Attempt, contact: Contact | None, waited_s: float, served_s: float, timing: Timing
) -> str | None:
    """Return a loss reason if a stop is unconfirmed past its deadline. After a handover, count from the restart."""
    if attempt.handed_over_ms is not None and contact is not None:
        waited_s = min(waited_s, served_s - contact.since_s)
    return "stop_deadline" if waited_s >= timing.stop_grace_s + timing.stop_deadline_s else None


def _abandoned_reason(
    attempt: Attempt, contact: Contact | None, permit_request: PermitRequestSeen | None, epoch: int
) -> str | None:
    """Return a loss reason if the attempt's incarnation was replaced or no longer lists it.

    Absence counts only in a poll sent after this owner's first response, and thus after all requests to earlier owners,
    and after the attempt's last permit request to this one.
    """
    if contact is None or contact.incarnation != attempt.incarnation:
        return _replaced_reason(attempt, contact)
    if (attempt.run_id, attempt.n) in contact.held or not contact.complete or contact.epoch != epoch:
        return None
    asked_later = (
        permit_request is not None
        and permit_request.incarnation == contact.incarnation
        and permit_request.number >= contact.number
    )
    return None if asked_later else "not_held"


def _lose_op(attempt: Attempt, reason: str, contact: Contact | None) -> LoseOp:
    """Build the op that marks the attempt lost, with the worker's last poll as evidence."""
    last_poll = LastPoll(attempt.worker)
    if contact is not None:
        held = contact.held.get((attempt.run_id, attempt.n))
        last_poll = LastPoll(attempt.worker, contact.number, contact.incarnation, None if held is None else held.phase)
    return LoseOp(attempt.run_id, attempt.n, reason, _describe_last_poll(attempt, contact), last_poll)


def _describe_last_poll(attempt: Attempt, contact: Contact | None) -> str:
    """Describe the worker's last poll, as evidence for a later attestation."""
    if contact is None:
        return f"worker {attempt.worker} has not polled since this owner took over"
    row = contact.held.get((attempt.run_id, attempt.n))
    status = "does not list it" if row is None else f"lists it as {row.phase}"
    return f"the last poll heard, number {contact.number} of incarnation {contact.incarnation}, {status}"
