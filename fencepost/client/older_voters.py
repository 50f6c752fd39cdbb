"""Sends a request again without `TaskTarget.unset` if the cluster is too old to store that."""

import json
from collections.abc import Generator
from dataclasses import replace
from http import HTTPStatus
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from fencepost.client.failover import Request, Response


def exchange(request: "Request") -> Generator["Request", "Response | None", "Response | None"]:
    """Yield a request and return its response. Neither refusal that causes a second request is stored under its key."""
    response = yield request
    if response is None or b'"unset":' not in request.body or response.problem.certainty != "not_done":
        return response
    if response.status == HTTPStatus.BAD_REQUEST or response.problem.code == "upgrade_pending":
        return response if (body := _without_unset(request.body)) is None else (yield replace(request, body=body))
    return response


def _without_unset(body: bytes) -> bytes | None:
    """Return the body of a submission or apply as release 0.4 takes it; None if that is no different."""
    from fencepost.worker.protocol.unset_fields import arguments_for_older_release  # noqa: PLC0415 - rarely needed

    try:
        decoded: Any = json.loads(body)
        calls = [each.get("call") or {} for each in (decoded, *decoded.get("schedules", ()))]
        marked = [each for each in calls if "unset" in each]
        for call in marked:
            call["args"] = arguments_for_older_release(call["args"], call.pop("unset"))
    except (ValueError, AttributeError, TypeError, KeyError):  # the caller's own invalid body
        return None
    return json.dumps(decoded, ensure_ascii=False, separators=(",", ":")).encode() if marked else None
