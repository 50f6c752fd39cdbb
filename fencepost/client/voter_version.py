"""Refuses voters that are too old for this client, before they act on a request or answer it.

Every request has the parameter `min_version`, which a current voter checks at no cost. Releases up to 0.11.0 reject it,
as they do any unknown parameter. Only then does the client read the voter's status, to tell 0.11.0 from the others.
"""

import json
import re
from dataclasses import replace
from http import HTTPStatus
from typing import Final

import msgspec

from fencepost.client.messages import NotSent, Request, Response, ResponseLost, Steps
from fencepost.failover.selector import VoterSelector
from fencepost.manual import cite
from fencepost.models.min_version import LOWEST_RUNNING_VERSION, MIN_VERSION_PARAMETER
from fencepost.models.queries import LIST_DECISIONS

_UNCHECKED_PATHS: Final = ("/v1/backup", "/v1/join", "/v1/voters/join")
"""Downloads and invitations. Their transport or credential cannot read a status, and any release's backup is valid."""
_UNKNOWN_NAME: Final = re.compile(
    r"This listener serves no such path"
    r"|The query parameter '\w+' is unknown"
    r"|Invalid request body: Object contains unknown field"
)
"""How voters refuse a route, parameter or field of a later release. A mistyped field reads the same."""
_MAY_BE_OLDER: Final = "If a voter runs an older release than this client, upgrade all voters first."
_NO_DECISIONS: Final = (
    "A voter runs a release before 0.12.0, which cannot list what awaits a decision; upgrade all voters."
    " Meanwhile, use `fencepost unknown` and `fencepost runs --outstanding`."
)


class _Voter(msgspec.Struct):
    version: int | None = None
    held_version: int | None = None


class _Status(msgspec.Struct):
    """The fields of a status that show a voter's age. Every release's status can be read as this."""

    voters: list[_Voter]
    cluster_version: int = 0


def exchange(selector: VoterSelector, request: Request) -> Steps[Response | None]:
    """Yield a request and return its response. Raises NotSent if the voter is too old."""
    if request.voter in selector.checked_urls or request.target.startswith(_UNCHECKED_PATHS):
        return (yield from _send_supported(request))
    checked = replace(request, has_min_version=True)
    response = yield checked
    if response is not None and _rejects_min_version(response):  # this refusal is not stored under the request's key
        yield from _check_status(selector, request)
        return (yield from _send_supported(request))
    return (yield from _settle(checked, response))  # a current voter may forward it to an owner of 0.11.0


def _send_supported(request: Request) -> Steps[Response | None]:
    return (yield from _settle(request, (yield request)))


def _settle(request: Request, response: Response | None) -> Steps[Response | None]:
    """Return the final response. If 0.11.0 rejects an apply's `sources`, omit them: its cluster version records none."""
    if response is not None and _rejects_sources(response):
        body = msgspec.json.decode(request.body, type=dict[str, msgspec.Raw])
        body.pop("sources", None)
        response = yield replace(request, body=msgspec.json.encode(body))
    return _with_upgrade_hint(request, response)


def _rejects_sources(response: Response) -> bool:
    refusal = "Invalid request body: Object contains unknown field `sources`"
    return response.status == HTTPStatus.BAD_REQUEST and response.problem.detail.startswith(refusal)


def _rejects_min_version(response: Response) -> bool:
    refusal = f"The query parameter {MIN_VERSION_PARAMETER!r} is unknown"
    return response.status == HTTPStatus.BAD_REQUEST and response.problem.detail.startswith(refusal)


def _check_status(selector: VoterSelector, request: Request) -> Steps[None]:
    """Raise NotSent unless the voter's status shows that its cluster runs at `LOWEST_RUNNING_VERSION`, or is about to."""
    status = yield from _read_status(request)
    if status is None:
        raise NotSent("the voter did not report its cluster version", is_temporary=True)
    if status.cluster_version >= LOWEST_RUNNING_VERSION:
        selector.checked_urls.add(request.voter)  # a cluster version never falls
        return
    # A new cluster has version 1 until its first election.
    limits = [limit for each in status.voters for limit in (each.version, each.held_version) if limit]
    if min(limits, default=0) >= LOWEST_RUNNING_VERSION:
        return
    raise NotSent(
        f"the voters run a release before 0.{LOWEST_RUNNING_VERSION}.0 or pin the cluster version below {LOWEST_RUNNING_VERSION}, which this"
        f" client does not support; upgrade them, or use the client of their release. See {cite('docs/operate/upgrade.md')}"
    )


def _read_status(request: Request) -> Steps[_Status | None]:
    """Fetch the status of a request's voter. A lost response must not make the unsent request look unconfirmed."""
    try:
        response = yield replace(request, method="GET", target="/v1/status", headers={}, body=b"")
        return None if response is None else msgspec.json.decode(response.body, type=_Status)
    except ResponseLost, msgspec.MsgspecError:
        return None


def _with_upgrade_hint(request: Request, response: Response | None) -> Response | None:
    """Add the likely cause to the refusal of a route, parameter or field that the voter does not know."""
    if response is None or response.status not in {HTTPStatus.BAD_REQUEST, HTTPStatus.NOT_FOUND}:
        return response
    detail = response.problem.detail
    if response.is_from_intermediary or not _UNKNOWN_NAME.match(detail):
        return response
    lacks_decisions = response.status == HTTPStatus.NOT_FOUND and request.target.startswith(LIST_DECISIONS.path)
    problem = json.loads(response.body) | {"detail": _NO_DECISIONS if lacks_decisions else f"{detail} {_MAY_BE_OLDER}"}
    return replace(response, body=json.dumps(problem).encode())
