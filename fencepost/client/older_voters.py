"""Sends a request again without `TaskTarget.unset` and `ApplyBody.checked_tasks` if the cluster is too old for them."""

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
    if response is None or response.status < HTTPStatus.BAD_REQUEST or response.problem.certainty != "not_done":
        return response
    is_old_voter = response.status == HTTPStatus.BAD_REQUEST
    if is_old_voter or response.problem.code == "upgrade_pending":
        body = _without_new_fields(request.body, is_old_voter=is_old_voter)
        return response if body is None else (yield replace(request, body=body))
    return response


def _without_new_fields(body: bytes, *, is_old_voter: bool) -> bytes | None:
    """Return the body of a submission or apply as release 0.4 takes it; None if that is no different."""
    from fencepost.worker.protocol.unset_fields import arguments_for_older_release  # noqa: PLC0415 - rarely needed

    try:
        decoded: Any = json.loads(body)
        calls = [each.get("call") or {} for each in (decoded, *decoded.get("schedules", ()), *decoded.get("jobs", ()))]
        marked = [each for each in calls if "unset" in each]
        checked = decoded.pop("checked_tasks", None) if is_old_voter else None
        for call in marked:
            call["args"] = arguments_for_older_release(call["args"], call.pop("unset"))
    except (ValueError, AttributeError, TypeError, KeyError):  # the caller's own invalid body
        return None
    return json.dumps(decoded, ensure_ascii=False, separators=(",", ":")).encode() if marked or checked else None
