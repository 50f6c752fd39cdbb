"""The failure detector: which open attempts the owner fences or declares lost. Pure (docs/design/failover.md, Deadlines).

If so many workers fall silent at once that the owner is the likelier cause, leadership moves instead (`fell_together`).
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from fencepost.runner.checkpoint.ops import FenceOp, LoseOp
from fencepost.runner.checkpoint.ops.attempt_ops import LastPoll
from fencepost.runner.checkpoint.records import Attempt, AttemptState
from fencepost.runner.checkpoint.states.attempt_guards import NO_ANSWER, may_be_answered_until_ms
from fencepost.runner.settings import Timing
from fencepost.runner.workers.assignment import FRESH_POLLS
from fencepost.runner.workers.registry import Ask, AttemptKey, Contact, credential_of

ContactOf = Callable[[str], Contact | None]

HANDED_OVER_MS: Final = 600_000
"""For so long a worker that ended as planned may be away before what it left running is given up."""
AT_LEAST: Final = 2
"""Workers that fall silent together; one alone is taken for its own fault."""


@dataclass(frozen=True, slots=True)
class Watch:
    """Since when, in served time, this owner has seen an attempt in its present state; from 0 at the takeover."""

    state: AttemptState
    since_s: float


def watch(before: Mapping[AttemptKey, Watch], attempts: Sequence[Attempt], served_s: float) -> dict[AttemptKey, Watch]:
    """Return the watches of what is open now; a changed state is watched anew."""
    found: dict[AttemptKey, Watch] = {}
    for attempt in attempts:
        key = (attempt.run_id, attempt.n)
        known = before.get(key)
        found[key] = known if known and known.state is attempt.state else Watch(attempt.state, served_s)
    return found


def overdue(
    attempts: Sequence[Attempt],
    watches: Mapping[AttemptKey, Watch],
    asks: Mapping[AttemptKey, Ask],
    contact_of: ContactOf,
    *,
    epoch: int,
    served_s: float,
    now_ms: int,
    timing: Timing,
    lose_silent: bool = True,
) -> list[FenceOp | LoseOp]:
    """Return what the owner must propose about open attempts, one operation at most for each.

    Args:
        watches: as `watch` returned them for these attempts.
        asks: last permit request of each attempt, as far as this owner saw one.
        contact_of: the newest poll of a worker, if it polled in this epoch.
        epoch: the owner's epoch.
        served_s: the owner's served time, seconds since the takeover.
        now_ms: the checkpoint's now, milliseconds since the epoch, UTC.
        timing: the owner's deadlines.
        lose_silent: whether silence is held against a worker: not while words of workers wait unread, and not if
            leadership is to move instead.
    """
    found: list[FenceOp | LoseOp] = [
        _lose(attempt, NO_ANSWER, contact)
        for attempt in attempts
        if attempt.timeout_ms is not None
        and _is_over(attempt, now_ms)
        and not _may_be_at_it(attempt, contact := contact_of(attempt.worker), served_s, timing.contact_s)
    ]
    silence_s = timing.contact_s if lose_silent else float("inf")
    for attempt in attempts:
        key = (attempt.run_id, attempt.n)
        contact = contact_of(attempt.worker)
        if contact is not None and served_s - contact.served_s < silence_s and _is_at_work(attempt, contact):
            continue  # nearly all of them, and thousands perhaps
        if _is_awaited(attempt, contact, now_ms):
            continue
        waited_s = served_s - watches[key].since_s
        match attempt.state:
            case AttemptState.CLAIMED:
                why = _fence_why(
                    attempt, contact, waited_s=min(waited_s, _since_ask(asks.get(key), served_s)), of=timing
                )
                if why is not None:
                    found.append(FenceOp(attempt.run_id, attempt.n, why))
            case AttemptState.ADMITTED | AttemptState.ACCEPTED:
                why = _silence(contact, served_s, silence_s) or _disowned(attempt, contact, asks.get(key), epoch)
                if why is not None:
                    found.append(_lose(attempt, why, contact))
            case AttemptState.CANCELLING if not attempt.unresolved:
                why = _silence(contact, served_s, silence_s) or _replaced(attempt, contact)
                why = why or _stop_overdue(attempt, contact, waited_s, served_s, timing)
                if why is not None:
                    found.append(_lose(attempt, why, contact))
            case _:
                pass
    return found


def _is_at_work(attempt: Attempt, contact: Contact) -> bool:
    """Return whether an attempt is where it should be: at the process that accepted it, as that says."""
    return (
        attempt.state is AttemptState.ACCEPTED
        and attempt.incarnation == contact.incarnation
        and (attempt.run_id, attempt.n) in contact.held
    )


def _is_over(attempt: Attempt, now_ms: int) -> bool:
    """Return whether the time of a delivery's try is over, so that nothing of it is left."""
    until_ms = may_be_answered_until_ms(attempt)
    return until_ms is not None and now_ms >= until_ms


def _may_be_at_it(attempt: Attempt, contact: Contact | None, served_s: float, contact_s: float) -> bool:
    """Return whether its worker says that it still sends, or may say so soon: the clocks may have been set forward."""
    if _silence(contact, served_s, contact_s) is not None:
        return False
    row = None if contact is None else contact.held.get((attempt.run_id, attempt.n))
    return contact is None or (not contact.complete if row is None else row.phase != "ended")


def _is_awaited(attempt: Attempt, contact: Contact | None, now_ms: int) -> bool:
    """Return whether its worker ended as planned, has not come back, and may still do so in time.

    Or whether it is a delivery's try: that ends by itself, whatever its worker says or does not say.
    """
    if may_be_answered_until_ms(attempt) is not None:
        return True
    return attempt.handed_ms is not None and has_left(attempt, contact) and now_ms < attempt.handed_ms + HANDED_OVER_MS


def has_left(attempt: Attempt, contact: Contact | None) -> bool:
    """Return whether its worker ended as planned, handed it over, and has not come back."""
    return attempt.handed_by is not None and (contact is None or contact.incarnation == attempt.handed_by)


def _since_ask(ask: Ask | None, served_s: float) -> float:
    return float("inf") if ask is None else served_s - ask.served_s


def _fence_why(attempt: Attempt, contact: Contact | None, *, waited_s: float, of: Timing) -> str | None:
    """A claim may be fenced at any time: no permit exists, and then none ever will."""
    if contact is not None and contact.incarnation != attempt.incarnation:
        return "incarnation_replaced"
    return "claim_deadline" if waited_s >= of.claim_s else None


def _silence(contact: Contact | None, served_s: float, longest_s: float) -> str | None:
    heard_s = 0.0 if contact is None else contact.served_s
    return "worker_out_of_contact" if served_s - heard_s >= longest_s else None


def _replaced(attempt: Attempt, contact: Contact | None) -> str | None:
    """A newer incarnation polls and its ledger does not say that the work can still be observed."""
    if contact is None or contact.incarnation == attempt.incarnation:
        return None
    row = contact.held.get((attempt.run_id, attempt.n))
    observable = row is not None and row.observable and contact.ledger == attempt.ledger
    return None if observable or not contact.complete else "incarnation_replaced"


def _stop_overdue(
    attempt: Attempt, contact: Contact | None, waited_s: float, served_s: float, timing: Timing
) -> str | None:
    """A stop has its time from when its worker could hear of it: one that was away counts from its return."""
    if attempt.handed_ms is not None and contact is not None:
        waited_s = min(waited_s, served_s - contact.since_s)
    return "stop_deadline" if waited_s >= timing.stop_grace_s + timing.stop_deadline_s else None


def _disowned(attempt: Attempt, contact: Contact | None, ask: Ask | None, epoch: int) -> str | None:
    """Its incarnation was replaced, or polls without listing it although it must know of its permit request.

    Absence counts only in a poll that was sent after this owner's first answer, hence after every request to an
    earlier owner, and after the last request to this one.
    """
    if contact is None or contact.incarnation != attempt.incarnation:
        return _replaced(attempt, contact)
    if (attempt.run_id, attempt.n) in contact.held or not contact.complete or contact.epoch != epoch:
        return None
    asked_later = ask is not None and ask.incarnation == contact.incarnation and ask.number >= contact.number
    return None if asked_later else "not_held"


def _lose(attempt: Attempt, why: str, contact: Contact | None) -> LoseOp:
    last_poll = LastPoll(attempt.worker)
    if contact is not None:
        held = contact.held.get((attempt.run_id, attempt.n))
        last_poll = LastPoll(attempt.worker, contact.number, contact.incarnation, None if held is None else held.phase)
    return LoseOp(attempt.run_id, attempt.n, why, _evidence(attempt, contact), last_poll)


def _evidence(attempt: Attempt, contact: Contact | None) -> str:
    """Return what the owner knows of an attempt, for the person who may have to attest it."""
    if contact is None:
        return f"worker {attempt.worker} has not polled since this owner took over"
    row = contact.held.get((attempt.run_id, attempt.n))
    says = "does not list it" if row is None else f"lists it as {row.phase}"
    return f"the last poll heard, number {contact.number} of incarnation {contact.incarnation}, {says}"


def fell_together(contacts: Iterable[Contact], attempts: Sequence[Attempt], *, served_s: float, timing: Timing) -> bool:
    """Return whether leadership should move rather than that work is lost for its workers' silence.

    True once a worker is to be lost, if with it more than half of all workers have fallen silent, two at least: each
    polled this owner and has missed two polls since. The workers are those that polled lately or have work. They are of half
    the credentials at least, since one worker can invent copies of itself and let them fall silent.

    An owner that never heard them cannot find that they *fell* silent. So the next owner, whether it came by such a
    move or by any other way, loses those that do not come back to it, and leadership does not go round in circles.

    Args:
        attempts: the open ones.
        served_s: the owner's served time.
    """
    heard = {contact.worker: served_s - contact.served_s for contact in contacts}
    at_work = {attempt.worker for attempt in attempts if _can_be_lost(attempt)}
    lately = {worker for worker, silent_s in heard.items() if silent_s < 2 * timing.contact_s}
    missing_s = min(FRESH_POLLS * timing.poll_s, timing.contact_s)
    fallen = {worker for worker in at_work | lately if heard.get(worker, 0.0) >= missing_s}
    is_due = any(heard[worker] >= timing.contact_s for worker in fallen & at_work)
    holders, all_holders = (set(map(credential_of, names)) for names in (fallen, at_work | lately))
    is_most = 2 * len(fallen) > len(at_work | lately) and 2 * len(holders) >= len(all_holders)
    return is_due and len(fallen) >= AT_LEAST and is_most


def _can_be_lost(attempt: Attempt) -> bool:
    if attempt.handed_by is not None or attempt.timeout_ms is not None:
        return False  # its worker may be silent for a good reason, or nobody waits for its word
    match attempt.state:
        case AttemptState.ADMITTED | AttemptState.ACCEPTED:
            return True
        case AttemptState.CANCELLING:
            return not attempt.unresolved
        case _:
            return False
