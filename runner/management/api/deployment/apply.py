"""Serves an apply: runs the review of the `deployment` package, and builds the change or the dry run's result."""

import sqlite3
from collections.abc import Collection, Mapping
from functools import partial
from typing import Any, Final, NoReturn
from uuid import UUID

from msgspec import UNSET, convert, to_builtins
from msgspec.structs import replace

from fencepost.cluster.http.auth import Principal
from fencepost.cluster.http.problem import Problem
from fencepost.models.common import UNCHECKED, ActionForm
from fencepost.models.definitions import ApplyBody, Caution, PreviewForm
from fencepost.models.jobs import BASE64_NOT_DECODED
from fencepost.models.queries import ApplyQuery
from fencepost.runner.calendar.timestamps import parse_utc_ms
from fencepost.runner.calendar.zone_cutover import first_offsets
from fencepost.runner.checkpoint.apply.idempotency import lost_result_reason
from fencepost.runner.checkpoint.apply.schedules.schedule_changes import ApplyPlan
from fencepost.runner.checkpoint.ops.management_ops import Operation
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.ops.schedule_ops import Apply
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.slices import Sliced
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.management.advice.offers import offer
from fencepost.runner.management.advice.once.once_evidence import once_decides
from fencepost.runner.management.advice.outstanding.stopped_work import notes_on_removal
from fencepost.runner.management.advice.ports import UNSENT
from fencepost.runner.management.advice.rerun.repeat_evidence import assess_occurrences
from fencepost.runner.management.api.access.permissions import protect_global_rules
from fencepost.runner.management.api.deployment.apply_request import with_source
from fencepost.runner.management.api.dry_run import dry_run
from fencepost.runner.management.api.replies import TITLES, refusal_problem
from fencepost.runner.management.api.request_kinds import Change, NewId, ReadContext
from fencepost.runner.management.definitions.base64_arguments import find_base64_problem
from fencepost.runner.management.deployment.context import ApplyRequest, State
from fencepost.runner.management.deployment.preview import build_preview, check_listing_names
from fencepost.runner.management.deployment.report import Refusal, Report
from fencepost.runner.management.deployment.review import pause_before_check, review_apply
from fencepost.runner.management.deployment.validation import build_operation
from fencepost.runner.management.deployment.wording import describe_cautions
from fencepost.runner.schedule_spec import After, ScheduleSpec
from fencepost.runner.workers.fleet import Fleet
from fencepost.worker.protocol import TaskTarget

_EMPTY: Final = Apply(UNSENT, (), ())
_KEYS_LOOK_OLD: Final = (
    "Cluster time is ahead of this voter's clock, so even a new Idempotency-Key would be refused as too old;"
    " correct the clock, or run `fencepost clock rewind` if it is right."
)


def check_base64(fleet: Fleet, call: TaskTarget, pool: str, namespace: str, base64_args: Collection[str]) -> str | None:
    """Raise a 422 if a connected worker would misread a job's Base64 arguments, or return a warning if one might."""
    problem = find_base64_problem(fleet, call, pool, namespace, base64_args)
    if problem is not None and problem.is_misread:
        raise Problem(422, TITLES[422], problem.text, "not_done", code=BASE64_NOT_DECODED)
    return None if problem is None else problem.text


def prepare(context: ReadContext, body: ApplyBody, principal: Principal, options: ApplyQuery) -> Sliced[Change]:
    """Return the change of an apply.

    Raises:
        Problem: 422 for the first definition that is invalid or has no future run, or another refusal of the review.
    """
    op = yield from build_operation(body)
    report = yield from _review(context, ApplyRequest(body, options, principal), op)
    op = yield from with_zone_offsets(report.operation(), report.context.commit.now_ms)
    return Change(partial(_with_ids, op), advise=partial(_advise, report))


def preview(context: ReadContext, body: ApplyBody, principal: Principal, options: ApplyQuery) -> Sliced[PreviewForm]:
    """Return the result of a dry run, or raise the refusal that the change would get now."""
    request = ApplyRequest(body, options, principal)
    op = yield from build_operation(body)
    report = yield from _review(context, request, op)
    db = yield pause_before_check(request, report.context.op)
    commit = context.commit(db)
    if lost_result_reason(commit.head, context.now_ms()) is not None:
        raise Problem(409, "Conflict", _KEYS_LOOK_OLD, "not_done")
    return build_preview(commit, _check_state(commit, report.operation(), principal), report)


def prepare_retry(
    context: ReadContext, body: ApplyBody, principal: Principal, options: ApplyQuery, stored: OpResult
) -> Sliced[Change]:
    """Return an empty operation, which gets the key's stored result, with the warnings, which are not stored."""
    unreviewed = Change(partial(_with_ids, _EMPTY), advise=partial(_advise, None))
    if stored.kind != "done":
        return unreviewed
    try:
        op = yield from build_operation(body)
    except Problem:  # another request under this key, or one that only an earlier release accepted
        return unreviewed
    outcomes = {(each["namespace"], each["name"]): each["outcome"] for each in stored.detail.get("schedules", ())}
    report = yield from _review(context, ApplyRequest(body, options, principal, outcomes), op)
    return Change(partial(_with_ids, _EMPTY), advise=partial(_advise, report))


def _review(context: ReadContext, request: ApplyRequest, op: Apply) -> Sliced[Report]:
    """Return the report on an apply, or raise its refusal."""

    def read_state(db: sqlite3.Connection) -> State:
        return State(context.commit(db), queries.head(db), context.fleet(), context.diagnoser(db))

    op = replace(op, bounded=request.principal.namespaces is not None, force=request.options.force or UNSET)
    op = with_source(op, request.options, request.body, request.principal)
    report = yield from review_apply(request, op, read_state)
    if isinstance(report, OpResult):
        _refuse(Refusal(report))
    if (refusal := report.find_refusal()) is None:
        return report
    if refusal.is_forcible:  # a refusal of the state machine comes first, because `force` would not lift it
        db = yield pause_before_check(request, report.context.op)
        _check_state(context.commit(db), report.context.op, request.principal)
    _refuse(refusal)


def _refuse(refusal: Refusal) -> NoReturn:
    raise refusal_problem(refusal.result.reason or refusal.result.kind, refusal.result.detail, refusal.advice)


def _check_state(commit: Commit, op: Apply, principal: Principal) -> ApplyPlan:
    """Return what the state machine would do with an apply now, or raise its refusal."""
    protect_global_rules(commit.tables, None, principal, op)
    specs = tuple(replace(spec, schedule_id=str(UUID(int=n))) for n, spec in enumerate(op.schedules))
    return dry_run(commit, replace(op, schedules=specs), principal, check_listing_names)


def _with_ids(op: Apply, operation: Operation, new_id: NewId) -> Apply:
    """Complete the operation. Each schedule gets a fresh ID, which is used only if it is new."""
    return replace(
        op, operation=operation, schedules=tuple(replace(each, schedule_id=new_id()) for each in op.schedules)
    )


def _offer(commit: Commit, action: ActionForm) -> ActionForm:
    """Offer a warning's command. The warning suspects a run at the former time, which `once` can rule out."""
    if action.caution != UNCHECKED or action.force or action.schedule is None:
        return offer(commit, action)
    schedule = queries.schedule_named(commit.tables, *action.schedule.split("/", 1))
    first_ms, last_ms = parse_utc_ms(action.first or ""), parse_utc_ms(action.last or "")
    if schedule is not None and first_ms and last_ms and once_decides(commit.tables, schedule):
        action = action.assessed(assess_occurrences(commit.tables, schedule, first_ms, last_ms))
    return offer(commit, action)


def _advise(report: Report | None, commit: Commit, result: Mapping[str, Any]) -> dict[str, object]:
    """Return the fields of the response that the state machine's result lacks."""
    offer_now = partial(_offer, commit)
    # The result lacks the cautions of a large apply's earlier steps.
    found = [] if report is None else report.cautions(omit_recorded=True)
    cautions = list(dict.fromkeys([*found, *convert(result.get("cautions", ()), list[Caution])]))
    warnings = [] if report is None else report.warnings(offer_now)
    deleted = [(each["namespace"], each["name"]) for each in result.get("deleted", ())]
    fields = {
        "warnings": warnings + describe_cautions(cautions, offer_now),
        "cautions": to_builtins(cautions),
        "notes": notes_on_removal(commit.tables, deleted, commit.head.now_ms),
        "definition_notes": [] if report is None else report.notes(offer_now, partial(_stored_row, commit), commit),
    }
    return {name: value for name, value in fields.items() if value}


def _stored_row(commit: Commit, spec: ScheduleSpec) -> Schedule | None:
    return queries.schedule_named(commit.tables, *spec.full_name)


def with_zone_offsets(op: Apply, now_ms: int) -> Sliced[Apply]:
    """Return the apply with the offsets that the state machine needs for the dates of `once`, yielding between zones."""
    declaring = [spec for spec in op.schedules if spec.once]
    # A dependant has the local time of its chain's first schedule.
    has_dependant = any(isinstance(spec.trigger, After) for spec in declaring)
    offsets = {}
    for zone in sorted({spec.timezone for spec in (op.schedules if has_dependant else declaring)} - {"UTC"}):
        offsets[zone] = first_offsets(zone, now_ms)
        yield
    return replace(op, zone_offsets=offsets) if offsets else op
