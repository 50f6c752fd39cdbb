"""Resolutions: of one run, of a batch of runs, of a named period, and of a schedule's occurrences that have no run."""

import sqlite3
from functools import partial
from typing import Final

from msgspec.structs import replace

from fencepost.cluster.http.auth import Principal
from fencepost.cluster.http.listener import Request
from fencepost.models.bulk import RESOLVE_BATCH, ResolveBatchBody
from fencepost.models.outstanding.resolutions import (
    PARTLY,
    RESOLVE,
    RESOLVE_PERIOD,
    RESOLVE_RANGE,
    Decision,
    RangePreview,
    ResolveBody,
    ResolvePeriodBody,
    ResolveRangeBody,
)
from fencepost.runner.checkpoint.ops.resolution_ops import NotePartlyDone, Resolve
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.management.advice.outstanding.dependant_backfills import backfills_after_run, response_fields
from fencepost.runner.management.advice.ports import UNSENT
from fencepost.runner.management.api.access.permissions import require_visible_runs
from fencepost.runner.management.api.bulk.batches import submit_batch
from fencepost.runner.management.api.once import resolve_period
from fencepost.runner.management.api.outstanding import resolve_range
from fencepost.runner.management.api.parameters import BECAUSE, bad_request, body_without_query, namespaced_body
from fencepost.runner.management.api.request_kinds import (
    Change,
    DeferredChange,
    OwnerRequest,
    ParsedRequest,
    ReadContext,
)
from fencepost.runner.management.api.router import Router

router: Final = Router()


def resolve_op(principal: Principal, run_id: str, outcome: Decision, *, is_bulk: bool) -> Resolve:
    """Return the unsent operation that resolves a run, with the limits of the caller's role."""
    return Resolve(UNSENT, run_id, outcome, only_quiesced=principal.role == "recovery", keeps_existing=is_bulk)


def _require_reason(request: Request) -> None:
    if BECAUSE not in request.query:
        raise bad_request("because is missing; a resolution records why, so give the reason as ?because=TEXT.")


@router.post(RESOLVE, precondition=require_visible_runs)
def post_resolve(request: Request) -> ParsedRequest:
    body = body_without_query(request, ResolveBody)
    _require_reason(request)
    if body.outcome == PARTLY:
        only_quiesced = request.principal.role == "recovery"
        return Change(lambda operation, _: NotePartlyDone(operation, body.run_id, only_quiesced))
    op = resolve_op(request.principal, body.run_id, body.outcome, is_bulk=False)

    def prepare(db: sqlite3.Connection, context: ReadContext, _stored: OpResult | None = None) -> Change:
        fields = response_fields(backfills_after_run(context.commit(db), op))
        return Change(lambda operation, _: replace(op, operation=operation), fields)

    return DeferredChange(prepare, retry=prepare)


@router.post(RESOLVE_BATCH)
def post_resolve_batch(request: Request) -> ParsedRequest:
    body = body_without_query(request, ResolveBatchBody)
    _require_reason(request)
    ops = [resolve_op(request.principal, run_id, body.outcome, is_bulk=True) for run_id in body.run_ids]
    return OwnerRequest(partial(submit_batch, request=request, items=ops, schedule=body.schedule), is_change=True)


@router.post(RESOLVE_PERIOD)
def post_resolve_period(request: Request) -> ParsedRequest:
    body = namespaced_body(request, ResolvePeriodBody)
    _require_reason(request)
    return resolve_period.parse(body, request.principal)


@router.post(RESOLVE_RANGE, preview=RangePreview)
def post_resolve_range(request: Request) -> ParsedRequest:
    body = namespaced_body(request, ResolveRangeBody)
    if not body.dry_run:
        _require_reason(request)
    return resolve_range.parse(body, request.principal)
