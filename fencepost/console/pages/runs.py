"""The runs page."""

import asyncio
from collections.abc import Mapping
from dataclasses import replace
from datetime import datetime, timedelta
from typing import Final
from urllib.parse import urlencode

from fencepost.client import api
from fencepost.client.records import first_due
from fencepost.console.account import PAGE_WAIT_S, Fetched
from fencepost.console.context import PageContext
from fencepost.console.filters import (
    CANCELLABLE,
    RERUNNABLE,
    TEXT_FILTERS,
    TIME_FILTERS,
    resolve_schedule,
    selection_filter,
    since_presets,
)
from fencepost.console.panels.jobs import search_jobs
from fencepost.console.panels.output import fetch_failure_lines
from fencepost.console.panels.run_rows import run_rows
from fencepost.console.times import parse_time
from fencepost.models.calls import Read
from fencepost.models.queries import RunOrRange
from fencepost.models.runs import RunForm
from fencepost.runner.calendar.timestamps import parse_utc_ms
from fencepost.runner.checkpoint.records import RunState
from fencepost.runner.ids import format_timestamp

ROWS: Final = 100
OUTSTANDING_ROWS: Final = 25
"""Each shows its error, which costs a request."""
FRESH_S: Final = 2.0
MAX_NEWER: Final = 50
MAX_JOBS: Final = 10
FILTERS: Final = (*TEXT_FILTERS, *TIME_FILTERS, "in")


async def runs(ctx: PageContext) -> Mapping[str, object]:
    """Load one page. Runs after it was opened are only counted, so that rows do not move under the reader.

    Returns the template data of the filtered list of runs.
    """
    params, candidates = await resolve_schedule(ctx)
    query = selection_filter(params)
    opened_at = format_timestamp(parse_utc_ms(params.get("top", "")) or int(ctx.now.timestamp()) * 1_000)
    is_newest = not params.get("before") and not query.keys() & {"until", "outstanding"}
    bounds = {"until": opened_at} if is_newest else {"before": params["before"]} if params.get("before") else {}
    call = api.runs(limit=OUTSTANDING_ROWS if "outstanding" in query else ROWS).with_query(**query)
    unfinished = await ctx.count_unfinished(call) if "outstanding" in query else ""
    since = max(query.get("since", ""), _second_after(opened_at))
    later_call = call.with_query(since=since, limit=MAX_NEWER) if is_newest else None
    fetched, later, status = await asyncio.gather(
        _load_rows(ctx, call.with_query(**bounds)), _load_later(ctx, later_call), ctx.full_status()
    )
    unlisted = [row for row in later.rows if _first_due(row) > parse_time(opened_at)]
    ahead = [row for row in unlisted if _first_due(row) > ctx.now]  # as after the clock was rewound
    if ahead and fetched.value is not None:
        fetched = replace(fetched, value=[*ahead, *fetched.rows])
    filters = {name: params[name] for name in FILTERS if params.get(name)}
    counts_all = not query.keys() - {"state"} and not ctx.session.is_namespace_scoped
    return {
        "fetched": fetched,
        "candidates": candidates,
        "jobs": await search_jobs(ctx, ctx.param("schedule") or "", MAX_JOBS),
        "max_jobs": MAX_JOBS,
        "lines": run_rows(fetched.rows, status),
        "outstanding": [row.outstanding for row in fetched.rows if row.outstanding] if "outstanding" in query else [],
        "unfinished": unfinished,
        "last_lines": await fetch_failure_lines(ctx, fetched.rows, OUTSTANDING_ROWS),
        "newer": len(unlisted) - len(ahead),
        "has_more_newer": len(later.rows) == MAX_NEWER,
        "top": opened_at,
        "chosen": filters,
        "address": lambda **more: urlencode({name: value for name, value in (filters | more).items() if value}),
        "states": [each.value for each in RunState],
        "counts": status.runs if status and counts_all else {},
        "may_be_open": candidates is None and filters.get("state") in {None, *CANCELLABLE},
        "may_run_again": candidates is None and filters.get("state") in RERUNNABLE,
        "presets": since_presets(ctx.now),
    }


async def _load_rows(ctx: PageContext, call: Read[list[RunOrRange]]) -> Fetched[list[RunOrRange]]:
    """Fetch a page of runs, bypassing the cache on the first load: only live updates repeat its query."""
    if "top" not in ctx.params:
        first = await ctx.fetch(call, PAGE_WAIT_S)
        if first.rows or first.next_page is None:
            return first
    return await ctx.search(call, fresh_s=FRESH_S)


def _first_due(row: RunOrRange) -> datetime:
    """Return the earlier of a row's scheduled and shifted times."""
    shifted_to = isinstance(row, RunForm) and row.shifted_to
    return min(parse_time(first_due(row)), parse_time(shifted_to or first_due(row)))


def _second_after(timestamp: str) -> str:
    return (datetime.fromisoformat(timestamp) + timedelta(seconds=1)).strftime("%Y-%m-%dT%H:%M:%SZ")


async def _load_later(ctx: PageContext, call: Read[list[RunOrRange]] | None) -> Fetched[list[RunOrRange]]:
    """Fetch the rows that are scheduled after the page was opened."""
    if call is None:
        return Fetched()
    return await (ctx.read(call, fresh_s=FRESH_S) if "top" in ctx.params else ctx.fetch(call, PAGE_WAIT_S))
