"""Runs the checks of an apply in short steps. A dry run, a first try and a retry all take this path."""

import dataclasses
import sqlite3
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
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
    cutovers,
    dependant_frequency,
    exclusion_edits,
    later_starts,
    moved_periods,
    omissions,
    other_namespaces,
    past_times,
    pipefail,
    predecessors,
    replacements,
    revivals,
    shifted_times,
    sources,
    stakes,
    targets,
    times,
    upstreams,
)
from fencepost.runner.management.deployment.checks.once import (
    once_edits,
    once_frequency,
    once_repeats,
)
from fencepost.runner.management.deployment.context import ApplyRequest, Context, State
from fencepost.runner.management.deployment.findings import Code, Finding, Level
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
    Check(replacements.check_merges),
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
    report.add((yield from _collect_notes(report.context, request.body)))
    if refusal := (yield from _check_later_steps(report.context, read_state)):
        return refusal
    must_wait: list[Finding] = []
    if request.is_retry:
        report.retimed = _with_pending_cutovers(report.context)
        if request.options.immediately:
            yield from _recheck_immediate_changes(report, read_state)
    else:
        must_wait = yield from _find_cutovers(report, read_state)
        report.add((yield from _check_due_twice(report.context, read_state)))
    yield from _check_slices(report, read_state)
    if not request.is_retry:
        yield from _check_start_edits(report, read_state)
        yield from _check_once_edits(report, read_state)
        yield from _weigh_by_work(report, read_state)
    if must_wait and report.find_refusal() is None:  # the fix of another, such as `prune`, can end the wait
        report.add(must_wait)
    return report


def _check_slices(report: Report, read_state: ReadState) -> Sliced[None]:
    request, schedules = report.context.request, report.context.op.schedules
    for start in range(0, len(schedules) or 1, SLICE):
        specs = schedules[start : start + SLICE]
        db = yield
        context = report.context = dataclasses.replace(report.context, state=read_state(db))
        for check in _select(_SLICE_CHECKS, request):
            report.add(check(context, specs))
        for spec in specs:
            for check_definition in _select(_DEFINITION_CHECKS, request):
                report.add(check_definition(context, spec))
            yield


def pause_before_check(request: ApplyRequest, op: Apply) -> Pause:
    """Return what to yield before a slice that checks the whole apply at once."""
    return LONG if is_long_check(op, request.principal.targets) else None


def _select[T](checks: Sequence[Check[T]], request: ApplyRequest) -> list[T]:
    functions = (each.retry if request.is_retry else each.first_try for each in checks)
    return [function for function in functions if function is not None]


def _with_suspects(request: ApplyRequest, op: Apply) -> Sliced[Apply]:
    """Set `Pruning.suspects`, if the apply prunes among very many schedules."""
    db = yield pause_before_check(request, op)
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


def _find_cutovers(report: Report, read_state: ReadState) -> Sliced[list[Finding]]:
    """Decide each change of times at the time of the match, and return the refusals of those that cannot wait."""
    context, must_wait, doubts = report.context, list[Finding](), list[cutovers.Doubt]()

    def read(current: Context, spec: ScheduleSpec) -> list[tuple[cutovers.Change, list[ScheduleSpec]]]:
        return [
            (each, dependant_frequency.read_payments(current, each)) for each in cutovers.read_changes(current, spec)
        ]

    def add(findings: Sequence[Finding]) -> None:
        must_wait.extend(each for each in findings if each.rule.level is Level.REFUSAL)
        report.add(each for each in findings if each.rule.level is not Level.REFUSAL)

    specs = [spec for spec in context.op.schedules if cutovers.may_change_times(context, spec)]
    changes = yield from _read_in_slices(context, read_state, specs, read)
    for change, payments in sorted(changes, key=lambda each: each[0].concerns_after):
        spec = change.spec
        findings, decision, until_ms, repeats = cutovers.check_change(context, change)
        add(findings)
        report.add(dependant_frequency.check_frequency(context, change, payments))
        report.until_ms = min(filter(None, (report.until_ms, until_ms)), default=None)
        if decision is not None:
            context.decisions[spec.full_name] = decision
        if change.has_new_times:
            report.retimed.append(spec)
        doubts += (*repeats, *cutovers.find_doubts(context, change))
        yield
    add((yield from _read_in_slices(context, read_state, doubts, cutovers.check_doubt)))
    return must_wait


def _with_pending_cutovers(context: Context) -> list[ScheduleSpec]:
    """Return the definitions of a retry that its first try changed, and whose new times are still waiting."""
    rows = ((spec, context.applied_row(spec, "created", "revived", "changed")) for spec in context.op.schedules)
    return [spec for spec, row in rows if row and row.splice and row.splice.cutover_ms > context.commit.now_ms]


def _recheck_immediate_changes(report: Report, read_state: ReadState) -> Sliced[None]:
    """Name the periods that the first try has repeated or left out. Its rows still have the former times."""
    context, doubts = report.context, list[cutovers.Doubt]()
    rows = ((spec, context.applied_row(spec, "created", "revived", "changed")) for spec in context.op.schedules)
    specs = [spec for spec, row in rows if row and row.splice]
    for change in (yield from _read_in_slices(context, read_state, specs, cutovers.read_changes)):
        verdict = cutovers.check_change(context, change)
        report.add(verdict.findings)
        doubts += verdict.doubts
        yield
    report.add((yield from _read_in_slices(context, read_state, doubts, cutovers.check_doubt)))


def _check_due_twice(context: Context, read_state: ReadState) -> Sliced[list[Finding]]:
    specs = [spec for spec in context.op.schedules if once_frequency.may_need_search(context, spec)]
    searches = yield from _read_in_slices(context, read_state, specs, once_frequency.read_searches)
    return (yield from once_frequency.check_due_twice(searches))


def _check_start_edits(report: Report, read_state: ReadState) -> Sliced[None]:
    context = report.context
    specs = [spec for spec in context.op.schedules if later_starts.may_omit(context, spec)]
    for edit in (yield from _read_in_slices(context, read_state, specs, later_starts.read_start_edits)):
        findings, omitted = later_starts.check_start_edit(context, edit)
        report.add(findings)
        report.omitted += omitted
        yield


def _check_once_edits(report: Report, read_state: ReadState) -> Sliced[None]:
    context = report.context
    specs = [spec for spec in context.op.schedules if once_edits.may_concern_once(context, spec)]
    for edit in (yield from _read_in_slices(context, read_state, specs, once_edits.read_edits)):
        with suppress(BadExpression):  # the stored zone is not installed any more, and this apply may be the repair
            is_more_frequent = once_repeats.is_more_frequent(edit)
            report.more_frequent += [edit.spec.qualified_name] if is_more_frequent else []
            report.add(
                once_repeats.check_once_edit(dataclasses.replace(edit, replaced=()) if is_more_frequent else edit)
            )
        yield


def _weigh_by_work(report: Report, read_state: ReadState) -> Sliced[None]:
    """Give each repeat and gap its outcome."""
    weighed = [index for index, each in enumerate(report.findings) if each.code in stakes.WEIGHED]
    for indexes in batches(weighed, SLICE):
        db = yield
        context = dataclasses.replace(report.context, state=read_state(db))
        for index in indexes:
            report.findings[index] = stakes.weigh(context, report.findings[index])


def _read_in_slices[S, T](
    context: Context,
    read_state: ReadState,
    items: Sequence[S],
    read: Callable[[Context, S], Iterable[T]],
) -> Sliced[list[T]]:
    found: list[T] = []
    for batch in batches(items, SLICE):
        db = yield
        current = dataclasses.replace(context, state=read_state(db))
        found += [each for item in batch for each in read(current, item)]
    return found
