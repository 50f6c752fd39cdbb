"""Schedules: first those that no success has followed some trouble of, then all by name, as many as one can read."""

import asyncio
from collections.abc import Mapping
from typing import Any, Final
from urllib.parse import urlencode

from fencepost.console import fence
from fencepost.console.account import Fetched
from fencepost.console.causes import run_time
from fencepost.console.context import SLOW_REFRESH_S, PageContext
from fencepost.console.run_rows import run_rows
from fencepost.console.triggers import describe_trigger

ROWS: Final = "100"
TROUBLED: Final = "20"
RECENT: Final = {"recent": str(fence.RECENT_COUNT)}
ACTIVE: Final = {"state": "Active", "limit": "200"}
KINDS: Final = {"": "All", "troubled": "Not well", "disabled": "Disabled"}

Row = Mapping[str, Any]


async def schedules(asked: PageContext) -> Mapping[str, object]:
    """Ask for one page, for how many there are, and on the first one for those in trouble."""
    match, only, after = (asked.params.get(name, "").strip() for name in ("match", "only", "after"))
    only = only if only in KINDS else ""
    named = {"match": match} if match else {}
    wanted = {**named, **({"only": only} if only else {}), **({"after": after} if after else {}), **RECENT}
    heard, counts, troubled, active = await asyncio.gather(
        asked.read("/v1/schedules", {**wanted, "limit": ROWS}, fresh_s=SLOW_REFRESH_S),
        asked.read("/v1/schedules/count", named, fresh_s=SLOW_REFRESH_S),
        _troubled(asked, named, first=not (only or after or match)),
        asked.read("/v1/runs", ACTIVE, fresh_s=SLOW_REFRESH_S),
    )
    counted = counts.content or {}
    return {
        "heard": heard,
        "rows": heard.rows,
        "troubled": troubled.rows,
        "running": {line.name: line for line in run_rows(active.rows)},
        "match": match,
        "only": only,
        "kinds": KINDS,
        "counts": {
            "": counted.get("schedules"),
            "troubled": counted.get("troubled"),
            "disabled": counted.get("disabled"),
        },
        "address": lambda **more: urlencode(
            {name: each for name, each in ({**named, "only": only} | more).items() if each}
        ),
        "rule": describe_trigger,
        "fence_paths": lambda states: fence.paths(tuple(states)),
        "fence_text": fence.describe_recent,
        "instant_of": run_time,
    }


async def _troubled(asked: PageContext, named: Mapping[str, str], *, first: bool) -> Fetched:
    if not first:
        return Fetched()
    query = {**named, "only": "troubled", "limit": TROUBLED, **RECENT}
    return await asked.read("/v1/schedules", query, fresh_s=SLOW_REFRESH_S)
