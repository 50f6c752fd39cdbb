"""Attaches the rendered text to the first claim of each notification."""

from collections.abc import Mapping

from msgspec.structs import replace

from fencepost.runner.checkpoint.ops.attempt_ops import ClaimOp
from fencepost.runner.checkpoint.tables.notifications import Draft
from fencepost.runner.notification_text import render
from fencepost.runner.owner.proposer import BatchItem


def with_notifications(items: list[BatchItem], drafts: Mapping[str, Draft]) -> list[BatchItem]:
    """Render the claimed drafts and move their claims to the front, before any operation can add an event to them."""
    if not drafts:
        return items
    first, rest = [], []
    for item in items:
        if isinstance(item.op, ClaimOp) and item.op.run_id in drafts:
            first.append(BatchItem(replace(item.op, notification=render(drafts[item.op.run_id]))))
        else:
            rest.append(item)
    return first + rest
