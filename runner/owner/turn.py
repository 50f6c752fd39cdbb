"""One turn of the owner: what it reads of the checkpoint, and what it proposes.

Callers' operations come first, then the owner's own: deadlines, the calendar, claims, and what is to be forgotten.
`plan_turn` decides, without looking at anything but its arguments.
"""

import sqlite3
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import chain, islice
from typing import Final

from msgspec import structs

from fencepost.runner.checkpoint.ops import (
    Apply,
    AttestIncarnationOp,
    AttestOp,
    CloseOp,
    Delete,
    EndPause,
    ForgetOperations,
    Materialise,
    Op,
    Overdue,
    Rerun,
    SetEnabled,
    SetFrozen,
)
from fencepost.runner.checkpoint.records import Attempt, AttemptState, Head, Pool, Schedule
from fencepost.runner.checkpoint.tables import coverage, queries
from fencepost.runner.checkpoint.tables.claimable import Claimable, Walk, claimable
from fencepost.runner.checkpoint.tables.deliverable import Place, deliverable
from fencepost.runner.checkpoint.tables.notifications import Draft, drafts
from fencepost.runner.checkpoint.tables.open_attempts import ByWorker
from fencepost.runner.checkpoint.tables.planned import Planned, planned_work
from fencepost.runner.owner.notification_claims import with_notifications
from fencepost.runner.owner.op_queue import WORKERS_WORDS, QueuedOp
from fencepost.runner.owner.owned_epoch import OwnedEpoch
from fencepost.runner.owner.proposer import Slot
from fencepost.runner.owner.quarantine import claim_of, plan_of, prune_of, subject_of
from fencepost.runner.owner.retention import ScanResult, look
from fencepost.runner.owner.troubles import Trouble, troubles
from fencepost.runner.planning import due_schedules
from fencepost.runner.planning.due_schedules import MAX_WALKED, NextFireTime, bars, due, walked
from fencepost.runner.ports import Memory
from fencepost.runner.settings import Timing
from fencepost.runner.workers.assignment import FRESH_POLLS, Match, Room, match, newborn, rooms
from fencepost.runner.workers.failure_detector import fell_together, has_left, overdue, watch
from fencepost.runner.workers.registry import Contact
from fencepost.runner.workers.sharing import tenants
from fencepost.runner.workers.target_support import TargetSupport
from fencepost.runner.workers.wanted import wanted_deliveries, wanted_runs
from fencepost.worker.places import Kind

MAX_DRAINED: Final = 1_000
MAX_OWN: Final = 500  # kept free of callers' operations, so that a flood of them never stops the calendar
MAX_CATCH_UP: Final = 1_000
FORGET_EVERY_S: Final = 3_600.0
FORGET_LIMIT: Final = 10_000


MAX_CLOSING: Final = 200
WORD_S: Final = 0.1
"""Until a new owner looks again whether a worker has told of a run."""


@dataclass(frozen=True, slots=True)
class Wants:
    """What a turn reads.

    Attributes:
        edited: namespace and name of the schedules that waiting operations edit.
        enabled: whether the ids of all enabled schedules are read.
        schedules: ids of the schedules that are read whole.
        roomy: the newest polls of the workers that may have room; nothing claimable is read unless one has.
        served_s: the owner's served time.
        poll_s: how often workers poll.
        walks: where the looks at what is claimable go on.
        sent_after: likewise for deliveries.
        looks: whether it is time to look for what is wrong with the cluster itself.
        retention_after: after which schedule to look for what may be forgotten; None for no look.
        ended_ms: what ended later is not forgotten yet.
        stated: runs of which waiting operations state that something is quiet.
    """

    now_ms: int
    edited: frozenset[tuple[str, str]]
    enabled: bool
    schedules: tuple[str, ...]
    roomy: tuple[Contact, ...]
    served_s: float
    poll_s: float
    walks: Mapping[Kind, Walk]
    sent_after: Place | None = None
    looks: bool = False
    retention_after: str | None = None
    ended_ms: int = 0
    stated: frozenset[str] = frozenset()


@dataclass(frozen=True, slots=True)
class ClusterView:
    """What a turn has read to see what is wrong with the cluster itself.

    Attributes:
        waiting: pools in which a run waits.
        drained: workers that are given no more work, and since when.
        on_record: the troubles that were told.
    """

    waiting: frozenset[str]
    drained: dict[str, int]
    on_record: frozenset[Trouble]


@dataclass(frozen=True, slots=True)
class View:
    """What a turn has read, all of one revision; empty where it asked for nothing."""

    head: Head
    edited: dict[tuple[str, str], Schedule]
    stated: dict[str, list[Attempt]]
    enabled: tuple[str, ...]
    schedules: tuple[Schedule, ...]
    attempts: tuple[Attempt, ...]
    claimable: tuple[Claimable, ...]
    planned: tuple[Planned, ...]
    walks: Mapping[Kind, Walk]
    sent_after: Place | None
    pools: dict[str, Pool]
    room: tuple[Room, ...]
    closing: tuple[str, ...]
    overdue: tuple[str, ...]
    trouble: ClusterView | None
    expired: ScanResult | None
    resuming: tuple[str, ...] = ()
    drafts: Mapping[str, Draft] = field(default_factory=dict)


def read(db: sqlite3.Connection, wants: Wants, memory: Memory) -> View:
    """Read what a turn asks for, all at one revision."""
    head = queries.head(db)
    by_worker = memory.open_attempts(db)
    room = _room(db, wants, by_worker)
    pools = {pool.name: pool for pool in queries.pools(db)} if room else {}
    support = TargetSupport(db, [each.contact for each in room])
    found: list[Claimable] = []
    walks: dict[Kind, Walk] = {}
    for kind, runs in wanted_runs(room, pools).items():
        ready, walks[kind] = claimable(
            db,
            runs.served,
            wants.now_ms,
            wants.walks.get(kind, Walk()),
            runs.room,
            does=runs.does,
            is_taken=support.is_taken,
            only_notices=head.frozen,
        )
        found += ready
    sends = wanted_deliveries(room, pools)
    deliveries, sent_after = deliverable(
        db,
        sends.served,
        wants.now_ms,
        wants.sent_after,
        sends.by_pool,
        is_taken=support.is_taken,
        only_notices=head.frozen,
    )
    named = {name: queries.schedule_named(db, *name) for name in sorted(wants.edited)}
    return View(
        head=head,
        edited={name: row for name, row in named.items() if row is not None},
        stated={run_id: queries.attempts(db, run_id) for run_id in sorted(wants.stated)},
        enabled=tuple(queries.enabled_ids(db)) if wants.enabled else (),
        schedules=_schedules(db, wants.schedules, memory),
        attempts=tuple(chain.from_iterable(of_worker.values() for of_worker in by_worker.values())),
        claimable=tuple(map(support.with_extensions, (*found, *deliveries))),
        planned=planned_work(db) if room else (),
        walks=walks,
        sent_after=sent_after,
        pools=pools,
        room=room,
        closing=tuple(queries.closing(db, wants.now_ms, MAX_CLOSING)),
        overdue=tuple(queries.overdue(db, wants.now_ms, MAX_CLOSING)),
        trouble=(
            ClusterView(queries.waiting_pools(db), queries.drained(db), queries.troubles(db)) if wants.looks else None
        ),
        resuming=tuple(coverage.expired_pauses(db, wants.now_ms, MAX_CLOSING)),
        drafts=drafts(db, [each.run_id for each in (*found, *deliveries)]),
        expired=_expired(db, wants),
    )


def _room(db: sqlite3.Connection, wants: Wants, attempts: ByWorker) -> tuple[Room, ...]:
    lives = {(contact.worker, contact.incarnation) for contact in wants.roomy}
    barred = {life for life in lives if queries.takes_no_more(db, *life)}
    return tuple(rooms(wants.roomy, attempts, barred, served_s=wants.served_s, poll_s=wants.poll_s))


def _expired(db: sqlite3.Connection, wants: Wants) -> ScanResult | None:
    after = wants.retention_after
    return None if after is None else look(db, after, wants.ended_ms, wants.now_ms)


def _schedules(db: sqlite3.Connection, schedule_ids: tuple[str, ...], memory: Memory) -> tuple[Schedule, ...]:
    rows = (memory.schedule(db, schedule_id) for schedule_id in schedule_ids)
    return tuple(row for row in rows if row is not None)


def wants_of(owned: OwnedEpoch, entries: Sequence[QueuedOp], now_ms: int, timing: Timing) -> Wants:
    """Return what a turn reads: the schedules that are edited or due, and what has to be looked at."""
    served_s = owned.served.served_s
    asked = [entry.op for entry in entries if type(entry.op) not in WORKERS_WORDS]
    return Wants(
        now_ms=now_ms,
        edited=frozenset().union(*map(edited_by, asked)),
        stated=frozenset().union(*map(_stated_by, asked)),
        enabled=not owned.fire_times.listed,
        schedules=owned.fire_times.wanted(now_ms, lambda one: owned.quarantine.holds(plan_of(one), served_s)),
        roomy=tuple(one for one in owned.workers if one.slots > 0),
        served_s=served_s,
        poll_s=timing.poll_s,
        walks=owned.walks,
        sent_after=owned.sent_after,
        looks=served_s >= owned.troubles.look_at_s,
        retention_after=owned.retention_after,
        ended_ms=now_ms - round(timing.linger_s * 1000),
    )


def take_in(owned: OwnedEpoch, view: View, timing: Timing, *, watching: bool) -> list[tuple[str, str]]:
    """Bring what the owner keeps in memory up to a view; returns the schedules that cannot be planned, and why."""
    if owned.served.served_s < FRESH_POLLS * timing.poll_s:
        _wait_for_word(owned, view)
    if watching:
        owned.watches = watch(owned.watches, view.attempts, owned.served.served_s)
        owned.workers.forget_asks(owned.watches)
        owned.workers.forget_gone({attempt.worker for attempt in view.attempts}, owned.served.served_s)
    owned.walks, owned.sent_after = view.walks, view.sent_after
    if view.expired is not None:
        owned.retention.take(view.expired, owned.served.served_s)
    if owned.winding_down:
        owned.waited_for = sum(
            not (attempt.unresolved and attempt.state is AttemptState.CANCELLING)
            and not has_left(attempt, owned.workers.get(attempt.worker))
            for attempt in view.attempts
        )
    if not owned.fire_times.listed:
        owned.fire_times.line_up(view.enabled)
    # What an edit waits for comes first, but never takes the whole turn.
    return [*owned.fire_times.take(view.edited.values()), *owned.fire_times.take(view.schedules)]


def _wait_for_word(owned: OwnedEpoch, view: View) -> None:
    """Set aside what is due of schedules whose open run may have ended while nobody owned: its worker has still to say.

    Else that run would be in the way of the instant, though it ended before.
    """
    for attempt in view.attempts:  # one that is lost meanwhile leaves them, and may still be told of
        (owned.untold.add if owned.workers.has_still_to_tell(attempt) else owned.untold.discard)(attempt.run_id)
    for row in view.schedules:
        if row.slot_run_id in owned.untold:
            owned.quarantine.put(plan_of(row.schedule_id), owned.served.served_s, WORD_S)


@dataclass(slots=True)
class TurnBatch:
    """What one turn proposes, in order; an operation of a caller comes with its place in the queue.

    Attributes:
        moves: leadership is to move to another voter.
        fire_times: by schedule, what it comes to next once its plan is committed.
        claimed: the namespace of each claim, in order: it had its turn.
        put_back: edits that wait for a later turn: more of the past has to be recorded first, or the next fire time of the
            schedule is not known yet.
        walked: instants that were walked over to put the past on record.
        switched: a freeze begins or ends in this command: what is due before a later edit is planned after it.
    """

    slots: list[Slot] = field(default_factory=list)
    put_back: list[QueuedOp] = field(default_factory=list)
    walked: int = 0
    switched: bool = False
    moves: bool = False
    fire_times: dict[str, NextFireTime] = field(default_factory=dict)
    claimed: list[str] = field(default_factory=list)

    def claims(self, matches: Iterable[Match]) -> Iterator[Op]:
        """Yield claims, noting whose turn each was."""
        for each in matches:
            self.claimed.append(each.namespace)
            yield each.op


@dataclass(frozen=True, slots=True)
class TurnContext:
    """What a turn knows beside its view and the owner's memory.

    Attributes:
        now_ms: the command's now; the calendar is read at the same instant.
        stepped: the clocks are not believed: nothing is materialised or closed because of them. An edit still puts on
            record what is due before it, since it moves the watermark to the same `now_ms`.
        drained: the queue is empty after this turn, so a silent worker has sent nothing.
        could_move: another voter could own.
        watching: deadlines of open attempts are looked at.
        has_room: the voters' disks have room for new work; without it nothing is planned or claimed.
        away: voters that this one has no link to.
    """

    now_ms: int
    stepped: bool
    drained: bool
    could_move: bool
    watching: bool = True
    has_room: bool = True
    away: tuple[str, ...] = ()


def edited_by(op: Op) -> frozenset[tuple[str, str]]:
    """Return namespace and name of the schedules whose watermark or planning this operation may move or end."""
    match op:
        case Apply(schedules=specs):
            return frozenset((spec.namespace, spec.name) for spec in specs)
        case SetEnabled(namespace=namespace, name=name) | Delete(namespace=namespace, name=name):
            return frozenset({(namespace, name)})
        case _:
            return frozenset()


def _stated_by(op: Op) -> Iterable[str]:
    """Return the runs of which this operation states that something is quiet."""
    match op:
        case AttestOp(run_id=run_id) | Rerun(run_id=run_id):
            return (run_id,)
        case AttestIncarnationOp(attempts=rows):
            return (row.run_id for row in rows)
        case _:
            return ()


def plan_turn(
    entries: Sequence[QueuedOp], view: View, owned: OwnedEpoch, now: TurnContext, timing: Timing
) -> TurnBatch:
    """Decide what this turn proposes; pure.

    Args:
        entries: what was taken from the queue, in order.
        view: the checkpoint at the epoch's revision.
        owned: the owner's memory, brought up to this view by `take_in`.
        now: the circumstances of the turn.
        timing: the owner's deadlines.
    """
    found = TurnBatch()
    caught: set[str] = set()
    for entry in entries:
        if type(entry.op) in WORKERS_WORDS:
            found.slots.append(Slot(entry.op, entry))
        elif (found.put_back or found.switched) and edited_by(entry.op):
            found.put_back.append(entry)  # edits keep their order, and stay on their side of a freeze
        elif _catch_up(found, entry, view, owned, caught, now.now_ms):
            edited = (view.edited.get(name) for name in edited_by(entry.op))
            needs = caught.intersection(row.schedule_id for row in edited if row is not None)
            found.slots.append(Slot(_with_last_word(entry.op, view, owned, timing), entry, frozenset(needs)))
            found.switched = found.switched or isinstance(entry.op, SetFrozen)
        else:
            found.put_back.append(entry)
    found.moves = (
        now.watching
        and now.could_move
        and fell_together(owned.workers, view.attempts, served_s=owned.served.served_s, timing=timing)
    )
    own = _own(found, view, owned, caught, now, timing, lose_silent=now.drained and not found.moves)
    bearable = (op for op in own if not owned.quarantine.holds(subject_of(op), owned.served.served_s))
    found.slots += [Slot(op) for op in islice(bearable, min(owned.most, MAX_OWN))]
    found.slots = with_notifications(found.slots, view.drafts)
    return found


def _with_last_word(op: Op, view: View, owned: OwnedEpoch, timing: Timing) -> Op:
    """Return an attestation or a rerun with what this owner last heard, if the work may live for all that it knows."""
    workers, served_s, heard = owned.workers, owned.served.served_s, None
    match op:
        case AttestOp():
            doubtful = [each for each in view.stated[op.run_id] if each.n == op.attempt]
        case Rerun():
            doubtful = [each for each in view.stated[op.run_id] if each.state is AttemptState.QUIESCED]
        case AttestIncarnationOp():
            heard = workers.last_contact(op.worker, op.incarnation, served_s, timing)
            doubtful = [each for row in op.attempts for each in view.stated[row.run_id] if each.n == row.attempt]
        case _:
            return op
    return structs.replace(op, heard=heard or workers.last_word(doubtful, served_s, timing))


def _catch_up(found: TurnBatch, entry: QueuedOp, view: View, owned: OwnedEpoch, caught: set[str], now_ms: int) -> bool:
    """Put what is due of the schedules that an operation edits before it; False if that takes another command."""
    for name in sorted(edited_by(entry.op)):
        row = view.edited.get(name)
        if row is None or row.schedule_id in caught or _leaves_alone(entry.op, row):
            continue
        if row.enabled and not owned.fire_times.knows(row):
            return False
        next_ms = owned.fire_times.known[row.schedule_id].next_ms if row.enabled else view.head.restored_ms
        if next_ms is None or next_ms > now_ms:
            continue
        if len(found.slots) >= MAX_DRAINED + MAX_CATCH_UP or found.walked >= MAX_WALKED:
            return False
        due_first, reached = due_schedules.before_edit(row, view.head, now_ms, owned.cluster_version)
        found.slots += [Slot(op) for op in due_first]
        found.walked += walked(row, due_first)
        caught.add(row.schedule_id)
        if not reached:
            return False
    return True


def _own(
    found: TurnBatch,
    view: View,
    owned: OwnedEpoch,
    caught: set[str],
    now: TurnContext,
    timing: Timing,
    *,
    lose_silent: bool,
) -> Iterator[Op]:
    """Yield the owner's own operations: deadlines, then the calendar, then claims."""
    contacts, served_s = owned.workers, owned.served.served_s
    if now.watching:
        yield from overdue(
            view.attempts,
            owned.watches,
            contacts.asks,
            contacts.get,
            epoch=owned.epoch,
            served_s=served_s,
            now_ms=now.now_ms,
            timing=timing,
            lose_silent=lose_silent,
        )
    if not now.stepped:
        yield from (CloseOp(run_id) for run_id in view.closing)
        yield from (Overdue(schedule_id) for schedule_id in view.overdue)
        yield from map(EndPause, view.resuming)
    if view.trouble is not None:
        yield from _troubles(view.trouble, owned, now, timing)
    planned: list[Materialise] = []
    begins = now.has_room and not owned.winding_down
    if begins and not now.stepped and not view.head.frozen:
        most = min(owned.most, MAX_OWN)
        # What a command makes is claimed in it, too, as far as there is room: no worker waits for a later one.
        places = sum(max(pool.limit - pool.held, 0) for pool in view.pools.values())
        most -= min(most // 2, places, sum(each.free for each in view.room))
        pins = due_schedules.zone_pins(view.schedules, view.head, now.now_ms, owned.cluster_version)
        yield from pins.values()
        ready = [row for row in view.schedules if row.schedule_id not in caught and row.schedule_id not in pins]
        for op, fire_time in due(ready, owned.fire_times.known, now.now_ms, most, bars(view.head)):
            planned.append(op)
            if fire_time is not None:
                found.fire_times[op.schedule_id] = fire_time
        yield from planned
    if served_s >= owned.forget_at_s:
        yield ForgetOperations(now.now_ms - round(timing.operation_kept_s * 1000), FORGET_LIMIT)
    if begins:
        rows = {row.schedule_id: row for row in view.schedules}
        made = newborn(planned, rows, view.head.cluster_id, now.now_ms) if view.room else ()
        offered = (one for one in (*view.claimable, *made) if not owned.quarantine.holds(claim_of(one), served_s))
        shared = tenants(view.planned, view.attempts, contacts.get)
        yield from found.claims(match(offered, view.room, view.pools, owned.last_claims, shared))
    if owned.may_forget:
        before_ms = now.now_ms - round(timing.linger_s * 1000)
        yield from owned.retention.prunes(
            served_s, before_ms, lambda one: owned.quarantine.holds(prune_of(one), served_s)
        )


def _troubles(view: ClusterView, owned: OwnedEpoch, now: TurnContext, timing: Timing) -> Iterator[Op]:
    served_s = owned.served.served_s
    found = troubles(
        now.away, view.waiting, tuple(owned.workers), view.drained, served_s=served_s, contact_s=timing.contact_s
    )
    return owned.troubles.take(found, view.on_record, served_s)


def _leaves_alone(op: Op, row: Schedule) -> bool:
    """Return whether an edit changes nothing of a schedule, so that what is due of it may come later."""
    match op:
        case Apply(schedules=specs):
            name = (row.spec.namespace, row.spec.name)
            named = [spec for spec in specs if (spec.namespace, spec.name) == name]
            return all(structs.replace(spec, schedule_id=row.schedule_id) == row.spec for spec in named)
        case SetEnabled(enabled=enabled):
            return enabled is row.enabled
        case _:
            return False
