"""Runs the checks of an apply in short steps. A dry run, a first try and a retry all take this path."""

import dataclasses
import sqlite3
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from itertools import batched
from typing import Final, NamedTuple, TypeAlias

from msgspec import UNSET
from msgspec.structs import replace

from fencepost.models.definitions import ApplyBody
from fencepost.runner.calendar import BadExpression
from fencepost.runner.checkpoint.apply.access.target_scope import ScopeCheck
from fencepost.runner.checkpoint.apply.deployment.match import match_rows
from fencepost.runner.checkpoint.apply.deployment.plan import Deployment
from fencepost.runner.checkpoint.apply.deployment.pruning import pruned_groups
from fencepost.runner.checkpoint.apply.schedules.first_watermark import planning_start
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.ops.schedule_ops import Apply
from fencepost.runner.checkpoint.states.repeats import is_not_idempotent
from fencepost.runner.checkpoint.tables.deployment.schedule_sources import SourceGroup, first_schedules
from fencepost.runner.checkpoint.tables.schedules import schedule_lists
from fencepost.runner.checkpoint.tables.schedules.schedule_lists import Summary
from fencepost.runner.checkpoint.tables.slices import LONG, SLICE_ROWS, Pause, Sliced, batches
from fencepost.runner.management.definitions.notes.schedule import collect_notes
from fencepost.runner.management.deployment.checks import (
    copies,
    dependant_frequency,
    early_runs,
    exclusion_edits,
    moved_periods,
    moved_runs,
    omissions,
    other_namespaces,
    past_times,
    pipefail,
    predecessors,
    replacements,
    revivals,
    settled_repeats,
    shifted_times,
    sources,
    stakes,
    targets,
    times,
    unserved_dependants,
    upstreams,
)
from fencepost.runner.management.deployment.checks.once import (
    once_edits,
    once_frequency,
    once_omissions,
    once_repeats,
    withdrawals,
)
from fencepost.runner.management.deployment.checks.retiming import (
    Retiming,
    check_retiming,
    read_retiming,
    skips_for_lost_history,
)
from fencepost.runner.management.deployment.checks.retiming_findings import with_end_of_pause
from fencepost.runner.management.deployment.context import ApplyRequest, Context, State
from fencepost.runner.management.deployment.findings import Code, Finding
from fencepost.runner.management.deployment.large_pruning import begin_search
from fencepost.runner.management.deployment.ownership import with_ownership
from fencepost.runner.management.deployment.proved_renames import with_proved_renames
from fencepost.runner.management.deployment.report import Report
from fencepost.runner.management.deployment.required_defaults import with_required_defaults, with_required_tasks
from fencepost.runner.owner.long_work import is_long_check
from fencepost.runner.schedule_spec import ScheduleSpec

SLICE: Final = 50
"""Schedules checked against the stored state between yields to the event loop."""


ReadState: TypeAlias = Callable[[sqlite3.Connection], State]


class Check[T](NamedTuple):
    """A check's function for a first try, and for a retry, which sees the state that the first try has left."""

    first_try: T
    retry: T | None = None


class _Retimed(NamedTuple):
    """A retiming, with the dependants that follow it and are not idempotent."""

    retiming: Retiming
    payments: list[ScheduleSpec]
    moved_run_ms: int | None
    payers: list[settled_repeats.Payer] | None


def _check_plan(context: Context) -> Iterator[Finding]:
    """Pass on the cautions of the state machine's own rules. One that frees work which is not idempotent is a refusal."""
    for caution in context.plan.cautions:
        namespace, _, name = caution.schedule.partition("/")
        is_freed = caution.kind == Code.MOVED_WORK and is_not_idempotent(context.declared[namespace, name])
        # The result of a forced apply has the caution already.
        yield Finding.of_caution(caution, Code.MOVED_PAYMENT if is_freed and not context.op.force else None)


_APPLY_CHECKS: Final[Sequence[Check[Callable[[Context], Iterable[Finding]]]]] = (
    Check(_check_plan),
    Check(copies.check_copies, retry=copies.check_copies),
    Check(replacements.check_replacements),
    Check(replacements.check_returns),
    Check(targets.check_calls, retry=targets.check_calls),
    Check(sources.check_sources),
    Check(omissions.check_omissions),
    Check(sources.check_reused_names),
    Check(sources.check_outstanding_work),
    Check(upstreams.check_skip_limit),
    Check(past_times.check_repeated_times),
    Check(other_namespaces.check_other_namespaces),
    Check(moved_periods.check_moved_periods),
    Check(upstreams.check_frozen_upstreams),
)
"""These see the whole apply, in the step that matches it with the stored schedules unless it prunes thousands."""

_SLICE_CHECKS: Final[Sequence[Check[Callable[[Context, Sequence[ScheduleSpec]], Iterable[Finding]]]]] = (
    Check(targets.check_targets, retry=targets.check_targets),
    Check(pipefail.check_pipefail),
    Check(times.check_calendar_ends, retry=times.check_calendar_ends),
    Check(revivals.check_revivals, retry=revivals.recheck_revivals),
    Check(predecessors.check_predecessors, retry=predecessors.recheck_predecessors),
    Check(times.check_past_times, retry=times.recheck_past_times),
)
"""These see `SLICE` definitions in a step."""

_DEFINITION_CHECKS: Final[Sequence[Check[Callable[[Context, ScheduleSpec], Iterable[Finding]]]]] = (
    Check(times.check_future_run),
    Check(shifted_times.check_shifted_times),
    Check(exclusion_edits.check_exclusion_edit),
)
"""These search a calendar, so they see one definition in a step. They must not read tables."""


def review_apply(request: ApplyRequest, op: Apply, read_state: ReadState) -> Sliced[Report | OpResult]:
    """Return the findings of an apply, or the refusal that the state machine would give it.

    Raises:
        Problem: the first finding that is a refusal, unless `force` could lift it.
    """
    if op.pruning and not request.is_retry:
        op = yield from _with_suspects(request, op)
    db = yield pause_before_check(request, op)
    report = _check_whole_apply(request, op, read_state(db))
    if isinstance(report, OpResult):
        return report
    op = report.context.op  # only its definitions have the default of `required`
    if report.context.plan.has_unlisted:
        yield from _list_all_pruned(report.context)
        db = yield pause_before_check(request, op)
        _run_apply_checks(report, read_state(db))
    # In this order, the notes do not age the comparison of calendars.
    report.add((yield from _collect_notes(report.context, request.body)))
    if refusal := (yield from _check_later_steps(report.context, read_state)):
        return refusal
    if not request.is_retry:
        report.add((yield from _check_due_twice(report.context, read_state)))
    for start in range(0, len(op.schedules) or 1, SLICE):
        specs = op.schedules[start : start + SLICE]
        db = yield
        retimings = _check_slice(report, specs, read_state(db))
        for spec, retimed in zip(specs, retimings, strict=True):
            _check_definition(report, spec, retimed)
            yield
    if not request.is_retry:
        yield from _check_once_edits(report, read_state)
        yield from _weigh_by_work(report, read_state)
    report.findings.sort(key=_is_gap_after_upstream)
    return report


def pause_before_check(request: ApplyRequest, op: Apply) -> Pause:
    """Return what to yield before a slice that checks the whole apply at once."""
    return LONG if is_long_check(op, request.principal.targets) else None


def _is_gap_after_upstream(finding: Finding) -> bool:
    """Such a gap is printed last, because the manual run that makes up for it outdates the upstream's backfill."""
    return finding.code is Code.SKIPPED_PERIOD and finding.caution is not None and finding.caution.other is not None


def _select[T](checks: Sequence[Check[T]], request: ApplyRequest) -> list[T]:
    functions = (each.retry if request.is_retry else each.first_try for each in checks)
    return [function for function in functions if function is not None]


def _with_suspects(request: ApplyRequest, op: Apply) -> Sliced[Apply]:
    """Set `Pruning.suspects`, if the apply prunes among very many schedules."""
    db = yield
    search = begin_search(db, with_ownership(request, op))
    if search is None:
        return op
    while not search.scan.is_done:
        db = yield
        search.read_slice(db)
    return replace(search.op, pruning=replace(search.scope, suspects=search.suspects))


def _check_whole_apply(request: ApplyRequest, op: Apply, state: State) -> Report | OpResult:
    op, deferred = pipefail.defer_pipefail(op, state.commit.version)
    context = _match(request, op, state)
    if isinstance(context, OpResult):
        return context
    report = Report(context, state.commit.revision, deferred)
    if not context.plan.has_unlisted:
        _run_apply_checks(report, state)
    return report


def _run_apply_checks(report: Report, state: State) -> None:
    context = report.context = dataclasses.replace(report.context, state=state)
    for check in _select(_APPLY_CHECKS, context.request):
        report.add(check(context))


def _list_all_pruned(context: Context) -> Sliced[None]:
    """Add to the plan the schedules that only later steps prune. The checks and a dry run must know of them all."""
    plan = context.plan
    listed_ids = plan.continued_ids.union(
        (row.schedule_id for row in plan.removed), (row.schedule_id for row in plan.remaining)
    )
    for group in pruned_groups(context.op):
        after = ""
        while rows := (yield from _read_summaries(group, after)):
            plan.remaining += [row for row in rows if row.schedule_id not in listed_ids]
            after = rows[-1].name


def _read_summaries(group: SourceGroup, after: str) -> Sliced[list[Summary]]:
    db = yield
    return list(schedule_lists.summaries_by_id(db, first_schedules(db, group, SLICE_ROWS, after).values()))


def _match(request: ApplyRequest, op: Apply, state: State) -> Context | OpResult:
    """Match the definitions with the stored schedules, or return the refusal of a rename or a deletion."""
    commit = state.commit
    if not commit.has(Feature.LATE_STARTS):  # an older voter would ignore the field, so the hour is stored
        specs = (replace(spec, catch_up=replace(spec.catch_up, is_default=UNSET)) for spec in op.schedules)
        op = replace(op, schedules=tuple(specs))
    if request.is_retry:
        rows = schedule_lists.by_name(commit.tables, (spec.full_name for spec in op.schedules))
        return Context(request, op, Deployment(rows), state)
    op = with_ownership(request, op)
    op = with_proved_renames(commit, op)
    plan = match_rows(commit, op)
    if isinstance(plan, OpResult):
        return plan
    op = with_required_defaults(commit.tables, op, plan)
    if commit.has(Feature.REQUIRED_BY_TASK):
        op = with_required_tasks(op, plan, state.fleet)
    removed = (row.spec.full_name for row in plan.removed)
    affected = (*plan.new_names, *removed, *upstreams.upstreams_to_plan(commit, op, plan))
    op = replace(op, affected=affected or UNSET, successors=_successors(op, plan) or UNSET)
    return Context(request, op, plan, state)


def _successors(op: Apply, plan: Deployment) -> dict[str, str | None]:
    """Return the value of `Apply.successors`."""
    found: dict[str, str | None] = {row.schedule_id: None for row in plan.removed if row.is_shifted}
    for spec in op.schedules:
        row = plan.rows.get(spec.full_name)
        if row is not None and row.spec.name != spec.name and (spec.shift or row.is_shifted):
            found[row.schedule_id] = spec.name
    return found


def _collect_notes(context: Context, body: ApplyBody) -> Sliced[list[Finding]]:
    commit = context.commit
    anchors_ms = {
        spec.full_name: planning_start(spec, row, commit.head, commit.version).anchor_ms
        for spec in context.op.schedules
        if (row := context.plan.rows.get(spec.full_name))
    }
    calendars = [each.name for each in body.calendars]
    notes = yield from collect_notes(context.op.schedules, anchors_ms, commit.now_ms, calendars)
    return [Finding(Code.DEFINITION_NOTE, facts={"text": text}) for text in notes]


def _check_later_steps(context: Context, read_state: ReadState) -> Sliced[OpResult | None]:
    """Refuse to prune what the caller may not. The state machine would find out only after pruning other schedules."""
    if (patterns := context.request.principal.targets) is None:
        return None
    pruned_ids = [row.schedule_id for row in context.plan.remaining]
    for batch in batched(pruned_ids, SLICE, strict=False):
        db = yield
        if refusal := ScopeCheck(read_state(db).commit, patterns).check_removals(batch):
            return refusal
    return None


def _check_due_twice(context: Context, read_state: ReadState) -> Sliced[list[Finding]]:
    specs = [spec for spec in context.op.schedules if once_frequency.may_need_search(context, spec)]
    searches = yield from _read_in_slices(context, read_state, specs, once_frequency.read_searches)
    return (yield from once_frequency.check_due_twice(searches))


def _check_once_edits(report: Report, read_state: ReadState) -> Sliced[None]:
    """Run the checks of `once` and of omitted periods, which depend on what the others have found about the same schedule."""
    context = report.context
    with_gaps = once_omissions.with_unrecorded_gaps(report.findings, context.commit)
    with_gaps |= once_omissions.with_unchecked_gaps(context, report.findings)
    specs = [
        spec
        for spec in context.op.schedules
        if spec.qualified_name in with_gaps or once_edits.may_concern_once(context, spec)
    ]
    edits = yield from _read_in_slices(context, read_state, specs, partial(once_edits.read_edits, with_gaps=with_gaps))
    reported: dict[str, list[Finding]] = {edit.spec.qualified_name: [] for edit in edits}
    findings, report.findings = report.findings, []
    for finding in findings:
        reported.get(finding.schedule, report.findings).append(finding)
    for read_edit in edits:
        edit = read_edit
        own = reported[edit.spec.qualified_name]
        with suppress(BadExpression):  # the stored zone is not installed any more, and this apply may be the repair
            if once_repeats.is_more_frequent(edit):
                report.more_frequent.append(edit.spec.qualified_name)
                edit = dataclasses.replace(edit, replaced=())
            own = list(once_repeats.silence_done_periods(edit, own))
            own = [once_repeats.review_freed_gap(edit, each) for each in own]
            own = [once_repeats.review_free_period(edit, each) for each in own]
            own += once_repeats.check_freed_period(edit, tuple(own))
            own += once_repeats.note_done_period(edit, tuple(own))
            own += once_repeats.check_inherited_period(edit, tuple(own))
            review = once_omissions.check_omissions(edit, own, context.commit)
            own = list(review.findings)
            report.omitted += review.omitted
        report.add(own)
        yield


def _weigh_by_work(report: Report, read_state: ReadState) -> Sliced[None]:
    """Give each repeat and gap its outcome. This comes last, because the other checks look for their original codes."""
    weighed = [index for index, each in enumerate(report.findings) if each.code in stakes.WEIGHED]
    for indexes in batches(weighed, SLICE):
        db = yield
        context = dataclasses.replace(report.context, state=read_state(db))
        for index in indexes:
            report.findings[index] = stakes.weigh(context, report.findings[index], report.served)


def _read_in_slices[T](
    context: Context,
    read_state: ReadState,
    specs: Sequence[ScheduleSpec],
    read: Callable[[Context, ScheduleSpec], Iterable[T]],
) -> Sliced[list[T]]:
    found: list[T] = []
    for batch in batches(specs, SLICE):
        db = yield
        current = dataclasses.replace(context, state=read_state(db))
        found += [each for spec in batch for each in read(current, spec)]
    return found


def _check_slice(report: Report, specs: Sequence[ScheduleSpec], state: State) -> list[_Retimed | None]:
    """Check some definitions against the current state, and read what the comparison of their calendars needs."""
    context = report.context = dataclasses.replace(report.context, state=state)
    for check in _select(_SLICE_CHECKS, context.request):
        report.add(check(context, specs))
    if context.request.is_retry:  # the stored result has the findings about periods
        return [None] * len(specs)
    return [_read_retimed(report, spec) for spec in specs]


def _read_retimed(report: Report, spec: ScheduleSpec) -> _Retimed | None:
    context = report.context
    read = partial(read_retiming, context.commit, spec, context.plan, context.declared)
    withdrawn = withdrawals.find_withdrawals(context, spec)
    retiming = read({each.at_ms for each in withdrawn})
    if withdrawn and retiming is not None and skips_for_lost_history(retiming, context.commit.head):
        withdrawn, retiming = [], read()  # the new occurrence would not run, so the items stay
    report.withdrawals += withdrawn
    report.add(withdrawals.note_withdrawal(spec, each) for each in withdrawn)
    if retiming is None:
        return None
    report.add(unserved_dependants.check_unserved_dependants(context, retiming))
    payments = dependant_frequency.read_payments(context, retiming)
    moved_run_ms = moved_runs.read_moved_run(context, retiming)
    return _Retimed(retiming, payments, moved_run_ms, settled_repeats.read_payers(context, retiming))


def _check_definition(report: Report, spec: ScheduleSpec, retimed: _Retimed | None) -> None:
    context = report.context
    for check in _select(_DEFINITION_CHECKS, context.request):
        report.add(check(context, spec))
    if retimed is not None:
        # A credential that is limited to some targets may not read the others.
        with_values = context.request.principal.targets is None
        review = check_retiming(retimed.retiming, context.commit.head, with_values=with_values)
        findings, served = settled_repeats.with_notes(review, retimed.retiming, retimed.payers)
        report.add(with_end_of_pause(each, retimed.retiming.new) for each in findings)
        report.served += served
        report.add(dependant_frequency.check_frequency(context, retimed.retiming, retimed.payments))
        report.add(early_runs.check_early_runs(context, retimed.retiming, retimed.payments))
        moved = moved_runs.check_moved_run(context, retimed.retiming, retimed.moved_run_ms)
        report.add(with_end_of_pause(each, retimed.retiming.new) for each in moved)
