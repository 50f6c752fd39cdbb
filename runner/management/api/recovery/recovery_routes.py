"""Attempts with an unknown outcome, and attestations that they have stopped."""

import dataclasses
import sqlite3
from functools import partial
from math import inf
from typing import Final

from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from fencepost.cluster.http.auth import Principal
from fencepost.cluster.http.listener import Reply, Request
from fencepost.models.queries import GET_RESTORED, LIST_UNKNOWN, NoQuery, UnknownQuery
from fencepost.models.recovery.attestations import (
    ATTEST,
    ATTEST_HOST,
    ATTEST_INCARNATION,
    AttestBody,
    AttestHostBody,
    AttestIncarnationBody,
)
from fencepost.models.recovery.restored import ATTEST_RESTORED, AttestRestoredBody
from fencepost.models.rerun.marks import OUTDATED
from fencepost.models.runs import UnknownForm
from fencepost.runner.checkpoint.apply.recovery.attestation import is_retried_once_attested
from fencepost.runner.checkpoint.apply.runs.overlap import queued_behind
from fencepost.runner.checkpoint.ops import VERSION
from fencepost.runner.checkpoint.ops.management_ops import (
    AttestedRow,
    AttestHostOp,
    AttestIncarnationOp,
    AttestOp,
    Operation,
)
from fencepost.runner.checkpoint.records import Attempt
from fencepost.runner.checkpoint.states.attempt import holds_capacity
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.recovery import attestable
from fencepost.runner.checkpoint.tables.recovery.attestable import FIRST_CURSOR, Cursor
from fencepost.runner.checkpoint.tables.runs.grouped import with_effective_release
from fencepost.runner.checkpoint.tables.schedules.schedule_zones import timezones
from fencepost.runner.checkpoint.tables.slices import Sliced
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.management.advice.outstanding import restored_work
from fencepost.runner.management.advice.ports import UNSENT
from fencepost.runner.management.api.access.permissions import may_access, redact_output, require_visible_runs
from fencepost.runner.management.api.bulk.batches import submit_batch
from fencepost.runner.management.api.full_pages import fill_page
from fencepost.runner.management.api.parameters import bad_request, body_without_query, check_statement
from fencepost.runner.management.api.ports import Voter
from fencepost.runner.management.api.recovery.pool_queues import count_queues, uncounted_queues
from fencepost.runner.management.api.recovery.restore_wait import require_visible_and_reported
from fencepost.runner.management.api.replies import refusal_problem
from fencepost.runner.management.api.request_kinds import Change, OwnerRequest, Page, ParsedRequest, Read, ReadContext
from fencepost.runner.management.api.router import Router
from fencepost.runner.management.forms.lost_work import is_reported_unlaunched, never_launched
from fencepost.runner.management.forms.runs import unknown_form

ATTESTING_DOES_NOT: Final = (
    "cancel a permit: the permits stay recorded and are never granted again",
    "undo the job's effects or establish its result",
    "prove that effects outside of Fencepost have stopped: only the attester vouches for that",
)
ATTESTING: Final = frozendict({"attesting_does_not": ATTESTING_DOES_NOT})
"""Included in every response to an attestation."""
MAX_ATTEMPT_DIGITS: Final = 10

router: Final = Router()


@router.get(LIST_UNKNOWN)
def get_unknown(request: Request, query: UnknownQuery) -> ParsedRequest:
    after = parse_cursor(query.after)
    return Read(lambda *_: list_attestable(request.principal, query, after))


@router.post(ATTEST, precondition=require_visible_and_reported)
def post_attest(request: Request) -> ParsedRequest:
    body = body_without_query(request, AttestBody)
    check_statement(body)
    return Change(lambda operation, _: attest_op(body, operation), ATTESTING)


@router.post(ATTEST_INCARNATION, precondition=require_visible_and_reported)
def post_attest_incarnation(request: Request) -> ParsedRequest:
    body = body_without_query(request, AttestIncarnationBody)
    check_statement(body)
    return Change(lambda operation, _: attest_incarnation_op(body, operation, request.principal), ATTESTING)


@router.post(ATTEST_HOST, precondition=require_visible_runs)
def post_attest_host(request: Request) -> ParsedRequest:
    body = body_without_query(request, AttestHostBody)
    check_statement(body)
    return Change(lambda operation, _: attest_host_op(body, operation, request.principal), ATTESTING)


@router.get(GET_RESTORED)
def get_restored(request: Request, _: NoQuery) -> ParsedRequest:
    def read(db: sqlite3.Connection, context: ReadContext) -> object:
        return restored_work.scan_details(request.principal, context.commit(db).now_ms, context.fleet())

    return Read(read)


@router.post(ATTEST_RESTORED)
def post_attest_restored(request: Request) -> ParsedRequest:
    body = body_without_query(request, AttestRestoredBody)
    check_statement(body)
    return OwnerRequest(partial(_attest_restored, request=request, body=body), is_change=True)


async def _attest_restored(voter: Voter, *, request: Request, body: AttestRestoredBody) -> Reply:
    """Submit a single attestation for each attempt. Each has the usual checks, and none retires a worker."""
    head = await voter.node.read(queries.head)
    if body.generation != head.generation:  # two restores of one backup have the same row revisions
        raise refusal_problem(OUTDATED, {"change": "restore" if body.generation < head.generation else "unknown_mark"})
    ops = [
        AttestOp(UNSENT, row.run_id, row.attempt, body.attester, body.statement, body.evidence, row.row_revision)
        for row in body.attempts
    ]
    return await submit_batch(voter, request, ops, schedule=None)


def list_attestable(principal: Principal, query: UnknownQuery, after: Cursor) -> Sliced[Page[UnknownForm]]:
    """Return a page of attestable attempts, optionally of one worker, incarnation or host."""
    if query.worker is not None:
        after = max(after, (query.worker, query.incarnation or "", "", 0))
    named = {"worker": query.worker, "incarnation": query.incarnation, "host": query.host}
    filters = {column: [value] for column, value in named.items() if value is not None}

    def read_part(cursor: Cursor, limit: int) -> Sliced[tuple[list[UnknownForm], Cursor | None]]:
        db, slices = (yield), attestable.Slices(cursor)
        attempts = attestable.in_slice(db, slices.next_bounds(db), limit, namespace=principal.namespaces, **filters)
        forms = _describe_attestable(db, principal, attempts)
        if len(attempts) == limit:
            return forms, attestable.cursor_of(attempts[-1])
        return forms, None if slices.is_done else slices.after

    # A short page would give a restricted caller the cursor of another namespace's attempt.
    page = yield from fill_page(read_part, after, query.limit, max_searches=inf)
    return dataclasses.replace(page, rows=(yield from count_queues(principal, list(page.rows))))


def _describe_attestable(db: sqlite3.Connection, principal: Principal, attempts: list[Attempt]) -> list[UnknownForm]:
    found: list[UnknownForm] = []
    commit = Commit.read_only(db, 0, VERSION)
    generation, queues = commit.head.generation, uncounted_queues(db, attempts)
    for attempt in attempts:
        if (run := queries.run(db, attempt.run_id)) is None or not may_access(principal, run.namespace):
            continue
        (redacted,) = redact_output(principal, run, [with_effective_release(db, attempt)])
        zones = timezones(db, {run.schedule_id})
        since_ms = attestable.last_transition_ms(db, attempt)
        form = unknown_form(run, redacted, since_ms, zones[run.schedule_id], generation)
        if is_reported_unlaunched(attempt) and never_launched(commit.head, queries.attempts(db, run.run_id)):
            form = replace(form, never_launched=True)
        if holds_capacity(attempt) and not attempt.exempt:
            form = replace(form, pool_queue=queues.get(attempt.authority, UNSET))
        if is_retried_once_attested(commit, run):  # it keeps the overlap slot, so no queued run starts
            found.append(replace(form, will_retry=True))
        else:
            found.append(replace(form, queued=queued_behind(commit, run) or UNSET))
    return found


def parse_cursor(text: str | None) -> Cursor:
    """Parse `WORKER/INCARNATION/RUN/ATTEMPT`, or raise a 400. None gives the first page's cursor."""
    if text is None:
        return FIRST_CURSOR
    rest, _, n = text.rpartition("/")  # from the right, because the name of a worker instance contains a slash
    rest, _, run_id = rest.rpartition("/")
    worker, slash, incarnation = rest.rpartition("/")
    if not (slash and run_id and n.isascii() and n.isdigit() and len(n) <= MAX_ATTEMPT_DIGITS):
        raise bad_request(f"after is {text[:100]!r}; use the Fencepost-Next header of the previous page.")
    return worker, incarnation, run_id, int(n)


def attest_op(body: AttestBody, operation: Operation) -> AttestOp:
    return AttestOp(
        operation=operation,
        run_id=body.run_id,
        attempt=body.attempt,
        attester=body.attester,
        statement=body.statement,
        evidence=body.evidence,
        row_revision=body.row_revision,
        despite=body.despite_evidence,
    )


def attest_incarnation_op(
    body: AttestIncarnationBody, operation: Operation, principal: Principal
) -> AttestIncarnationOp:
    """Convert a request body to the operation which attests that an incarnation's listed attempts have stopped."""
    return AttestIncarnationOp(
        operation=operation,
        worker=body.worker,
        incarnation=body.incarnation,
        attester=body.attester,
        statement=body.statement,
        evidence=body.evidence,
        attempts=tuple(AttestedRow(each.run_id, each.attempt, each.row_revision) for each in body.attempts),
        despite=body.despite_evidence,
        namespaces=_restriction(principal),
    )


def attest_host_op(body: AttestHostBody, operation: Operation, principal: Principal) -> AttestHostOp:
    return AttestHostOp(
        operation=operation,
        host=body.host,
        attester=body.attester,
        statement=body.statement,
        evidence=body.evidence,
        attempts=tuple(AttestedRow(each.run_id, each.attempt, each.row_revision) for each in body.attempts),
        despite=body.despite_evidence,
        namespaces=_restriction(principal),
    )


def _restriction(principal: Principal) -> tuple[str, ...] | UnsetType:
    return UNSET if principal.namespaces is None else tuple(sorted(principal.namespaces))
