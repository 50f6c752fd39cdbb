"""The page that asks whether the work of stopped runs was done."""

import asyncio
from dataclasses import replace
from urllib.parse import urlencode

from fencepost.client import api
from fencepost.console.account import Fetched
from fencepost.console.context import MAX_PAGES, PageContext
from fencepost.console.filters import selection_filter
from fencepost.console.pages.page import PageData
from fencepost.console.review import ANSWERS, MAX_QUESTIONS, Question, is_open, version_of, with_job


async def review(ctx: PageContext) -> PageData:
    """Load a question for the run in `run`, or for each unresolved Quiesced run that matches the filter."""
    if ctx.param("live"):
        return {"listed": None}  # the questions must not move under the reader, so only the header is updated
    filters = selection_filter(ctx.params)
    run_id = ctx.param("run")
    listed = Fetched([run_id]) if run_id else await _list_open_runs(ctx, filters)
    fetched = await asyncio.gather(*(ctx.fetch(api.run(each)) for each in listed.rows))
    if failed := next((each for each in fetched if each.value is None), None):
        listed = Fetched(error=failed.error, forbidden=failed.forbidden)
    runs = [each.value for each in fetched if each.value and is_open(each.value) and not failed]
    questions = [Question(run.run_id, version_of(run), run) for run in sorted(runs, key=lambda run: run.run_id)]
    return {
        "listed": listed,
        "answers": ANSWERS,
        "questions": await asyncio.gather(*(with_job(each, ctx.fetch) for each in questions)),
        "is_filtered": bool(filters or run_id),
        "older": listed.next_page and urlencode({**filters, "before": listed.next_page}),
    }


async def _list_open_runs(ctx: PageContext, filters: dict[str, str]) -> Fetched[list[str]]:
    """Fetch the IDs of up to `MAX_QUESTIONS` unresolved Quiesced runs, newest first."""
    found: Fetched[list[str]] = Fetched([], next_page=ctx.param("before"))
    for _ in range(MAX_PAGES):
        call = api.runs(limit=MAX_QUESTIONS - len(found.rows), before=found.next_page)
        page = await ctx.fetch(call.with_query(**filters | {"state": "Quiesced"}))
        if page.value is None:
            return Fetched(error=page.error, forbidden=page.forbidden)
        run_ids = [row.run_id for row in page.rows if row.run_id and not row.resolution]
        found = replace(found, value=[*found.rows, *run_ids], next_page=page.next_page)
        if found.next_page is None or len(found.rows) == MAX_QUESTIONS:
            break
    return found
