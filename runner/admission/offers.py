"""Builds the uncommitted claims that a worker receives as offers."""

import sqlite3
from collections.abc import Collection, Sequence

from msgspec.structs import replace

from fencepost.runner.admission.listing import build_claim
from fencepost.runner.checkpoint.records import Attempt, AttemptState, Head, Run, RunState
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.runs.open_attempts import WorkerAttempts
from fencepost.runner.owner.local_times import find_offset_s
from fencepost.runner.ports import CheckpointCache
from fencepost.runner.workers.contact import Contact
from fencepost.runner.workers.registry import WorkerRegistry
from fencepost.worker.protocol import Claim, Reports
from fencepost.worker.protocol.offers import Offers


def renew_offers(
    db: sqlite3.Connection,
    memory: CheckpointCache,
    workers: WorkerRegistry,
    worker: str,
    message: Reports,
) -> Offers:
    """After a message's commit, count the slots that its offers have taken, and return the worker's next offers."""
    contact, update = workers.get(worker), message.slot_update
    # An offer reveals the ledger ID, so only the process that already knows it gets one.
    if contact is None or not update or (update.incarnation, update.ledger) != (contact.incarnation, contact.ledger):
        return Offers()
    attempts = memory.open_attempts(db).get(worker) or WorkerAttempts()
    requested = (attempts.get((each.binding.run_id, each.binding.attempt)) for each in message.permits or ())
    started = [each for each in requested if each is not None and each.token is not None]
    workers.record_started_offers(worker, message.number, started)
    reserved = message.offers.reserved if message.offers else ()
    return _read_offers(db, memory, contact, workers.offers.offered_to(worker), reserved)


def _read_offers(
    db: sqlite3.Connection,
    memory: CheckpointCache,
    contact: Contact,
    run_ids: Sequence[str],
    reserved: Collection[str],
) -> Offers:
    """Return the offers for those of the predicted runs that are Pending, with claims unless they are `reserved`."""
    head = queries.head(db)
    pending: list[str] = []
    claims: list[Claim] = []
    for run_id in run_ids:
        run = memory.run(db, run_id)
        if run is None or run.state is not RunState.PENDING:
            continue
        pending.append(run_id)
        if run_id in reserved:
            continue
        target = queries.verified_target(db, run.schedule_id, run.digest)
        claim = build_claim(db, memory, head, _first_attempt(head, run, contact), target)
        if claim is None:
            continue  # a corrupt target is reported when its run is claimed
        if (offset_s := find_offset_s(db, memory, run)) is not None:
            claim = replace(claim, utc_offset_s=offset_s)  # as the real claim will store it
        claims.append(claim)
    return Offers(pending, claims)


def _first_attempt(head: Head, run: Run, contact: Contact) -> Attempt:
    """Return the attempt that a claim would create now. If the real one differs, the offer's permit is denied."""
    assert head.owner is not None, "only an owner makes offers"
    return Attempt(
        run_id=run.run_id,
        n=1,
        state=AttemptState.CLAIMED,
        authority=run.pool,
        digest=run.digest,
        generation=head.generation,
        claimed_ms=head.now_ms,
        worker=contact.worker,
        incarnation=contact.incarnation,
        ledger=contact.ledger,
        owner=head.owner,
        epoch=head.epoch,
    )
