"""The overview page: problems first, then recent, running and upcoming jobs."""

import asyncio
from collections import Counter
from collections.abc import Collection, Sequence
from dataclasses import replace
from datetime import datetime, timedelta
from typing import Final

from fencepost.client import api
from fencepost.client.records import AnyRun, first_due, last_attempt, schedule_of
from fencepost.conditions import failing, find_conditions
from fencepost.conditions.definition import Condition
from fencepost.console.account import Fetched
from fencepost.console.context import SLOW_REFRESH_S, PageContext
from fencepost.console.pages.page import PageData
from fencepost.console.panels.causes import Cause, count_intentional, group_by_cause, is_followed_by
from fencepost.console.panels.changes import group_changes
from fencepost.console.panels.headline import findings
from fencepost.console.panels.members import worker_rows
from fencepost.console.panels.output import fetch_failure_lines
from fencepost.console.panels.problems import fold_conditions
from fencepost.console.panels.run_chart import load_chart, problem_times
from fencepost.console.panels.run_rows import is_interrupted, run_rows
from fencepost.models.jobs import ALL_JOBS
from fencepost.models.outstanding.decisions import DecisionForm
from fencepost.models.queries import MAX_ROWS, RunOrRange
from fencepost.models.runs import AttemptInFull, RunForm, ShowForm, UnknownForm

HOURS: Final = 12
NEWEST_ROWS: Final = 20
ROWS: Final = 100
MAX_CASES: Final = 5
"""Unknown runs shown in detail; each costs a request."""
MAX_DECISIONS: Final = 10
MAX_CAUSES: Final = 20
MAX_PAUSED: Final = 10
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
        _load_activity(ctx),
    )
    return {name: value for section in sections for name, value in section.items()}


async def _load_problems(ctx: PageContext) -> PageData:
    """Fetch the page data for the problems and their chart, undecided work, workers and the last backup."""
    status = await ctx.full_status()
    unknown = await ctx.search(
        api.unknown(limit=ROWS), "after", fresh_s=SLOW_REFRESH_S, version=status and status.unresolved
    )
    held = sorted((row for row in unknown.rows if not row.released), key=lambda row: row.since or "")
    cases = await asyncio.gather(*(_fetch_attempt_details(ctx, row) for row in held[:MAX_CASES]))
    found = find_conditions(status) if status else []
    # Failing work may page nobody at first, and yet be the outage.
    problems = fold_conditions([each for each in found if each.severity != "info" or each.name == failing.NAME])
    urgent = [each for each in problems if not each.is_information]
    decisions = await _load_decisions(ctx, found)
    return {
        "chart": await load_chart(ctx, [*problem_times(found), *(each.at for each in decisions.rows)]),
        "decisions": decisions,
        "backup": status and status.backup,
        "worker_lines": worker_rows(status) if status and status.workers is not None else None,
        "unknown": unknown,
        "held": held,
        "cases": cases,
        "problems": [(each, await _waiting_schedules(ctx, each.stalled_pools)) for each in problems],
        "findings": list(findings(status, urgent, len(held), has_decisions=bool(decisions.rows))) if status else [],
    }


async def _load_decisions(ctx: PageContext, conditions: Sequence[Condition]) -> Fetched[list[DecisionForm]]:
    """Fetch the first of the owner's list. A person's change, or one of the conditions, refreshes it at once."""
    changes = await ctx.search(api.events(changes=True, limit=20))
    # Programs can trigger runs all the time, and a manual run settles none of this work.
    revision = next((each.revision for each in changes.rows if each.op != "trigger"), None)
    version = revision, [(each.key, each.finding.part, each.finding.count) for each in conditions]
    listed = await ctx.search(api.decisions(limit=MAX_DECISIONS), "after", fresh_s=HISTORY_REFRESH_S, version=version)
    # A schedule's skips are not offered while the run that blocked them may still be running.
    unconfirmed = {each.name for each in listed.rows if each.cause == "unconfirmed"}
    ready = [each for each in listed.rows if not (each.cause == "blocked" and each.name in unconfirmed)]
    return replace(listed, value=listed.value and ready)


async def _fetch_attempt_details(
    ctx: PageContext, row: UnknownForm
) -> tuple[UnknownForm, ShowForm | None, AttemptInFull | None]:
    """Return `row` with its run's and attempt's details, fetched from the API; each is None if unavailable."""
    run = (await ctx.read(api.run(row.run_id), fresh_s=SLOW_REFRESH_S)).value
    attempts = run.attempts if run else []
    return row, run, next((attempt for attempt in attempts if attempt.n == row.attempt), None)


async def _waiting_schedules(ctx: PageContext, pools: Collection[str]) -> list[str]:
    """Name some of the schedules and jobs whose runs wait in these pools."""
    if not pools:
        return []
    pending = await ctx.search(api.runs(state="Pending", limit=ROWS), fresh_s=SLOW_REFRESH_S)
    return list(
        dict.fromkeys(schedule_of(run) for run in pending.rows if isinstance(run, RunForm) and run.pool in pools)
    )


async def _search_schedules(ctx: PageContext, state: str, since: str) -> Fetched[list[RunOrRange]]:
    """Fetch recent runs in a state. After a full page, look past its schedules, so that they cannot hide others."""
    rows: list[RunOrRange] = []
    for _ in range(INFREQUENT_PASSES):
        frequent = [name for name, count in Counter(map(schedule_of, rows)).items() if count > INFREQUENT_RUNS]
        call = api.runs(state=state, since=since, exclude=",".join(sorted([ALL_JOBS, *frequent])), limit=ROWS)
        page = await ctx.read(call, fresh_s=SLOW_REFRESH_S)
        if not rows:
            first = page
        seen = set(map(schedule_of, rows))
        rows += [each for each in page.rows if schedule_of(each) not in seen]
        if page.next_page is None:
            break
    return replace(first, value=None if first.value is None else rows)


async def _load_failures(ctx: PageContext, since: str) -> PageData:
    """Fetch the unsuccessful runs of schedules, by cause."""
    searches = await asyncio.gather(
        *(_search_schedules(ctx, state, since) for state in ("Skipped", "Failed", "Quiesced"))
    )
    skipped, failed, quiesced = searches
    causes = group_by_cause([*skipped.rows, *failed.rows, *filter(is_interrupted, quiesced.rows)])
    return {
        "search": min(searches, key=lambda each: (each.value is not None, each.next_page is None)),
        "causes": causes,
        "max_causes": MAX_CAUSES,
        "recovered": await _find_recovered(ctx, causes[:MAX_CAUSES]),
        "last_lines": await fetch_failure_lines(ctx, causes, MAX_CAUSES),
        "intentional": count_intentional(skipped.rows),
    }


async def _find_recovered(ctx: PageContext, causes: Sequence[Cause]) -> set[str | None]:
    """Return the run IDs of the causes whose schedule has a later successful run."""

    async def has_recovered(cause: Cause) -> bool:
        call = api.runs(schedule=cause.schedules[0], state="Succeeded", limit=1)
        newest = await ctx.search(call, fresh_s=HISTORY_REFRESH_S)
        return any(is_followed_by(cause, run) for run in newest.rows)

    runs = [cause for cause in causes if cause.run_id and len(cause.schedules) == 1]
    answers = await asyncio.gather(*map(has_recovered, runs))
    return {cause.run_id for cause, is_recovered in zip(runs, answers, strict=True) if is_recovered}


async def _load_successes(ctx: PageContext, since: str) -> PageData:
    """Fetch the overview's data on successes: the newest one, and those of infrequent schedules, such as backups.

    One-off jobs and schedules with over `INFREQUENT_RUNS` successes on a page count as frequent.
    """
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
    return {"succeeded": fetched, "ran": ran, "newest": await _load_latest_success(ctx, since)}


async def _load_latest_success(ctx: PageContext, since: str) -> RunOrRange | None:
    """Runs are listed by scheduled time, so those that `shift` moved earlier precede later successes."""
    call = api.runs(state="Succeeded", since=since, limit=NEWEST_ROWS)
    rows = (await ctx.search(call, fresh_s=SLOW_REFRESH_S)).rows
    if rows and datetime.fromisoformat(first_due(rows[-1])) > ctx.now:
        rows = [*rows, *(await ctx.search(call.with_query(limit=MAX_ROWS), fresh_s=HISTORY_REFRESH_S)).rows]
    return max(rows, key=_ended_at, default=None)


def _ended_at(run: AnyRun) -> str:
    attempt = last_attempt(run)
    return (attempt and attempt.ended_at) or ""


async def _load_activity(ctx: PageContext) -> PageData:
    """Load the running jobs, the next hour's occurrences, the latest changes and the paused schedules."""
    until = _timestamp(ctx.now.replace(second=0, microsecond=0) + timedelta(hours=1))
    active, upcoming, events, paused = await asyncio.gather(
        ctx.search(api.runs(state="Active", limit=ROWS), fresh_s=SLOW_REFRESH_S),
        ctx.read(api.upcoming(until=until, limit=50), fresh_s=SLOW_REFRESH_S),
        ctx.search(api.events(changes=True, limit=50), fresh_s=SLOW_REFRESH_S),
        ctx.search(api.schedules(only="disabled", limit=MAX_PAUSED + 1), "after", fresh_s=SLOW_REFRESH_S),
    )
    return {
        "running": sorted(run_rows(active.rows), key=lambda row: (row.started_at is None, row.started_at or "")),
        "upcoming": upcoming,
        "soon": sorted((row for row in upcoming.rows if row.due_at <= until), key=lambda row: row.due_at),
        "waits": WAITING,
        "events": events,
        "paused": paused,
        "max_paused": MAX_PAUSED,
        "changes": group_changes(events.rows)[:MAX_CHANGES],
    }


def _timestamp(at: datetime) -> str:
    """Format a time, which must already be in UTC, as an API timestamp in whole seconds."""
    return at.strftime("%Y-%m-%dT%H:%M:%SZ")
