"""Finds the work that `fencepost recover` asks about although no condition reports it. Every search is bounded."""

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from fencepost.client import api
from fencepost.client.records import first_due, is_answered_by_holder, is_attestable, is_of_job, occurrence_count
from fencepost.client.skipped_work import main_blockers, skipped_meanwhile, unlisted_skips
from fencepost.conditions.definition import Condition
from fencepost.console.account import Fetched
from fencepost.console.context import PageContext
from fencepost.models.calls import Read
from fencepost.models.cluster import StatusForm
from fencepost.models.jobs import ALL_JOBS
from fencepost.models.queries import MAX_ROWS, RunOrRange
from fencepost.models.runs import ShowForm

MAX_PAGES: Final = 5
MAX_BLOCKERS_READ: Final = 200
CONCURRENCY: Final = 20
LIST_REFRESH_S: Final = 30.0
RUN_REFRESH_S: Final = 120.0
"""A lost run or a person's change refreshes the lists and the runs at once."""


@dataclass(frozen=True, slots=True)
class Undecided:
    """Work that is lost unless a person decides on it.

    Attributes:
        stopped: the unresolved Quiesced runs of any age.
        skipped: the work that is not required, and was skipped because of a lost run or of one that is resolved as done.
        is_complete: false if a search failed or reached its limit, so that there may be more.
    """

    stopped: Sequence[RunOrRange] = ()
    skipped: Sequence[RunOrRange] = ()
    is_complete: bool = False

    @property
    def skipped_count(self) -> int:
        return sum(map(occurrence_count, self.skipped))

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
    blocker_ids = sorted(main_blockers(skips), reverse=True)  # newest first
    fetched = await _read_runs(ctx, blocker_ids[:MAX_BLOCKERS_READ], version)
    blockers = [each.value for each in fetched if each.value is not None]
    # While a run may still be running, its schedule goes on skipping, and the run itself is the problem.
    decidable = [run for run in blockers if not _awaits_attestation(run)]
    meanwhile = (row for row in skipped_meanwhile(skips, stopped.rows, decidable) if not is_answered_by_holder(row))
    has_lists = all(each.error is None and each.next_page is None for each in (stopped, skipped))
    has_runs = all(each.error is None or each.code == "no_such_run" for each in fetched)
    return Undecided(
        stopped=[run for run in stopped.rows if not run.resolution and not is_answered_by_holder(run)],
        skipped=sorted(meanwhile, key=first_due),
        is_complete=has_lists and has_runs and len(blocker_ids) <= MAX_BLOCKERS_READ,
    )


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


async def _read_runs(ctx: PageContext, run_ids: Sequence[str], version: object) -> list[Fetched[ShowForm]]:
    semaphore = asyncio.Semaphore(CONCURRENCY)

    async def read(run_id: str) -> Fetched[ShowForm]:
        async with semaphore:
            return await ctx.read(api.run(run_id), fresh_s=RUN_REFRESH_S, version=version)

    return await asyncio.gather(*map(read, run_ids))


def _awaits_attestation(run: ShowForm) -> bool:
    return any(is_attestable(attempt) and not attempt.released for attempt in run.attempts)
