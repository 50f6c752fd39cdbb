"""Handles the refusals of voters that are too old for a field of the request."""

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


def exchange(request: Request) -> Steps[Response | None]:
    """Yield a request and return its response. The refusal that causes a second request is not stored under its key."""
    response = yield request
    is_rejected = (
        response is not None and response.status == HTTPStatus.BAD_REQUEST and response.problem.certainty == "not_done"
    )
    if is_rejected and (body := _without_checked_tasks(request.body)) is not None:
        response = yield replace(request, body=body)
    if response is None or not request.body:
        return response
    # Whatever the status: a batch succeeds, and lists the refusal of each job.
    advised = _UNKNOWN_CALL_FIELD.sub(lambda found: _UPGRADE_ADVICE.get(found[1], found[0]), response.body)
    return replace(response, body=advised)


def _without_checked_tasks(body: bytes) -> bytes | None:
    """Return an apply as release 0.4 takes it, or None if that is no different. The voter then only refuses more."""
    try:
        decoded = json.loads(body)
        del decoded["checked_tasks"]
    except (ValueError, TypeError, KeyError):
        return None
    return json.dumps(decoded, ensure_ascii=False, separators=(",", ":")).encode()
