"""Finds the periods that a change of times repeats or leaves out. The state machine evaluates no calendar."""

import dataclasses
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Literal, NamedTuple, TypeAlias

from msgspec import UNSET
from msgspec.structs import replace

from fencepost.runner.calendar import BadExpression, Timing, timing_of
from fencepost.runner.calendar.periods import has_several_per_period, unbounded
from fencepost.runner.calendar.retiming import (
    Dated,
    Gap,
    History,
    Repeat,
    compare_calendars,
    dated_in,
    find_delay,
    has_own_period,
    is_counted_by_date,
    last_occurrence_ms,
    latest_dated,
    split_backfill,
)
from fencepost.runner.calendar.searches import next_run
from fencepost.runner.calendar.served_periods import find_served_periods, surplus_times
from fencepost.runner.checkpoint.apply.deployment.plan import Deployment
from fencepost.runner.checkpoint.apply.outstanding.outstanding_marks import has_required_dependant
from fencepost.runner.checkpoint.apply.schedules.first_watermark import new_past_times, planning_start
from fencepost.runner.checkpoint.limits import MAX_CHAIN
from fencepost.runner.checkpoint.ops import schedule_ops
from fencepost.runner.checkpoint.ops.schedule_ops import Served
from fencepost.runner.checkpoint.records import Head, Run, Schedule, SkipRange
from fencepost.runner.checkpoint.states.occurrence import coverage_of, has_same_times
from fencepost.runner.checkpoint.states.repeats import is_not_idempotent
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.schedules import coverage
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.management.advice.outstanding.surplus import (
    counts_as_run,
    dated_occurrence,
    latest_earlier_run,
    noted_occurrence,
)
from fencepost.runner.management.deployment.checks.retiming_findings import finding_of
from fencepost.runner.management.deployment.checks.surplus import (
    GuardedWork,
    chain_after_apply,
    check_other_work,
    finding_of_surplus,
    read_guarded_work,
)
from fencepost.runner.management.deployment.findings import Code, Finding, Times
from fencepost.runner.management.forms import due_times
from fencepost.runner.owner.local_times import manual_offset_s
from fencepost.runner.planning.shift.moves import Placed
from fencepost.runner.planning.shift.pauses import is_paused
from fencepost.runner.planning.shift.replanning import taken_until_ms
from fencepost.runner.schedule_spec import After, AnyOf, At, Cron, Every, FullName, ScheduleSpec, ServedPeriod

_UpstreamChange: TypeAlias = Literal["renamed", "replaced"]


@dataclass(frozen=True, slots=True)
class Retiming:
    """A definition whose times differ from those of `row`, which it continues or replaces.

    Attributes:
        last: the newest run or skip of `row`.
        overdue_ms: the first past `at` time that the new definition still runs, if any.
        is_required: it records its own gaps, and is required or leads to required work.
        defers_gaps: it or a dependant is paused, so a gap is recorded at its former time, when that may have ended.
        is_critical: it or a dependant is required, or is not idempotent.
        is_only_delayed: its times stay, but it has a later `start`.
        dated_last: `last` with its UTC offset; None if its zone is unknown.
        dated_earlier: the run of an earlier definition that has the latest local time, even if its record is lost.
        root: the stored schedule that has the old calendar, if it has had `shift`.
        upstream_change: for a dependant whose `after` changes only because of that, what happens to its upstream.
        manual_offsets_s: the UTC offsets of the manual runs in `guarded`, by time.
        keeps_root: it continues `root`, or still runs after it, and so gets the occurrences that `root` carries.
        withdrawn_ms: the times of the outstanding skips that the apply deletes. A backfill would have closed them,
            so they have had no run.
    """

    spec: ScheduleSpec
    row: Schedule
    old: Timing
    new: Timing
    last: Run | SkipRange | None
    guarded: GuardedWork
    overdue_ms: int | None = None
    is_required: bool = False
    is_critical: bool = False
    is_only_delayed: bool = False
    dated_last: Dated | None = None
    dated_earlier: Dated | None = None
    root: Schedule | None = None
    upstream_change: _UpstreamChange | None = None
    manual_offsets_s: Mapping[int, int | None] = dataclasses.field(default_factory=dict)
    keeps_root: bool = False
    defers_gaps: bool = False
    withdrawn_ms: Collection[int] = ()

    def scheduled_now_ms(self, head: Head) -> int:
        """Return the time that the calendars are compared at. It includes what `shift` has run ahead of its date."""
        if self.root is None:
            return head.now_ms
        now_ms = due_times.scheduled_now_ms(self.root, head.now_ms)
        if self.root.deleted_ms is not None:
            return now_ms
        # A later hour on a date that has moved is never planned, so it repeats nothing.
        taken_ms = taken_until_ms(self.root, self.new, head, head.now_ms)
        if taken_ms > now_ms and (following := next_run(self.old, now_ms)) is not None:
            taken_ms = min(
                taken_ms, following.at_ms - 1
            )  # in another zone, that date can end after the next one begins
        return max(now_ms, taken_ms)


def read_retiming(
    commit: Commit,
    spec: ScheduleSpec,
    plan: Deployment,
    declared: Mapping[FullName, ScheduleSpec],
    withdrawn_ms: Collection[int] = (),
) -> Retiming | None:
    """Return a definition's old and new calendar; None if its times stay, or it launches nothing.

    Args:
        withdrawn_ms: the times of the skips that the apply deletes, which then count as no occurrences.
    """
    row = plan.replaced.get(spec.full_name) or plan.rows.get(spec.full_name)
    if row is None or spec.shadow:
        return None
    # A future `start` may be all that keeps an earlier retiming from repeating a run.
    starts_sooner = (row.spec.start_ms or 0) > max(spec.start_ms or 0, commit.now_ms)
    # A replacement has a row of its own, which must take over what an earlier retiming stored.
    inherits_periods = spec.full_name in plan.replaced and any(
        commit.now_ms < each.end_ms for each in row.served_periods
    )
    starts_later = (spec.start_ms or 0) > max(row.spec.start_ms or 0, commit.now_ms)
    is_only_delayed = has_same_times(spec, row) and not (starts_sooner or inherits_periods)
    if is_only_delayed and not starts_later:
        return None
    if plan.live_row(spec) and spec.max_runs is not None and row.planned_runs >= spec.max_runs:
        return None
    old = _calendar_of(commit, row.spec.full_name, {}, {row.spec.full_name: row})
    new = _calendar_of(commit, spec.full_name, declared, plan.rows)
    if old is None or new is None or not _has_periods(old, new):
        return None
    root = coverage.root_of(commit.tables, row)
    now_ms = due_times.scheduled_now_ms(root, commit.now_ms)
    times = coverage.recorded_times(commit.tables, row.schedule_id, (0, now_ms), 1 + len(withdrawn_ms), newest=True)
    times.difference_update(withdrawn_ms)
    last = queries.run_or_skip_at(commit.tables, row.schedule_id, max(times)) if times else None
    upstream_change = _upstream_change(spec, plan)
    records_own_gaps = _records_own_gaps(commit, spec, row, plan)
    is_required = records_own_gaps and (spec.is_required or has_required_dependant(commit, row))
    guarded = read_guarded_work(commit, spec, row, plan, declared)
    chain = list(chain_after_apply(commit, spec, row, plan, declared))
    is_critical = is_required or any(each.is_required or is_not_idempotent(each) for each, _ in chain)
    manual_ms = {guarded.default_run_ms, *guarded.manual_runs_ms.values()} - {-1}
    shifted = None if root.moves is None else root
    has_pause = any(not stored.enabled for _, stored in chain)
    # Under `once` and `shift`, other checks keep a pause from excusing a gap.
    is_plain = shifted is None and not spec.once and not isinstance(spec.trigger, After)
    return Retiming(
        spec,
        row,
        old,
        new,
        last,
        guarded,
        overdue_ms=min(new_past_times(spec, plan.rows.get(spec.full_name), commit.head), default=None),
        is_required=is_required,
        is_critical=is_critical,
        is_only_delayed=is_only_delayed,
        defers_gaps=is_plain and has_pause,
        dated_last=dated_occurrence(commit.tables, row, max(times)) if times else None,
        dated_earlier=_read_earlier_run(commit, row, max(times, default=None)),
        root=shifted,
        upstream_change=upstream_change,
        manual_offsets_s={at_ms: manual_offset_s(commit.tables, row, at_ms) for at_ms in manual_ms},
        keeps_root=upstream_change == "renamed" or (root is row and spec.full_name not in plan.replaced),
        withdrawn_ms=withdrawn_ms,
    )


def _records_own_gaps(commit: Commit, spec: ScheduleSpec, row: Schedule, plan: Deployment) -> bool:
    """Return False for a dependant that inherits the record of a gap from its upstream. Two items would run it twice."""
    if not isinstance(spec.trigger, After):
        return True
    if change := _upstream_change(spec, plan):
        return change == "replaced"  # it inherits no skip from before it began to follow that schedule
    # The `id` of `once` links a new upstream to the pruned one, whatever their work.
    former = coverage.upstream_of(commit.tables, row) if spec.once else None
    is_new_upstream = queries.schedule_named(commit.tables, spec.namespace, spec.trigger.schedule) is None
    return not (is_new_upstream and former is not None and former.spec.full_name in plan.pruned_names)


def _read_earlier_run(commit: Commit, row: Schedule, last_ms: int | None) -> Dated | None:
    db = commit.tables
    noted = filter(None, (noted_occurrence(db, row, period) for period in reversed(row.served_periods)))
    # A record also shows whether it ran.
    unrecorded = (each for each in noted if queries.run_or_skip_at(db, row.schedule_id, each.at_ms) is None)
    return latest_dated(next(unrecorded, None), None if last_ms is None else latest_earlier_run(db, row, last_ms))


def _upstream_change(spec: ScheduleSpec, plan: Deployment) -> _UpstreamChange | None:
    row = plan.live_row(spec)
    if row is None or not isinstance(spec.trigger, After):
        return None
    name = (spec.namespace, spec.trigger.schedule)
    former = plan.replaced.get(name) or plan.rows.get(name)
    if former is None or former.spec.full_name == name or row.spec.trigger != After(former.spec.name):
        return None
    return "replaced" if name in plan.replaced else "renamed"


def _has_periods(old: Timing, new: Timing) -> bool:
    """Return whether the new trigger stands for recurring work, whose periods can be compared with the old one's."""
    if isinstance(new.trigger, At):
        # A single time that replaces another trigger asks for exactly that run. A list holds dates such as paydays.
        return any(isinstance(each, At) and len(each.instants_ms) > 1 for each in (old.trigger, new.trigger))
    return isinstance(new.trigger, Cron | Every | AnyOf)


def _calendar_of(
    commit: Commit, name: FullName, declared: Mapping[FullName, ScheduleSpec], rows: Mapping[FullName, Schedule]
) -> Timing | None:
    """Return a schedule's calendar once `declared` is applied, following `after`; None if that chain is broken."""
    for _ in range(MAX_CHAIN + 1):
        row = rows.get(name) or queries.schedule_named(commit.tables, *name)
        if name in declared:
            spec = declared[name]
            timing = timing_of(spec, planning_start(spec, row, commit.head, commit.version).anchor_ms)
        elif row is not None:
            timing = timing_of(row.spec, row.anchor_ms, offsets=row.zone_offsets)
        else:
            return None
        if not isinstance(timing.trigger, After):
            return timing
        name = (name[0], timing.trigger.schedule)
    return None


class RetimingReview(NamedTuple):
    """What a retiming repeats or leaves out, and the periods for the state machine to store."""

    findings: tuple[Finding, ...] = ()
    served: tuple[Served, ...] = ()


def check_retiming(retiming: Retiming, head: Head, *, with_values: bool) -> RetimingReview:
    """Compare the old and the new times. This reads no table, and may take some milliseconds.

    Args:
        with_values: the caller may read the arguments of earlier targets.
    """
    review = _review_commit_times(retiming, head)
    if retiming.upstream_change is not None:
        return review._replace(findings=tuple(_beyond_upstream(retiming, review.findings)))
    of_manual_runs = list(_check_manual_runs(retiming, head))
    # The operator sets one `start`, which must avoid the repeat of a manual run too.
    repeats = (each.times for each in of_manual_runs if each.times is not None and not _skipped_by(each))
    start_ms = max((each.start_ms or 0 for each in repeats), default=0)
    findings = [_starting_from(each, start_ms) for each in (*review.findings, *of_manual_runs)]
    current = (each for each in findings if each.recorded is None or each.recorded.holds_at(head.now_ms))
    for caution in [each.caution for each in current if each.caution]:
        findings += check_other_work(caution, retiming.guarded, with_values=with_values)
    return review._replace(findings=tuple(findings))


def _starting_from(finding: Finding, start_ms: int) -> Finding:
    """Postpone the `start` that a finding advises against a repeat, if it is earlier."""
    times = finding.times
    if finding.code not in {Code.REPEATED_PERIOD, Code.SURPLUS_AFTER_MANUAL_RUN} or times is None:
        return finding
    if times.start_ms is None or times.start_ms >= start_ms:
        return finding
    return finding.with_times(times._replace(start_ms=start_ms))


def _beyond_upstream(retiming: Retiming, findings: Sequence[Finding]) -> Iterator[Finding]:
    """Yield what the findings about a dependant's upstream do not cover. Advice for both would run the work twice.

    A repeat is left to the upstream, because only its check knows whether `once` prevents it.
    """
    if retiming.upstream_change == "renamed":
        return
    assert isinstance(retiming.spec.trigger, After)
    upstream = f"{retiming.spec.namespace}/{retiming.spec.trigger.schedule}"
    # The backfill of a new schedule starts a dependant only if that has a certain gap of its own.
    for finding in findings:
        if finding.caution is not None and finding.code is not Code.REPEATED_PERIOD:
            yield finding.with_caution(replace(finding.caution, other=upstream))


def _review_commit_times(retiming: Retiming, head: Head) -> RetimingReview:
    """Review a commit before the next occurrence, and one after it."""
    try:
        now_ms = retiming.scheduled_now_ms(head)
        following = _next_change(retiming, now_ms)
        before = _review_commit_between(retiming, head, now_ms, 0, None if following is None else following.due_ms)
        after = RetimingReview()
        if following is not None:
            after = _review_commit_between(retiming, head, following.at_ms, following.due_ms, None)
    except BadExpression:  # the stored zone is not installed any more, and this apply may be the repair
        return RetimingReview()
    return RetimingReview(before.findings + after.findings, before.served + after.served)


def _next_change(retiming: Retiming, now_ms: int) -> Placed | None:
    """Return the next occurrence of either calendar, and the time from which an edit can no longer take it away."""
    old, new = (next_run(timing, now_ms) for timing in (retiming.old, retiming.new))
    changes = [] if new is None else [Placed(new.at_ms, new.at_ms)]
    if old is not None:
        # One that falls due early in a pause is still undecided.
        root = retiming.root
        due_ms = old.at_ms if root is None or is_paused(root) else due_times.due_ms(root, old.at_ms)
        changes.append(Placed(old.at_ms, min(due_ms, old.at_ms)))  # one that waits survives the edit
    return min(changes, key=lambda each: each.due_ms, default=None)


def _check_manual_runs(retiming: Retiming, head: Head) -> Iterator[Finding]:
    """Find the skips and the repeats that only a manual run causes."""
    if retiming.is_only_delayed:
        return
    if all(at_ms < 0 for at_ms in retiming.guarded.manual_runs_ms.values()):
        return
    now_ms = retiming.scheduled_now_ms(head)
    try:
        periods, surplus = _find_surplus(retiming, head, now_ms)
        reported = _skipped_by(surplus)
        runs_ms = {name: at_ms for name, at_ms in retiming.guarded.manual_runs_ms.items() if name not in reported}
        skip = _finding_of_surplus(retiming, head, now_ms, periods, runs_ms)
        repeat = _find_repeat_of_manual_run(retiming, head, filter(None, (surplus, skip)))
    except BadExpression:  # as in `_review_commit_times`
        return
    if skip is not None and skip.times is not None:
        triggered = skip.with_times(skip.times._replace(old_ms=max(runs_ms.values())))
        yield dataclasses.replace(triggered, code=Code.SURPLUS_AFTER_MANUAL_RUN)
    if repeat is not None:
        yield dataclasses.replace(finding_of(retiming.spec, repeat), code=Code.SURPLUS_AFTER_MANUAL_RUN)


def _skipped_by(surplus: Finding | None) -> tuple[str, ...]:
    return () if surplus is None or surplus.caution is None else surplus.caution.skipped or ()


def _find_repeat_of_manual_run(retiming: Retiming, head: Head, skips: Iterable[Finding]) -> Repeat | None:
    """Return the new occurrence in a local period for which a manual run has made up, unless other advice covers it."""
    old, new, now_ms = retiming.old, retiming.new, retiming.scheduled_now_ms(head)
    if not is_counted_by_date(new.trigger):
        return None
    history = _history_with_manual_run(retiming, head, now_ms, _last_manual_run_ms(retiming))
    found, before = (compare_calendars(old, each, history, now_ms, counts_origin=True) for each in (new, old))
    if isinstance(before, Repeat) and before.at_ms < before.start_ms:
        return None  # the old calendar would have run in that period too, so the manual run was a further one
    if not isinstance(found, Repeat):
        return None
    # After a move to the west, the manual run can have a later local date than the occurrence that is skipped.
    reported = [find_repeat(retiming, head), *(each.times for each in skips)]
    covered_ms = [each.start_ms or 0 for each in reported if each is not None]
    return found if found.start_ms > max([found.at_ms, *covered_ms]) else None


def gap_of_revival(retiming: Retiming, head: Head) -> Gap | None:
    """Return the period that a removed schedule leaves out by returning with other times."""
    revived = dataclasses.replace(retiming, row=replace(retiming.row, deleted_ms=None))
    try:
        found = _compare(revived, head, retiming.scheduled_now_ms(head))
    except BadExpression:  # as in `_review_commit_times`
        return None
    return found if isinstance(found, Gap) and found.is_local else None


def find_repeat(retiming: Retiming, head: Head) -> Repeat | None:
    """Return the period that the new times would run again if the apply committed now."""
    try:
        found = _compare(retiming, head, retiming.scheduled_now_ms(head))
    except BadExpression:  # as in `_review_commit_times`
        return None
    return found if isinstance(found, Repeat) and found.at_ms < found.start_ms else None


def skips_for_lost_history(retiming: Retiming, head: Head) -> bool:
    """Return whether the schedule would skip a new time, in a period that retention or a restore has reached."""
    if retiming.old.timezone != retiming.new.timezone:
        return False  # an earlier item would get another date, so it could not stand for that skip
    periods, surplus = _find_surplus(retiming, head, retiming.scheduled_now_ms(head))
    if retiming.spec.qualified_name not in _skipped_by(surplus):
        return False
    return any(each.start_ms <= _lost_until_ms(retiming.row, head) for each in periods)


def _review_commit_between(
    retiming: Retiming, head: Head, now_ms: int, from_ms: int, until_ms: int | None
) -> RetimingReview:
    """Return what holds if the apply commits between two times, when the occurrences up to `now_ms` have passed."""
    periods, surplus = _find_surplus(retiming, head, now_ms)
    reported = []
    found = _compare(retiming, head, now_ms)
    skip = None if surplus is None else surplus.times
    if isinstance(found, Repeat) and _is_unskipped(found, skip):
        reported.append(finding_of(retiming.spec, found).recording(from_ms, until_ms))
        if surplus is not None and skip is not None:
            surplus = surplus.with_times(skip._replace(start_ms=max(skip.start_ms or 0, found.start_ms)))
    if surplus is not None:
        reported.insert(0, surplus.recording(from_ms, until_ms))
    gaps = [each for each in (found, _find_delay(retiming, head, now_ms)) if isinstance(each, Gap)]
    if gaps:
        gap = min(gaps, key=lambda each: (not each.is_local, each.dropped_ms))
        # No run is left out once the old calendar has had it.
        reported += _findings_of_gap(retiming, gap, from_ms, until_ms or gap.dropped_ms)
    served = (Served(retiming.spec.qualified_name, from_ms, periods),) if periods else ()
    return RetimingReview(tuple(reported), served)


def _drops_required_run(retiming: Retiming, gap: Gap) -> bool:
    """Return whether a gap loses required work that the search for omitted periods can miss."""
    if not retiming.is_required or not retiming.row.enabled:
        return False
    if gap.missed_ms or gap.start_ms is not None or not gap.is_local:
        return False
    # That search passes over dependants, and finds only the periods that have no run at all.
    trigger = retiming.spec.trigger
    return isinstance(trigger, After) or (isinstance(trigger, Every) and has_several_per_period(trigger))


def _is_unskipped(repeat: Repeat, surplus: Times | None) -> bool:
    """Return whether a repeat has a run that the skip does not cover. The two count in different zones."""
    if surplus is None:
        return True
    if repeat.at_ms == repeat.start_ms:
        return False
    return repeat.at_ms < surplus.new_ms or repeat.start_ms > (surplus.start_ms or 0)


def _find_delay(retiming: Retiming, head: Head, now_ms: int) -> Gap | None:
    row = retiming.row
    if not retiming.is_critical or isinstance(retiming.spec.trigger, After):
        return None
    if row.deleted_ms is not None or row.reached_max_runs:
        return None  # the old calendar would not have run either
    # A start may also avoid repeating a manual run. One with other parameters may be a test, which excuses nothing.
    manual_ms = retiming.guarded.default_run_ms
    return find_delay(retiming.old, retiming.new, _history_with_manual_run(retiming, head, now_ms, manual_ms), now_ms)


def _history_with_manual_run(retiming: Retiming, head: Head, now_ms: int, manual_ms: int) -> History:
    history = _possible_history(retiming, head, now_ms)
    history = _dated_with_manual_run(retiming, history, manual_ms)
    return history._replace(last_ms=manual_ms, has_run=True) if manual_ms > (history.last_ms or 0) else history


def _dated_with_manual_run(retiming: Retiming, history: History, manual_ms: int) -> History:
    if manual_ms < 0:
        return history
    offset_s = retiming.manual_offsets_s[manual_ms]  # an edit since that run may have changed the zone
    manual = dated_in(retiming.old, manual_ms) if offset_s is None else Dated(manual_ms, offset_s)
    return history._replace(dated=latest_dated(history.dated, manual))


def _last_manual_run_ms(retiming: Retiming) -> int:
    """Return when the last manual run that is not idempotent was triggered, or -1."""
    return max(retiming.guarded.manual_runs_ms.values(), default=-1)


def _find_surplus(retiming: Retiming, head: Head, now_ms: int) -> tuple[tuple[ServedPeriod, ...], Finding | None]:
    """Return the served periods to store, and the finding about the occurrences that they will have skipped."""
    guarded = retiming.guarded
    if retiming.is_only_delayed:
        return (), None
    history = _history_of(retiming, head, now_ms)
    found = find_served_periods(retiming.old, retiming.new, history, now_ms)
    if isinstance(retiming.spec.trigger, After):
        # An edit of its upstream cannot update these, and may add a run on purpose.
        found = [each for each in found if surplus_times(retiming.new, each)]
    possible = _possible_history(retiming, head, now_ms)
    if (dated := possible.dated) is not None:
        found = [replace(each, latest_local=(dated.at_ms, dated.utc_offset_s)) for each in found]
    found = [replace(each, guards_undeclared=True) for each in found]
    periods = tuple(
        replace(each, former_ids=guarded.former_ids, last_ms=max(possible.last_ms or 0, each.last_ms or 0) or None)
        for each in found
    )
    last_runs_ms = guarded.last_runs_ms
    if history.has_run and history.last_ms is not None and history.last_ms > retiming.row.watermark_ms:
        last_runs_ms = dict.fromkeys(last_runs_ms, history.last_ms)  # it is planned before the apply commits
    return periods, _finding_of_surplus(retiming, head, now_ms, periods, last_runs_ms)


def _finding_of_surplus(
    retiming: Retiming, head: Head, now_ms: int, periods: Sequence[ServedPeriod], runs_ms: Mapping[str, int]
) -> Finding | None:
    manual_ms = _last_manual_run_ms(retiming)

    def is_no_repeat(at_ms: int) -> bool:
        history = _possible_history(retiming, head, now_ms)
        if history.last_ms is None:
            return False
        history = _dated_with_manual_run(retiming, history, manual_ms)
        return has_own_period(retiming.old, retiming.new, history, now_ms, at_ms=at_ms)

    return finding_of_surplus(retiming.spec, retiming.new, periods, runs_ms, is_no_repeat)


def _findings_of_gap(retiming: Retiming, gap: Gap, from_ms: int, until_ms: int) -> list[Finding]:
    """Return a finding for each backfill. All record the whole gap, because the state machine keeps only one."""
    finding = finding_of(retiming.spec, gap)
    assert finding.caution is not None
    times = finding.times
    assert times is not None
    left_out_ms = gap.missed_ms[0] if gap.is_certain else None
    required_times = gap.missed_ms if retiming.is_required and not retiming.defers_gaps else ()
    recorded = schedule_ops.Finding(finding.caution, from_ms, until_ms, left_out_ms, required_times or UNSET)
    finding = dataclasses.replace(finding, recorded=recorded, drops_required_run=_drops_required_run(retiming, gap))
    return [finding.with_times(times._replace(missed_ms=part)) for part in split_backfill(retiming.old, gap.missed_ms)]


def _compare(retiming: Retiming, head: Head, now_ms: int) -> Repeat | Gap | None:
    if retiming.is_only_delayed:
        return None
    row = retiming.row
    recorded_ms = _history_of(retiming, head, now_ms).last_ms
    history = _possible_history(retiming, head, now_ms)
    if retiming.overdue_ms is not None:
        now_ms = retiming.overdue_ms - 1  # that run is still to come
    compare = partial(compare_calendars, retiming.old, retiming.new, now_ms=now_ms, counts_origin=retiming.is_critical)
    found = compare(history)
    if found is None and history.dated and not history.dated.has_run and retiming.dated_earlier:
        # A skip with a later local date must not hide the last run.
        hidden = compare(history._replace(dated=retiming.dated_earlier))
        found = hidden if isinstance(hidden, Repeat) else None
    if not isinstance(found, Gap):
        return found
    if row.deleted_ms is not None or row.reached_max_runs:
        return None  # the old calendar would not have run either
    # Missing history may hide a run at the missed time itself, or one of a calendar before the old one.
    created_ms, retimed_ms, _ = coverage_of(row)
    lost_until_ms = _lost_until_ms(row, head)
    may_hide_run = created_ms < retimed_ms and (recorded_ms or 0) < min(lost_until_ms, retimed_ms)
    # The state machine may take such a time for a repeat, and then runs it only by force.
    is_served = any(period.covers(at_ms) for period in row.served_periods for at_ms in found.missed_ms)
    if row.spec.shadow or may_hide_run or is_served or any(at_ms <= lost_until_ms for at_ms in found.missed_ms):
        found = found._replace(is_certain=False)
    if isinstance(retiming.spec.trigger, After) and not (retiming.is_required or _follows_backfill(retiming, found)):
        return found._replace(missed_ms=(), is_certain=False)  # it has no occurrences of its own to backfill
    return found


def _follows_backfill(retiming: Retiming, gap: Gap) -> bool:
    """Return whether a dependant is to follow the backfill of its new upstream, as it would that of a renamed one."""
    if not (retiming.upstream_change == "replaced" and gap.is_certain and gap.missed_ms):
        return False
    created_ms, _, served_until_ms = coverage_of(retiming.row)
    return not (created_ms < served_until_ms and gap.missed_ms[0] <= served_until_ms)  # it had another trigger then


def _history_of(retiming: Retiming, head: Head, now_ms: int) -> History:
    """Return the last occurrence on record, or a later one that is about to be planned or whose record may be lost."""
    row = retiming.row
    retimed_ms = coverage_of(row).retimed_ms
    since_ms = retimed_ms if row.left_out_ms is None else row.left_out_ms - 1
    match retiming.last:
        case Run() as run:
            history = History(run.scheduled_for_ms, counts_as_run(run), since_ms, retiming.dated_last)
        case SkipRange() as skip:
            history = History(skip.last_ms, counts_as_run(skip), since_ms, retiming.dated_last)
        case None:
            history = History(None, has_run=False, old_since_ms=since_ms)
    if retiming.root is not None and retiming.keeps_root:
        # A carried occurrence has no record yet, and an earlier retiming may have taken it out of the old calendar.
        moves = retiming.root.move_state
        undecided_ms = (at_ms for at_ms in moves.carried if at_ms > retiming.root.watermark_ms)
        carried_ms = max((at_ms for at_ms in undecided_ms if at_ms not in moves.overdue), default=0)
        if (history.last_ms or 0) < carried_ms <= now_ms:
            history = History(carried_ms, has_run=True, old_since_ms=since_ms)
    unrecorded = next_run(retiming.old, max(history.last_ms or 0, retimed_ms))
    if unrecorded is not None and unrecorded.at_ms <= now_ms:
        last_ms = last_occurrence_ms(retiming.old, unrecorded.at_ms, now_ms)
        is_due = row.enabled and last_ms > row.watermark_ms and not row.reached_max_runs
        may_be_lost = last_ms <= _lost_until_ms(row, head) and last_ms not in retiming.withdrawn_ms
        if is_due or may_be_lost:
            history = History(last_ms, has_run=True, old_since_ms=since_ms)
    return history._replace(served=_served_without(row, retiming.withdrawn_ms))


def _served_without(row: Schedule, withdrawn_ms: Collection[int]) -> list[ServedPeriod]:
    """Return the served periods without their notes of withdrawn skips, which would pass for pruned runs."""
    return [
        replace(each, last_ms=None, latest_local=UNSET) if each.last_ms in withdrawn_ms else each
        for each in row.served_periods
    ]


def _possible_history(retiming: Retiming, head: Head, now_ms: int) -> History:
    """Like `_history_of`, but also allow for the runs from before the previous edit, whose records may be lost."""
    history = _history_of(retiming, head, now_ms)
    dated = latest_dated(history.latest_by_date(retiming.old), retiming.dated_earlier)
    periods = history.served
    if history.last_ms is None and periods and periods[-1].last_ms is not None:
        history = history._replace(last_ms=periods[-1].last_ms, has_run=True)
    history = history._replace(dated=dated)
    dated = history.latest_by_date(retiming.old)
    if dated is None or (backfilled := _possible_backfill(retiming, head, dated)) is None:
        return history._replace(dated=dated)
    if backfilled.at_ms > (history.last_ms or 0):
        history = history._replace(last_ms=backfilled.at_ms, has_run=True)
    return history._replace(dated=backfilled)


def _possible_backfill(retiming: Retiming, head: Head, latest: Dated) -> Dated | None:
    """Return an occurrence with a later local time than `latest`, if it may have run and left no record.

    The previous edit may have left it out for a backfill. Or `latest` is an omitted period, which has its former time.
    """
    if isinstance(retiming.old.trigger, Every):
        return None
    old = unbounded(retiming.old)
    until_ms = min(_lost_until_ms(retiming.row, head), max(coverage_of(retiming.row).retimed_ms, latest.at_ms))
    # This is when the old calendar's zone had that local time.
    after_ms = latest.wall_time_ms - dated_in(old, latest.at_ms).utc_offset_s * 1000
    if until_ms <= after_ms or (left_out := next_run(old, after_ms)) is None or left_out.at_ms > until_ms:
        return None
    while until_ms >= left_out.at_ms:
        at_ms = last_occurrence_ms(old, left_out.at_ms, until_ms)
        if at_ms not in retiming.withdrawn_ms:
            return dated_in(old, at_ms)
        until_ms = at_ms - 1
    return None


def _lost_until_ms(row: Schedule, head: Head) -> int:
    """Return the time up to which retention or a restore may have removed the schedule's records."""
    return max(row.pruned_before_ms or 0, head.restored_ms or 0)
