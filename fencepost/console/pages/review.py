"""The page that asks whether the work of stopped runs was done."""

import asyncio
from collections.abc import Mapping
from dataclasses import replace
from typing import Final
from urllib.parse import urlencode

from fencepost.client import api
from fencepost.client.review import version_of
from fencepost.console.account import Fetched
from fencepost.console.context import MAX_PAGES, PageContext
from fencepost.console.dialogs.review import ANSWERS, MAX_QUESTIONS, Question, is_open, with_details
from fencepost.console.pages.page import PageData
from fencepost.models.runs import ShowForm

MAX_SORTED: Final = 500
"""How many runs are read at a time. The owner lists them by time, so they are sorted by group and name here."""
FILTERS: Final = ("host", "ended_since")
"""Those of the link that follows the attestation of a host."""


async def review(ctx: PageContext) -> PageData:
    """Load a question for the run in `run`, or for each Quiesced run that awaits a decision and matches the filter."""
    if ctx.param("live"):
        return {"listed": None}  # the questions must not move under the reader, so only the header is updated
    filters = {name: value for name in FILTERS if (value := ctx.param(name))}
    run_id, after = ctx.param("run"), ctx.param("after") or ""
    listed = await (_read_question(ctx, run_id) if run_id else _list_questions(ctx, filters))
    remaining = sorted((each for each in listed.rows if each.position > after), key=lambda each: each.position)
    shown = remaining[:MAX_QUESTIONS]
    if len(remaining) > MAX_QUESTIONS:
        following = {"start": ctx.param("start"), "after": shown[-1].position}
    else:
        following = {"start": listed.next_page}
    following = {name: value for name, value in following.items() if value}
    return {
        "listed": listed,
        "answers": ANSWERS,
        "questions": await asyncio.gather(*(with_details(each, ctx.fetch) for each in shown)),
        "is_filtered": bool(filters or run_id or after or ctx.param("start")),
        "following": following and urlencode(filters | following),
    }


async def _read_question(ctx: PageContext, run_id: str) -> Fetched[list[Question]]:
    fetched = await ctx.fetch(api.run(run_id))
    if (run := fetched.value) is None:
        return Fetched(error=fetched.error, forbidden=fetched.forbidden)
    return Fetched([Question(run.run_id, version_of(run), run)] if is_open(run) else [])


async def _list_questions(ctx: PageContext, filters: Mapping[str, str]) -> Fetched[list[Question]]:
    """Fetch up to `MAX_SORTED` questions, beginning at the owner's cursor in `start`."""
    found: Fetched[list[Question]] = Fetched([], next_page=ctx.param("start"))
    for _ in range(MAX_PAGES):
        call = api.decisions(state="Quiesced", limit=MAX_SORTED - len(found.rows), after=found.next_page)
        page = await ctx.fetch(call)
        if page.value is None:
            return Fetched(error=page.error, forbidden=page.forbidden)
        questions = [
            Question(item.run.run_id, version_of(item.run), item.run, failure=item.group or "")
            for item in page.rows
            if item.run and is_open(item.run) and _matches(item.run, filters)
        ]
        found = replace(found, value=[*found.rows, *questions], next_page=page.next_page)
        if found.next_page is None or len(found.rows) >= MAX_SORTED:
            break
    return found


def _matches(run: ShowForm, filters: Mapping[str, str]) -> bool:
    """The API writes all times in UTC, so their whole seconds compare as text."""
    seconds = len("2026-12-17T03:00:00")
    is_on_host = "host" not in filters or any(each.host == filters["host"] for each in run.attempts)
    return is_on_host and (run.ended_at or "")[:seconds] >= filters.get("ended_since", "")[:seconds]
