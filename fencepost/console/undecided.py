"""Finds the work that `fencepost recover` asks about although no condition reports it. Every search is bounded."""

import asyncio
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple, TypeVar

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
    NOT_SUCCEEDED,
    after_done_skips,
    behind_upstream_skips,
    main_blockers,
    overlaps,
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
from fencepost.models.resolutions import DONE
from fencepost.models.runs import RangeForm, ShowForm
from fencepost.models.schedules import BackfillBody, BackfillForm, ScheduleForm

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
    (meanwhile, has_runs), (dependants, has_schedules), (unrecorded, has_unrecorded) = await asyncio.gather(
        _find_behind_runs(ctx, skips, stopped.rows, version),
        _find_behind_skips(ctx, skips, skipped.rows, version),
        _find_unrecorded(ctx, skipped.rows, version),
    )
    dependants += [row for row in unrecorded if not _is_among(row, dependants)]
    has_lists = all(each.error is None and each.next_page is None for each in (stopped, skipped))
    return Undecided(
        stopped=[run for run in stopped.rows if not run.resolution and not is_answered_by_holder(run)],
        skipped=sorted((row for row in (*meanwhile, *dependants) if not is_answered_by_holder(row)), key=first_due),
        is_complete=has_lists and has_runs and has_schedules and has_unrecorded,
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


class _AfterDone(NamedTuple):
    """A dependant, and the skips of its upstream that one request resolved as done, oldest first."""

    dependant: ScheduleForm
    done: Sequence[RangeForm]

    def read_history(self) -> Read[list[RunOrRange]]:
        name = f"{self.dependant.namespace}/{self.dependant.name}"
        return api.runs(schedule=name, since=first_due(self.done[0]), until=last_due(self.done[-1]), limit=MAX_ROWS)

    def is_recorded_in(self, history: Sequence[RunOrRange]) -> bool:
        """Return whether the dependant has a run or a skip for each of the times."""
        for skip in self.done:
            records = (_cut_to(row, skip) for row in history if row.scheduled_for and overlaps(row, skip))
            if sum(map(occurrence_count, records)) < skip.count:
                return False
        return True

    def preview_backfill(self) -> Read[BackfillForm]:
        """Return the dry run of the backfill that the resolution offered."""
        first, last = first_due(self.done[0]), last_due(self.done[-1])
        body = BackfillBody(self.dependant.namespace, self.dependant.name, first=first, last=last, include_skipped=True)
        return api.preview_backfill(body)

    def as_skip(self, times: Sequence[str]) -> RangeForm:
        return RangeForm(
            namespace=self.dependant.namespace,
            schedule=self.dependant.name,
            schedule_id=self.dependant.schedule_id,
            timezone=self.dependant.timezone,
            scheduled_for=times[0],
            scheduled_until=times[-1],
            count=len(times),
            reason=NOT_SUCCEEDED,
            blocked_by=None,
        )


async def _find_unrecorded(
    ctx: PageContext, skipped: Sequence[RunOrRange], version: object
) -> tuple[list[RangeForm], bool]:
    """Like `_find_behind_skips`, for the dependants that have no record of those times.

    A skip leaves none in its dependants if it was deliberate, or if nothing in the chain is required.
    """
    pairs, has_pairs = await _pair_with_dependants(ctx, skipped, version)
    # Only an operator may preview a backfill, so the history rules out what it can.
    histories = await _fetch_each(ctx, [pair.read_history() for pair in pairs], version)
    suspects = [pair for pair, history in zip(pairs, histories, strict=False) if not pair.is_recorded_in(history.rows)]
    previews = await _fetch_each(ctx, [pair.preview_backfill() for pair in suspects], version)
    found = [
        pair.as_skip(preview.value.creates)
        for pair, preview in zip(suspects, previews, strict=True)
        if preview.value is not None and preview.value.creates
    ]
    return found, has_pairs and len(pairs) <= MAX_READS and all(map(_is_answered, previews))


async def _pair_with_dependants(
    ctx: PageContext, skipped: Sequence[RunOrRange], version: object
) -> tuple[list[_AfterDone], bool]:
    """No filter selects the dependants of a schedule, so this reads the first page of its namespace."""
    ranges = (
        row for row in skipped if isinstance(row, RangeForm) and row.resolution and row.resolution.outcome == DONE
    )
    oldest_first = sorted(ranges, key=lambda row: parse_time(first_due(row)))
    done: dict[str, list[list[RangeForm]]] = {}
    for rows in group_by(oldest_first, lambda row: (row.schedule_id, row.resolution)):
        done.setdefault(schedule_of(rows[0]), []).append(rows)
    namespaces = sorted({row.namespace for row in oldest_first})
    pages = await _fetch_each(ctx, [api.schedules(match=f"{each}/") for each in namespaces], version)
    pairs = [
        _AfterDone(schedule, rows)
        for namespace, page in zip(namespaces, pages, strict=False)
        for schedule in page.rows
        if schedule.namespace == namespace and schedule.after is not None and not schedule.shadow
        for rows in done.get(f"{namespace}/{schedule.after}", ())
    ]
    has_all = all(page.error is None and page.next_page is None for page in pages)
    return pairs, has_all and len(namespaces) <= MAX_READS


def _is_among(row: RunOrRange, others: Iterable[RunOrRange]) -> bool:
    return any(each.schedule_id == row.schedule_id and overlaps(each, row) for each in others)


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
    fetched = await _fetch_each(ctx, calls, version)
    is_complete = len(calls) <= MAX_READS and all(map(_is_answered, fetched))
    return [each.value for each in fetched if each.value is not None], is_complete


async def _fetch_each(ctx: PageContext, calls: Sequence[Read[T]], version: object) -> list[Fetched[T]]:
    """Send the first `MAX_READS` calls."""
    semaphore = asyncio.Semaphore(CONCURRENCY)

    async def read(call: Read[T]) -> Fetched[T]:
        async with semaphore:
            return await ctx.read(call, fresh_s=DETAILS_REFRESH_S, version=version)

    return await asyncio.gather(*map(read, calls[:MAX_READS]))


def _is_answered(fetched: Fetched[T]) -> bool:
    return fetched.error is None or fetched.code in _GONE


def _awaits_attestation(run: ShowForm) -> bool:
    return any(is_attestable(attempt) and not attempt.released for attempt in run.attempts)
