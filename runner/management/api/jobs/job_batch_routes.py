"""Submits a batch of one-off jobs as the operations that single requests use.

Each job's idempotency key derives from the request's key and the job's name, so a batch can be repeated, divided or
reordered under one key.
"""

import hashlib
import sqlite3
from collections import Counter
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Annotated, Final

import msgspec
from msgspec import Meta, Raw, Struct
from msgspec.structs import replace

from fencepost.cluster.http.auth import Principal
from fencepost.cluster.http.listener import Reply, Request
from fencepost.cluster.http.problem import Problem
from fencepost.models.jobs import (
    MAX_SUBMITTED,
    SUBMIT_JOB,
    SUBMIT_JOBS,
    JobBatchResult,
    JobBody,
    JobChanged,
    SubmissionError,
    SubmissionResult,
    key_in_batch,
)
from fencepost.models.queries import SubmitQuery
from fencepost.runner.checkpoint.ops import VERSION
from fencepost.runner.checkpoint.ops.job_ops import SubmitJob
from fencepost.runner.checkpoint.ops.management_ops import Operation
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.jobs import job_rows
from fencepost.runner.checkpoint.tables.result_keys import ordered_key
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.management.api.access.permissions import require_access
from fencepost.runner.management.api.bulk.batch_budget import cost_of
from fencepost.runner.management.api.bulk.batches import submit_all
from fencepost.runner.management.api.deployment.apply import check_base64
from fencepost.runner.management.api.idempotency_key import digest_prefix, operation_of
from fencepost.runner.management.api.jobs.distant_jobs import distance_problem
from fencepost.runner.management.api.jobs.found_jobs import find_jobs
from fencepost.runner.management.api.jobs.job_routes import checked_submission, review_conflict, submission_warnings
from fencepost.runner.management.api.parameters import DECODING_ERRORS, decode_body, decode_query, invalid_body
from fencepost.runner.management.api.ports import Voter
from fencepost.runner.management.api.replies import json_reply, not_applied, refusal_problem
from fencepost.runner.management.api.request_kinds import OwnerRequest, ParsedRequest
from fencepost.runner.management.api.router import Router
from fencepost.runner.management.api.stored_results import needs_access_check, scope_refusal
from fencepost.runner.management.api.version_hold import name_hold
from fencepost.runner.management.definitions.spelling import decode_any_spelling
from fencepost.runner.owner.proposer import version_error
from fencepost.runner.schedule_spec import ScheduleSpec
from fencepost.runner.workers.fleet import Fleet
from fencepost.worker.protocol import TaskTarget
from fencepost.worker.protocol.frozen_target import digest_of, target_bytes

router: Final = Router()


class _RawBatch(Struct, forbid_unknown_fields=True):
    """A `JobBatchBody` whose jobs are validated one by one."""

    jobs: Annotated[list[Raw], Meta(max_length=MAX_SUBMITTED)]


@dataclass(slots=True)
class _Job:
    """A valid job of a batch.

    Attributes:
        operation: as if it had been sent alone, which is how earlier releases stored its result.
        outcome: None until it is decided.
        is_id_in_use: according to a read that nothing has confirmed.
    """

    body: JobBody
    spec: ScheduleSpec
    delay_ms: int | None
    operation: Operation
    outcome: OpResult | Problem | None = None
    warning: str | None = None
    is_id_in_use: bool = False


@router.post(SUBMIT_JOBS, query=SubmitQuery)
def post_job_batch(request: Request) -> ParsedRequest:
    base64_args = decode_query(request, SubmitQuery).base64_args
    items = _parse_jobs(request)
    for namespace in {each.body.namespace for each in items if isinstance(each, _Job)}:
        require_access(request.principal, namespace)
    submit = partial(_submit, request=request, items=items, base64_args=base64_args.split(",") if base64_args else ())
    return OwnerRequest(submit, is_change=True)


def _parse_jobs(request: Request) -> list[_Job | Problem]:
    """Return each job of a request, or its own error."""
    encoded_jobs = decode_body(request, _RawBatch).jobs
    if not encoded_jobs:
        return []
    operation = operation_of(request)
    prefix = digest_prefix(request, SUBMIT_JOB.path)
    return [_parse_job(bytes(raw), operation, prefix) for raw in encoded_jobs]


def _parse_job(raw: bytes, batch: Operation, prefix: bytes) -> _Job | Problem:
    try:
        body = decode_any_spelling(raw, JobBody)
    except DECODING_ERRORS as error:
        return invalid_body(error)
    try:
        spec, delay_ms = checked_submission(body)
    except Problem as problem:
        return problem
    key = key_in_batch(batch.key, body.namespace, body.id)
    digest = hashlib.sha256(prefix + raw).hexdigest()
    return _Job(body, spec, delay_ms, replace(batch, key=key, digest=digest))


async def _submit(
    voter: Voter, *, request: Request, items: Sequence[_Job | Problem], base64_args: Collection[str]
) -> Reply:
    """Submit the jobs that no read can answer. Only those count toward the rate limit, so a repeat makes progress."""
    principal = request.principal
    valid = [each for each in items if isinstance(each, _Job)]
    keys = [each.operation.key for each in valid]
    async with voter.batch_budget.reserve(principal.account, cost_of(len(valid), len(request.body)), keys):
        await voter.node.read(lambda db: _decide_known(db, valid, base64_args, voter.owner.fleet()))
        _refuse_distant(valid, voter.clock.wall_ms())
        _refuse_unsupported(valid, voter)
        await _decide_found(valid, voter, principal)
        if new := [each for each in valid if each.outcome is None]:
            allowed = voter.enforce_rate_limit(principal, jobs=len(new))
            detail = f"Rate limit: only {allowed} of {len(new)} new jobs were accepted; send the others again."
            for job in new[allowed:]:
                job.outcome = Problem(429, "Too Many Requests", detail, "not_done")
            del new[allowed:]
        bounded = principal.namespaces is not None
        schedule_ids = sorted(voter.new_id() for _ in new)  # a group's jobs start in this order
        ops = (
            SubmitJob(job.operation, replace(job.spec, schedule_id=schedule_id), job.delay_ms, bounded, in_batch=True)
            for job, schedule_id in zip(new, schedule_ids, strict=True)
        )
        fleet = voter.owner.fleet()
        results = await submit_all(voter, [voter.with_cluster_settings(op, fleet) for op in ops], MAX_SUBMITTED)
        for job, result in zip(new, results, strict=True):
            job.outcome = result
    if repeats := [each for each in valid if _repeats_another_caller(each, principal)]:
        version = voter.node.cluster_version
        await voter.node.read(lambda db: _refuse_out_of_scope(Commit.read_only(db, 0, version), repeats, principal))
    fleet = voter.owner.fleet()
    if any(isinstance(each.outcome, OpResult) and each.outcome.kind == "refused" for each in valid):
        await voter.node.read(partial(_review_conflicts, valid=valid, fleet=fleet))
    return json_reply(JobBatchResult([_result_of(each, fleet) for each in items]))


def _decide_known(db: sqlite3.Connection, valid: Sequence[_Job], base64_args: Collection[str], fleet: Fleet) -> None:
    """Set the outcome of each job that has a stored result, or whose bytes a worker would misread."""
    names_in_use = job_rows.names_in_use(db, [job.spec.full_name for job in valid])
    for job, stored in zip(valid, _stored_results(db, valid), strict=True):
        spec = job.spec
        job.is_id_in_use = spec.full_name in names_in_use
        if stored is not None:
            job.outcome = _result_of_repeat(db, job, *stored)
        elif isinstance(spec.target, TaskTarget) and (base64_args or spec.target.base64_args):
            if job.is_id_in_use:
                continue
            try:
                job.warning = check_base64(fleet, spec.target, spec.pool, spec.namespace, base64_args)
            except Problem as problem:
                job.outcome = problem


async def _decide_found(valid: Sequence[_Job], voter: Voter, principal: Principal) -> None:
    """Set the outcome of each job that exists already, and whose result need not be stored."""
    # An ID that is listed with two bodies has one key. Its first use must be stored, or the second would take the key.
    bodies_by_key = Counter(key for key, _ in {(job.operation.key, job.operation.digest) for job in valid})
    existing = [job for job in valid if job.outcome is None and job.is_id_in_use]
    existing = [job for job in existing if bodies_by_key[job.operation.key] == 1]
    ops = [SubmitJob(job.operation, job.spec, job.delay_ms, bounded=False, in_batch=True) for job in existing]
    for job, result in zip(existing, await find_jobs(voter, principal, ops), strict=True):
        job.outcome = result


def _stored_results(db: sqlite3.Connection, valid: Sequence[_Job]) -> list[tuple[str, OpResult] | None]:
    """Return each job's request digest and result, if it was decided under its key: in a batch, or alone."""
    row_keys = [(ordered_key(job.operation.key, job.spec), job.operation.key) for job in valid]
    results = queries.stored_results(db, [key for both in row_keys for key in both])
    return [results.get(ordered) or results.get(plain) for ordered, plain in row_keys]


def _refuse_distant(valid: Sequence[_Job], now_ms: int) -> None:
    for job in valid:
        if job.outcome is None and not job.is_id_in_use:
            job.outcome = distance_problem(SubmitJob(job.operation, job.spec, job.delay_ms, bounded=False), now_ms)


def _refuse_unsupported(valid: Sequence[_Job], voter: Voter) -> None:
    """Give each job that needs a later cluster version its own error, so that the others have definite results."""
    status = voter.node.status()
    if status.cluster_version == VERSION:
        return
    fleet = voter.owner.fleet()
    for job in valid:
        op = voter.with_cluster_settings(SubmitJob(job.operation, job.spec, job.delay_ms, bounded=False), fleet)
        if job.outcome is None and (error := version_error(op, status.cluster_version)) is not None:
            job.outcome = name_hold(not_applied(error), status, in_kubernetes=voter.in_kubernetes)


def _result_of_repeat(db: sqlite3.Connection, job: _Job, digest: str, first: OpResult) -> OpResult:
    """Return the result for a job that was decided under its key before.

    A deployment or a recomputed time can change the request in between. That is a duplicate like any other: refusing
    the key would invite a new one, under which a job that was removed runs again.
    """
    if digest != job.operation.digest and first.kind == "done":
        spec = job.spec
        if "created" not in first.detail or (first.detail.get("namespace"), first.detail.get("id")) != (
            spec.namespace,
            job.body.id,
        ):
            return OpResult("refused", "key_reused")
        existing = job_rows.by_name(db, spec.namespace, spec.name)
        if existing is not None and existing.digest != digest_of(target_bytes(spec.target)):
            return OpResult("refused", "job_conflict", again=True, caller=first.caller)
    return replace(first, again=True)


def _repeats_another_caller(job: _Job, principal: Principal) -> bool:
    return isinstance(job.outcome, OpResult) and needs_access_check(principal, job.outcome)


def _refuse_out_of_scope(commit: Commit, repeats: Sequence[_Job], principal: Principal) -> None:
    for job in repeats:
        op = SubmitJob(job.operation, job.spec, job.delay_ms, bounded=True)
        job.outcome = scope_refusal(commit, principal, op) or job.outcome


def _review_conflicts(db: sqlite3.Connection, *, valid: Sequence[_Job], fleet: Fleet) -> None:
    for job in valid:
        if not isinstance(job.outcome, OpResult):
            continue
        if job.outcome.reason == "key_reused":
            # The batch may list this ID twice. The first had no stored result yet when `_decide_known` looked.
            (stored,) = _stored_results(db, [job])
            if stored is not None:
                job.outcome = _result_of_repeat(db, job, *stored)
        job.outcome = review_conflict(job.spec, db, job.outcome, fleet)


def _result_of(item: _Job | Problem, fleet: Fleet) -> SubmissionResult:
    outcome = item.outcome if isinstance(item, _Job) else item
    assert outcome is not None, "every job was decided"
    if isinstance(item, _Job) and isinstance(outcome, OpResult) and outcome.kind == "done":
        warnings = submission_warnings(item.spec, item.body, outcome.detail, fleet)
        warnings += [] if item.warning is None else [item.warning]
        fields = {**outcome.detail, "again": outcome.again, **({"warnings": warnings} if warnings else {})}
        return SubmissionResult(job=msgspec.convert(fields, JobChanged))
    problem = (
        outcome if isinstance(outcome, Problem) else refusal_problem(outcome.reason or outcome.kind, outcome.detail)
    )
    error = SubmissionError(
        status=problem.status, code=problem.code, detail=problem.detail, certainty=problem.certainty
    )
    return SubmissionResult(error=error)
