"""The tasks and the list of one-off jobs, and the page of one job."""

import asyncio
from collections.abc import Mapping
from datetime import timedelta
from typing import Final
from urllib.parse import urlencode

from fencepost.client import api
from fencepost.conditions import find_conditions
from fencepost.console.context import SLOW_REFRESH_S, PageContext
from fencepost.console.filters import CANCELLABLE, RERUNNABLE, TIME_FILTERS, selection_filter
from fencepost.console.panels.jobs import search_terms
from fencepost.console.panels.run_chart import Chart, load_chart, problem_times
from fencepost.console.panels.tasks import load_tasks
from fencepost.models.common import RUN_STATES
from fencepost.models.jobs import SCHEDULED

ROWS: Final = 100
MAX_TASKS: Final = 15
FRESH_S: Final = 2.0
FILTERS: Final = ("prefix", "namespace", "task", "host", *TIME_FILTERS, "in", "state", "outstanding", "by_failure")


async def jobs(ctx: PageContext) -> Mapping[str, object]:
    """Load the table of tasks and one page of jobs, newest first."""
    filters = await _with_namespace(ctx, {name: value for name in FILTERS if (value := ctx.param(name))})
    call = api.jobs(after=ctx.param("after"), limit=ROWS).with_query(**selection_filter(filters))
    # Jobs that are due next week would otherwise fill the first page. A search, and the tab Scheduled, include them.
    is_search = bool(filters.keys() - {"namespace", "task", "in", "state"})
    is_overview = not is_search and "state" not in filters
    if is_overview:
        until = ctx.now + timedelta(minutes=2)  # whole minutes, so that the query can be cached
        newest_first = call.with_query(order="newest", until=f"{until:%Y-%m-%dT%H:%M:00Z}")
    else:
        newest_first = call.with_query(order="newest")
    unfinished = await ctx.count_unfinished(call, only_jobs=True) if "outstanding" in filters else ""
    newest, table, chart = await asyncio.gather(
        ctx.search(newest_first.with_query(without_resolved=bool(ctx.param("unresolved"))), "after", fresh_s=FRESH_S),
        _load_task_table(ctx, filters),
        _load_task_chart(ctx),
    )
    kept = {**filters, "range": ctx.param("range"), "unresolved": ctx.param("unresolved")}
    return {
        **table,
        "chart": chart,
        "fetched": newest,
        "unfinished": unfinished,
        "hides_later": is_overview,
        "first_tab": "All" if is_search else "Recent",
        "chosen": filters,
        "may_be_open": filters.get("state") in {None, SCHEDULED, *CANCELLABLE},
        "may_run_again": filters.get("state") in RERUNNABLE,
        "states": [SCHEDULED, *RUN_STATES],
        "address": lambda **more: urlencode({name: value for name, value in (kept | more).items() if value}),
    }


async def _with_namespace(ctx: PageContext, filters: dict[str, str]) -> dict[str, str]:
    """Split a `prefix` that is written as the lists print a job, NAMESPACE/ID, unless some job's ID begins with it."""
    terms = search_terms(filters.get("prefix", ""))
    if len(terms) == 1:
        return filters
    chosen = filters.get("namespace")
    for namespace, prefix in terms:
        if chosen and namespace not in {None, chosen}:
            continue
        term = {"namespace": namespace or chosen, "prefix": prefix or None}
        if (await ctx.search(api.jobs(limit=1).with_query(**term), "after", fresh_s=SLOW_REFRESH_S)).rows:
            return {name: value for name, value in {**filters, **term}.items() if value}
    return filters


async def _load_task_table(ctx: PageContext, filters: Mapping[str, str]) -> Mapping[str, object]:
    """Load the figures of all tasks, or of the selected one. A search across tasks has none."""
    if ctx.param("after") or ("task" not in filters and filters.keys() - {"namespace", "in"}):
        return {"tasks": None}
    tasks = await load_tasks(ctx, filters.get("namespace"))
    rows = [each for each in tasks.rows if each.task == filters.get("task", each.task)]
    shown = rows if "tasks" in ctx.params else rows[:MAX_TASKS]
    return {"tasks": tasks, "task_rows": shown, "task_count": len(rows)}


async def _load_task_chart(ctx: PageContext) -> Chart | None:
    task = ctx.param("task")
    if task is None or ctx.param("after"):
        return None
    namespace, status = ctx.param("namespace"), (await ctx.read(api.status())).value
    conditions = find_conditions(status) if status else []
    own = [each for each in conditions if each.finding.subject == task and namespace in {None, each.finding.namespace}]
    return await load_chart(ctx, problem_times(own), namespace, task)


async def job(ctx: PageContext) -> Mapping[str, object]:
    """Load a job and, once it is due, its run."""
    fetched = await ctx.read(api.job(namespace=ctx.params.get("namespace", ""), id=ctx.params.get("id", "")))
    found = fetched.value
    run = (await ctx.read(api.run(found.run_id))).value if found and found.run_id else None
    return {"fetched": fetched, "job": found, "run": run, "may_run_again": run and run.state in RERUNNABLE}
