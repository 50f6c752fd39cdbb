"""Decides which attempts are orphans, and which workers may adopt them (worker/engine/pods/PROTOCOL.md, Adoption). Pure."""

from fencepost.runner.checkpoint.records import Attempt
from fencepost.runner.checkpoint.states.attempt import UNCERTAIN
from fencepost.runner.checkpoint.states.former_holders import former_holders
from fencepost.runner.settings import Timing
from fencepost.runner.workers.contact import Contact
from fencepost.worker.protocol.kinds import TARGET_KINDS


def orphaned_after_s(timing: Timing) -> float:
    """Return the silence after which a worker's attempts are offered to others, early enough to avoid Unknown."""
    return timing.contact_s / 2


def is_adoptable(attempt: Attempt) -> bool:
    """Whether an attempt's work may exist, and outlasts its worker's host."""
    return TARGET_KINDS[attempt.kind].runs_elsewhere and attempt.state in UNCERTAIN


def is_orphan(attempt: Attempt, holder: Contact | None, served_s: float, timing: Timing) -> bool:
    """Whether an adoptable attempt's worker is silent, or has come back without its ledger."""
    if not is_adoptable(attempt):
        return False
    if holder is not None and holder.ledger != attempt.ledger:
        return True
    return served_s - (0.0 if holder is None else holder.served_s) >= orphaned_after_s(timing)


def may_adopt(contact: Contact, attempt: Attempt) -> bool:
    """Whether a worker could have been assigned this attempt."""
    is_in_scope = contact.serves_scope(attempt.authority, attempt.namespace)
    return is_in_scope and contact.accepts_kind(attempt.kind) and not (contact.leaves or contact.revoked)


def still_observes(contact: Contact, attempt: Attempt) -> bool:
    """Whether a former holder is back and following the work. It needs no sighting, so it may run any release."""
    row = contact.held.get((attempt.run_id, attempt.n))
    return row is not None and row.observable and (contact.worker, contact.ledger) in former_holders(attempt)


def lacks_adopted_row(contact: Contact, attempt: Attempt) -> bool:
    """Whether a worker has adopted an unfinished attempt, but does not list it."""
    is_its_own = (attempt.worker, attempt.ledger) == (contact.worker, contact.ledger)
    is_listed = (attempt.run_id, attempt.n) in contact.held
    return is_its_own and attempt.adopted_from is not None and is_adoptable(attempt) and not is_listed


def awaits_adoption(attempt: Attempt, holder: Contact | None, served_s: float, timing: Timing) -> bool:
    """Whether an attempt is not lost although its worker does not list it.

    The worker is adopting it, or has just replaced a lost ledger under the same name and is about to.
    """
    if holder is None or holder.adopting is None or not is_adoptable(attempt):
        return False
    if holder.ledger != attempt.ledger:
        return served_s - holder.since_s < orphaned_after_s(timing)
    return (attempt.run_id, attempt.n) in holder.adopting and served_s - holder.served_s < timing.contact_s
