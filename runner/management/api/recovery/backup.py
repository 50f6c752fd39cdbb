"""Serves a copy of this voter's database: one with every acknowledged change or, without a quorum, one marked as stale."""

import asyncio
from base64 import b64encode
from dataclasses import replace
from http import HTTPStatus
from typing import Final

import msgspec

from fencepost.cluster.api.relay import STATUS_PATH
from fencepost.cluster.errors import NotApplied
from fencepost.cluster.http.listener import Reply, Request
from fencepost.cluster.ports import Status
from fencepost.models.queries import NoQuery
from fencepost.runner.management.api.parameters import decode_query
from fencepost.runner.management.api.ports import Member
from fencepost.runner.management.api.replies import STALE, require_tables, unavailable
from fencepost.runner.management.api.service import Management
from fencepost.runner.ports import wait_until_applied

SQLITE: Final = "application/vnd.sqlite3"
CATCH_UP_TIMEOUT_S: Final = 5.0
_BARRIER_READ: Final = "/v1/events"
"""A cheap read, which the owner of any release answers only after it has confirmed its leadership."""


class _LeaderStatus(msgspec.Struct):
    """The fields of a voter's `Status` that locate its barrier."""

    role: str
    term: int
    applied_index: int


async def get_backup(management: Management, request: Request) -> Reply:
    """Respond with a copy of the database and its SHA-256 digest (RFC 9530).

    It contains every change that was acknowledged before the request, unless it is marked as stale.

    Raises:
        Problem: 503 if this voter has no usable copy now, or does not catch up with the owner in time.
    """
    decode_query(request, NoQuery)
    node = management.node
    status = node.status()
    require_tables(status)
    barrier = await _barrier(management, request, status)
    if isinstance(barrier, Reply):
        return barrier
    if barrier is not None:
        await _wait_until_applied(node, barrier)
    status = node.status()
    require_tables(status)
    try:
        copy = await node.copy()
    except NotApplied as error:
        raise unavailable(f"{status.name} cannot provide a backup: {error.detail or error}") from error
    headers = {"Fencepost-Voter": status.name, "Repr-Digest": f"sha-256=:{b64encode(copy.digest).decode()}:"}
    if copy.total is not None:
        headers["Content-Length"] = str(copy.total)
    if barrier is None:
        headers[STALE] = str(status.applied_index)
    return Reply(file=copy.file, content_type=SQLITE, headers=headers)


async def _barrier(management: Management, request: Request, status: Status) -> int | Reply | None:
    """Have the leader pass a read barrier; return a log index at or after it, or None if that cannot be confirmed.

    A `Reply` is the owner's refusal of the caller, whose credential this voter may not yet know to be revoked.
    """
    if status.role == "leader":
        return management.node.status().applied_index if await management.confirm_leadership() else None
    if status.leader is None or status.leader != management.owner.owner():
        return None
    reply = await management.read_through_owner(replace(request, target=_BARRIER_READ, query={"limit": "1"}))
    if reply is None or reply.status != HTTPStatus.OK:
        return reply
    raw = await management.relay.fetch(status.leader, STATUS_PATH)
    try:
        leader = msgspec.json.decode(raw or b"", type=_LeaderStatus)
    except msgspec.MsgspecError:
        return None
    # Leading in one term before and after the barrier, it cannot have restarted and lost applied entries.
    return leader.applied_index if (leader.role, leader.term) == ("leader", status.term) else None


async def _wait_until_applied(node: Member, index: int) -> None:
    """Wait until this voter has applied the entry at `index`; raise a 503 after `CATCH_UP_TIMEOUT_S`."""
    try:
        async with asyncio.timeout(CATCH_UP_TIMEOUT_S):
            await wait_until_applied(node, index)
    except TimeoutError:
        name = node.status().name
        raise unavailable(f"{name} lacks recent changes and is catching up; wait, or use another voter") from None
