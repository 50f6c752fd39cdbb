"""Finds the outstanding periods that a retiming left out, and that this apply gives an occurrence again."""

from collections.abc import Iterator
from contextlib import suppress

from fencepost.runner.calendar import BadExpression, Timing
from fencepost.runner.calendar.omitted_periods import span_of
from fencepost.runner.calendar.periods import Span, Unit, per_of, period_in, times_within, unit_of
from fencepost.runner.calendar.shifting import moved_ms
from fencepost.runner.checkpoint.apply.once.local_days import offset_of_left_out_s
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.ops.schedule_ops import Withdrawal
from fencepost.runner.checkpoint.records import Schedule, SkipRange
from fencepost.runner.checkpoint.tables import surplus
from fencepost.runner.ids import format_timestamp
from fencepost.runner.local_dates import local_date, period_dates
from fencepost.runner.management.deployment.checks import once_chains
from fencepost.runner.management.deployment.context import Context
from fencepost.runner.management.deployment.findings import Code, Finding
from fencepost.runner.planning.replanning import taken_until_ms
from fencepost.runner.schedule_spec import ScheduleSpec


def find_withdrawals(context: Context, spec: ScheduleSpec) -> list[Withdrawal]:
    """Return the skips to withdraw. Each needs an occurrence of its own, which only the new definition has."""
    commit, row = context.commit, context.plan.live_row(spec)
    if row is None or not row.has_kept_work or not commit.has(Feature.SETTLED_REPEATS):
        return []
    if spec.shadow or (spec.max_runs is not None and row.planned_runs >= spec.max_runs) or context.is_unchanged(spec):
        return []
    skips = surplus.left_out_skips(context.db, row.schedule_id)
    calendar = once_chains.calendar_after_apply(context, spec) if skips else None
    if calendar is None:
        return []
    found: dict[int, Withdrawal] = {}
    with suppress(BadExpression):  # the stored zone is not installed any more, and this apply may be the repair
        old, new = once_chains.stored_timing(context, row), calendar.timing
        after_ms = max(calendar.after_ms, taken_until_ms(row, new, commit.head, commit.now_ms))
        for skip in skips:
            for due_ms in _added_times(context, row, skip, (old, new), after_ms):
                if due_ms not in found and _will_be_planned(row, due_ms, commit.now_ms):
                    found[due_ms] = Withdrawal(row.schedule_id, skip.first_ms, until_ms=due_ms)
                    break
    return list(found.values())


def note_withdrawal(spec: ScheduleSpec, withdrawal: Withdrawal) -> Finding:
    facts = {"at": format_timestamp(withdrawal.at_ms), "due": format_timestamp(withdrawal.until_ms)}
    return Finding(Code.PERIOD_WITHDRAWN, spec.qualified_name, facts)


def _added_times(
    context: Context, row: Schedule, skip: SkipRange, timings: tuple[Timing, Timing], after_ms: int
) -> Iterator[int]:
    """Yield the due times of the coming occurrences that an edit adds to the period of a skip."""
    old, new = timings
    old_span, new_span = (_period_of(context, row, skip, timings, each) for each in timings)
    old_times, new_times = times_within(old, old_span), times_within(new, new_span)
    if old_times is None or new_times is None or skip.first_ms in new_times:
        return  # a calendar that keeps the skipped time asks for a further run
    planned = sum(at_ms > after_ms for at_ms in old_times)
    for at_ms in [at_ms for at_ms in new_times if at_ms > after_ms][planned:]:
        yield moved_ms(new, at_ms) or at_ms


def _period_of(
    context: Context, row: Schedule, skip: SkipRange, timings: tuple[Timing, Timing], timing: Timing
) -> Span:
    """Return the times at which a calendar is in the period that a skip's job would receive."""
    unit = min(unit_of(each.trigger) or Unit.YEAR for each in timings)
    offset_s = offset_of_left_out_s(context.commit, row, skip)
    if unit < Unit.DAY or offset_s is None:
        return period_in(unit, skip.first_ms, timings[0].zone).span_in(timing.zone)
    return span_of(period_dates(per_of(unit), local_date(skip.first_ms, offset_s)), timing)


def _will_be_planned(row: Schedule, due_ms: int, now_ms: int) -> bool:
    """A pause would excuse the new occurrence, and must not clear work that was outstanding before."""
    resumes_ms = now_ms if row.enabled else row.resume_ms
    return resumes_ms is not None and resumes_ms < due_ms
