"""One-off jobs: submit, reschedule, get and list."""

import dataclasses
import sqlite3
from collections.abc import Callable, Collection, Mapping, Sequence
from functools import partial
from typing import Any, Final

from msgspec import UNSET
from msgspec.structs import replace

from fencepost.cluster.http.auth import Principal
from fencepost.cluster.http.listener import Request
from fencepost.cluster.http.problem import Problem
from fencepost.models.jobs import (
    RESCHEDULE_JOB,
    SCHEDULED,
    SUBMIT_JOB,
    JobBody,
    JobForm,
    RescheduleBody,
    describe_unsuccessful_duplicate,
)
from fencepost.models.queries import GET_JOB, LIST_JOBS, JobQuery, JobsQuery, SubmitQuery
from fencepost.runner.checkpoint.apply.jobs import ignored_settings
from fencepost.runner.checkpoint.ops import VERSION
from fencepost.runner.checkpoint.ops.job_ops import RescheduleJob, SubmitJob
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.states.run import TERMINAL
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.cursors import DueCursor
from fencepost.runner.checkpoint.tables.jobs import job_results, job_rows
from fencepost.runner.checkpoint.tables.runs.selection import Found, page_of_jobs, page_of_newest_jobs
from fencepost.runner.checkpoint.tables.slices import Sliced
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.checkpoint.tables.webhooks import deliveries
from fencepost.runner.ids import format_timestamp, job_id, job_name
from fencepost.runner.management.advice.outstanding.outstanding_items import describe_if_outstanding, without_polls
from fencepost.runner.management.advice.ports import DiagnoseTarget, IsStillRunning
from fencepost.runner.management.advice.rerun.cancelled_work import with_cancelled_work
from fencepost.runner.management.api import parameters
from fencepost.runner.management.api.access.permissions import (
    may_access,
    may_read_arguments,
    may_read_output,
    require_access,
    visible_error,
)
from fencepost.runner.management.api.deployment.apply import check_base64
from fencepost.runner.management.api.filters import selection_of
from fencepost.runner.management.api.full_pages import fill_page
from fencepost.runner.management.api.held_reads import awaited_rows_of
from fencepost.runner.management.api.jobs.same_job import find_same_job
from fencepost.runner.management.api.parameters import decode_query
from fencepost.runner.management.api.replies import TITLES, not_found
from fencepost.runner.management.api.request_kinds import Change, DeferredChange, ParsedRequest, Read, ReadContext
from fencepost.runner.management.api.router import Router
from fencepost.runner.management.definitions.job import NO_DEADLINE_S, check_reschedule, job_spec
from fencepost.runner.management.definitions.policies import InvalidDefinition
from fencepost.runner.management.definitions.schedule import retry_on_warning
from fencepost.runner.management.definitions.spelling import decode_any_spelling
from fencepost.runner.management.forms.job_result import result_form
from fencepost.runner.management.forms.resolutions import resolution_form
from fencepost.runner.schedule_spec import ScheduleSpec
from fencepost.runner.workers.fleet import Fleet
from fencepost.worker.protocol import TaskTarget

router: Final = Router()

_UNCHANGED: Final = "and submitting it again does not change that; check its result"
_IGNORED: Final = {
    "required": f"a job with this ID exists and is not required, {_UNCHANGED}",
    "idempotent": f"a job with this ID exists and has another setting of `idempotent`, {_UNCHANGED}",
}


@router.post(SUBMIT_JOB, query=SubmitQuery)
def post_job(request: Request) -> ParsedRequest:
    options = decode_query(request, SubmitQuery)
    body = parameters.decode_body(request, JobBody, partial(decode_any_spelling, struct=JobBody))
    require_access(request.principal, body.namespace)
    spec, delay_ms = checked_submission(body)
    bounded = request.principal.namespaces is not None
    change = Change(
        lambda operation, new_id: SubmitJob(operation, replace(spec, schedule_id=new_id()), delay_ms, bounded),
        warnings=partial(submission_warnings, spec, body),
        review_refusal=partial(review_conflict, spec),
    )
    base64_args = options.base64_args.split(",") if options.base64_args else ()
    if body.call is None or not (base64_args or body.call.base64_args):
        return change
    check = partial(_unless_misread, change=change, spec=spec, base64_args=base64_args)
    return DeferredChange(lambda db, context: check(db, fleet=context.fleet()), retry=lambda *_: change)


def checked_submission(body: JobBody) -> tuple[ScheduleSpec, int | None]:
    """Return a job's definition and its delay, which is None if it has a time; raise a `Problem` if it is invalid."""
    try:
        spec = job_spec(body, 0 if body.at is None else parameters.parse_timestamp(body.at, "at"))
    except InvalidDefinition as error:
        raise _invalid_job(error) from error
    if body.call is not None and body.retry.attempts is None:
        spec = replace(spec, retry=replace(spec.retry, postpones=True))
    return spec, (body.delay_ms or 0) if body.at is None else None


def review_conflict(spec: ScheduleSpec, db: sqlite3.Connection, refusal: OpResult, fleet: Fleet) -> OpResult:
    """Answer a submission with the existing job if the two differ only in omitted defaults."""
    if refusal.reason != "job_conflict" or (job := find_same_job(db, spec, fleet)) is None:
        return refusal
    form = job_form(db, queries.head(db).cluster_id, job)
    found = {name: getattr(form, name) for name in ("namespace", "id", "at", "state", "run_id")}
    found |= ignored_settings(spec, job.spec)
    return OpResult("done", detail={**found, "created": False}, again=refusal.again)


def _unless_misread(
    db: sqlite3.Connection, *, fleet: Fleet, change: Change, spec: ScheduleSpec, base64_args: Collection[str]
) -> Change:
    """Return a submission; raise a 422 if it is new and a worker would pass Base64 to the task as the bytes themselves."""
    if not isinstance(spec.target, TaskTarget) or job_rows.by_name(db, spec.namespace, spec.name) is not None:
        return change
    if (warning := check_base64(fleet, spec.target, spec.pool, spec.namespace, base64_args)) is None:
        return change
    others = change.warnings or (lambda *_: [])
    return dataclasses.replace(change, warnings=lambda result, workers: [*others(result, workers), warning])


@router.post(RESCHEDULE_JOB)
def post_reschedule(request: Request) -> ParsedRequest:
    body = parameters.body_without_query(request, RescheduleBody)
    require_access(request.principal, body.namespace)
    try:
        check_reschedule(body)
    except InvalidDefinition as error:
        raise _invalid_job(error) from error
    at_ms = 0 if body.at is None else parameters.parse_timestamp(body.at, "at")
    return Change(
        lambda operation, _: RescheduleJob(operation, body.namespace, job_name(body.id), at_ms, body.delay_ms)
    )


def _invalid_job(error: InvalidDefinition) -> Problem:
    return Problem(422, TITLES[422], f"Invalid job: {'.'.join(map(str, error.keys))}: {error}.", "not_done")


@router.get(GET_JOB, may_wait=True)
def get_job(request: Request, query: JobQuery) -> ParsedRequest:
    def read(db: sqlite3.Connection, context: ReadContext) -> JobForm:
        commit, diagnose, is_running = context.commit(db), context.diagnoser(db), context.owner.is_still_running
        return find_job(db, request.principal, query.namespace, query.id, commit, diagnose, is_running)

    def awaited_rows(db: sqlite3.Connection, _: ReadContext) -> tuple[str, ...]:
        job = _visible_job(db, request.principal, query.namespace, query.id)
        run_id = job.run_id(queries.head(db).cluster_id)
        if job.is_scheduled:
            return f"schedule:{job.spec.schedule_id}", f"run:{run_id}"
        return awaited_rows_of(queries.run(db, run_id))

    return Read(read, awaited_rows)


def _visible_job(db: sqlite3.Connection, principal: Principal, namespace: str, caller_id: str) -> job_rows.Job:
    job = job_rows.by_name(db, namespace, job_name(caller_id)) if may_access(principal, namespace) else None
    if job is None:
        raise not_found("job", f"{namespace}/{caller_id}")
    return job


def submission_warnings(spec: ScheduleSpec, body: JobBody, result: Mapping[str, Any], fleet: Fleet) -> list[str]:
    """Warn if a new job lacks its task's defaults, or no worker could start it. The worker may be deployed next."""
    if not result.get("created"):
        ignored = [warning for setting, warning in _IGNORED.items() if setting in result]
        unsuccessful = describe_unsuccessful_duplicate(body.id, result.get("state", ""))
        return ignored if unsuccessful is None else [*ignored, unsuccessful]
    problem = fleet.diagnose(spec.target, spec.pool, spec.namespace)
    waits = f"{problem.message}; the job waits for a compatible worker" if problem and problem.waits else None
    missed = None if body.call is None else fleet.describe_missed_defaults(body.call, body)
    return [each for each in (waits, missed, retry_on_warning(spec)) if each]


@router.get(LIST_JOBS)
def get_jobs(request: Request, query: JobsQuery) -> ParsedRequest:
    selection = dataclasses.replace(
        selection_of(query, request.principal),
        states=None if query.state is None else (query.state,),
        without_resolved=query.without_resolved or None,
    )

    def read_with[C](find: Callable[..., Sliced[Found[str, C]]], after: C | None) -> Read:
        def read_part(context: ReadContext, cursor: C | None, limit: int) -> Sliced[tuple[list[JobForm], C | None]]:
            db, schedule_ids, reached = yield from find((yield), selection, cursor, limit)
            is_running, version = context.owner.is_still_running, context.node.cluster_version
            return (yield from _job_forms(db, schedule_ids, request.principal, is_running, version)), reached

        return Read(lambda _, context: fill_page(partial(read_part, context), after, query.limit))

    if query.order == "newest":
        return read_with(page_of_newest_jobs, parameters.parse_before(query.after, DueCursor.parse, "after"))
    return read_with(
        page_of_jobs, None if query.after is None else "/".join(parameters.split_name(query.after, "after"))
    )


def find_job(
    db: sqlite3.Connection,
    principal: Principal,
    namespace: str,
    caller_id: str,
    commit: Commit,
    diagnose: DiagnoseTarget | None = None,
    is_running: IsStillRunning = without_polls,
) -> JobForm:
    """Return the job with the ID `caller_id`; raise a 404 if it is missing or hidden from the principal."""
    job = _visible_job(db, principal, namespace, caller_id)
    form = job_form(db, queries.head(db).cluster_id, job, principal, is_running, version=commit.version)
    target = queries.verified_target(db, job.spec.schedule_id, job.digest)
    if diagnose is not None and form.state in {SCHEDULED, "Pending"}:
        problem = diagnose(target, form.pool, namespace)
        form = replace(form, cannot_start=problem.message) if problem and problem.waits else form
    if not isinstance(target, TaskTarget) or not may_read_arguments(principal, job.spec):
        return form
    form = replace(form, call=replace(target, store_result=UNSET))  # a client of 0.12.0 would reject that field
    if form.state != "Succeeded" or form.run_id is None:
        return form
    returned = job_results.of_last_success(db, job.spec.schedule_id, form.run_id)
    return form if returned is None else replace(form, result=result_form(returned))


def _job_forms(
    db: sqlite3.Connection, schedule_ids: Sequence[str], principal: Principal, is_running: IsStillRunning, version: int
) -> Sliced[list[JobForm]]:
    cluster_id, forms = queries.head(db).cluster_id, list[JobForm]()
    for schedule_id in schedule_ids:
        for job in job_rows.by_ids(db, [schedule_id]):
            forms.append(job_form(db, cluster_id, job, principal, is_running, version=version))
            if forms[-1].outstanding:
                db = yield  # its advice takes a millisecond
    return forms


def job_form(
    db: sqlite3.Connection,
    cluster_id: str,
    job: job_rows.Job,
    reader: Principal | None = None,
    is_running: IsStillRunning = without_polls,
    *,
    version: int = VERSION,
) -> JobForm:
    """Describe a job. Its error needs a `reader` who may see it."""
    spec, run = job.spec, None if job.is_scheduled else queries.run(db, job.run_id(cluster_id))
    ended_ms = run.ended_ms if run is not None and run.state in TERMINAL else job.cancelled_ms
    is_overruled = spec.idempotent is True and run is not None and run.idempotent is False
    form = JobForm(
        namespace=spec.namespace,
        id=job_id(spec.name),
        state=job.state(run),
        reason=None if run is None else run.reason,
        maybe_delivered=run is not None and deliveries.may_have_been_delivered(db, run),
        run_id=None if run is None else run.run_id,
        at=format_timestamp(job.due_ms),
        task=spec.target.task if isinstance(spec.target, TaskTarget) else None,
        endpoint=spec.delivery_endpoint,
        pool=spec.pool if run is None else run.pool,
        group=spec.group,
        deadline_s=None if spec.deadline_s == NO_DEADLINE_S else spec.deadline_s,
        retention_s=spec.retention_s,
        on_unknown=None if spec.is_delivery else spec.on_unknown,
        submitted_at=format_timestamp(job.submitted_ms),
        ended_at=None if ended_ms is None else format_timestamp(ended_ms),
        error=visible_error(db, reader, run) if run and reader else None,
        started=False if job.cancelled_ms is not None else None,
        resolution=resolution_form(run, with_reason=reader is not None and may_read_output(reader, run)),
        required=spec.is_required or UNSET,
        required_by_default=spec.is_required_by_default or UNSET,
        idempotent=False if is_overruled else spec.idempotent,
        required_within_s=spec.required_within_s,
        outstanding=UNSET if run is None else describe_if_outstanding(db, run, is_running, version),
    )
    return form if run is None else with_cancelled_work(form, db, run)
