"""Predicts the verdicts on surplus skips, and stores what the state machine needs to reach them."""

from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from msgspec import UNSET
from msgspec.structs import replace

from fencepost.runner.calendar import Timing, next_run
from fencepost.runner.calendar.due_twice import day_of
from fencepost.runner.calendar.periods import Span, Unit, nominal_times, per_of, unbounded, unit_of
from fencepost.runner.calendar.served_periods import surplus_times
from fencepost.runner.calendar.shifting import moved_ms
from fencepost.runner.checkpoint.apply.deployment.surplus_holders import judge, read_holders, stored_work_key, work_key
from fencepost.runner.checkpoint.ops.schedule_ops import Served
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.checkpoint.states.occurrence import coverage_of
from fencepost.runner.checkpoint.states.once import VERDICTS, Verdict
from fencepost.runner.ids import MAX_TIMESTAMP_MS, format_timestamp
from fencepost.runner.local_dates import period_dates
from fencepost.runner.management.deployment.checks.once.once_edits import onces_of
from fencepost.runner.management.deployment.checks.retiming import Retiming, RetimingReview
from fencepost.runner.management.deployment.checks.surplus import chain_after_apply
from fencepost.runner.management.deployment.context import Context
from fencepost.runner.management.deployment.findings import Code, Finding
from fencepost.runner.params import default_target
from fencepost.runner.schedule_spec import After, Holder, ScheduleSpec, ServedPeriod

_REPEATS: Final = frozenset({Code.REPEATED_PERIOD, Code.SURPLUS_AFTER_MANUAL_RUN})


class Payer(NamedTuple):
    """A schedule that would record a surplus skip of its own, because no upstream of it is guarded.

    Attributes:
        former_work: that of its stored definition, which an occurrence before the commit still has.
        followed_from_ms: as for `judge`.
    """

    name: str
    holders: Sequence[Holder]
    work: str
    former_work: str | None
    followed_from_ms: int | None


def read_payers(context: Context, retiming: Retiming) -> list[Payer] | None:
    """Return None if the surplus skips stay outstanding, because `once` has rules of its own."""
    members = list(chain_after_apply(context.commit, retiming.spec, retiming.row, context.plan, context.declared))
    payers = []
    behind_payer: set[str] = set()
    for spec, row in members:
        if spec.qualified_name in retiming.guarded.last_runs_ms and row.schedule_id not in behind_payer:
            if spec.once or onces_of(row):
                return None
            dependants = list(chain_after_apply(context.commit, spec, row, context.plan, context.declared))[1:]
            behind_payer.update(link.schedule_id for _, link in dependants)
            payers.append(_read_payer(context, retiming, spec, row, _followed_from_ms(context, spec, dependants)))
    return payers


def _read_payer(
    context: Context, retiming: Retiming, spec: ScheduleSpec, row: Schedule, followed_from_ms: int | None
) -> Payer:
    commit = context.commit
    former_ids = retiming.guarded.former_ids if row is retiming.row else ()
    periods = (*retiming.row.served_periods, *row.served_periods)
    noted = [
        each
        for period in periods
        for each in period.holders or ()
        if each.schedule_id in {row.schedule_id, *former_ids}
    ]
    holders = read_holders(commit, row, MAX_TIMESTAMP_MS, noted)
    holders = [each for each in holders if each.at_ms not in retiming.withdrawn_ms]
    former_work = stored_work_key(commit, row, row.last_digest)
    if row.schedule_id in former_ids:  # the schedule that replaces it does not follow its runs
        holders = [each for each in holders if each.is_done]
        former_work = None
    return Payer(spec.qualified_name, holders, work_key(default_target(spec)), former_work, followed_from_ms)


def _followed_from_ms(
    context: Context, spec: ScheduleSpec, dependants: Sequence[tuple[ScheduleSpec, Schedule]]
) -> int | None:
    """Return since when all the required dependants will have run after a schedule; None if it has none."""
    since_ms = {each.full_name: context.commit.now_ms for each in context.all_dependants(spec) if each.is_required}
    for dependant, row in dependants:
        if dependant.is_required and spec.full_name not in context.plan.replaced:
            since_ms[dependant.full_name] = coverage_of(row).served_until_ms
    return max(since_ms.values(), default=None)


def with_notes(review: RetimingReview, retiming: Retiming, payers: Sequence[Payer] | None) -> RetimingReview:
    """Return a review whose periods can be judged, with a note in place of each finding that needs nobody."""
    if payers is None:
        return review
    served = tuple(
        replace(each, periods=tuple(_with_holders(period, retiming, payers) for period in each.periods))
        for each in review.served
    )
    findings = [_as_note(each, retiming, payers, served) or each for each in review.findings]
    if not any(each.code in _REPEATS for each in findings):
        findings = [each for each in findings if each.code is not Code.SURPLUS_OF_OTHER_WORK]
    return RetimingReview(tuple(findings), served)


def _with_holders(period: ServedPeriod, retiming: Retiming, payers: Sequence[Payer]) -> ServedPeriod:
    holders = (each for payer in payers for each in payer.holders)
    period = replace(
        period,
        holders=tuple(each for each in holders if each.result != "closed" and each.at_ms >= period.start_ms) or UNSET,
    )
    if period.until_ms <= period.from_ms:
        return period
    # A later edit of `start` or of the exclusions can bring any of these times into force.
    times_ms = nominal_times(unbounded(retiming.new), Span(period.from_ms, period.until_ms))
    unit = min(unit_of(each.trigger) or Unit.YEAR for each in (retiming.old, retiming.new))
    found = {period_dates(per_of(unit), day_of(retiming.new, at_ms)) for at_ms in times_ms}
    return replace(period, dates=tuple(*found)) if len(found) == 1 else period


def _as_note(finding: Finding, retiming: Retiming, payers: Sequence[Payer], served: Sequence[Served]) -> Finding | None:
    """Return the note that replaces a finding; None if something may be repeated, or becomes outstanding."""
    caution = finding.caution
    if finding.code not in _REPEATS or caution is None or not caution.skipped:
        return None
    # The state machine still stores what the check has found, but does not report it.
    recorded = finding.recorded and replace(finding.recorded, is_silent=True)
    from_ms = 0 if recorded is None else recorded.from_ms
    periods = next((each.periods for each in served if each.from_ms == from_ms), ())
    times_ms = sorted({at_ms for each in periods for at_ms in surplus_times(retiming.new, each)})
    payers = [each for each in payers if each.name in caution.skipped]
    if not (payers and times_ms):
        return None
    verdicts = {_predict_verdict(each, retiming, periods, at_ms) for each in payers for at_ms in times_ms}
    if "outstanding" in verdicts:
        return None
    first, last = format_timestamp(times_ms[0]), format_timestamp(times_ms[-1])
    facts = {
        "payers": "it" if payers[0].name == finding.schedule else _name_all(payers),
        "times": first if first == last else f"{first} to {last}",
        "state": "is already outstanding" if "covered" in verdicts else "already has its run",
        "next": _describe_next_run(retiming.new, times_ms[-1]),
    }
    return Finding(Code.SETTLED_REPEAT, finding.schedule, facts, recorded=recorded)


def _predict_verdict(payer: Payer, retiming: Retiming, periods: Sequence[ServedPeriod], at_ms: int) -> Verdict:
    covering = (each for each in periods if each.covers(at_ms))
    verdicts = {
        judge([*payer.holders, *_unplanned(payer, retiming, each)], each, payer.work, payer.followed_from_ms)
        for each in covering
    }
    return next((each for each in VERDICTS.values() if each in verdicts), "outstanding")


def _unplanned(payer: Payer, retiming: Retiming, period: ServedPeriod) -> Iterator[Holder]:
    """Yield the occurrence that gets its run between the check and the commit, if there is one."""
    at_ms, row = period.last_ms, retiming.row
    if at_ms is None or payer.former_work is None or isinstance(row.spec.trigger, After):
        return
    if at_ms > row.watermark_ms and payer.name == retiming.spec.qualified_name:
        yield Holder(row.schedule_id, at_ms, at_ms, day_of(retiming.old, at_ms), payer.former_work, "unfinished")


def _name_all(payers: Sequence[Payer]) -> str:
    return f"{payers[0].name} and {len(payers) - 1} more" if len(payers) > 1 else payers[0].name


def _describe_next_run(new: Timing, after_ms: int) -> str:
    following = next_run(new, after_ms)
    if following is None:
        return "There is no further run"
    return f"The next run is at {format_timestamp(moved_ms(new, following.at_ms) or following.at_ms)}"
