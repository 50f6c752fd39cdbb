"""Weighs a repeat or a gap by the work that it concerns: that of the schedule, and of its dependants."""

import dataclasses
from collections.abc import Sequence
from datetime import date
from typing import Final

from msgspec.structs import replace

from fencepost.runner.checkpoint.states.once import Holding
from fencepost.runner.checkpoint.states.repeats import is_not_idempotent
from fencepost.runner.checkpoint.tables.once import period_records
from fencepost.runner.local_dates import period_dates
from fencepost.runner.management.deployment.checks.chains import work_after_apply
from fencepost.runner.management.deployment.context import Context
from fencepost.runner.management.deployment.findings import Code, Finding
from fencepost.runner.schedule_spec import ScheduleSpec

WEIGHED: Final = frozenset({Code.REPEATED_PERIOD, Code.REPEATED_TIME, Code.FROZEN_UPSTREAM})


def weigh(context: Context, finding: Finding) -> Finding:
    """Return a finding as a note if its work tolerates it, or as a refusal if it repeats work that does not."""
    namespace, _, name = finding.schedule.partition("/")
    chain = work_after_apply(context, context.declared[namespace, name])
    if finding.code is Code.FROZEN_UPSTREAM:
        return _as_note(finding, Code.HARMLESS_GAP) if all(map(_tolerates_gap, chain)) else finding
    if all(map(_tolerates_repeat, chain)):
        return _as_note(finding, Code.HARMLESS_REPEAT)
    payments = [each for each in chain if is_not_idempotent(each) and not each.shadow]
    if payments and not _is_skipped(context, finding, chain[0], payments):
        return dataclasses.replace(finding, code=Code.UNSKIPPED_REPEAT)
    return finding


def _tolerates_repeat(spec: ScheduleSpec) -> bool:
    return not is_not_idempotent(spec)


def _tolerates_gap(spec: ScheduleSpec) -> bool:
    """Only the next run of idempotent work can be trusted to make up for one that is left out."""
    return _tolerates_repeat(spec) and not spec.is_required


def _as_note(finding: Finding, code: Code) -> Finding:
    recorded = finding.recorded and replace(finding.recorded, is_silent=True)
    return dataclasses.replace(finding, code=code, recorded=recorded)


def _is_skipped(context: Context, finding: Finding, spec: ScheduleSpec, payments: Sequence[ScheduleSpec]) -> bool:
    """Return whether the `once` of the schedule, or of each payment that follows it, will skip a repeat."""
    day = finding.repeated_day
    return day is not None and (_is_held(context, spec, day) or all(_is_held(context, each, day) for each in payments))


def _is_held(context: Context, spec: ScheduleSpec, day: date) -> bool:
    if not spec.once:
        return False
    records = period_records.within(context.db, spec.namespace, spec.once.id, period_dates(spec.once.per, day))
    return bool(Holding(records).holders)
