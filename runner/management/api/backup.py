"""Serves a copy of this voter's database for backups, even without a leader."""

from base64 import b64encode
from typing import Final

from fencepost.cluster.errors import NotApplied
from fencepost.cluster.http.listener import Reply, Request
from fencepost.models.queries import NoQuery
from fencepost.runner.management.api.parameters import decode_query
from fencepost.runner.management.api.ports import Member
from fencepost.runner.management.api.replies import STALE, require_tables, unavailable

SQLITE: Final = "application/vnd.sqlite3"
MAX_LAG_ENTRIES: Final = 1_000
"""Log entries by which a voter may lag and still serve a backup."""


async def get_backup(node: Member, request: Request) -> Reply:
    """Respond with a copy of the database and its SHA-256 digest (RFC 9530).

    A voter over `MAX_LAG_ENTRIES` behind refuses. One that knows no leader responds, but marks the copy as stale.

    Raises:
        Problem: 503 if this voter has no usable copy now.
    """
    decode_query(request, NoQuery)
    status = node.status()
    require_tables(status)
    behind = max((each.applied_index for each in status.voters), default=0) - status.applied_index
    if status.leader is not None and behind > MAX_LAG_ENTRIES:
        raise unavailable(
            f"{status.name} lacks the last {behind} changes and is catching up; wait, or use another voter"
        )
    try:
        copy = await node.copy()
    except NotApplied as error:
        raise unavailable(f"{status.name} cannot provide a backup: {error.detail or error}") from error
    headers = {"Fencepost-Voter": status.name, "Repr-Digest": f"sha-256=:{b64encode(copy.digest).decode()}:"}
    if status.leader is None:
        headers[STALE] = str(status.applied_index)
    return Reply(file=copy.file, content_type=SQLITE, headers=headers)
