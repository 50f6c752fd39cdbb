"""Builds JSON responses, and errors that state whether the request took effect."""

from collections.abc import Mapping
from typing import Final

import msgspec

from fencepost.cluster.errors import NotApplied, NotAppliedReason
from fencepost.cluster.http.listener import Reply
from fencepost.cluster.http.problem import CONTENT_TYPE, Certainty, Problem
from fencepost.cluster.ports import Status
from fencepost.log import get_logger
from fencepost.models.common import LOST_RESULT_CODES
from fencepost.runner.checkpoint.apply.access.target_scope import OUT_OF_SCOPE
from fencepost.runner.checkpoint.apply.idempotency import STORED_PROBLEM
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.management.forms.advice import Advice
from fencepost.runner.management.forms.refusal_text import explain_refusal, with_text_fields

STALE: Final = "Fencepost-Stale"
NEXT: Final = "Fencepost-Next"
RELAYED: Final = "Fencepost-Relayed"
RETRY_S: Final = 1
DISKS_LOW: Final = (
    "the disks of most voters are nearly full, so no new run starts, but delete, disable, cancel and attest still"
    " work; add disk space, or remove large schedules with `fencepost delete`"
)

CONFLICT: Final = 409
TITLES: Final = frozendict({403: "Forbidden", 404: "Not Found", 409: "Conflict", 422: "Unprocessable Content"})
# Reasons that mean an invalid request (422) rather than a conflict with the current state (409).
UNPROCESSABLE: Final = frozenset(
    {
        "attestation_too_long",
        "at_has_passed",
        "bad_key",
        "bad_name",
        "in_future",
        "incomplete",
        "invalid_param",
        "key_reused",
        "key_too_old",
        "malformed_plan",
        "named_twice",
        "no_predecessor",
        "out_of_range",
        "runs_after_itself",
        "target_too_large",
        "too_many",
        "too_many_attempts",
        "too_many_dependants",
        "too_many_instants",
        "unknown_endpoint",
        "unknown_pool",
        "until_has_passed",
    }
)

_log = get_logger("runner.management")


def json_reply(form: object, *, stale_index: int | None = None, next_page: str | None = None) -> Reply:
    """Return a 200 with a JSON body.

    Args:
        stale_index: set if this voter responded without reaching the owner.
        next_page: the cursor of the next page.
    """
    headers = {} if stale_index is None else {STALE: str(stale_index)}
    headers |= {} if next_page is None else {NEXT: next_page}
    return Reply(body=msgspec.json.encode(form), headers=headers)


def result_reply(result: OpResult, model: type, extra_fields: Mapping[str, object] = frozendict()) -> Reply:
    """Return the response for a committed result. A refusal is final.

    Args:
        model: the type of a successful response.
        extra_fields: further fields of a successful response.

    Raises:
        Problem: 403 for a change outside the caller's scope; raised so that the listener audits it.
    """
    if result.kind == "done":
        return json_reply(_typed_response({**result.detail, **extra_fields, "again": result.again}, model))
    problem = result_problem(result)
    if result.reason == OUT_OF_SCOPE:
        raise problem
    return Reply(problem.status, problem.body(), CONTENT_TYPE)


def result_problem(result: OpResult) -> Problem:
    """Return the error for a committed refusal."""
    reason = result.reason or result.kind
    return refusal_problem(reason, {**result.detail, "reason": reason, "again": result.again})


def partly_applied(refusal: OpResult, effect: str) -> Problem:
    """Return the error for an apply that was refused after it had pruned. It is final, so it is not a 503."""
    problem = result_problem(refusal)
    summary = f"{effect}, but the rest was not applied."
    detail = f"{summary} {problem.detail}"
    fields = {**problem.fields, "summary": summary}
    return Problem(CONFLICT, "Outcome Unknown", detail, "unknown", code=problem.code, fields=fields)


def _typed_response(fields: dict[str, object], model: type) -> dict[str, object]:
    """Pass a stored result through its response type, which checks it and adds defaults that an older result lacks.

    The fields keep their order, in which the CLI prints them. A mismatch is logged and the fields are returned
    unchanged, because a committed change must not look like a failure.
    """
    try:
        return {**fields, **msgspec.to_builtins(msgspec.convert(fields, model))}
    except msgspec.ValidationError as error:
        _log.warning("result does not match its response type", model=model.__name__, why=str(error))
        return fields


def refusal_problem(code: str, detail: Mapping[str, object] = frozendict(), advice: Advice | None = None) -> Problem:
    """Return the HTTP error, with advice, for a state machine reason code: 403, 404, 422 or by default 409.

    Its outcome is `not_done`, except for `LOST_RESULT_CODES`. A caller that knows more than `detail` holds can pass
    its own `advice`.
    """
    if STORED_PROBLEM in detail:
        return _stored_problem(code, detail)
    status = 404 if code.startswith("no_such_") else 422 if code in UNPROCESSABLE else CONFLICT
    if code == OUT_OF_SCOPE:
        status = 403
    advice = advice or explain_refusal(code, detail)
    is_lost = code in LOST_RESULT_CODES  # not a 503, because no retry can resolve it
    title, verdict = ("Outcome Unknown", "Outcome unknown") if is_lost else (TITLES[status], "Refused")
    summary = advice.summary if advice.command or "--" in advice.fix else str(advice)
    fields = {**with_text_fields(detail), "summary": f"{verdict}: {summary}.", "command": advice.command}
    certainty: Certainty = "unknown" if is_lost else "not_done"
    return Problem(status, title, f"{verdict}: {advice}.", certainty, code=code, fields=fields)


def _stored_problem(code: str, detail: Mapping[str, object]) -> Problem:
    """Return the error that a `Refuse` stored, with the other members of its result."""
    fields = dict(detail)
    body = msgspec.json.decode(str(fields.pop(STORED_PROBLEM)))
    if fields.get("again"):  # its cause may be gone, so a caller that waits for that must learn why it goes on
        body["detail"] += " This refusal is stored under the request's key; use a new key to try again."
    return Problem(body["status"], body["title"], body["detail"], "not_done", code=code, fields=body | fields)


def not_found(kind: str, name: str) -> Problem:
    """Return the 404 for a run or schedule that does not exist, or that the caller may not see."""
    summary, command = f"There is no {kind} {name!r}", f"fencepost {kind}s"
    detail, fields = f"{summary}; `{command}` lists them.", {"summary": f"{summary}.", "command": command}
    return Problem(404, TITLES[404], detail, "not_done", code=f"no_such_{kind}", fields=fields)


def not_applied(error: NotApplied) -> Problem:
    """Return the error for a change that never entered the log.

    413 if too large, 500 for a failed trial, 429 for a full queue, 409 for low disks, a pending upgrade or a clock
    step that needs an operator, else 503.
    """
    if error.why is NotAppliedReason.TOO_LARGE:
        return Problem(413, "Content Too Large", "The change is too large for one command; split it.", "not_done")
    if error.why is NotAppliedReason.FAILED_TRIAL:
        detail = (
            f"The change was not done: it cannot be applied ({error}); this is a bug in Fencepost; please report it."
        )
        return Problem(500, "Internal Server Error", detail, "not_done")
    if error.why is NotAppliedReason.QUEUE_FULL:
        detail = "The change was not done: the owner's queue is full; retry later."
        return Problem(429, "Too Many Requests", detail, "not_done", retry_after_s=RETRY_S)
    if error.why is NotAppliedReason.CLOCK_STEPPED:
        return refusal_problem("clock_stepped")
    if error.why in {NotAppliedReason.STORE_LOW, NotAppliedReason.NOT_YET}:
        detail = f"The change was not done: {DISKS_LOW if error.why is NotAppliedReason.STORE_LOW else error.detail}."
        return Problem(
            CONFLICT,
            TITLES[CONFLICT],
            detail,
            "not_done",
            code="disks_low" if error.why is NotAppliedReason.STORE_LOW else "upgrade_pending",
        )
    detail = f"The change was not done ({error}); retry here or on another voter."
    return unavailable(detail)


def unavailable(detail: str) -> Problem:
    """Return a 503 for a request that certainly had no effect."""
    return Problem(503, "Service Unavailable", detail, "not_done", retry_after_s=RETRY_S)


def require_tables(status: Status) -> None:
    """Raise a 503 if this voter has not yet received the cluster's state."""
    if status.no_tables is not None:
        raise unavailable(f"{status.name} does not have the cluster's tables yet: {status.no_tables}")


def outcome_unknown(detail: str) -> Problem:
    """Return a 503 for a change whose outcome is unknown."""
    detail = f"{detail}; repeat it with the same Idempotency-Key."
    return Problem(503, "Outcome Unknown", detail, "unknown", retry_after_s=RETRY_S)
