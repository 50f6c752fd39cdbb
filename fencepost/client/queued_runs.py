"""Describes the runs that an attestation lets start, for the CLI and the console."""

from collections.abc import Iterable, Iterator
from typing import Final

from msgspec import UnsetType

from fencepost.client.formatting import cell, plural
from fencepost.models.runs import QueuedRuns

_ORIGINS: Final = {"scheduled": "due", "backfilled": "backfill or rerun of"}


def distinct_queues(queues: Iterable[QueuedRuns | UnsetType]) -> list[QueuedRuns]:
    """Return the `queued` fields that are present, one per schedule. Several attempts can hold up one queue."""
    return list({each.schedule: each for each in queues if isinstance(each, QueuedRuns)}.values())


def preview_queues(queues: Iterable[QueuedRuns | UnsetType]) -> Iterator[str]:
    """Yield the lines that name the runs which would start, given the `queued` fields of the attempts to attest."""
    for queue in distinct_queues(queues):
        runs = f"{plural(queue.count, 'queued run')} of {cell(queue.schedule)}"
        yield f"Attesting lets {runs} start. First cancel any whose work was done by hand:"
        yield from name_runs(queue)


def name_runs(queue: QueuedRuns) -> Iterator[str]:
    """Yield an indented line for each named run, and one for the rest."""
    for run in queue.runs:
        yield f"  {cell(run.run_id)} ({cell(_ORIGINS.get(run.origin, run.origin))} {cell(run.due)})"
    if rest := queue.count - len(queue.runs):
        yield f"  and {rest:,} more; see `fencepost runs --schedule {cell(queue.schedule)} --state Pending`"
