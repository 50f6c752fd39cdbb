"""Describes the runs that an attestation lets start, for the CLI and the console."""

from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from msgspec import UnsetType

from fencepost.client.formatting import cell, plural
from fencepost.client.records import printed_name
from fencepost.models.runs import PoolQueue, QueuedRuns, ShowForm, UnknownForm

_ORIGINS: Final = {"scheduled": "due", "backfilled": "backfill or rerun of"}


def distinct_queues(queues: Iterable[QueuedRuns | UnsetType]) -> list[QueuedRuns]:
    """Return the `queued` fields that are present, one per schedule. Several attempts can hold up one queue."""
    return list({each.schedule: each for each in queues if isinstance(each, QueuedRuns)}.values())


def preview_queues(attested: Sequence[ShowForm | UnknownForm]) -> Iterator[str]:
    """Yield the lines that name or count the runs which would start, given the runs or attempts to attest."""
    if retried := [each for each in attested if each.will_retry]:
        yield f"Confirming the stop retries {plural(len(retried), 'run')}:"
        yield from (f"  {cell(each.run_id)} ({cell(printed_name(each))})" for each in retried)
    for queue in distinct_queues(each.queued for each in attested):
        runs = f"{plural(queue.count, 'queued run')} of {cell(queue.schedule)}"
        yield f"Confirming the stop lets {runs} start. First cancel any whose work was done by hand:"
        yield from name_runs(queue)
    for sentence in preview_pools(attested):
        yield f"{sentence} See `fencepost runs --state Pending`."


def preview_pools(attested: Sequence[ShowForm | UnknownForm]) -> Iterator[str]:
    """Yield a sentence for each full pool in which the attestation frees a slot."""
    counts = {queue.pool: queue.count for each in attested if isinstance(queue := each.pool_queue, PoolQueue)}
    for pool, count in counts.items():
        runs = f"its {plural(count, 'Pending run')}" if count else "Pending runs of other namespaces"
        yield f"Confirming the stop frees a slot in the full pool {cell(pool)}, so {runs} may start."


def name_runs(queue: QueuedRuns) -> Iterator[str]:
    """Yield an indented line for each named run, and one for the rest."""
    for run in queue.runs:
        yield f"  {cell(run.run_id)} ({cell(_ORIGINS.get(run.origin, run.origin))} {cell(run.due)})"
    if rest := queue.count - len(queue.runs):
        yield f"  and {rest:,} more; see `fencepost runs --schedule {cell(queue.schedule)} --state Pending`"
