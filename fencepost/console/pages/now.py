"""The overview page: problems first, then recent, running and upcoming jobs."""

import asyncio
from collections import Counter
from collections.abc import Sequence
from datetime import datetime, timedelta
from typing import Final
from urllib.parse import urlencode

from fencepost.client import api
from fencepost.client.records import schedule_of
from fencepost.conditions import needing_action, summarize
from fencepost.conditions.definition import Condition
from fencepost.console import fence
from fencepost.console.causes import Cause, count_intentional, group_by_cause, is_followed_by
from fencepost.console.changes import group_changes
from fencepost.console.context import SLOW_REFRESH_S, PageContext
from fencepost.console.headline import OWN_HEADLINE, findings
from fencepost.console.members import worker_rows
from fencepost.console.output import fetch_failure_lines
from fencepost.console.pages.page import PageData
from fencepost.console.run_rows import is_interrupted, run_rows
from fencepost.models.jobs import ALL_JOBS
from fencepost.models.runs import AttemptInFull, RunForm, ShowForm, UnknownForm

HOURS: Final = 12
BUCKETS_PER_HOUR: Final = 6
ROWS: Final = 100
MAX_CASES: Final = 5
"""Unknown runs shown in detail; each costs a request."""
MAX_CAUSES: Final = 20
MAX_CHANGES: Final = 8
WAITING: Final = {"frozen": "waits for the unfreeze", "no_task": "waits for a worker"}
INFREQUENT_RUNS: Final = 2
"""Successes are listed only for schedules with at most this many in `HOURS`."""
INFREQUENT_PASSES: Final = 3
HISTORY_REFRESH_S: Final = 30.0


async def now(ctx: PageContext) -> PageData:
    """Load the overview page's sections concurrently. Query times are rounded, so that responses can be cached."""
    hour = ctx.now.replace(minute=0, second=0, microsecond=0)
    since = _timestamp(hour - timedelta(hours=HOURS))
    sections = await asyncio.gather(
        _load_problems(ctx),
        _load_failures(ctx, since),
        _load_successes(ctx, since),
        _load_history(ctx, hour),
        _load_activity(ctx),
    )
    return {name: value for section in sections for name, value in section.items()}


async def _load_problems(ctx: PageContext) -> PageData:
    """Fetch the page data for Unknown runs, stalled pools, health problems, workers and the last backup."""
    status = await ctx.full_status()
    unknown = await ctx.read(api.unknown(limit=ROWS), fresh_s=SLOW_REFRESH_S, version=status and status.unresolved)
    held = sorted((row for row in unknown.rows if not row.released), key=lambda row: row.since or "")
    cases = await asyncio.gather(*(_fetch_attempt_details(ctx, row) for row in held[:MAX_CASES]))
    found = needing_action(status) if status else []
    stalled = await _load_stalled_pools(ctx, [each for each in found if each.name == "pool_stalled"])
    listed = (each for each in found if each.name not in OWN_HEADLINE and each.name != "pool_stalled")
    pages = {each.message: _failed_jobs_page(each) for each in found if each.name == "task_failing"}
    problems = [(message, pages.get(message)) for _, message in summarize(listed)]
    return {
        "backup": status and status.backup,
        "worker_lines": worker_rows(status) if status and status.workers is not None else None,
        "unknown": unknown,
        "held": held,
        "cases": cases,
        "problems": problems,
        "stalled": stalled,
        "findings": list(findings(status, found, len(held))) if status else [],
    }


def _failed_jobs_page(failing: Condition) -> str:
    """Return the path of the page that lists, and can rerun, the jobs of a `task_failing` condition."""
    return "jobs?" + urlencode(
        {"state": "Failed", "namespace": failing.finding.namespace, "task": failing.finding.subject}
    )


async def _fetch_attempt_details(
    ctx: PageContext, row: UnknownForm
) -> tuple[UnknownForm, ShowForm | None, AttemptInFull | None]:
    """Return `row` with its run's and attempt's details, fetched from the API; each is None if unavailable."""
    run = (await ctx.read(api.run(row.run_id), fresh_s=SLOW_REFRESH_S)).value
    attempts = run.attempts if run else []
    return row, run, next((attempt for attempt in attempts if attempt.n == row.attempt), None)


async def _load_stalled_pools(ctx: PageContext, stalled: Sequence[Condition]) -> dict[str, list[str]]:
    """Map the cause of each pool without a ready worker to its waiting schedules, fetched from the API."""
    if not stalled:
        return {}
    pending = await ctx.read(api.runs(state="Pending", limit=ROWS), fresh_s=SLOW_REFRESH_S)
    runs = [row for row in pending.rows if isinstance(row, RunForm)]
    return {
        each.cause.removesuffix("."): list(
            dict.fromkeys(schedule_of(run) for run in runs if run.pool == each.finding.subject)
        )
        for each in stalled
    }


async def _load_failures(ctx: PageContext, since: str) -> PageData:
    """Fetch failed, interrupted and skipped runs, grouped by cause, with the last output lines of the first causes."""
    skipped, failed, quiesced = await asyncio.gather(
        ctx.read(api.runs(state="Skipped", since=since, limit=ROWS), fresh_s=SLOW_REFRESH_S),
        ctx.read(api.runs(state="Failed", since=since, limit=ROWS), fresh_s=SLOW_REFRESH_S),
        ctx.read(api.runs(state="Quiesced", since=since, limit=ROWS), fresh_s=SLOW_REFRESH_S),
    )
    causes = group_by_cause([*skipped.rows, *failed.rows, *filter(is_interrupted, quiesced.rows)])
    return {
        "skipped": skipped,
        "failed": failed,
        "causes": causes,
        "max_causes": MAX_CAUSES,
        "recovered": await _find_recovered(ctx, causes[:MAX_CAUSES]),
        "last_lines": await fetch_failure_lines(ctx, causes[:MAX_CASES]),
        "intentional": count_intentional(skipped.rows),
    }


async def _find_recovered(ctx: PageContext, causes: Sequence[Cause]) -> set[str | None]:
    """Return the run IDs of the causes whose schedule has a later successful run."""

    async def has_recovered(cause: Cause) -> bool:
        call = api.runs(schedule=cause.schedules[0], state="Succeeded", limit=1)
        newest = await ctx.read(call, fresh_s=HISTORY_REFRESH_S)
        return any(is_followed_by(cause, run) for run in newest.rows)

    runs = [cause for cause in causes if cause.run_id and len(cause.schedules) == 1]
    answers = await asyncio.gather(*map(has_recovered, runs))
    return {cause.run_id for cause, is_recovered in zip(runs, answers, strict=True) if is_recovered}


async def _load_successes(ctx: PageContext, since: str) -> PageData:
    """Fetch the overview's data on successes: the newest one, and those of infrequent schedules, such as backups.

    One-off jobs and schedules with over `INFREQUENT_RUNS` successes on a page count as frequent.
    """
    newest = await ctx.read(api.runs(state="Succeeded", since=since, limit=1), fresh_s=SLOW_REFRESH_S)
    frequent: set[str] = set()
    for _ in range(INFREQUENT_PASSES):
        call = api.runs(state="Succeeded", since=since, exclude=",".join(sorted(frequent)) or None, limit=ROWS)
        fetched = await ctx.read(call, fresh_s=HISTORY_REFRESH_S)
        frequent |= {name for name, count in Counter(map(schedule_of, fetched.rows)).items() if count > INFREQUENT_RUNS}
        if any("/job:" in schedule_of(run) for run in fetched.rows):
            frequent.add(ALL_JOBS)
        if fetched.next_page is None:
            break
    ran = [run for run in fetched.rows if schedule_of(run) not in frequent and "/job:" not in schedule_of(run)]
    return {"succeeded": fetched, "ran": ran, "newest": next(iter(newest.rows), None)}


async def _load_history(ctx: PageContext, hour: datetime) -> PageData:
    """Fetch the run counts up to the end of `hour` and lay out the history chart."""
    call = api.history(until=_timestamp(hour + timedelta(minutes=59)), limit=BUCKETS_PER_HOUR * (HOURS + 1))
    history = await ctx.read(call, fresh_s=HISTORY_REFRESH_S)
    return {
        "history": history,
        "posts": fence.history_posts(history.rows),
        "history_text": fence.describe_counts(history.rows),
        "now_x": round(fence.POST_PITCH * BUCKETS_PER_HOUR * (HOURS + ctx.now.minute / 60)),
    }


async def _load_activity(ctx: PageContext) -> PageData:
    """Load the running jobs, the next hour's occurrences and the latest changes."""
    until = _timestamp(ctx.now.replace(second=0, microsecond=0) + timedelta(hours=1))
    active, upcoming, events = await asyncio.gather(
        ctx.read(api.runs(state="Active", limit=ROWS), fresh_s=SLOW_REFRESH_S),
        ctx.read(api.upcoming(until=until, limit=50), fresh_s=SLOW_REFRESH_S),
        ctx.read(api.events(changes=True, limit=50), fresh_s=SLOW_REFRESH_S),
    )
    return {
        "running": sorted(run_rows(active.rows), key=lambda row: (row.started_at is None, row.started_at or "")),
        "upcoming": upcoming,
        "soon": sorted((row for row in upcoming.rows if row.at <= until), key=lambda row: row.at),
        "waits": WAITING,
        "events": events,
        "changes": group_changes(events.rows)[:MAX_CHANGES],
    }


def _timestamp(at: datetime) -> str:
    """Format a time, which must already be in UTC, as an API timestamp in whole seconds."""
    return at.strftime("%Y-%m-%dT%H:%M:%SZ")
