"""Replaces a voter's disk. This is a membership change, not a checkpoint operation."""

from typing import Final

import structlog

from fencepost.cluster.errors import NotApplied, NotAppliedReason, OutcomeUnknown
from fencepost.cluster.http.listener import Reply
from fencepost.cluster.http.problem import Problem
from fencepost.models.status.cluster import ReplaceBody, Replaced
from fencepost.runner.checkpoint.ops.management_ops import Line, LineFields, Note
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.management.api.ports import Member, Owner
from fencepost.runner.management.api.replies import json_reply, not_applied, outcome_unknown, unavailable

REPLACE_TIMEOUT_S: Final = 8.0  # shorter than the relay timeout

_log = structlog.get_logger("runner.management")


async def replace_disk(node: Member, owner: Owner, body: ReplaceBody, principal: str) -> Reply:
    """As the leader, admit a replacement disk, try to audit that, and reply with the log entry's index.

    The default is the disk that is connected now. Admitting the same disk again succeeds.

    Raises:
        Problem: refused or not done, or of unknown outcome; the detail names which.
    """
    disk_ids = {voter.name: voter.disk_id for voter in node.status().voters}
    disk_id = body.disk_id or disk_ids.get(body.voter, "")
    if body.voter in disk_ids and not disk_id:
        generation = (await node.read(queries.head)).generation
        restored = (
            f". If it is running, its disk may predate the restore: remove its data directory and run"
            f" `fencepost voter prepare --generation {generation}`"
        )
        raise unavailable(
            f"No disk of {body.voter} is connected to the owner; start its runner first, then retry"
            + (restored if generation > 1 else "")
        )
    log = _log.bind(principal=principal, voter=body.voter, disk=disk_id)
    try:
        entry = await node.replace(body.voter, disk_id, REPLACE_TIMEOUT_S)
    except NotApplied as error:
        log.info("disk not replaced", why=str(error))
        if error.why is NotAppliedReason.NO_REPLACEMENT:
            raise Problem(409, "Conflict", f"Refused: {error.detail}.", "not_done") from error
        raise not_applied(error) from error
    except OutcomeUnknown as error:
        log.warning("replacement outcome unknown")
        raise outcome_unknown(
            "Leadership was lost or the request timed out while the replacement was pending"
        ) from error
    log.info("disk replaced", entry=entry)
    line = Line(principal, "replace_voter", f"{body.voter}, by disk {disk_id}", LineFields(body.voter, disk_id))
    try:
        await owner.submit(Note((line,)))
    except (NotApplied, OutcomeUnknown) as error:  # the replacement itself is already committed
        log.warning("the audit log may lack this replacement", why=str(error))
    return json_reply(Replaced(body.voter, disk_id, entry))
