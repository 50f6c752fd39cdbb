"""Replaces a follower's advice on outstanding runs with the owner's.

Only the owner knows that a worker still lists an attested attempt as running, and that it would refuse the rerun.
"""

from collections.abc import Iterable

from fencepost.client import api
from fencepost.models.calls import Read
from fencepost.models.cluster import StatusForm
from fencepost.models.outstanding import OutstandingForm
from fencepost.models.queries import RunOrRange


def advice_call(status: StatusForm) -> Read[list[RunOrRange]] | None:
    """Return the read that gets the owner's advice; None if the status has it, or offers no command for a run."""
    if status.owner in {None, status.node}:
        return None
    if not any(each.run_id and each.run_command for each in status.outstanding):
        return None
    return api.runs(limit=len(status.outstanding)).with_query(outstanding=True)


def with_advice(items: Iterable[OutstandingForm], rows: Iterable[RunOrRange]) -> list[OutstandingForm]:
    """Return the items of a status, each as the response to `advice_call` describes its run."""
    advised = {row.outstanding.run_id: row.outstanding for row in rows if row.outstanding and row.outstanding.run_id}
    return [advised.get(each.run_id or "", each) for each in items]
