"""Bounds the records of each `id` without freeing a period, and takes back what only a wrong clock recorded."""

from collections.abc import Sequence
from typing import Final

import msgspec
from msgspec.structs import replace

from fencepost.runner.checkpoint.apply.idempotency import RESULT_RETENTION_MS
from fencepost.runner.checkpoint.apply.once import recording
from fencepost.runner.checkpoint.apply.runs.expired import ExpiredHistory
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.checkpoint.states.once import PeriodRecord, Stamp
from fencepost.runner.checkpoint.tables.access import events
from fencepost.runner.checkpoint.tables.once import period_records
from fencepost.runner.checkpoint.tables.rerun import revisions
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.ids import MAX_TIMESTAMP_MS

MAX_RECORDS: Final = 400
"""How many of an `id`'s newest records stay exact after their runs are pruned: over a year of a daily job."""
MAX_MERGED: Final = 1_000
"""Per operation. That is more than one pruning can leave behind."""

_MERGED: Final = "~merged"
_STAMPS: Final = "SELECT once FROM runs WHERE run_id IN (SELECT value FROM json_each(?)) AND once IS NOT NULL"


def before_pruning(commit: Commit, schedule: Schedule, expired: ExpiredHistory) -> list[str]:
    """Note the latest manual run that is about to be deleted, and return each `id` whose records may then be merged."""
    stamps = [] if schedule.once_history is None else _stamps_of(commit, expired)
    # A schedule that gains `once` later must know this. Its `pruned_before_ms` stops at its last occurrence.
    if expired.manual and not schedule.spec.is_rule and commit.has(Feature.ONCE):
        attempted_ms = [run.at_ms for run in expired.manual if run.rows > 1]
        attempted_ms += [stamp.named_ms for stamp in stamps if stamp.named_ms and stamp.role == "launched"]
        latest_ms = max([pruned_manual_ms(commit, schedule), *attempted_ms])
        commit.cache.update_schedule(schedule.schedule_id, pruned_manual_ms=latest_ms, revision=commit.revision)
        commit.mark_changed(f"schedule:{schedule.schedule_id}")
    current = [schedule.spec.once.id] if schedule.spec.once else []
    return sorted({*current, *(once.id for stamp in stamps for once in stamp.checks)})


def _stamps_of(commit: Commit, expired: ExpiredHistory) -> list[Stamp]:
    run_ids = msgspec.json.encode([run.run_id for run in expired.planned + expired.manual]).decode()
    return [msgspec.json.decode(text, type=Stamp) for (text,) in commit.tables.execute(_STAMPS, (run_ids,))]


def pruned_manual_ms(commit: Commit, schedule: Schedule) -> int:
    """Return the time of a schedule's latest pruned manual run that may have launched; 0 if none is known.

    Before cluster version 11, only the revision of its last change was kept. The audit event before that gives its
    earliest possible time. The latest possible time would block periods in which nothing has run.
    """
    if schedule.pruned_manual_ms is not None:
        return schedule.pruned_manual_ms
    if schedule.pruned_before_ms is None:
        return 0  # which spares most adoptions the queries
    revision = revisions.of_deleted(commit.tables, schedule.schedule_id).forgotten
    at_ms = events.time_at_or_before(commit.tables, revision) or 0
    # Manual runs are kept for longer than this, so a more recent revision is that of a resolution that was undone.
    return at_ms if at_ms <= commit.now_ms - RESULT_RETENTION_MS else 0


def merge_old_records(commit: Commit, namespace: str, once_ids: Sequence[str]) -> None:
    """Replace the old records whose runs are gone by one span that is possibly held."""
    for once_id in once_ids:
        db = commit.tables
        old = period_records.old_without_run(db, namespace, once_id, MAX_RECORDS, MAX_MERGED)
        if all(record.ref == _MERGED for record in old):
            continue
        period_records.delete(db, old)
        if holding := [record for record in old if record.role != "skipped"]:
            period_records.put(db, _merged(holding))


def _merged(records: Sequence[PeriodRecord]) -> PeriodRecord:
    """Return a span over records that are ordered by their last day."""
    return replace(
        records[-1],
        ref=_MERGED,
        first_day=min(record.first_day for record in records),
        role="possible",
        result="closed",
        at_ms=min(record.at_ms for record in records),
        is_scheduled=True,
        work=None,
        is_forced=False,
    )


def rewind_possible(commit: Commit, schedule: Schedule, to_ms: int, early_ms: int | None) -> None:
    """Free the future periods that only a wrong clock made possibly held. A run that launched early keeps its period.

    Args:
        early_ms: from this time on, the schedule may have had runs under that clock.
    """
    if schedule.once_history is None:
        return
    for record in period_records.of_ranges(commit.cache.db, schedule.schedule_id, to_ms + 1, MAX_TIMESTAMP_MS):
        if record.role != "possible" or record.ref == _MERGED:
            continue
        period_records.delete(commit.cache.db, [record])
        past = (record.at_ms, to_ms)
        early = (max(record.at_ms, early_ms or MAX_TIMESTAMP_MS), record.until_ms)
        for first_ms, last_ms in (past, early):
            if first_ms <= last_ms:
                dates = recording.dates_between(commit, schedule, first_ms, last_ms)
                recording.put_possible(commit, schedule, record.once_id, (first_ms, last_ms), dates)
