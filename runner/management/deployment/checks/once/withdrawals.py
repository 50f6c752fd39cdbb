"""Finds the outstanding periods that an edit left out, and that this apply gives an occurrence again."""

from collections.abc import Iterator
from contextlib import suppress
from typing import Final

from fencepost.runner.calendar import BadExpression, Timing
from fencepost.runner.calendar.periods import Unit, times_within, unit_of
from fencepost.runner.calendar.retiming import Dated, dated_in
from fencepost.runner.calendar.shifting import moved_ms
from fencepost.runner.checkpoint.apply.deployment.retimed_skips import is_left_out
from fencepost.runner.checkpoint.apply.once.local_days import offset_of_left_out_s
from fencepost.runner.checkpoint.ops.schedule_ops import Withdrawal
from fencepost.runner.checkpoint.records import Run, Schedule
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.schedules import coverage
from fencepost.runner.ids import MAX_TIMESTAMP_MS, format_timestamp
from fencepost.runner.management.deployment.checks.once import once_chains
from fencepost.runner.management.deployment.context import Context
from fencepost.runner.management.deployment.findings import Code, Finding
from fencepost.runner.planning.shift.replanning import taken_until_ms
from fencepost.runner.schedule_spec import ScheduleSpec

_MAX_SEARCHED: Final = 4
"""How many of the newest runs, and of the newest skips, are read. An older one is rarely in the current period."""


def find_withdrawals(context: Context, spec: ScheduleSpec) -> list[Withdrawal]:
    """Return the items to withdraw. Each needs an occurrence of its own, which only the new definition has."""
    commit, row = context.commit, context.plan.live_row(spec)
    if row is None or not row.has_kept_work:
        return []
    if spec.shadow or (spec.max_runs is not None and row.planned_runs >= spec.max_runs) or context.is_unchanged(spec):
        return []
    # An earlier item may have been run in the history that a restore has lost. Only a person can close it.
    span_ms = ((commit.head.restored_ms or 0) + 1, MAX_TIMESTAMP_MS)
    times_ms = coverage.recorded_times(context.db, row.schedule_id, span_ms, _MAX_SEARCHED, newest=True)
    records = {at_ms: queries.run_or_skip_at(context.db, row.schedule_id, at_ms) for at_ms in sorted(times_ms)}
    left_out = {at_ms: record for at_ms, record in records.items() if record is not None and is_left_out(row, record)}
    calendar = once_chains.calendar_after_apply(context, spec) if left_out else None
    if calendar is None:
        return []
    found: dict[int, Withdrawal] = {}
    with suppress(BadExpression):  # the stored zone is not installed any more, and this apply may be the repair
        old, new = once_chains.stored_timing(context, row), calendar.timing
        after_ms = max(calendar.after_ms, taken_until_ms(row, new, commit.head, commit.now_ms))
        for at_ms, record in left_out.items():
            offset_s = record.utc_offset_s if isinstance(record, Run) else offset_of_left_out_s(commit, row, record)
            dated = dated_in(old, at_ms) if offset_s is None else Dated(at_ms, offset_s)
            for due_ms in _added_times(dated, old, new, after_ms):
                if due_ms not in found and _will_be_planned(row, due_ms, commit.now_ms):
                    found[due_ms] = Withdrawal(row.schedule_id, at_ms, until_ms=due_ms)
                    break
    return list(found.values())


def note_withdrawal(spec: ScheduleSpec, withdrawal: Withdrawal) -> Finding:
    facts = {"at": format_timestamp(withdrawal.at_ms), "due": format_timestamp(withdrawal.until_ms)}
    return Finding(Code.PERIOD_WITHDRAWN, spec.qualified_name, facts)


def _added_times(left_out: Dated, old: Timing, new: Timing, after_ms: int) -> Iterator[int]:
    """Yield the due times of the coming occurrences that an edit adds to the local period of a time."""
    period = left_out.period(min(unit_of(each.trigger) or Unit.YEAR for each in (old, new)))
    old_times, new_times = (times_within(each, period.span_in(each.zone)) for each in (old, new))
    if old_times is None or new_times is None or left_out.at_ms in new_times:
        return  # a calendar that keeps the skipped time asks for a further run
    planned = sum(at_ms > after_ms for at_ms in old_times)
    for at_ms in [at_ms for at_ms in new_times if at_ms > after_ms][planned:]:
        yield moved_ms(new, at_ms) or at_ms


def _will_be_planned(row: Schedule, due_ms: int, now_ms: int) -> bool:
    """A pause would excuse the new occurrence, and must not clear work that was outstanding before."""
    resumes_ms = now_ms if row.enabled else row.resume_ms
    return resumes_ms is not None and resumes_ms < due_ms
