"""Validates an apply request, and builds its operation or its dry-run result."""

import sqlite3
from collections import defaultdict
from collections.abc import Callable, Collection, Container, Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import partial
from typing import Any, Final, NamedTuple, NoReturn

from msgspec import UNSET, convert, to_builtins
from msgspec.structs import replace

from fencepost.cluster.http.auth import Principal
from fencepost.cluster.http.problem import Problem
from fencepost.models.definitions import ApplyBody, Caution
from fencepost.models.jobs import BASE64_NOT_DECODED, describe_unchecked_bytes
from fencepost.models.queries import ApplyQuery
from fencepost.runner.calendar import BadExpression, check_timing, timing_of
from fencepost.runner.checkpoint.apply.deployment.match import check_before_proposing
from fencepost.runner.checkpoint.apply.deployment.plan import POSSIBLE_DUPLICATE, STRICT, Deployment, strict_refusal
from fencepost.runner.checkpoint.apply.deployment.upstreams import follow_upstream
from fencepost.runner.checkpoint.apply.new_runs import first_watermark
from fencepost.runner.checkpoint.apply.schedules import check_repeated_one_shot
from fencepost.runner.checkpoint.apply.target_scope import OUT_OF_SCOPE, ScopeCheck
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.ops.management_ops import Operation
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.ops.schedule_ops import Apply, Finding, Review
from fencepost.runner.checkpoint.records import Head, Run, Schedule
from fencepost.runner.checkpoint.tables import queries, schedule_lists
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.ids import format_timestamp
from fencepost.runner.management.advice.offers import offer
from fencepost.runner.management.advice.ports import UNSENT, DiagnoseTarget
from fencepost.runner.management.advice.stopped_work import MAX_NOTES, notes_on_stop
from fencepost.runner.management.api import held_back
from fencepost.runner.management.api.apply_preview import check_state, preview
from fencepost.runner.management.api.apply_request import with_source
from fencepost.runner.management.api.permissions import require_access
from fencepost.runner.management.api.replies import TITLES, refusal_problem
from fencepost.runner.management.api.request_kinds import Change, NewId, Read, Steps
from fencepost.runner.management.definitions.endpoint import endpoint_spec
from fencepost.runner.management.definitions.notes.schedule import collect_notes
from fencepost.runner.management.definitions.notify import rule_spec
from fencepost.runner.management.definitions.policies import MAX_INTEGER, InvalidDefinition
from fencepost.runner.management.definitions.schedule import calendar_warnings, former_names, spec_of, target_warning
from fencepost.runner.management.definitions.triggers import BadCalendar, Calendars
from fencepost.runner.management.deployment.checks.copies import Copies, review_copies
from fencepost.runner.management.deployment.checks.ended_schedules import stays_ended
from fencepost.runner.management.deployment.checks.other_namespaces import find_other_namespaces
from fencepost.runner.management.deployment.checks.past_times import find_repeated_times
from fencepost.runner.management.deployment.checks.replacements import notes_on_replacements
from fencepost.runner.management.deployment.checks.retiming import (
    manual_run_warnings,
    read_retiming,
    with_retiming,
)
from fencepost.runner.management.deployment.checks.revivals import repeated_revival_warnings, revival_warnings
from fencepost.runner.management.deployment.checks.sources import (
    outstanding_warnings,
    reused_name_warnings,
    source_warnings,
)
from fencepost.runner.management.deployment.checks.upstreams import (
    check_frozen_upstreams,
    check_skip_limit,
    upstreams_to_plan,
)
from fencepost.runner.management.forms.blocked import describe_problem
from fencepost.runner.management.forms.deployment_text import (
    ApplyWarning,
    describe_warnings,
    explain_copies,
    explain_strict_refusal,
)
from fencepost.runner.owner.long_work import is_long_check
from fencepost.runner.params import default_target, has_required_params
from fencepost.runner.schedule_spec import (
    After,
    AnyOf,
    At,
    EndpointSpec,
    Manual,
    OnEvents,
    PoolSpec,
    ScheduleSpec,
    at_times,
    changed_keys,
    max_lateness_ms,
)
from fencepost.runner.workers.fleet import Fleet
from fencepost.worker.protocol import TaskTarget

SLICE: Final = 50
"""Schedules checked against the stored state between yields to the event loop."""
_MAX_REPEATED: Final = 5
"""More schedules with the same problem share one warning."""
_EMPTY: Final = Apply(UNSENT, (), ())


class _Checks(NamedTuple):
    """An apply that is being checked in slices, with the `warnings` and the `review` so far."""

    op: Apply
    plan: Deployment
    checked_tasks: Container[str]
    finish: Callable[[Apply, Sequence[ApplyWarning], list[Caution], Sequence[str]], Change | Read]
    warnings: Sequence[ApplyWarning]
    review: Review
    principal: Principal
    copies: Copies
    notes: Sequence[str] = ()


def check_request(body: ApplyBody, principal: Principal, *, may_be_empty: bool = False) -> None:
    """Check an apply's permissions, and reject an empty body, duplicate names and excessive pool limits.

    Raises:
        Problem: 403 or 422, naming the first invalid item.
    """
    schedules, endpoints = (
        [(each.namespace, each.name) for each in group] for group in (body.schedules, body.endpoints)
    )
    rules = [(each.storage_namespace, each.name) for each in body.notify]
    if principal.namespaces is not None and (body.pools or any(each.namespace in {None, "*"} for each in body.notify)):
        detail = 'Pools, cluster rules and rules with namespace = "*" require a credential for all namespaces.'
        raise Problem(403, "Forbidden", detail, "not_done")
    if principal.targets is not None and (body.endpoints or body.notify):
        raise refusal_problem(OUT_OF_SCOPE, {"violation": "operation"})
    for namespace, _ in (*schedules, *endpoints, *rules):
        require_access(principal, namespace)
    if not (may_be_empty or body.pools or body.schedules or body.endpoints or body.notify):
        raise _invalid("the body", "is empty; add at least one schedule, notify, endpoint or pool")
    _require_unique("pool", [pool.name for pool in body.pools])
    _require_unique("schedule or rule", list(map("/".join, (*schedules, *rules))))
    _require_unique("endpoint", list(map("/".join, endpoints)))
    for pool in body.pools:
        if pool.limit > MAX_INTEGER:
            raise _invalid(f"pool {pool.name}", f"limit {pool.limit} is too large; the maximum is {MAX_INTEGER}")


def check_base64(fleet: Fleet, call: TaskTarget, pool: str, namespace: str, base64_args: Collection[str]) -> str | None:
    """Raise a 422 if a connected worker would pass one of these Base64 arguments to the task as the bytes themselves.

    `base64_args` is the query parameter, which is not stored. Unless the call itself names its Base64 arguments, nothing
    checks them later, so this returns a warning if no connected worker has the task.
    """
    if not (encoded := call.args.keys() & (call.base64_args or base64_args)):
        return None
    if (read_as_text := fleet.text_bytes_parameters(call.task, pool, namespace)) is None:
        return None if call.base64_args else describe_unchecked_bytes(encoded)
    if misread := read_as_text & encoded:
        detail = (
            f"Task {call.task} reads the bytes in argument {min(misread)!r} with pydantic, which does not decode Base64;"
            " import the task and submit it with fencepost.call, or pass the content as a str."
        )
        raise Problem(422, TITLES[422], detail, "not_done", code=BASE64_NOT_DECODED)
    return None


def prepare(_: sqlite3.Connection, body: ApplyBody, principal: Principal, options: ApplyQuery) -> Steps[Read]:
    """Validate the definitions, yielding between them; return the read that leads to the `Change` or its preview.

    Raises:
        Problem: 422 for the first definition that is invalid or has no future run. A dry run also raises the refusal that
            the change would get now.
    """
    op = yield from _validate(body)
    op = replace(op, bounded=principal.namespaces is not None, force=options.force or UNSET)
    op = with_source(op, options, body, principal)
    base64_args = () if options.base64_args is None else options.base64_args.split(",")

    def start(db: sqlite3.Connection, fleet: Fleet, commit: Commit) -> Steps[Read]:
        matched, plan = _match(commit, op)
        created = {spec.full_name for spec in plan.created(matched.schedules)}
        copies = review_copies(db, matched, plan, created, commit.now_ms, is_dry_run=options.dry_run)
        copies.notes += notes_on_replacements(commit, matched, plan, is_dry_run=options.dry_run)
        warnings = [
            *copies.warnings,
            *_check_calls(body, fleet, base64_args),
            *source_warnings(matched, plan, commit.now_ms),
            *reused_name_warnings(db, matched, plan),
            *outstanding_warnings(db, matched, plan),
            *check_skip_limit(commit, matched, plan),
        ]
        cautions = (
            *find_other_namespaces(db, matched, plan, principal),
            *check_frozen_upstreams(commit, matched, plan),
        )
        # Unlike a finding, these are not stored: release 0.8.0 would take their kind for a period that is left out.
        plan.cautions += find_repeated_times(commit, matched, plan)
        findings = tuple(map(Finding, cautions))
        review = Review(commit.revision, is_strict=options.strict, findings=findings)
        finish = partial(preview, principal) if options.dry_run else _change
        checks = _Checks(
            matched, plan, frozenset(body.checked_tasks or ()), finish, warnings, review, principal, copies
        )
        return _begin_slices(checks, commit)

    return Read(start, needs_fleet=True, needs_commit=True, is_long=is_long_check(op, principal.targets))


def _begin_slices(checks: _Checks, commit: Commit) -> Steps[Read]:
    """Collect the notes, and lead to the first slice. In this order, the notes do not delay a reviewed apply."""
    notes = yield from _collect_notes(checks.op, checks.plan, checks.copies, commit)
    pruned_ids = [row.schedule_id for row in checks.plan.remaining]
    return (yield from _check_later_steps(checks.principal, pruned_ids, _slice_read(checks._replace(notes=notes), 0)))


def _collect_notes(op: Apply, plan: Deployment, copies: Copies, commit: Commit) -> Steps[list[str]]:
    anchors_ms = {
        spec.full_name: first_watermark.planning_start(spec, row, commit.head, commit.version).anchor_ms
        for spec in op.schedules
        if (row := plan.rows.get(spec.full_name))
    }
    notes = copies.notes + (yield from collect_notes(op.schedules, anchors_ms, commit.now_ms))
    omitted = len(notes) - MAX_NOTES
    return notes if omitted <= 0 else [*notes[:MAX_NOTES], f"further notes omitted: {omitted:,}"]


def _match(commit: Commit, op: Apply) -> tuple[Apply, Deployment]:
    """Return the operation to propose and its plan.

    Raises:
        Problem: the refusal of a rename or a deletion.
    """
    if not (commit.has(Feature.DEPLOYMENTS) or op.pruning):
        op = replace(op, origin=UNSET)
    plan = check_before_proposing(commit, op)
    if isinstance(plan, OpResult):
        raise refusal_problem(plan.reason or plan.kind, plan.detail)
    if not commit.has(Feature.DEPENDANTS_FOLLOW):
        _require_separate_rename(op, plan)
    affected = (*plan.new_names, *(row.spec.full_name for row in plan.removed), *upstreams_to_plan(commit, op, plan))
    return replace(op, affected=affected or UNSET), plan


def _require_separate_rename(op: Apply, plan: Deployment) -> None:
    """Raise a 422 if a dependant leaves shadow mode while its upstream is renamed, which version 5 cannot apply."""
    new_names = plan.new_names
    for spec in op.schedules:
        row = plan.live_row(spec)
        if row is None or not row.enabled or row.reached_max_runs or not row.spec.shadow or spec.shadow:
            continue
        followed = follow_upstream(row.spec, new_names).trigger
        if followed != row.spec.trigger and followed == follow_upstream(spec, new_names).trigger:
            why = "before cluster version 6, it cannot leave shadow mode while its upstream is renamed"
            raise _invalid(f"schedule {spec.qualified_name}", f"{why}; apply the rename first")


def _check_later_steps(principal: Principal, pruned_ids: Sequence[str], rest: Read) -> Steps[Read]:
    """Lead to `rest` if the caller may prune these schedules. The state machine would find out only after pruning others."""
    yield
    if (targets := principal.targets) is None or not pruned_ids:
        return rest

    def check(_: sqlite3.Connection, commit: Commit) -> Steps[Read]:
        if refusal := ScopeCheck(commit, targets).check_removals(pruned_ids[:SLICE]):
            raise refusal_problem(OUT_OF_SCOPE, refusal.detail)
        return _check_later_steps(principal, pruned_ids[SLICE:], rest)

    return Read(check, needs_commit=True)


def prepare_retry(body: ApplyBody, principal: Principal, options: ApplyQuery, stored: OpResult) -> Steps[Change | Read]:
    """Lead to an empty operation, which gets the key's stored result, and to the warnings, which are not stored."""
    if stored.kind != "done":
        return _change(_EMPTY, [])
    try:
        op = yield from _validate(body)
    except Problem:  # another request under this key, or one that only an earlier release accepted
        return _change(_EMPTY, [])
    outcomes = stored.detail.get("schedules", ())
    outcome_of = {(each["namespace"], each["name"]): each["outcome"] for each in outcomes}
    created = {name for name, outcome in outcome_of.items() if outcome in {"created", "revived"}}
    op = with_source(replace(op, force=options.force or UNSET), options, body, principal)

    def repeat(db: sqlite3.Connection, fleet: Fleet, commit: Commit) -> Steps[Read]:
        plan = Deployment(schedule_lists.by_name(db, (spec.full_name for spec in op.schedules)))
        copies = review_copies(db, op, plan, created, commit.now_ms)
        warnings = [*copies.warnings, *_check_calls(body, fleet, None)]

        def steps() -> Steps[Read]:
            notes = yield from _collect_notes(op, plan, copies, commit)
            finish = partial(_change, _EMPTY, cautions=copies.cautions, notes=notes)
            query = partial(
                _repeat_warnings, specs=op.schedules, outcome_of=outcome_of, warnings=warnings, finish=finish
            )
            return Read(query, needs_diagnosis=True)

        return steps()

    return Read(repeat, needs_fleet=True, needs_commit=True, is_long=is_long_check(op, principal.targets))


def _check_calls(body: ApplyBody, fleet: Fleet, base64_args: Collection[str] | None) -> list[str]:
    """Return the warnings of `check_base64`, and those about schedules that lack a default of their task.

    Args:
        base64_args: None for a request that was already applied, which `check_base64` must not refuse.
    """
    affected = defaultdict[str, list[str]](list)
    for each in body.schedules:
        if each.call is not None:
            messages = [
                fleet.describe_missed_defaults(each.call, each),
                fleet.describe_unprotected_schedule(each.call, each),
            ]
            if base64_args is not None:
                messages.append(check_base64(fleet, each.call, each.pool, each.namespace, base64_args))
            for message in filter(None, messages):
                affected[message].append(f"{each.namespace}/{each.name}")
    return _grouped_warnings(affected)


def _grouped_warnings(affected: Mapping[str, Sequence[str]]) -> list[str]:
    """Return a warning for each schedule that has a message, or one for all of them if they are many."""
    return [
        f"{name}: {message}"
        for message, names in affected.items()
        for name in (names if len(names) <= _MAX_REPEATED else [f"{names[0]} and {len(names) - 1} more"])
    ]


def _repeat_warnings(
    db: sqlite3.Connection,
    *,
    specs: Sequence[ScheduleSpec],
    outcome_of: Mapping[tuple[str, str], str],
    warnings: Sequence[str],
    finish: Callable[[Sequence[str]], Change],
    diagnose: DiagnoseTarget,
) -> Steps[Change | Read]:
    """Collect the warnings of `SLICE` schedules that an earlier try applied, and lead to the next slice."""
    pairs = [(each, queries.schedule_named(db, each.namespace, each.name)) for each in specs[:SLICE]]
    found = [*warnings, *_check_targets(pairs, diagnose, lambda *_: False)]
    found += [each for each in calendar_warnings(specs[:SLICE], queries.head(db).now_ms) if each not in warnings]
    for spec, row in pairs:
        outcome = outcome_of.get(spec.full_name, "unchanged")
        if row is not None and outcome != "unchanged" and _is_unchanged(spec, row):
            found += _past_warnings(spec, row, _applied_past_times(db, row))
            found += repeated_revival_warnings(db, row) if outcome == "revived" else ()
            found += held_back.repeated_apply_warnings(row) if outcome != "changed" else ()

    def steps() -> Steps[Change | Read]:
        yield
        rest = partial(_repeat_warnings, specs=specs[SLICE:], outcome_of=outcome_of, warnings=found, finish=finish)
        return Read(rest, needs_diagnosis=True) if specs[SLICE:] else finish(found)

    return steps()


def _applied_past_times(db: sqlite3.Connection, row: Schedule) -> list[int]:
    """Return the `at` times that were past when the definition was applied, and that it ran or has yet to plan."""

    def has_run(at_ms: int) -> bool:
        found = queries.run_or_skip_at(db, row.schedule_id, at_ms)
        return isinstance(found, Run) and found.schedule_revision == row.definition_revision

    if row.spec.shadow or row.defined_ms is None:
        return []
    past = sorted(at_ms for at_ms in at_times(row.spec.trigger) if at_ms <= row.defined_ms)
    return [at_ms for at_ms in past if at_ms > row.watermark_ms or has_run(at_ms)]


def _validate(body: ApplyBody) -> Steps[Apply]:
    """Convert the definitions to an operation without caller and IDs, yielding between them. Rules become schedules."""
    calendars, specs, endpoints = Calendars(), list[ScheduleSpec](), list[EndpointSpec]()
    for i, calendar in enumerate(body.calendars):
        with _naming(f"calendar {calendar.name}"):
            calendars.add(i, calendar)
        yield
    for schedule in body.schedules:
        with _naming(f"schedule {schedule.namespace}/{schedule.name}"):
            specs.append(spec_of(schedule, calendars, ""))
        yield
    for rule in body.notify:
        with _naming(f"notify {rule.storage_namespace}/{rule.name}"):
            specs.append(rule_spec(rule))
        yield
    for endpoint in body.endpoints:
        with _naming(f"endpoint {endpoint.namespace}/{endpoint.name}"):
            endpoints.append(endpoint_spec(endpoint))
        yield
    pools = tuple(PoolSpec(each.name, each.limit) for each in body.pools)
    renamed = {f"{each.namespace}/{each.name}": former_names(each) for each in body.schedules if each.renamed_from}
    return Apply(UNSENT, pools, tuple(specs), tuple(endpoints), renamed_from=renamed or UNSET)


@contextmanager
def _naming(item: str) -> Iterator[None]:
    """Turn an invalid definition into a 422 that names the item and its key."""
    try:
        yield
    except (BadCalendar, InvalidDefinition) as error:
        raise _invalid(item, _with_key_path(error.keys, str(error))) from error


def _check_slice(
    db: sqlite3.Connection, checks: _Checks, start: int, diagnose: DiagnoseTarget, commit: Commit
) -> Steps[Change | Read]:
    """Check `SLICE` schedules against workers and the calendar, which the state machine lacks.

    The steps lead to the next slice, and after the last to `checks.finish`.
    """
    op, head = checks.op, queries.head(db)
    specs = op.schedules[start : start + SLICE]
    pairs = [(each, _row_under_new_name(each, checks.plan)) for each in specs]
    found = [*checks.warnings, *_check_targets(pairs, diagnose, partial(_must_fit_workers, checks.checked_tasks, head))]
    found += [each for each in calendar_warnings(specs, head.now_ms) if each not in checks.warnings]
    if not (op.force or commit.has(Feature.ONE_SHOT_RUNS_ONCE)) and any(
        check_repeated_one_shot(db, commit.head, *each, bounded=op.bounded) for each in pairs
    ):
        op = replace(op, force=False)  # a set field keeps it from cluster version 1, which would run it again
    found += [warning for spec in specs for warning in revival_warnings(commit, op, checks.plan, spec)]
    found += [warning for spec in specs for warning in held_back.apply_warnings(commit, op, checks.plan, spec)]
    declared = {each.full_name: each for each in op.schedules}
    retimings = [read_retiming(commit, each, checks.plan, declared) for each in specs]

    def steps() -> Steps[Change | Read]:
        review = checks.review
        for (spec, row), retiming in zip(pairs, retimings, strict=True):
            found.extend(_require_future_run(spec, row, head))
            found.extend(_past_warnings(spec, row, first_watermark.new_past_times(spec, row, commit.head)))
            if retiming is not None:
                review = with_retiming(review, retiming, commit.head)
                found.extend(manual_run_warnings(retiming, commit.head))
            yield
        done = checks._replace(op=op, warnings=found, review=review)
        return _slice_read(done, start + SLICE) if op.schedules[start + SLICE :] else _conclude(done, commit)

    return steps()


def _slice_read(checks: _Checks, start: int) -> Read:
    return Read(partial(_check_slice, checks=checks, start=start), needs_diagnosis=True, needs_commit=True)


def _row_under_new_name(spec: ScheduleSpec, plan: Deployment) -> Schedule | None:
    """Return the row that a definition continues, such that a rename alone is no change."""
    row = plan.rows.get(spec.full_name)
    return None if row is None else replace(row, spec=replace(row.spec, name=spec.name))


def _conclude(checks: _Checks, commit: Commit) -> Change | Read:
    """Return the change or preview of a checked apply; raise the refusal of a strict one that has cautions."""
    op = checks.op
    reviewed = [each.caution for each in checks.review.findings if each.holds_at(commit.now_ms)]
    cautions = [*checks.plan.cautions, *reviewed]
    if checks.review.is_strict and cautions:
        cautions += checks.copies.cautions  # or omitting `--strict` for another reason would accept these unseen
        listed = {spec.qualified_name for spec in op.schedules if isinstance(spec.trigger, At)}
        advice = explain_strict_refusal(cautions, listed, commit.head.restored_ms)
        raise refusal_problem(STRICT, strict_refusal(cautions).detail, advice)
    if checks.copies.refused or (checks.review.is_strict and checks.copies.cautions):
        is_long = is_long_check(op, checks.principal.targets)
        return Read(partial(_refuse_copies, checks=checks), needs_commit=True, is_long=is_long)
    if not commit.has(Feature.CHECKED_DEPLOYMENTS):  # which cannot record that an occurrence was left out
        cautions = [replace(each, needs_force=each.first_missed is not None) for each in cautions]
    else:  # also without findings, because another apply may outdate that
        op = replace(op, review=checks.review)
    return checks.finish(op, checks.warnings, cautions + checks.copies.cautions, checks.notes)


def _refuse_copies(_: sqlite3.Connection, checks: _Checks, commit: Commit) -> NoReturn:
    """Raise the refusal of a new copy, unless the state machine would refuse the apply for another reason."""
    check_state(commit, checks.op, checks.principal)
    if refused := checks.copies.refused:
        detail = {"schedule": refused[0].schedule, "same_target_as": refused[0].other}
        raise refusal_problem(POSSIBLE_DUPLICATE, detail, explain_copies(refused))
    raise refusal_problem(STRICT, strict_refusal(checks.copies.cautions).detail)


def _with_ids(op: Apply, operation: Operation, new_id: NewId) -> Apply:
    """Complete the operation. Each schedule gets a fresh ID, which is used only if it is new."""
    return replace(
        op, operation=operation, schedules=tuple(replace(each, schedule_id=new_id()) for each in op.schedules)
    )


def _change(
    op: Apply, warnings: Sequence[ApplyWarning], cautions: Sequence[Caution] = (), notes: Sequence[str] = ()
) -> Change:
    if op.review:  # the result says which of its findings held at the commit
        reviewed = {each.caution for each in op.review.findings}
        cautions = [each for each in cautions if each not in reviewed]

    def advise(commit: Commit, result: Mapping[str, Any]) -> dict[str, object]:
        # The result lacks the cautions of a large apply's earlier steps, and all of them before cluster version 6.
        merged = list(dict.fromkeys([*cautions, *convert(result.get("cautions", ()), list[Caution])]))
        sentences = describe_warnings(warnings, merged, partial(offer, commit), commit.head.restored_ms)
        stopped = notes_on_stop(
            commit.tables, [(each["namespace"], each["name"]) for each in result.get("deleted", ())]
        )
        fields = {"warnings": sentences, "cautions": to_builtins(merged), "notes": stopped, "definition_notes": notes}
        return {name: value for name, value in fields.items() if value}

    return Change(partial(_with_ids, op), advise=advise)


def _past_warnings(spec: ScheduleSpec, row: Schedule | None, past: Sequence[int]) -> list[str]:
    """Return one warning about a schedule's new `at` times in the past, if it has any."""
    if not past:
        return []
    times = format_timestamp(past[0]) + (f" (and {len(past) - 1} more)" if past[1:] else "")
    effect = "so it is due immediately"
    if row is not None and row.deleted_ms is None and not row.enabled:
        effect = "and the schedule is disabled; to run it, use `enable --catch-up`"
    return [f"{spec.qualified_name}: at {times} is in the past, {effect}"]


def _check_targets(
    pairs: Sequence[tuple[ScheduleSpec, Schedule | None]],
    diagnose: DiagnoseTarget,
    must_fit: Callable[[ScheduleSpec, Schedule | None], bool],
) -> list[str]:
    """Return warnings about targets that workers cannot run now, and about likely mistakes in them.

    Raises:
        Problem: 422 if every worker with the task rejects the arguments of a schedule that `must_fit`.
    """
    affected = defaultdict[str, list[str]](list)
    for spec, row in pairs:
        problem = diagnose(default_target(spec), spec.pool, spec.namespace, not_idempotent=spec.idempotent is False)
        if problem is None or (problem.cause == "arguments" and has_required_params(spec)):
            continue
        if problem.refused and must_fit(spec, row):
            message = f"call: {problem.message}; first deploy a worker that accepts these arguments, or name its code with --tasks"
            raise _invalid(f"schedule {spec.qualified_name}", message)
        affected[describe_problem(problem)].append(spec.qualified_name)
    return [*_grouped_warnings(affected), *filter(None, (target_warning(spec) for spec, _ in pairs))]


def _must_fit_workers(checked: Container[str], head: Head, spec: ScheduleSpec, row: Schedule | None) -> bool:
    """Return whether a schedule is new or changed, may still run, and calls a task that the caller has not checked."""
    is_checked = isinstance(spec.target, TaskTarget) and spec.target.task in checked
    return not (is_checked or _is_unchanged(spec, row) or stays_ended(spec, row, head.now_ms))


def _require_future_run(spec: ScheduleSpec, row: Schedule | None, head: Head) -> list[str]:
    """Raise a 422 if a new or changed time-based schedule has no occurrence left, or warn if it had ended before."""
    if _is_unchanged(spec, row) or isinstance(spec.trigger, After | Manual | OnEvents):
        return []
    if row is not None and row.was_pruned and (row.spec.trigger, row.spec.end_ms) == (spec.trigger, spec.end_ms):
        return []  # a rollback may bring back a schedule that has ended
    # Past `at` times still run within the catch-up window.
    parts = spec.trigger.triggers if isinstance(spec.trigger, AnyOf) else (spec.trigger,)
    after_ms = head.now_ms - (max_lateness_ms(spec) + 1 if any(isinstance(part, At) for part in parts) else 0)
    anchor_ms = first_watermark.planning_start(spec, row, head, Feature.EDIT_KEEPS_PLANNING.since).anchor_ms
    try:
        check_timing(timing_of(spec, anchor_ms, head.now_ms), after_ms)
    except BadExpression as error:
        if not stays_ended(spec, row, head.now_ms):
            raise _invalid(f"schedule {spec.qualified_name}", str(error)) from error
        return [f"{spec.qualified_name}: it has ended, so this change runs nothing; remove it, or move its end"]
    return []


def _is_unchanged(spec: ScheduleSpec, row: Schedule | None) -> bool:
    return row is not None and row.deleted_ms is None and not changed_keys(row.spec, spec)


def _invalid(item: str, why: str) -> Problem:
    return Problem(422, "Unprocessable Content", f"{item}: {why}.", "not_done")


def _require_unique(kind: str, names: Sequence[str]) -> None:
    """Raise a 422 for the first duplicate name; `kind` labels it in the message."""
    seen: set[str] = set()
    for name in names:
        if name in seen:
            raise _invalid(f"{kind} {name}", "is defined twice in one apply; remove or rename one")
        seen.add(name)


def _with_key_path(keys: Sequence[str | int], message: str) -> str:
    """Prefix a message with its key path, unless it already starts with it."""
    path = "".join(f"[{key}]" if isinstance(key, int) else f".{key}" for key in keys).removeprefix(".")
    return message if not path or message.startswith(f"{path} ") else f"{path}: {message}"
