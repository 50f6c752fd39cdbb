"""Fetches a job's output from its worker, one chunk at a time."""

import sqlite3
from base64 import b64decode
from dataclasses import dataclass
from functools import partial

from fencepost.cluster.http.auth import Principal
from fencepost.cluster.http.listener import Reply, Request
from fencepost.cluster.http.problem import Problem
from fencepost.models.queries import OutputQuery
from fencepost.models.runs import OutputForm
from fencepost.runner.checkpoint.apply.access.target_scope import OUT_OF_SCOPE
from fencepost.runner.checkpoint.records import Attempt
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.management.api.access.permissions import may_read_output, visible_run
from fencepost.runner.management.api.parameters import bad_request
from fencepost.runner.management.api.ports import Member, Owner
from fencepost.runner.management.api.replies import json_reply, refusal_problem, unavailable
from fencepost.runner.management.forms.explain import has_keeper
from fencepost.runner.workers.output_requests import OutputUnavailable
from fencepost.worker.protocol import StreamName


@dataclass(frozen=True, slots=True)
class OutputRequest:
    """A request for output that starts at `offset` or, with `back`, ends there. The default attempt is the latest."""

    run_id: str
    attempt: int | None
    stream: StreamName
    offset: int
    back: bool = False


def parse(request: Request, query: OutputQuery) -> OutputRequest:
    """Parse an output request, or raise a 400."""
    if query.before is None:
        return OutputRequest(request.params["id"], query.attempt, query.stream, query.offset)
    if "offset" in request.query:
        raise bad_request("offset and before are mutually exclusive; give one of them.")
    return OutputRequest(request.params["id"], query.attempt, query.stream, query.before, back=True)


async def fetch_output(node: Member, owner: Owner, request: OutputRequest, principal: Principal) -> Reply:
    """Fetch one chunk of an attempt's stdout or stderr from its worker, and reply with it as JSON.

    Raises:
        Problem: 404 or 409 for an unknown or unlaunched attempt, 410 if the output is lost, 503 if the worker is
            unreachable.
    """
    attempt = await node.read(partial(_attempt_with_output, request=request, principal=principal))
    attempt_key = (request.run_id, attempt.n)
    try:
        chunk = await owner.read_output(attempt.worker, attempt_key, request.stream, request.offset, back=request.back)
    except OutputUnavailable as error:
        location = f"the files are in output/*/{request.run_id}.{attempt.n}/ under that worker's data_dir"
        raise unavailable(f"The output of attempt {attempt.n} cannot be read now: {error}; {location}") from error
    if not chunk.is_known:
        detail = f"Logs of attempt {attempt.n} are lost: the data directory of {attempt.worker} was replaced."
        raise Problem(410, "Gone", detail, "not_done")
    form = OutputForm(
        run_id=request.run_id,
        attempt=attempt.n,
        worker=attempt.worker,
        stream=request.stream,
        offset=chunk.offset,
        next=chunk.offset + len(b64decode(chunk.data)),
        data=chunk.data,
        may_grow=chunk.may_grow,
        loss=chunk.loss or None,
    )
    return json_reply(form)


def _attempt_with_output(db: sqlite3.Connection, request: OutputRequest, principal: Principal) -> Attempt:
    """Return the requested or latest launched attempt, or raise 403 (out of scope) or 409 (no captured output)."""
    run = visible_run(db, principal, request.run_id)
    if not may_read_output(principal, run):
        raise refusal_problem(OUT_OF_SCOPE, {"violation": "target", "run_id": run.run_id})
    if run.kind == "remote":
        detail = "A remote job's output stays with its engine; `fencepost show` has its result."
        raise Problem(409, "Conflict", detail, "not_done")
    found = queries.attempts(db, request.run_id)
    launched = [each for each in found if each.token is not None and request.attempt in {None, each.n}]
    if not launched:
        which = (
            "Nothing of this run was" if request.attempt is None else f"Attempt {request.attempt} of this run was not"
        )
        raise Problem(409, "Conflict", f"{which} launched, so it has no output.", "not_done")
    attempt = launched[-1]
    if run.kind == "task" and attempt.execution_id is not None and not has_keeper(attempt):
        detail = (
            f"Task {run.needs} ran inside worker {attempt.worker}, so its output is in that worker's log;"
            f' search it for {run.run_id[-8:]}. To have its output stored, give the task isolation="process".'
        )
        raise Problem(409, "Conflict", detail, "not_done")
    return attempt
