"""Weighs a repeat or a gap by the work that it concerns: that of the schedule, and of its dependants."""

import dataclasses
from collections.abc import Sequence
from datetime import date
from typing import Final

from msgspec.structs import replace

from fencepost.runner.calendar.due_twice import day_of
from fencepost.runner.calendar.periods import Span, times_within
from fencepost.runner.checkpoint.ops.schedule_ops import Served
from fencepost.runner.checkpoint.states.occurrence import EARLIER_DEFINITION
from fencepost.runner.checkpoint.states.once import Holding
from fencepost.runner.checkpoint.states.repeats import is_not_idempotent
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.once import period_records
from fencepost.runner.local_dates import period_dates
from fencepost.runner.management.deployment.checks.once.once_chains import calendar_after_apply
from fencepost.runner.management.deployment.checks.surplus import chain_after_apply
from fencepost.runner.management.deployment.context import Context
from fencepost.runner.management.deployment.findings import Code, Finding, Times
from fencepost.runner.schedule_spec import ScheduleSpec

_REPEATS: Final = frozenset({Code.REPEATED_PERIOD, Code.REPEATED_TIME})
_GAPS: Final = frozenset(
    {Code.FROZEN_UPSTREAM, Code.OMITTED_PERIOD, Code.SHIFTED_PERIOD, Code.SKIPPED_DATE, Code.SKIPPED_PERIOD}
)
WEIGHED: Final = _REPEATS | _GAPS


def weigh(context: Context, finding: Finding, served: Sequence[Served]) -> Finding:
    """Return a finding as a note if its work tolerates it, or as a refusal if it repeats or loses work that does not."""
    # `once_omissions` has already removed the gaps that it records.
    if finding.drops_required_run:
        return dataclasses.replace(finding, code=Code.UNRECORDED_GAP)
    chain = _read_chain(context, finding.schedule)
    if finding.code in _GAPS:
        return _as_note(finding, Code.HARMLESS_GAP) if all(map(_tolerates_gap, chain)) else finding
    if all(map(_tolerates_repeat, chain)):
        return _as_note(finding, Code.HARMLESS_REPEAT)
    payments = [each for each in chain if is_not_idempotent(each) and not each.shadow]
    if payments and _runs_again(context, finding, chain[0], payments, served):
        return dataclasses.replace(finding, code=Code.UNSKIPPED_REPEAT)
    return finding


def _read_chain(context: Context, qualified_name: str) -> list[ScheduleSpec]:
    namespace, _, name = qualified_name.partition("/")
    spec, plan = context.declared[namespace, name], context.plan
    row = plan.replaced.get(spec.full_name) or plan.rows.get(spec.full_name)
    if row is None:
        return [spec]
    chain = [each for each, _ in chain_after_apply(context.commit, spec, row, plan, context.declared)]
    return chain + [each for each in context.all_dependants(spec) if context.revives(each)]


def _tolerates_repeat(spec: ScheduleSpec) -> bool:
    return not is_not_idempotent(spec)


def _tolerates_gap(spec: ScheduleSpec) -> bool:
    """Only the next run of idempotent work can be trusted to make up for one that is left out."""
    return _tolerates_repeat(spec) and not spec.is_required


def _as_note(finding: Finding, code: Code) -> Finding:
    """The state machine still stores what was found, such as the period that a backfill may run without force."""
    recorded = finding.recorded and replace(finding.recorded, is_silent=True)
    return dataclasses.replace(finding, code=code, recorded=recorded)


def _runs_again(
    context: Context, finding: Finding, spec: ScheduleSpec, payments: Sequence[ScheduleSpec], served: Sequence[Served]
) -> bool:
    """Return whether a repeat has an occurrence that neither a served period nor `once` will skip."""
    if finding.code is Code.REPEATED_TIME:
        return True
    caution, times, calendar = finding.caution, finding.times, calendar_after_apply(context, spec)
    if caution is None or calendar is None or caution.skipped or caution.dates:
        return False
    assert times is not None, "every repeat of a period has them"
    from_ms = finding.recorded.from_ms if finding.recorded else 0
    own = [each for each in served if each.schedule == finding.schedule and each.from_ms <= from_ms]
    stored = own[-1].periods if own and not _follows_skipped_repeat(context, spec, times) else ()
    # A period that begins after the repeated run takes that run for missed.
    periods = [period for period in stored if period.start_ms <= times.old_ms]
    assert times.start_ms is not None, "a repeat has one"
    span = Span(times.new_ms, times.start_ms)  # empty if the next run has a period of its own
    times_ms = times_within(calendar.timing, span)
    for at_ms in (span.start_ms,) if times_ms is None else times_ms:
        if any(period.covers(at_ms) for period in periods):
            continue
        day = day_of(calendar.timing, at_ms)
        if not (_is_held(context, spec, day) or all(_is_held(context, each, day) for each in payments)):
            return True
    return False


def _follows_skipped_repeat(context: Context, spec: ScheduleSpec, repeat: Times) -> bool:
    """Return whether the last occurrence was itself skipped as a repeat.

    The period's run then came earlier, perhaps before the served period of a new zone, which takes it for missed.
    """
    row = context.plan.rows.get(spec.full_name)
    record = None if row is None else queries.run_or_skip_at(context.db, row.schedule_id, repeat.old_ms)
    return record is not None and record.reason == EARLIER_DEFINITION


def _is_held(context: Context, spec: ScheduleSpec, day: date) -> bool:
    if not spec.once:
        return False
    records = period_records.within(context.db, spec.namespace, spec.once.id, period_dates(spec.once.per, day))
    return bool(Holding(records).holders)
