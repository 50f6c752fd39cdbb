"""The schedules page."""

import asyncio
from collections.abc import Mapping, Sequence
from typing import Final
from urllib.parse import urlencode

from fencepost.client import api
from fencepost.console.context import SLOW_REFRESH_S, PageContext
from fencepost.console.panels import fence
from fencepost.console.panels.run_rows import run_rows
from fencepost.console.panels.triggers import describe_trigger
from fencepost.models.schedules import ScheduleForm

ROWS: Final = 100
MAX_UNHEALTHY: Final = 20
KINDS: Final = {"": "All", "troubled": "Unhealthy", "disabled": "Disabled"}


async def schedules(ctx: PageContext) -> Mapping[str, object]:
    """Fetch the schedule list's template data: one page filtered by `match` and `only`, counts and active runs.

    The unfiltered first page also lists the unhealthy schedules above the others.
    """
    match, only, after = (ctx.params.get(name, "").strip() for name in ("match", "only", "after"))
    only = only if only in KINDS else ""
    named = {"match": match} if match else {}
    call = api.schedules(match=match or None, after=after or None, recent=fence.RECENT_COUNT, limit=ROWS).with_query(
        only=only or None
    )
    fetched, counts, unhealthy, active = await asyncio.gather(
        ctx.read(call, fresh_s=SLOW_REFRESH_S),
        ctx.read(api.schedule_counts(match=match or None), fresh_s=SLOW_REFRESH_S),
        _load_unhealthy(ctx, is_first_page=not (only or after or match)),
        ctx.search(api.runs(state="Active", limit=200), fresh_s=SLOW_REFRESH_S),
    )
    counted = counts.value
    return {
        "fetched": fetched,
        "rows": fetched.rows,
        "troubled": unhealthy,
        "running": {line.name: line for line in run_rows(active.rows)},
        "match": match,
        "only": only,
        "kinds": KINDS,
        "counts": {
            "": counted and counted.schedules,
            "troubled": counted and counted.troubled,
            "disabled": counted and counted.disabled,
        },
        "address": lambda **more: urlencode(
            {name: each for name, each in ({**named, "only": only} | more).items() if each}
        ),
        "rule": describe_trigger,
        "fence_paths": lambda states: fence.recent_run_paths(tuple(states)),
        "fence_text": fence.describe_recent,
    }


async def _load_unhealthy(ctx: PageContext, *, is_first_page: bool) -> Sequence[ScheduleForm]:
    """Fetch up to MAX_UNHEALTHY unhealthy schedules for the first page; later pages get none."""
    call = api.schedules(only="troubled", recent=fence.RECENT_COUNT, limit=MAX_UNHEALTHY)
    return (await ctx.search(call, "after", fresh_s=SLOW_REFRESH_S)).rows if is_first_page else ()
