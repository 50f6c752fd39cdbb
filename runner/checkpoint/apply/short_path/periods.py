"""The short path's share of `once`. It serves a run that is alone in its period, and whose `once` was never edited."""

from typing import Final

from fencepost.runner.checkpoint.apply.once.local_days import due_ms
from fencepost.runner.checkpoint.records import Run, Schedule
from fencepost.runner.checkpoint.states.once import Stamp, decode_stamp, ref_of
from fencepost.runner.checkpoint.tables.once import period_records
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.local_dates import local_date

_ORDINARY_ROLES: Final = (None, "launched")


def is_ordinary(run: Run, schedule: Schedule) -> bool:
    """Return whether `once` does not apply to a claimed run, or `holders.current_stamp` would leave its stamp as it is."""
    once = schedule.spec.once
    if run.once is None:
        return not once
    stamp = decode_stamp(run.once)
    if stamp.checks != (once,) or stamp.role not in _ORDINARY_ROLES:
        return False
    if stamp.is_guess or run.utc_offset_s is None:
        return False
    return stamp.day == local_date(due_ms(run), run.utc_offset_s)


def record_success(commit: Commit, run: Run, stamp: Stamp) -> bool:
    """Store an ordinary run's success in its record. Write nothing and return False if that may settle other work."""
    if run.scheduled_for_ms is None:
        return False  # a manual run replaces an occurrence
    if commit.cache.schedule_of(run).has_kept_work:
        return False  # a skip range of its period may be outstanding
    key = (run.namespace, stamp.once.id, stamp.day.isoformat(), ref_of(run))
    return period_records.set_succeeded_if_alone(commit.cache.db, key, stamp.period)
