"""Finds the work that `fencepost recover` asks about although no condition reports it. Every search is bounded."""

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final, TypeVar

from msgspec.structs import replace

from fencepost.client import api
from fencepost.client.grouping import group_by
from fencepost.client.records import (
    first_due,
    is_answered_by_holder,
    is_attestable,
    is_of_job,
    last_due,
    occurrence_count,
    schedule_of,
)
from fencepost.client.skipped_work import (
    after_done_skips,
    behind_upstream_skips,
    main_blockers,
    skipped_meanwhile,
    unlisted_skips,
)
from fencepost.conditions.definition import Condition
from fencepost.console.account import Fetched
from fencepost.console.context import PageContext
from fencepost.console.times import parse_time
from fencepost.models.calls import Read
from fencepost.models.cluster import StatusForm
from fencepost.models.jobs import ALL_JOBS
from fencepost.models.queries import MAX_ROWS, RunOrRange
from fencepost.models.runs import RangeForm, ShowForm

T = TypeVar("T")

MAX_PAGES: Final = 5
MAX_READS: Final = 200
"""Of the runs that caused skips, and likewise of the schedules whose upstream skipped."""
CONCURRENCY: Final = 20
LIST_REFRESH_S: Final = 30.0
DETAILS_REFRESH_S: Final = 120.0
"""A lost run or a person's change refreshes the lists and the details at once."""
_GONE: Final = frozenset({"no_such_run", "no_such_schedule", "schedule_deleted"})


@dataclass(frozen=True, slots=True)
class Undecided:
    """Work that is lost unless a person decides on it.

    Attributes:
        stopped: the unresolved Quiesced runs of any age.
        skipped: the work that is not required, and was skipped because of a lost run or of work that is resolved as done.
        is_complete: false if a search failed or reached its limit, so that there may be more.
    """

    stopped: Sequence[RunOrRange] = ()
    skipped: Sequence[RunOrRange] = ()
    is_complete: bool = False

    def unreported_stops(self, conditions: Sequence[Condition]) -> list[RunOrRange]:
        """Return the stopped runs to which no row of these conditions leads."""
        named = {each.finding.run_id for each in conditions}
        has_job_row = any(each.name == "jobs_interrupted" for each in conditions)  # its button asks about every run
        unnamed = (run for run in self.stopped if run.run_id not in named and not run.outstanding)
        return [run for run in unnamed if not (has_job_row and is_of_job(run))]


async def load_undecided(ctx: PageContext, status: StatusForm) -> Undecided:
    changes = await ctx.read(api.events(changes=True, limit=20))
    # Programs can trigger runs all the time, and a manual run settles none of this work.
    version = status.unresolved, next((each.revision for each in changes.rows if each.op != "trigger"), None)
    stopped, skipped = await asyncio.gather(
        _read_pages(ctx, api.runs(state="Quiesced", limit=MAX_ROWS), version),
        _read_pages(ctx, api.runs(state="Skipped", exclude=ALL_JOBS, limit=MAX_ROWS), version),
    )
    skips = unlisted_skips(skipped.rows)
    (meanwhile, has_runs), (dependants, has_schedules) = await asyncio.gather(
        _find_behind_runs(ctx, skips, stopped.rows, version), _find_behind_skips(ctx, skips, skipped.rows, version)
    )
    has_lists = all(each.error is None and each.next_page is None for each in (stopped, skipped))
    return Undecided(
        stopped=[run for run in stopped.rows if not run.resolution and not is_answered_by_holder(run)],
        skipped=sorted((row for row in (*meanwhile, *dependants) if not is_answered_by_holder(row)), key=first_due),
        is_complete=has_lists and has_runs and has_schedules,
    )


async def _find_behind_runs(
    ctx: PageContext, skips: Sequence[RunOrRange], stopped: Sequence[RunOrRange], version: object
) -> tuple[list[RunOrRange], bool]:
    """Return the skips behind a run that was lost or is resolved as done, and whether all such runs were read."""
    newest_first = sorted(main_blockers(skips), reverse=True)
    blockers, is_complete = await _read_each(ctx, [api.run(each) for each in newest_first], version)
    # While a run may still be running, its schedule goes on skipping, and the run itself is the problem.
    decidable = [run for run in blockers if not _awaits_attestation(run)]
    return list(skipped_meanwhile(skips, stopped, decidable)), is_complete


async def _find_behind_skips(
    ctx: PageContext, skips: Sequence[RunOrRange], skipped: Sequence[RunOrRange], version: object
) -> tuple[list[RunOrRange], bool]:
    """Return the skips of dependants whose upstream's skip is resolved as done, and whether all were examined."""
    resolved = {
        schedule_of(rows[0]): rows for rows in group_by(filter(lambda row: row.resolution, skipped), schedule_of)
    }
    namespaces = {rows[0].namespace for rows in resolved.values()}
    waiting = {schedule_of(rows[0]): rows for rows in behind_upstream_skips(skips) if rows[0].namespace in namespaces}
    lists, is_complete = await _read_each(ctx, [api.schedules(schedule=name) for name in waiting], version)
    found = []
    for schedule in (each for schedules in lists for each in schedules):
        rows = waiting.get(f"{schedule.namespace}/{schedule.name}", ())
        upstream_skips = resolved.get(f"{schedule.namespace}/{schedule.after}", ())
        found += [_cut_to(row, done) for row, done in after_done_skips(rows, upstream_skips)]
    return found, is_complete


def _cut_to(row: RunOrRange, done: RunOrRange) -> RunOrRange:
    """Return the part of a dependant's skip whose upstream is done. Its count is then an upper bound."""
    if not isinstance(row, RangeForm):
        return row
    first = max(first_due(row), first_due(done), key=parse_time)
    last = min(last_due(row), last_due(done), key=parse_time)
    return replace(row, scheduled_for=first, scheduled_until=last, count=min(row.count, occurrence_count(done)))


async def _read_pages(ctx: PageContext, call: Read[list[RunOrRange]], version: object) -> Fetched[list[RunOrRange]]:
    rows: list[RunOrRange] = []
    before = None
    for _ in range(MAX_PAGES):
        page = await ctx.read(call.with_query(before=before), fresh_s=LIST_REFRESH_S, version=version)
        rows += page.rows
        before = page.next_page
        if before is None:
            break
    return Fetched(rows, error=page.error, next_page=before)


async def _read_each(ctx: PageContext, calls: Sequence[Read[T]], version: object) -> tuple[list[T], bool]:
    """Return the responses to the first calls, and whether that covers all that still exists."""
    semaphore = asyncio.Semaphore(CONCURRENCY)

    async def read(call: Read[T]) -> Fetched[T]:
        async with semaphore:
            return await ctx.read(call, fresh_s=DETAILS_REFRESH_S, version=version)

    fetched = await asyncio.gather(*map(read, calls[:MAX_READS]))
    is_complete = len(calls) <= MAX_READS and all(each.error is None or each.code in _GONE for each in fetched)
    return [each.value for each in fetched if each.value is not None], is_complete


def _awaits_attestation(run: ShowForm) -> bool:
    return any(is_attestable(attempt) and not attempt.released for attempt in run.attempts)
