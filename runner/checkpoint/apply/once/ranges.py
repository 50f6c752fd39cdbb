"""Keeps an occurrence out of a longer skip range if a run may settle it. Later, nothing knows the times inside."""

from collections.abc import Sequence
from itertools import groupby

from fencepost.runner.checkpoint.apply.once import holders
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.checkpoint.states.occurrence import DELIBERATE
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.schedule_spec import Missed

Part = tuple[int, int, int]
"""First time, last time and count."""


def keeps_periods_apart(schedule: Schedule, reason: str) -> bool:
    """Return whether a schedule's new skip must not extend its previous one."""
    return bool(schedule.spec.once) and reason not in DELIBERATE


def split_missed(commit: Commit, schedule: Schedule, missed: Missed, missed_times: Sequence[int]) -> list[Part]:
    """Return the ranges to store for missed occurrences, given `Materialise.missed_times`."""
    whole = (missed.first_ms, missed.last_ms, missed.count)
    if not keeps_periods_apart(schedule, missed.reason):
        return [whole]
    times_ms = sorted(
        {
            missed.first_ms,
            missed.last_ms,
            *(at_ms for at_ms in missed_times if missed.first_ms < at_ms < missed.last_ms),
        }
    )
    return split_times(commit, schedule, times_ms) if len(times_ms) == missed.count else [whole]


def split_times(commit: Commit, schedule: Schedule, times_ms: Sequence[int]) -> list[Part]:
    """Return the ranges to store for consecutive skipped occurrences."""
    if not schedule.spec.once:
        return [(times_ms[0], times_ms[-1], len(times_ms))]
    parts = []
    for _, group in groupby(times_ms, key=lambda at_ms: at_ms if _may_be_settled(commit, schedule, at_ms) else None):
        # A late manual run may have stored the skip of its occurrence already.
        inside = [at_ms for at_ms in group if not commit.cache.has_run(schedule.schedule_id, at_ms)]
        if inside:
            parts.append((inside[0], inside[-1], len(inside)))
    return parts


def _may_be_settled(commit: Commit, schedule: Schedule, at_ms: int) -> bool:
    """Return whether an occurrence's period has a holder, or is the current one, which `trigger` can still run."""
    stamp = holders.new_stamp(commit, schedule, at_ms)
    today = holders.new_stamp(commit, schedule, commit.now_ms, is_manual=True)
    assert stamp is not None, "the schedule has `once`"
    assert today is not None, "the schedule has `once`"
    if stamp.period.includes(today.day):
        return True
    return bool(holders.holding_for(commit, schedule.spec.namespace, stamp).holders)
