"""The list of one-off jobs, and the page of one job."""

from collections.abc import Mapping
from dataclasses import replace
from typing import Final
from urllib.parse import urlencode

from fencepost.client import api
from fencepost.console.account import Fetched
from fencepost.console.context import PageContext
from fencepost.console.filters import CANCELLABLE, RERUNNABLE, TIME_FILTERS, selection_filter
from fencepost.models.calls import Read
from fencepost.models.common import RUN_STATES
from fencepost.models.jobs import SCHEDULED, JobForm

ROWS: Final = 100
MAX_PAGES: Final = 50
FRESH_S: Final = 2.0
FILTERS: Final = ("prefix", "namespace", "task", "host", *TIME_FILTERS, "in", "state")


async def jobs(ctx: PageContext) -> Mapping[str, object]:
    """Load one page of jobs, in order of namespace and ID."""
    filters = {name: value for name in FILTERS if (value := ctx.param(name))}
    call = api.jobs(after=ctx.param("after"), limit=ROWS).with_query(**selection_filter(filters))
    return {
        "fetched": await _search(ctx, call),
        "chosen": filters,
        "may_be_open": filters.get("state") in {None, SCHEDULED, *CANCELLABLE},
        "may_run_again": filters.get("state") in RERUNNABLE,
        "states": [SCHEDULED, *RUN_STATES],
        "address": lambda **more: urlencode({name: value for name, value in (filters | more).items() if value}),
    }


async def _search(ctx: PageContext, call: Read[list[JobForm]]) -> Fetched[list[JobForm]]:
    """Join the API's pages until there are `ROWS`, because each examines a bounded number of jobs and may be empty.

    Later pages are refreshed less often, which bounds the cost of live updates.
    """
    found = await ctx.read(call, fresh_s=FRESH_S)
    for n in range(1, MAX_PAGES):
        if found.next_page is None or len(found.rows) >= ROWS:
            break
        more = await ctx.read(call.with_query(after=found.next_page), fresh_s=max(FRESH_S, n))
        if more.value is None:
            break
        found = replace(found, value=[*found.rows, *more.rows], next_page=more.next_page)
    return found


async def job(ctx: PageContext) -> Mapping[str, object]:
    """Load a job and, once it is due, its run."""
    fetched = await ctx.read(api.job(namespace=ctx.params.get("namespace", ""), id=ctx.params.get("id", "")))
    found = fetched.value
    run = (await ctx.read(api.run(found.run_id))).value if found and found.run_id else None
    return {"fetched": fetched, "job": found, "run": run, "may_run_again": run and run.state in RERUNNABLE}
