"""Selects the runs and skip ranges that are past retention. The owner and the state machine share this code.

Four kinds of run never expire: unfinished runs, outstanding runs, runs whose attempt of unknown outcome keeps a slot,
and manual runs whose idempotency key is still accepted, because the row prevents a second launch. Nor do the runs and
skips that an outstanding dependant waits for.

The scans by scheduled time pass over a bounded number of records, so outstanding work would stall them. Once a schedule
has had such work, its records therefore have a `retained_from_ms`, and a second scan finds them by that alone.
"""

# ruff: noqa: S608 -- every statement is put together from constants of this package; values are always bound

import heapq
import sqlite3
from collections.abc import Generator, Iterable
from contextlib import closing
from itertools import chain, islice
from operator import itemgetter
from typing import Any, Final

from msgspec import Struct

from fencepost.runner.checkpoint.apply.idempotency import RESULT_RETENTION_MS, key_time_ms
from fencepost.runner.checkpoint.apply.schedules.restraints import has_progress, is_paused
from fencepost.runner.checkpoint.limits import MAX_WINDOW_S
from fencepost.runner.checkpoint.ops import VERSION
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.records import RunState, Schedule
from fencepost.runner.checkpoint.states.attempt import TERMINAL
from fencepost.runner.checkpoint.states.outstanding import KEPT
from fencepost.runner.checkpoint.states.run import TERMINAL as FINISHED
from fencepost.runner.checkpoint.tables.cursors import RunCursor
from fencepost.runner.checkpoint.tables.dependants.awaited import AwaitedRecords
from fencepost.runner.checkpoint.tables.outstanding import outstanding_rows
from fencepost.runner.checkpoint.tables.runs.grouped import KEEPS_A_SLOT
from fencepost.runner.checkpoint.tables.schedules import coverage
from fencepost.runner.ids import NOTIFICATION_PREFIX

MAX_PASSED_OVER: Final = 1_000
"""How many unexpired runs one scan passes over. More than this, as after a backfill, delays pruning."""

_SETTLED: Final = ", ".join(f"'{state.value}'" for state in TERMINAL)
_ATTEMPTS: Final = (
    f"SELECT CASE WHEN MAX(state NOT IN ({_SETTLED}) AND (state != 'Unknown' OR {KEEPS_A_SLOT})) THEN NULL ELSE COUNT(*) END"
    " FROM attempts WHERE attempts.run_id = runs.run_id"
)
"""SQL: a run's number of attempts; NULL if one is still unresolved."""
_PLANNED_WINDOW: Final = (
    "FROM runs WHERE schedule_id = ? AND scheduled_for_ms IS NOT NULL AND ended_ms IS NOT NULL"
    " ORDER BY scheduled_for_ms LIMIT ?"
)
_PLANNED_FIELDS: Final = f"run_id, state, digest, scheduled_for_ms, ended_ms, ({_ATTEMPTS})"
_PLANNED: Final = f"SELECT scheduled_for_ms, {_PLANNED_FIELDS} {_PLANNED_WINDOW}"
# Passing over the marked runs in SQL is several times faster.
_UNMARKED_PLANNED: Final = (
    f"SELECT scheduled_for_ms, {_PLANNED_FIELDS}"
    f" FROM (SELECT run_id, state, digest, scheduled_for_ms, ended_ms, retained_from_ms {_PLANNED_WINDOW}) AS runs"
    " WHERE retained_from_ms IS NULL ORDER BY scheduled_for_ms"
)
_MANUAL_FIELDS: Final = f"retained_from_ms, run_id, state, digest, triggered_ms, ended_ms, ({_ATTEMPTS}), trigger_id"
# UUIDv7 keys sort by time, so expired keys come first.
_MANUAL: Final = (
    f"SELECT {_MANUAL_FIELDS} FROM runs"
    " WHERE schedule_id = ? AND trigger_id < ? AND ended_ms IS NOT NULL ORDER BY trigger_id LIMIT ?"
)
_BY_RETENTION: Final = (
    "FROM runs INDEXED BY runs_by_retention WHERE schedule_id = ? AND (trigger_id IS NOT NULL) = ?"
    f" AND retained_from_ms < {KEPT} AND ended_ms IS NOT NULL ORDER BY retained_from_ms LIMIT ?"
)
_MARKED_PLANNED: Final = f"SELECT retained_from_ms, {_PLANNED_FIELDS} {_BY_RETENTION}"
_MARKED_MANUAL: Final = f"SELECT {_MANUAL_FIELDS} {_BY_RETENTION}"
# Notification ids do not sort by time, but run ids do.
_NOTIFICATIONS: Final = (
    f"SELECT run_id, state, digest, triggered_ms, ended_ms, ({_ATTEMPTS}) FROM runs"
    f" WHERE schedule_id = ? AND state = ? AND run_id < ? AND ended_ms IS NOT NULL AND occurrence GLOB '{NOTIFICATION_PREFIX}*'"
    " ORDER BY run_id LIMIT ?"
)
# Without the index hint, SQLite scans every retained run of the schedule.
_OPEN: Final = (
    "SELECT COUNT(*) FROM runs INDEXED BY runs_open"
    " WHERE schedule_id = ? AND ended_ms IS NULL AND scheduled_for_ms IS NOT NULL"
)
_OLDEST_OPEN: Final = (
    "SELECT MIN(scheduled_for_ms) FROM runs INDEXED BY runs_open WHERE schedule_id = ? AND ended_ms IS NULL"
)
_EARLY: Final = "SELECT COUNT(*) FROM runs WHERE schedule_id = ? AND scheduled_for_ms > ? AND ended_ms IS NOT NULL"
_SKIPS: Final = (
    "SELECT first_ms FROM skips WHERE schedule_id = ? AND first_ms <= ? AND last_ms <= ? ORDER BY first_ms LIMIT ?"
)
_SKIPS_OF_KEPT_WORK: Final = f"""
    SELECT first_ms FROM (
        SELECT * FROM skips WHERE schedule_id = :id AND first_ms <= :until ORDER BY first_ms LIMIT {MAX_PASSED_OVER}
    ) WHERE last_ms <= :until AND retained_from_ms IS NULL
    UNION ALL
    SELECT first_ms FROM skips INDEXED BY skips_by_retention WHERE schedule_id = :id AND retained_from_ms <= :until
    LIMIT :limit"""

_HAS_HISTORY: Final = (
    "SELECT EXISTS (SELECT 1 FROM runs WHERE schedule_id = ?) OR EXISTS (SELECT 1 FROM skips WHERE schedule_id = ?)"
)


class ExpiredRun(Struct, frozen=True, gc=False):
    """A run that may be pruned.

    Attributes:
        at_ms: its scheduled or trigger time.
        rows: one for the run and one per attempt.
    """

    run_id: str
    state: str
    digest: str
    at_ms: int
    rows: int


class ExpiredHistory(Struct, frozen=True, gc=False):
    """The history of one schedule that may be pruned.

    Attributes:
        until_ms: inclusive upper bound.
        planned: scheduled runs, oldest first.
        manual: triggered runs and notifications.
        skips: start times of skip ranges, oldest first.
        more: the limit was reached.
    """

    until_ms: int
    planned: tuple[ExpiredRun, ...]
    manual: tuple[ExpiredRun, ...]
    skips: tuple[int, ...]
    more: bool


def expired_history(
    db: sqlite3.Connection, schedule: Schedule, before_ms: int, now_ms: int, limit: int, *, version: int = VERSION
) -> ExpiredHistory:
    """Return a schedule's history that exceeds `retention` or `keep`.

    Args:
        before_ms: runs scheduled, triggered or finished later are kept.
        limit: maximum number of run, attempt and skip rows; the first run may exceed it.
        version: the cluster version whose rules apply.
    """
    if Feature.AWAITED_UPSTREAMS.is_in(version):
        # Once pruning has passed a time, an upstream success can no longer start the dependant for it.
        before_ms = min([before_ms, *(at_ms - 1 for at_ms in _awaited_times(db, schedule))])
    cutoff_ms = min(before_ms, now_ms - schedule.spec.retention_s * 1_000)
    awaited = AwaitedRecords(db, schedule, version)
    scheduled = _expired_scheduled(db, schedule, before_ms, cutoff_ms, awaited)
    planned, budget = _take_within_budget(scheduled, max(limit, 0))
    manual, budget = _take_within_budget(_expired_manual(db, schedule, cutoff_ms, now_ms), budget)
    if Feature.NOTIFICATIONS_EXPIRE.is_in(version) and schedule.spec.is_rule:
        notifications, budget = _take_within_budget(_expired_notifications(db, schedule, cutoff_ms), budget)
        manual += notifications
    until_ms = max([cutoff_ms, *(run.at_ms for run in planned)])
    skips = _expired_skips(db, schedule, until_ms, budget, awaited)
    return ExpiredHistory(until_ms, planned, manual, skips, more=budget == len(skips))


def _awaited_times(db: sqlite3.Connection, schedule: Schedule) -> Generator[int]:
    """Yield the time of the oldest unfinished run of each schedule up a chain. Nothing waits for a released run."""
    while schedule.deleted_ms is None and (upstream := coverage.upstream_of(db, schedule)) is not None:
        (at_ms,) = db.execute(_OLDEST_OPEN, (upstream.schedule_id,)).fetchone()
        if at_ms is not None:
            yield at_ms
        schedule = upstream


def is_tombstone_expired(db: sqlite3.Connection, schedule: Schedule, now_ms: int) -> bool:
    """Return whether a deleted schedule's tombstone can be removed.

    It must have no history and be older than `MAX_WINDOW_S`, so that a new schedule of that name cannot repeat a run.
    One that keeps a pause or progress for the schedule's return stays until `delete` resets it.
    """
    if is_paused(schedule) or has_progress(schedule):
        return False
    if schedule.deleted_ms is None or schedule.deleted_ms >= now_ms - MAX_WINDOW_S * 1_000:
        return False
    found: tuple[int] = db.execute(_HAS_HISTORY, (schedule.schedule_id,) * 2).fetchone()
    return not found[0]


def _expired_skips(
    db: sqlite3.Connection, schedule: Schedule, until_ms: int, limit: int, awaited: AwaitedRecords
) -> tuple[int, ...]:
    """Return the start times of the skip ranges whose retention began by `until_ms`."""
    examined = limit + MAX_PASSED_OVER
    if schedule.has_kept_work:
        rows = db.execute(_SKIPS_OF_KEPT_WORK, {"id": schedule.schedule_id, "until": until_ms, "limit": examined})
    else:
        rows = db.execute(_SKIPS, (schedule.schedule_id, until_ms, until_ms, examined))
    with closing(rows):
        return tuple(islice((first_ms for (first_ms,) in rows if not awaited.includes(first_ms)), limit))


def _take_within_budget(runs: Generator[ExpiredRun], budget: int) -> tuple[tuple[ExpiredRun, ...], int]:
    """Return the runs that fit in a budget of rows, and the remaining budget; 0 if a run did not fit.

    The first run may exceed a nonzero budget. `runs` is closed afterwards.
    """
    taken: list[ExpiredRun] = []
    with closing(runs):
        for run in runs:
            if budget == 0 or (taken and run.rows > budget):
                return tuple(taken), 0
            taken.append(run)
            budget = max(budget - run.rows, 0)
    return tuple(taken), budget


def _expired_scheduled(
    db: sqlite3.Connection, schedule: Schedule, before_ms: int, cutoff_ms: int, awaited: AwaitedRecords
) -> Generator[ExpiredRun]:
    """Yield expired scheduled runs: first those beyond `keep`, then those past `retention`.

    The former must have finished by `before_ms`, the latter by `cutoff_ms`.
    At most `MAX_PASSED_OVER` runs are examined in addition to those beyond `keep`.
    """
    surplus = _runs_beyond_keep(db, schedule, before_ms)
    limit = max(surplus, 0) + MAX_PASSED_OVER
    found: Iterable[Any]
    if schedule.has_kept_work:
        unmarked = db.execute(_UNMARKED_PLANNED, (schedule.schedule_id, limit))
        marked = db.execute(_MARKED_PLANNED, (schedule.schedule_id, False, limit))
        found = heapq.merge(unmarked, marked, key=itemgetter(0))
    else:
        found = db.execute(_PLANNED, (schedule.schedule_id, limit))
    awaited_count = 0
    for n, (from_ms, run_id, state, digest, at_ms, ended_ms, attempts) in enumerate(found):
        latest_ms = before_ms if n < surplus else cutoff_ms
        if from_ms > latest_ms:
            return  # this run and all later ones finished too recently
        if attempts is None or max(at_ms, ended_ms) > latest_ms:
            continue
        if not awaited.includes(at_ms, run_id):
            yield ExpiredRun(run_id, state, digest, at_ms, 1 + attempts)
        elif (awaited_count := awaited_count + 1) >= MAX_PASSED_OVER:
            return  # they are part of the surplus, so `limit` does not bound them


def _runs_beyond_keep(db: sqlite3.Connection, schedule: Schedule, before_ms: int) -> int:
    """Return the number of finished scheduled runs beyond `keep`: negative if below it, 0 if it is unset."""
    if schedule.spec.keep is None:
        return 0
    open_runs: int = db.execute(_OPEN, (schedule.schedule_id,)).fetchone()[0]
    early_runs: int = 0
    if schedule.early_spans is not None:  # they cannot be pruned yet, and must not displace the real ones
        early_runs = db.execute(_EARLY, (schedule.schedule_id, before_ms)).fetchone()[0]
    outstanding_runs = 0
    if schedule.has_kept_work:  # nor must these
        outstanding_runs = outstanding_rows.count_kept_runs(db, schedule.spec.namespace, schedule.schedule_id)
    return schedule.kept_runs - open_runs - early_runs - outstanding_runs - schedule.spec.keep


def _expired_manual(db: sqlite3.Connection, schedule: Schedule, cutoff_ms: int, now_ms: int) -> Generator[ExpiredRun]:
    """Yield manual runs that are past retention and whose idempotency keys have expired.

    At most `MAX_PASSED_OVER` runs are examined.
    """
    too_old_ms = min(now_ms - RESULT_RETENTION_MS, cutoff_ms)
    stamp = f"{max(too_old_ms, 0):012x}"
    values = (schedule.schedule_id, f"{stamp[:8]}-{stamp[8:]}", MAX_PASSED_OVER)
    unmarked = (row for row in db.execute(_MANUAL, values) if row[0] is None)
    of_marked = (schedule.schedule_id, True, MAX_PASSED_OVER)
    marked = db.execute(_MARKED_MANUAL, of_marked) if schedule.has_kept_work else ()
    for from_ms, run_id, state, digest, at_ms, ended_ms, attempts, key in chain(unmarked, marked):
        old = max(from_ms or 0, ended_ms) <= cutoff_ms and key_time_ms(key, default_ms=now_ms) < too_old_ms
        if attempts is not None and old:
            yield ExpiredRun(run_id, state, digest, at_ms, 1 + attempts)


def _expired_notifications(db: sqlite3.Connection, rule: Schedule, cutoff_ms: int) -> Generator[ExpiredRun]:
    """Yield a rule's notification runs that finished or were released by `cutoff_ms`.

    At most `MAX_PASSED_OVER` runs are examined per state.
    """
    before = RunCursor(max(cutoff_ms + 1, 0), 0, "").first_run_id
    for wanted in sorted(state.value for state in (*FINISHED, RunState.UNKNOWN)):
        found = db.execute(_NOTIFICATIONS, (rule.schedule_id, wanted, before, MAX_PASSED_OVER))
        for run_id, state, digest, at_ms, ended_ms, attempts in found:
            if attempts is not None and ended_ms <= cutoff_ms:
                yield ExpiredRun(run_id, state, digest, at_ms, 1 + attempts)
