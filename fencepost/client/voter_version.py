"""Refuses voters that are too old for this client, before they act on a request or answer it.

Every request has the parameter `min_version`, which a voter checks at no cost. Releases before 0.12.0 reject it, as they
do any unknown parameter.
"""

import json
import re
from dataclasses import replace
from http import HTTPStatus
from typing import Final

from fencepost.client.messages import NotSent, Request, Response, Steps
from fencepost.manual import cite
from fencepost.models.min_version import LOWEST_RUNNING_VERSION, MIN_VERSION_PARAMETER

_UNCHECKED_PATHS: Final = ("/v1/backup", "/v1/join", "/v1/voters/join", "/v1/voters/invite", "/v1/voters/invitations")
"""Any release's backup is valid, and the routes of invitations reject `min_version` in every release."""
_UNKNOWN_NAME: Final = re.compile(
    r"This listener serves no such path"
    r"|The query parameter '(?P<parameter>\w+)' is unknown"
    r"|Invalid request body: Object contains unknown field"
)
"""How voters refuse a route, parameter or field of a later release. A mistyped field reads the same."""
_MAY_BE_OLDER: Final = "If a voter runs an older release than this client, upgrade all voters first."
_IS_OLDER: Final = "A voter runs an older release than this client. Upgrade all voters, or use that release's client."


def exchange(request: Request) -> Steps[Response | None]:
    """Yield a request and return its response, with a hint if the voter may be older than this client.

    Raises:
        NotSent: the voter is too old, and did nothing.
    """
    response = yield replace(request, has_min_version=not request.target.startswith(_UNCHECKED_PATHS))
    if response is None or response.status not in {HTTPStatus.BAD_REQUEST, HTTPStatus.NOT_FOUND}:
        return response
    detail = response.problem.detail
    if response.is_from_intermediary or not (unknown := _UNKNOWN_NAME.match(detail)):
        return response
    if unknown["parameter"] == MIN_VERSION_PARAMETER:
        raise NotSent(
            f"the voter runs a release before 0.{LOWEST_RUNNING_VERSION}.0, which this client does not support; upgrade it,"
            f" or use the client of its release. See {cite('docs/operate/upgrade.md')}"
        )
    # The client names the parameters, so only a route or a field can be the user's mistake.
    problem = json.loads(response.body) | {"detail": _IS_OLDER if unknown["parameter"] else f"{detail} {_MAY_BE_OLDER}"}
    return replace(response, body=json.dumps(problem).encode())
