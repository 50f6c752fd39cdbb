"""Builds a poll's response from new claims and stop requests, and decides how long to hold it."""

import json
import sqlite3
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass
from operator import itemgetter
from typing import Final

from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from fencepost.runner import ids
from fencepost.runner.checkpoint.apply.recovery.freeze import current_rollback
from fencepost.runner.checkpoint.apply.runs.admission import binding_of
from fencepost.runner.checkpoint.apply.runs.write_run import effective_idempotent, history_of
from fencepost.runner.checkpoint.limits import NO_POOL_LIMIT
from fencepost.runner.checkpoint.records import Attempt, AttemptState, Head, Run
from fencepost.runner.checkpoint.states.once import received_times_ms
from fencepost.runner.checkpoint.states.postponements import excused_delay_ms
from fencepost.runner.checkpoint.states.resolution import resolution_of
from fencepost.runner.checkpoint.states.run import has_attempts_left
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.runs.open_attempts import WorkerAttempts
from fencepost.runner.owner.local_times import fixed_offset_s, shifted_offset_s
from fencepost.runner.ports import CheckpointCache
from fencepost.runner.workers.contact import AttemptKey
from fencepost.runner.workers.registry import PollItem
from fencepost.worker.protocol import MAX_ITEMS, VERSION, Claim, Held, OutputWanted, PollReply, Stop, Target, TaskTarget
from fencepost.worker.protocol.frozen_target import target_digest
from fencepost.worker.protocol.kinds import endpoint_of
from fencepost.worker.protocol.unset_fields import for_older_release

PROMPT_CLAIM_MS: Final = 250
"""A run that was claimed later after its due time has waited for a slot.

This exceeds a save of the tables or a slow turn. Those would otherwise end pacing just when the host needs it.
"""

# Most attempts that a poll lists but that are not open have just succeeded; filtering in SQL avoids decoding them.
_UNKNOWN_OR_QUIESCED: Final = (
    "run_id IN (SELECT value FROM json_each(?)) AND worker = ? AND state IN ('Unknown', 'Quiesced') ORDER BY run_id, n"
)


@dataclass(frozen=True, slots=True)
class Listing:
    """A worker's pending claims and stop requests.

    Attributes:
        resumed: attempts that the worker is monitoring, but that are recorded as lost or handed over, or resolved.
        corrupt: claims withheld because their stored target does not match its digest.
        is_halted: a rollback has halted the cluster.
        allows_pacing: as in `PollReply`.
    """

    head: Head
    claims: tuple[Claim, ...]
    stops: tuple[Stop, ...]
    retired: bool
    resumed: tuple[AttemptKey, ...] = ()
    corrupt: tuple[AttemptKey, ...] = ()
    is_halted: bool = False
    allows_pacing: bool = False

    @property
    def keys(self) -> frozenset[PollItem]:
        """The kind ("claim" or "stop"), run ID and attempt number of each listed item."""
        claimed = (("claim", claim.binding.run_id, claim.binding.attempt) for claim in self.claims)
        return frozenset((*claimed, *(("stop", stop.run_id, stop.attempt) for stop in self.stops)))

    def reply(
        self,
        owner: str,
        epoch: int,
        output_requests: Iterable[OutputWanted] = (),
        *,
        relist: bool = False,
        urls: Iterable[str] = (),
    ) -> PollReply:
        """Build the `PollReply`, including any requests for job output.

        `relist` asks the worker to list all the attempts in its ledger again.
        """
        return PollReply(
            version=VERSION,
            owner=owner,
            epoch=epoch,
            cluster_id=self.head.cluster_id,
            generation=self.head.generation,
            claims=list(self.claims),
            stops=list(self.stops),
            retired=self.retired,
            wanted=list(output_requests),
            relist=relist,
            urls=list(urls),
            reads_slot_updates=True,
            makes_offers=True,
            allows_pacing=self.allows_pacing,
        )


def poll_hold_s(listing: Listing, already_sent: Collection[PollItem], *, wait_s: float, repeat_s: float) -> float:
    """Return how long to hold a poll, given the items in the previous response (`already_sent`).

    New items are sent immediately. Items already sent are repeated after `repeat_s`, in case the response was lost.
    A retired incarnation is answered immediately; an empty listing waits the full `wait_s`.
    """
    if listing.retired or listing.keys - set(already_sent):
        return 0.0
    return min(wait_s, repeat_s) if listing.keys else wait_s


def read_listing(
    db: sqlite3.Connection,
    memory: CheckpointCache,
    worker: str,
    incarnation: str,
    ledger: str,
    held: Mapping[AttemptKey, Held],
) -> Listing:
    """Return a worker incarnation's claims and stop requests, oldest first and at most `MAX_ITEMS` of each.

    Unresolved stops come last, so that those awaiting attestation cannot crowd out new ones. The listing also names
    the handed-over or Unknown attempts that the worker monitors again, and whether the incarnation is retired.

    Args:
        incarnation: selects the claims. Stop requests are listed for all incarnations.
        ledger: must match too, because a claim reveals the ledger ID.
        held: attempts already in the worker's ledger, whose claims are omitted.
    """
    head, worker_attempts = queries.head(db), memory.open_attempts(db).get(worker) or WorkerAttempts()
    claims: list[tuple[AttemptKey, Attempt]] = []
    stopping: list[tuple[bool, AttemptKey]] = []
    resumed: list[AttemptKey] = []
    for key, attempt in worker_attempts.unsettled.items():
        is_same_process = (attempt.incarnation, attempt.ledger) == (incarnation, ledger)
        if attempt.state is AttemptState.CLAIMED and is_same_process and key not in held:
            claims.append((key, attempt))
        if attempt.state is AttemptState.CANCELLING:
            stopping.append((attempt.unresolved, key))
        if attempt.handed_over_by not in {None, incarnation} and _is_monitored_by_worker(held.get(key)):
            resumed.append(key)
    stops = [Stop(*key) for _, key in sorted(stopping)]
    for key, attempt in _held_but_not_open(db, worker, held, worker_attempts):
        if attempt.state is AttemptState.QUIESCED and attempt.cancelling_ms:
            stops.append(Stop(*key))
        if attempt.state is AttemptState.QUIESCED and held[key].unverified:
            continue  # only work that was seen running contradicts the person who saw it stop
        if _is_monitored_by_worker(held[key]) and _should_record_monitoring(db, memory, attempt, ledger):
            resumed.append(key)
    oldest = sorted(claims, key=itemgetter(0))[:MAX_ITEMS]
    targets = _targets_by_run(db, memory, (attempt for _, attempt in oldest))
    listed = {key: build_claim(db, memory, head, attempt, targets[attempt.run_id]) for key, attempt in oldest}
    return Listing(
        resumed=tuple(sorted(resumed)),
        corrupt=tuple(key for key, claim in listed.items() if claim is None),
        head=head,
        is_halted=head.frozen and current_rollback(db) is not None,
        claims=tuple(claim for claim in listed.values() if claim is not None),
        stops=tuple(stops[:MAX_ITEMS]),
        retired=queries.is_retired(db, worker, incarnation),
        allows_pacing=bool(oldest) and _allows_pacing(db, memory, [attempt for _, attempt in oldest]),
    )


def _allows_pacing(db: sqlite3.Connection, memory: CheckpointCache, claimed: Collection[Attempt]) -> bool:
    """Return whether these claims can hold their slots a little longer without keeping other runs waiting."""
    for attempt in claimed:
        run = memory.run(db, attempt.run_id)
        assert run is not None, "an attempt without its run"
        has_waited = attempt.claimed_ms - run.not_before_ms > PROMPT_CLAIM_MS
        if has_waited or attempt.is_delivery or run.group_name:  # an endpoint has a limit, and a group may have one
            return False
    limits = queries.pool_limits(db)
    return all(limits.get(attempt.authority) == NO_POOL_LIMIT for attempt in claimed)


def _targets_by_run(
    db: sqlite3.Connection, memory: CheckpointCache, attempts: Iterable[Attempt]
) -> dict[str, Target | None]:
    """Read the target of each attempt; None if no stored bytes fit its digest. Equal digests may differ in order."""
    targets = {}
    for attempt in attempts:
        run = memory.run(db, attempt.run_id)
        assert run is not None, "an attempt without its run"
        targets[run.run_id] = queries.verified_target(db, run.schedule_id, attempt.digest)
    return targets


def _should_record_monitoring(db: sqlite3.Connection, memory: CheckpointCache, attempt: Attempt, ledger: str) -> bool:
    """Return whether to record that a worker monitors an Unknown or Quiesced attempt.

    The first becomes active again. The second stays as it is, but contradicts a resolution of its run.
    """
    if attempt.state is AttemptState.UNKNOWN:
        return attempt.reported_status is None
    resolution = resolution_of(memory.run(db, attempt.run_id))
    return resolution is not None and resolution.contradiction is None and attempt.ledger == ledger


def _is_monitored_by_worker(row: Held | None) -> bool:
    """Return whether the worker lists the attempt as consumed or accepted, and can observe it."""
    return row is not None and row.observable and row.phase in {"consumed", "accepted"}


def _held_but_not_open(
    db: sqlite3.Connection, worker: str, held: Mapping[AttemptKey, Held], open_attempts: WorkerAttempts
) -> Iterator[tuple[AttemptKey, Attempt]]:
    """Yield the Unknown and Quiesced attempts that the worker reports as unfinished, in key order."""
    unfinished = {key for key in open_attempts.differences(held) if key in held and held[key].phase != "ended"}
    if not unfinished:
        return
    run_ids = json.dumps([run_id for run_id, _ in sorted(unfinished)])
    for attempt in queries.attempts_where(db, _UNKNOWN_OR_QUIESCED, (run_ids, worker)):
        if (key := (attempt.run_id, attempt.n)) in unfinished:
            yield key, attempt


def build_claim(
    db: sqlite3.Connection, memory: CheckpointCache, head: Head, attempt: Attempt, target: Target | None
) -> Claim | None:
    """Build the message that assigns an attempt to its worker, with its target; None if that is corrupt."""
    run = memory.run(db, attempt.run_id)
    assert run is not None, "an attempt without its run"
    at_ms, moved_ms = received_times_ms(run)
    if (target := target or _derived_target(db, run, attempt)) is None:
        return None
    name = endpoint_of(target)
    endpoint = None if name is None else queries.endpoint(db, run.namespace, name)
    # The worker must use the timeout that the owner waits for.
    if endpoint is not None and attempt.timeout_ms is not None:
        endpoint = replace(endpoint, spec=replace(endpoint.spec, timeout_ms=attempt.timeout_ms))
    is_last, excused_ms = _attempts_left(db, memory, run, attempt) if isinstance(target, TaskTarget) else (UNSET, None)
    offset_s, moved_offset_s = fixed_offset_s(run), shifted_offset_s(db, memory, run)
    return Claim(
        binding=binding_of(head, run, attempt),
        schedule=run.schedule,
        scheduled_for=ids.format_timestamp(at_ms),
        idempotency_key=ids.idempotency_key(run.schedule_id, run.occurrence),
        target=target,
        not_before_ms=run.not_before_ms,
        endpoint=None if endpoint is None else endpoint.spec,
        is_last_attempt=is_last,
        idempotent=_idempotent_for_claim(db, memory, run),
        utc_offset_s=UNSET if offset_s is None else offset_s,
        shifted_to=UNSET if moved_ms == at_ms else ids.format_timestamp(moved_ms),
        shifted_offset_s=UNSET if moved_offset_s is None else moved_offset_s,
        excused_delay_ms=UNSET if excused_ms is None else excused_ms,
    )


def _attempts_left(
    db: sqlite3.Connection, memory: CheckpointCache, run: Run, attempt: Attempt
) -> tuple[bool, int | None]:
    """Return the values of a task's `Claim.is_last_attempt` and `Claim.excused_delay_ms`."""
    (schedule,) = memory.schedules(db, [run.schedule_id])
    if attempt.n == 1:
        return run.attempts_allowed == 1, excused_delay_ms(schedule.spec.retry, attempt, ())
    history = history_of(run, memory.attempts(db, run.run_id))
    is_last = not has_attempts_left(history, further_failures=1)
    return is_last, excused_delay_ms(schedule.spec.retry, attempt, history.current_attempts())


def _idempotent_for_claim(db: sqlite3.Connection, memory: CheckpointCache, run: Run) -> bool | UnsetType:
    idempotent = run.idempotent
    if not run.is_job:  # a job is never edited
        (schedule,) = memory.schedules(db, (run.schedule_id,))
        idempotent = effective_idempotent(run, schedule.spec)
    return UNSET if idempotent is None else idempotent


def _derived_target(db: sqlite3.Connection, run: Run, attempt: Attempt) -> Target | None:
    """Return the unstored target of a claim with `without_unset` or a rerun's timeout; None for any other claim."""
    if (stored := queries.verified_target(db, run.schedule_id, run.digest)) is None:
        return None
    target = run.with_timeout(stored)
    candidates = (target, for_older_release(target)) if isinstance(target, TaskTarget) else (target,)
    return next((each for each in candidates if target_digest(each) == attempt.digest), None)
