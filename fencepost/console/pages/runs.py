"""Runs: the newest first, those that a filter in the address means."""

import asyncio
from collections.abc import Mapping
from datetime import timedelta
from typing import Final
from urllib.parse import urlencode

from fencepost.console.account import PAGE_WAIT_S, Fetched
from fencepost.console.causes import run_time
from fencepost.console.context import SLOW_REFRESH_S, PageContext
from fencepost.console.filters import CANCELLABLE, RERUNNABLE, resolve_schedule, run_filter, since_presets
from fencepost.console.output import failure_lines
from fencepost.console.run_rows import run_rows
from fencepost.runner.checkpoint.records import RunState

ROWS: Final = "100"
FRESH_S: Final = 2.0
NEWER: Final = 50
KEPT: Final = ("schedule", "worker", "since", "until", "in", "state")
"""What of an address makes up the filter."""


async def runs(asked: PageContext) -> Mapping[str, object]:
    """Ask for one page. What came after it was opened is counted, and waits until somebody wants to see it."""
    params, which = await resolve_schedule(asked)
    query = run_filter(params)
    top = params.get("top") or asked.now.strftime("%Y-%m-%dT%H:%M:%SZ")
    is_newest = not params.get("before") and "until" not in query
    where = {"until": top} if is_newest else {"before": params["before"]} if params.get("before") else {}
    heard, newer, status, workers = await asyncio.gather(
        _page(asked, {**query, **where, "limit": ROWS}),
        _newer(asked, query, top, is_newest),
        asked.read("/v1/status"),
        asked.read("/v1/workers", fresh_s=SLOW_REFRESH_S),
    )
    chosen = {name: params[name] for name in KEPT if params.get(name)}
    counts_all = not query.keys() - {"state"} and not asked.session.bounded and status.content is not None
    return {
        "heard": heard,
        "which": which,
        "lines": run_rows(heard.rows, workers.content),
        "ends": await failure_lines(asked, heard.rows),
        "newer": newer,
        "most_newer": NEWER,
        "top": top,
        "chosen": chosen,
        "address": lambda **more: urlencode({name: value for name, value in (chosen | more).items() if value}),
        "states": [each.value for each in RunState],
        "counts": status.content["runs"] if counts_all else {},
        "may_be_open": which is None and chosen.get("state") in {None, *CANCELLABLE},
        "may_run_again": which is None and chosen.get("state") in RERUNNABLE,
        "instants": since_presets(asked.now),
        "instant_of": run_time,
    }


async def _page(asked: PageContext, query: Mapping[str, str]) -> Fetched:
    """Ask for the rows. Each page that is opened asks for its own, and only an open one asks for the same again."""
    if "top" in asked.params:
        return await asked.read("/v1/runs", query, fresh_s=FRESH_S)
    return await asked.ask("/v1/runs", query, PAGE_WAIT_S)


async def _newer(asked: PageContext, query: Mapping[str, str], top: str, is_newest: bool) -> int:  # noqa: FBT001 -- one call
    """Return how many rows have come since the page was opened, `NEWER` at most."""
    if not is_newest or "top" not in asked.params:
        return 0
    since = (asked.now.fromisoformat(top) + timedelta(seconds=1)).strftime("%Y-%m-%dT%H:%M:%SZ")
    return len((await asked.read("/v1/runs", {**query, "since": since, "limit": str(NEWER)}, fresh_s=FRESH_S)).rows)
