"""The page of one schedule."""

import asyncio
from collections.abc import Mapping
from typing import Final

from fencepost.client import api
from fencepost.conditions import health
from fencepost.console.context import SLOW_REFRESH_S, PageContext
from fencepost.console.panels.definition import edits, settings, timeout_s
from fencepost.console.panels.duration_trend import duration_trend
from fencepost.console.panels.output import fetch_failure_lines
from fencepost.console.panels.pauses import find_pauses, with_pauses
from fencepost.console.panels.run_rows import merge_skips, run_rows, upcoming_rows
from fencepost.console.panels.triggers import describe_trigger
from fencepost.models.definitions import ScheduleBody
from fencepost.models.schedules import ExplainedForm
from fencepost.models.status.cluster import StatusForm

ROWS: Final = 60
MAX_OUTSTANDING: Final = 10
MAX_EVENTS: Final = 100
NEXT: Final = 10
SOON: Final = 3
"""Upcoming occurrences listed unless the user asks for all."""
FRESH_S: Final = 2.0
DEFINITION: Final = ("GET", "/v1/schedules/{namespace}/{name}")


async def schedule(ctx: PageContext) -> Mapping[str, object]:
    """Fetch the schedule page's template data: one page of runs, next occurrences, settings and change history.

    Includes the duration trend and recent failure output. `row` is None if the schedule was not found.
    """
    namespace, name = ctx.params["namespace"], ctx.params["name"]
    full_name, before = f"{namespace}/{name}", ctx.param("before")
    found = await ctx.read(api.schedules(schedule=full_name), fresh_s=FRESH_S)
    if not found.rows:
        return {"fetched": found, "row": None, "full_name": full_name}
    runs, upcoming, changed, definition, status = await asyncio.gather(
        ctx.read(api.runs(schedule=full_name, limit=ROWS, before=before), fresh_s=FRESH_S),
        ctx.read(
            api.next_occurrences(namespace=namespace, name=name, count=NEXT, explain=True), fresh_s=SLOW_REFRESH_S
        ),
        ctx.search(api.events(schedule=full_name, changes=True, limit=MAX_EVENTS), fresh_s=SLOW_REFRESH_S),
        _load_definition(ctx, full_name),
        ctx.full_status(),
    )
    row, explained = found.rows[0], [each for each in upcoming.rows if isinstance(each, ExplainedForm)]
    lines = merge_skips(run_rows(runs.rows, status))
    return {
        "fetched": found,
        "row": row,
        "full_name": full_name,
        "rule": describe_trigger(row),
        "runs": runs,
        "lines": with_pauses(lines, find_pauses(changed.rows), is_first=not before, is_last=not runs.next_page),
        "trend": duration_trend(lines),
        **await _load_outstanding(ctx, full_name, status),
        "pool_problem": health.pool_problem(row.pool, status),
        "last_lines": await fetch_failure_lines(ctx, runs.rows),
        "next": upcoming,
        "ahead": [] if before else upcoming_rows(explained, None if "next" in ctx.params else SOON),
        "changed": changed,
        "triggered_by": {each.run_id: each.actor for each in changed.rows if each.op == "trigger"},
        "edits": edits(changed.rows),
        "pairs": list(settings(row, definition)),
        "timeout_s": timeout_s(definition),
    }


async def _load_outstanding(ctx: PageContext, full_name: str, status: StatusForm | None) -> dict[str, object]:
    """Fetch the schedule's oldest outstanding work. It may have some although it is no longer required."""
    if status is None or not status.outstanding_counts:
        return {"outstanding": []}
    call = api.runs(schedule=full_name, limit=MAX_OUTSTANDING).with_query(outstanding=True)
    unfinished, listed = await ctx.count_unfinished(call), await ctx.search(call, fresh_s=FRESH_S)
    return {
        "outstanding": [row.outstanding for row in listed.rows if row.outstanding],
        "outstanding_errors": await fetch_failure_lines(ctx, listed.rows),
        "unfinished": unfinished,
    }


async def _load_definition(ctx: PageContext, full_name: str) -> ScheduleBody | None:
    """Fetch the schedule's full definition; None if the user may not read it or it is unavailable."""
    body = (
        (await ctx.read(api.definition(full_name), fresh_s=SLOW_REFRESH_S)).value if ctx.may_call(*DEFINITION) else None
    )
    return body.schedules[0] if body and body.schedules else None
