"""The cluster: workers and voter replacement."""

import sqlite3
from difflib import get_close_matches
from typing import Final

from msgspec.structs import replace

from fencepost.cluster.http.auth import Principal
from fencepost.cluster.http.listener import Reply, Request
from fencepost.cluster.http.problem import Problem
from fencepost.models.queries import LIST_WORKERS, NoQuery
from fencepost.models.status.cluster import REPLACE_VOTER, REPORT_REFUSAL, RefusalBody, ReplaceBody
from fencepost.runner.checkpoint.ops.management_ops import SetDrained
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.access import credentials
from fencepost.runner.management.api.parameters import body_without_query
from fencepost.runner.management.api.ports import Voter
from fencepost.runner.management.api.recovery.replace_voter import replace_disk
from fencepost.runner.management.api.replies import json_reply
from fencepost.runner.management.api.request_kinds import OwnerRequest, ParsedRequest
from fencepost.runner.management.api.router import Router
from fencepost.runner.management.api.status.voter_status import workers_form

MAX_LISTED: Final = 20

router: Final = Router()


def require_known_worker(db: sqlite3.Connection, voter: Voter, _: Principal, op: SetDrained) -> None:
    """Raise a 404 for an unknown worker, because a typo would drain nothing. A retry still gets its stored result."""
    polling = (each.name for each in voter.owner.workers())
    known = sorted(
        {*voter.bearers.names_with_role("worker"), *polling, *queries.drained_workers(db), *queries.busy_workers(db)}
    )
    if op.worker in known or queries.stored_result(db, op.operation.key) is not None:
        return
    if credentials.was_revoked(db, op.worker.partition("/")[0]):
        detail = f"The credential of worker {op.worker} was revoked: it already gets no new runs."
        raise Problem(404, "Not Found", detail, "not_done")
    near = get_close_matches(op.worker, known, n=1)
    suggestion = f"; did you mean {near[0]}?" if near else "."
    more = f" and {len(known) - MAX_LISTED} more" if len(known) > MAX_LISTED else ""
    detail = f"There is no worker {op.worker[:80]!r}{suggestion} Known workers: {', '.join(known[:MAX_LISTED]) or 'none'}{more}."
    raise Problem(404, "Not Found", detail, "not_done")


@router.get(LIST_WORKERS)
def get_workers(request: Request, _: NoQuery) -> ParsedRequest:
    """Parse a request to list workers, which only the owner can answer."""

    async def answer(voter: Voter) -> Reply:
        valid_workers = voter.bearers.principals_with_role("worker")
        form = await voter.node.read(lambda db: workers_form(db, voter.owner, request.principal, valid_workers))
        sources = voter.refusal_reports.sources(request.principal, voter.clock.mono_s())
        return json_reply(replace(form, refused_definitions=sources))

    return OwnerRequest(answer)


@router.post(REPORT_REFUSAL)
def post_refusal(request: Request) -> ParsedRequest:
    body = body_without_query(request, RefusalBody)

    async def answer(voter: Voter) -> Reply:
        voter.refusal_reports.record(request.principal, body.source, voter.clock.mono_s())
        return json_reply(body)

    return OwnerRequest(answer, is_change=True)


@router.post(REPLACE_VOTER)
def post_replace_voter(request: Request) -> ParsedRequest:
    body = body_without_query(request, ReplaceBody)
    return OwnerRequest(
        lambda voter: replace_disk(voter.node, voter.owner, body, request.principal.name), is_change=True
    )
