"""Records the Succeeded runs of schedules that gain an `id`. They are most of any history, so this works in batches.

It neither loads nor stamps them. A rerun stamps its run, and finds the record by the same date and `ref`.
"""

from collections.abc import Sequence
from datetime import date
from typing import Final, NamedTuple

from msgspec import json

from fencepost.models.once import Once
from fencepost.runner.checkpoint.apply.once.local_days import day_at
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.checkpoint.states.once import decode_stamp
from fencepost.runner.checkpoint.tables.once import period_records
from fencepost.runner.checkpoint.tables.transaction import ChangedPeriod, Commit
from fencepost.runner.local_dates import Dates, local_date

# The first column is `states.once.ref_of`, and the second is `PeriodRecord.at_ms`.
_NEWEST: Final = """
    SELECT run_id || '/' || IFNULL(created_revision, 0), IFNULL(scheduled_for_ms, created_ms),
        scheduled_for_ms IS NOT NULL, utc_offset_s, once
    FROM runs INDEXED BY runs_of_schedule WHERE schedule_id = ? AND state = 'Succeeded' ORDER BY run_id DESC LIMIT ?"""
_IDS_IN_USE: Final = """
    SELECT key FROM json_each(?) WHERE EXISTS (
        SELECT 1 FROM period_records WHERE namespace = json_extract(value, '$[0]') AND once_id = json_extract(value, '$[1]')
    )"""


class Source(NamedTuple):
    """A schedule whose history is put under a `once`."""

    schedule: Schedule
    once: Once


def adopt_successes(commit: Commit, sources: Sequence[Source], limit: int) -> list[tuple[date, int] | None]:
    """Record the newest `limit` successes of each source. Return the date and time of each one's newest unread success."""
    db = commit.tables
    ids = json.encode([(schedule.spec.namespace, once.id) for schedule, once in sources]).decode()
    in_use = {index for (index,) in db.execute(_IDS_IN_USE, (ids,))}
    rows: list[period_records.Success] = []
    unread: list[tuple[date, int] | None] = [None] * len(sources)
    for index, (schedule, once) in enumerate(sources):
        namespace, schedule_id = schedule.spec.namespace, schedule.schedule_id
        runs = db.execute(_NEWEST, (schedule_id, limit + 1)).fetchall()
        days = []
        for n, (ref, at_ms, is_scheduled, utc_offset_s, encoded_stamp) in enumerate(runs):
            is_forced = 0  # an integer binds faster than a boolean
            if encoded_stamp is not None:
                stamp = decode_stamp(encoded_stamp)
                day, is_forced = stamp.day, int(stamp.force is not None)
            elif utc_offset_s is not None:
                day = local_date(at_ms, utc_offset_s)
            else:
                day = day_at(commit, schedule, at_ms, is_manual=not is_scheduled).day
            if n == limit:
                unread[index] = (day, at_ms)
            else:
                rows.append((namespace, once.id, day.isoformat(), ref, schedule_id, at_ms, is_scheduled, is_forced))
                days.append(day)
        if days and index in in_use:  # its skips may now have a holder to name
            commit.changed_periods[ChangedPeriod(schedule_id, once.id, Dates(min(days), max(days)))] = None
    period_records.add_successes(commit.cache.db, rows)
    return unread
