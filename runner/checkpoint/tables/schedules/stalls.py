"""Finds schedules whose occurrences are held up by their own earlier runs. Only unfinished runs are searched."""

# ruff: noqa: S608 -- every statement is put together from constants of this package; values are always bound

import sqlite3
from collections.abc import Collection, Iterable
from typing import Final, NamedTuple

from fencepost.models.schedules import StallKind
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.checkpoint.tables import slices
from fencepost.runner.checkpoint.tables.recovery.time_jumps import BEFORE_NOW
from fencepost.runner.checkpoint.tables.schedules.busy_schedules import IN_SLICE, BusyScan
from fencepost.runner.checkpoint.tables.schema import DISPLACES, IS_SCHEDULE, NOT_DELIVERY
from fencepost.runner.checkpoint.tables.slices import Sliced
from fencepost.runner.schedule_spec import LATENESS_MS, FullName

MIN_HELD_UP: Final = 3
"""How many occurrences must be held up to count as a stall. One is enough after `SOON_MS`."""
SOON_MS: Final = 900_000
SLOWER: Final = 2
"""A run is unusually long after this multiple of `usual_duration_ms`."""
FIRST_RUN_MS: Final = 600_000
"""How long a run may hold up others without a page if no success shows what is usual."""

_OVERLAP: Final = "json_extract(spec, '$.overlap')"
_SKIPPED: Final = "FROM skips INDEXED BY skips_of_schedule WHERE reason IN ('overlap', 'queue_full')"
_OPEN: Final = "FROM runs INDEXED BY runs_open WHERE ended_ms IS NULL AND apart = 0"
_IS_OLD_OR_STARTED: Final = f"""
    (state = 'Pending' AND run_id < :old_id AND (beside = 0 OR {NOT_DELIVERY}))
    OR (apart = 0 AND EXISTS (SELECT 1 FROM attempts WHERE attempts.run_id = runs.run_id AND attempts.ended_ms IS NULL))"""
_DISPLACING: Final = f"SELECT 1 FROM schedules INDEXED BY schedules_displacing WHERE {DISPLACES}"
# SQLite tests a whole slice only once, which usually spares the seek for each of its schedules.
_MAY_BE_SUSPECT: Final = f"""COUNT(*) > 1
    OR (EXISTS ({_DISPLACING} AND {IN_SLICE}) AND EXISTS ({_DISPLACING} AND schedule_id = runs.schedule_id))
    OR (EXISTS (SELECT 1 FROM skips WHERE {IN_SLICE})
        AND EXISTS (SELECT 1 {_SKIPPED} AND schedule_id = runs.schedule_id AND last_ms >= runs.created_ms))"""
# Without the `+` before `apart`, SQLite would sort the runs.
_SUSPECTS: Final = f"""
    SELECT namespace, name, schedule_id FROM json_each(:ids) CROSS JOIN schedules ON schedule_id = value
    WHERE enabled AND {IS_SCHEDULE} AND (
        {_OVERLAP} = 'cancel_previous'
        OR EXISTS (SELECT 1 {_SKIPPED} AND schedule_id = schedules.schedule_id AND last_ms >=
            (SELECT created_ms FROM runs INDEXED BY runs_open WHERE ended_ms IS NULL AND +apart = 0
            AND schedule_id = schedules.schedule_id ORDER BY beside, apart, run_id LIMIT 1))
        OR EXISTS (SELECT 1 {_OPEN} AND schedule_id = schedules.schedule_id AND beside = 0 AND run_id != slot_run_id)
    ) AND EXISTS (SELECT 1 FROM runs INDEXED BY runs_open
        WHERE ended_ms IS NULL AND schedule_id = schedules.schedule_id AND ({_IS_OLD_OR_STARTED}))"""
_CLAIMED: Final = "(SELECT MIN(claimed_ms) FROM attempts WHERE attempts.run_id = runs.run_id AND n > reopened_after)"
_HOLDER: Final = f"""
    SELECT run_id, {_CLAIMED}, not_before_ms, scheduled_for_ms, {_OVERLAP} FROM schedules CROSS JOIN runs
    WHERE schedules.schedule_id = :id AND enabled AND NOT (SELECT frozen FROM head WHERE id = 1)
    AND run_id = IFNULL(slot_run_id, (SELECT MIN(run_id) {_OPEN} AND schedule_id = :id AND beside = 1))"""
_QUEUED: Final = (
    f"SELECT backlog IS NULL AND caught_up IS NULL, not_before_ms {_OPEN} AND schedule_id = ? AND beside = 0"
    " AND run_id > ? AND scheduled_for_ms IS NOT NULL AND IFNULL(backlog, 'delayed') = 'delayed' ORDER BY run_id LIMIT ?"
)
_EARLIER: Final = (
    f"SELECT ended_ms, {_CLAIMED} - scheduled_for_ms, state != 'Succeeded' AND (cancelled OR reason IS 'superseded')"
    " FROM runs WHERE schedule_id = ? AND scheduled_for_ms < ? ORDER BY scheduled_for_ms DESC LIMIT ?"
)
_USUAL: Final = f"""
    SELECT MAX(ended_ms - claimed_ms) FROM attempts WHERE state = 'Succeeded' AND run_id IN (SELECT run_id FROM runs
    WHERE schedule_id = ? AND state = 'Succeeded' AND run_id < {BEFORE_NOW} ORDER BY run_id DESC LIMIT 10)"""


class Stall(NamedTuple):
    """Why a schedule's occurrences do not run in time.

    Attributes:
        run_id: the run that they wait for.
        may_heal: that run may be taking its normal time, or the queue is shrinking.
    """

    kind: StallKind
    run_id: str
    may_heal: bool = False


def scan_suspects(
    namespaces: Collection[str] | None, now_ms: int, busy: BusyScan | None = None
) -> Sliced[dict[FullName, str]]:
    """Return the IDs, ordered by name, of the schedules for which `find_stall` can have a result.

    Args:
        busy: limits the search to its next part.
    """
    old_ms = max(0, now_ms - LATENESS_MS)
    values = {"old_id": f"{old_ms >> 16:08x}-{old_ms & 0xFFFF:04x}~"}
    parts = yield from (busy or BusyScan()).select(_MAY_BE_SUSPECT, _SUSPECTS, values, namespaces)
    return (yield from slices.merge(parts))


def scan_stalls(
    namespaces: Collection[str] | None, now_ms: int, limit: int, after: FullName = ("", ""), match: str = ""
) -> Sliced[list[tuple[FullName, str, Stall]]]:
    """Return the name, ID and stall of the first schedules after a name. `match` is a substring of NAMESPACE/NAME."""
    found: list[tuple[FullName, str, Stall]] = []
    suspects = yield from scan_suspects(namespaces, now_ms)
    for name, schedule_id in suspects.items():
        if len(found) == limit:
            break
        db = yield  # for each, because it may pass over a long backfill
        if name > after and match in "/".join(name) and (stall := find_stall(db, schedule_id, now_ms)):
            found.append((name, schedule_id, stall))
    return found


def kinds_among(db: sqlite3.Connection, rows: Iterable[Schedule], now_ms: int) -> dict[str, StallKind]:
    """Return the kind of stall of those of these schedules that have one, by ID."""
    busy = (row.schedule_id for row in rows if row.slot_run_id or row.tail_skip_ms or row.spec.overlap == "allow")
    return {each: stall.kind for each in busy if (stall := find_stall(db, each, now_ms))}


def find_stall(db: sqlite3.Connection, schedule_id: str, now_ms: int) -> Stall | None:
    """Return a schedule's stall. It has none while it is paused, or the cluster is frozen."""
    if (holder := db.execute(_HOLDER, {"id": schedule_id}).fetchone()) is None:
        return None
    run_id, claimed_ms, ready_ms, due_ms, overlap = holder
    earlier = db.execute(_EARLIER, (schedule_id, due_ms, MIN_HELD_UP)).fetchall()
    if overlap == "cancel_previous" and sum(was_displaced for _, _, was_displaced in earlier) == MIN_HELD_UP:
        return Stall("blocked", run_id)
    previous_end_ms, previous_lateness_ms, _ = earlier[0] if earlier else (None, None, None)
    since_ms = claimed_ms or max(ready_ms, previous_end_ms or 0)
    queued = db.execute(_QUEUED, (schedule_id, run_id, MIN_HELD_UP)).fetchall()
    if (held_ms := now_ms - since_ms) > LATENESS_MS:
        query = f"SELECT IFNULL(SUM(count), 0) {_SKIPPED} AND schedule_id = ? AND last_ms BETWEEN ? AND ?"
        held_up = len(queued) + db.execute(query, (schedule_id, since_ms, now_ms)).fetchone()[0]
        if held_up >= (MIN_HELD_UP if held_ms < SOON_MS else 1):
            usual_ms = usual_duration_ms(db, schedule_id)
            if held_ms > SLOWER * (usual_ms or 0):
                return Stall("blocked", run_id, may_heal=usual_ms is None and held_ms < FIRST_RUN_MS)
    if sum(is_live for is_live, _ in queued) == MIN_HELD_UP and now_ms - queued[0][1] > LATENESS_MS:
        return Stall("behind", run_id, previous_lateness_ms is None or since_ms - due_ms < previous_lateness_ms)
    return None


def usual_duration_ms(db: sqlite3.Connection, schedule_id: str) -> int | None:
    """Return the longest duration among a schedule's last ten successes, or None if none is retained."""
    longest: int | None = db.execute(_USUAL, (schedule_id,)).fetchone()[0]
    return longest
