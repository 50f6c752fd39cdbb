"""Serves a copy of this voter's database for backups, even without a leader."""

from base64 import b64encode
from typing import Final

from fencepost.cluster.errors import NotApplied
from fencepost.cluster.http.listener import Reply, Request
from fencepost.runner.management.api.parameters import allow_only
from fencepost.runner.management.api.ports import Member
from fencepost.runner.management.api.replies import STALE, require_tables, unavailable

SQLITE: Final = "application/vnd.sqlite3"
MOST_BEHIND: Final = 1_000
"""Log entries by which a voter may lag and still serve a backup."""


async def tables_copy(node: Member, request: Request) -> Reply:
    """Respond with a copy of the database and its SHA-256 digest (RFC 9530).

    Raises:
        Problem: 503 if this voter has no usable copy now.
    """
    allow_only(request, set())
    status = node.status()
    require_tables(status)
    behind = max((each.applied_index for each in status.voters), default=0) - status.applied_index
    if status.leader is not None and behind > MOST_BEHIND:
        raise unavailable(
            f"{status.name} lacks the last {behind} changes and is catching up; wait, or use another voter"
        )
    try:
        copy = await node.copy()
    except NotApplied as fault:
        raise unavailable(f"{status.name} cannot provide a backup: {fault.detail or fault}") from fault
    headers = {"Fencepost-Voter": status.name, "Repr-Digest": f"sha-256=:{b64encode(copy.digest).decode()}:"}
    if status.leader is None:
        headers[STALE] = str(status.applied_index)
    return Reply(file=copy.file, content_type=SQLITE, headers=headers)
