"""Handles the refusals of voters that are too old for a request, or for a part of it."""

import json
import re
from dataclasses import replace
from http import HTTPStatus
from typing import Final

from fencepost.client.messages import Request, Response, Steps

_UNKNOWN_CALL_FIELD: Final = re.compile(rb"Object contains unknown field `(\w+)`(?= - at `[^`]*\.call`)")
"""The wording of released voters, which give this refusal no code."""
_UNSET_ADVICE: Final = b"this release cannot keep a model's fields unset; upgrade the voters, or pass a dictionary"
_UPGRADE_ADVICE: Final = {
    b"unset": _UNSET_ADVICE,
    b"defaults": _UNSET_ADVICE,
    b"base64_args": b"this release cannot ensure that bytes arrive unchanged; upgrade the voters, or import the task",
}
_UNKNOWN_NAME: Final = re.compile(
    r"This listener serves no such path"
    r"|The query parameter '\w+' is unknown"
    r"|action is '(?:resolve|retry_now)'; write one of"
    r"|Invalid request body: Object contains unknown field"
)
"""How released voters refuse a route, parameter or field of a later release. A mistyped field reads the same."""
_MAY_BE_OLDER: Final = "If a voter runs an older release than this client, upgrade all voters first."


def exchange(request: Request) -> Steps[Response | None]:
    """Yield a request and return its response. The refusal that causes a second request is not stored under its key."""
    response = yield request
    is_rejected = (
        response is not None and response.status == HTTPStatus.BAD_REQUEST and response.problem.certainty == "not_done"
    )
    if is_rejected and (body := _without_checked_tasks(request.body)) is not None:
        response = yield replace(request, body=body)
    if response is None:
        return None
    if request.body:
        # Whatever the status: a batch succeeds, and lists the refusal of each job.
        advised = _UNKNOWN_CALL_FIELD.sub(lambda found: _UPGRADE_ADVICE.get(found[1], found[0]), response.body)
        response = replace(response, body=advised)
    return _with_upgrade_hint(response)


def _with_upgrade_hint(response: Response) -> Response:
    """Add the likely cause to the refusal of a route, parameter or field that the voter does not know."""
    if response.status not in {HTTPStatus.BAD_REQUEST, HTTPStatus.NOT_FOUND} or response.is_from_intermediary:
        return response
    detail = response.problem.detail
    if not _UNKNOWN_NAME.match(detail):
        return response
    problem = json.loads(response.body) | {"detail": f"{detail} {_MAY_BE_OLDER}"}
    return replace(response, body=json.dumps(problem).encode())


def _without_checked_tasks(body: bytes) -> bytes | None:
    """Return an apply as release 0.4 takes it, or None if that is no different. The voter then only refuses more."""
    try:
        decoded = json.loads(body)
        del decoded["checked_tasks"]
    except (ValueError, TypeError, KeyError):
        return None
    return json.dumps(decoded, ensure_ascii=False, separators=(",", ":")).encode()
