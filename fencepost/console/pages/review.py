"""The page that asks whether the work of stopped runs was done."""

import asyncio
from dataclasses import replace
from typing import Final
from urllib.parse import urlencode

from fencepost.client import api
from fencepost.client.review import version_of
from fencepost.console.account import Fetched
from fencepost.console.context import MAX_PAGES, PageContext
from fencepost.console.filters import selection_filter
from fencepost.console.jobs import work_name
from fencepost.console.pages.page import PageData
from fencepost.console.review import ANSWERS, MAX_QUESTIONS, Question, is_open, with_details
from fencepost.models.runs import RunForm

MAX_SORTED: Final = 1_000
"""How many runs are listed at a time. The voters list them by time, so they are sorted by name here."""


async def review(ctx: PageContext) -> PageData:
    """Load a question for the run in `run`, or for each unresolved Quiesced run that matches the filter."""
    if ctx.param("live"):
        return {"listed": None}  # the questions must not move under the reader, so only the header is updated
    filters = selection_filter(ctx.params)
    run_id = ctx.param("run")
    listed = Fetched([("", run_id)]) if run_id else await _list_open_runs(ctx, filters)
    after = (ctx.params.get("after", ""), ctx.params.get("after_run", ""))
    remaining = sorted(each for each in listed.rows if each > after)
    shown = remaining[:MAX_QUESTIONS]
    fetched = await asyncio.gather(*(ctx.fetch(api.run(each)) for _, each in shown))
    if failed := next((each for each in fetched if each.value is None), None):
        listed = Fetched(error=failed.error, forbidden=failed.forbidden)
    runs = [each.value for each in fetched if each.value and is_open(each.value) and not failed]
    questions = [Question(run.run_id, version_of(run), run) for run in runs]
    if len(remaining) > MAX_QUESTIONS:
        following = {"before": ctx.param("before"), "after": shown[-1][0], "after_run": shown[-1][1]}
    else:
        following = {"before": listed.next_page}
    following = {name: value for name, value in following.items() if value}
    return {
        "listed": listed,
        "answers": ANSWERS,
        "questions": await asyncio.gather(*(with_details(each, ctx.fetch) for each in questions)),
        "is_filtered": bool(filters or run_id or any(after)),
        "following": following and urlencode(filters | following),
    }


async def _list_open_runs(ctx: PageContext, filters: dict[str, str]) -> Fetched[list[tuple[str, str]]]:
    """Fetch the name and ID of the latest unresolved Quiesced runs, up to `MAX_SORTED`."""
    found: Fetched[list[tuple[str, str]]] = Fetched([], next_page=ctx.param("before"))
    for _ in range(MAX_PAGES):
        call = api.runs(limit=MAX_SORTED - len(found.rows), before=found.next_page)
        page = await ctx.fetch(call.with_query(**filters | {"state": "Quiesced"}))
        if page.value is None:
            return Fetched(error=page.error, forbidden=page.forbidden)
        runs = [(work_name(row), row.run_id) for row in page.rows if isinstance(row, RunForm) and not row.resolution]
        found = replace(found, value=[*found.rows, *runs], next_page=page.next_page)
        if found.next_page is None or len(found.rows) == MAX_SORTED:
            break
    return found
