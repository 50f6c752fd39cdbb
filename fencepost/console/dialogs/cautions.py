"""Reads the other runs that a person must know of before an action: those that a caution cites, and manual ones."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from itertools import takewhile
from typing import Final, TypeAlias

from fencepost.client import api, review
from fencepost.client.records import is_manual
from fencepost.console.account import Fetched, fetch_to_limit
from fencepost.console.context import PageContext
from fencepost.models.calls import Read
from fencepost.models.rerun.verdicts import ReasonForm
from fencepost.models.runs import RunForm, ShowForm
from fencepost.models.schedules import ScheduleForm

FetchRun: TypeAlias = Callable[[Read[ShowForm]], Awaitable[Fetched[ShowForm]]]

MAX_CITED: Final = 20
MAX_SEARCHED: Final = 20
MAX_MANUAL: Final = 3
_WITHOUT_SUCCESS: Final = frozenset({"Failed", "Cancelled", "Skipped"})


async def cited_parameters(reasons: Iterable[ReasonForm], fetch: FetchRun) -> list[str]:
    """Return a sentence on the parameters of each manual run that these reasons cite."""
    run_ids = review.cited_run_ids(reasons)[:MAX_CITED]
    fetched = await asyncio.gather(*(fetch(api.run(each)) for each in run_ids))
    return [text for each in fetched if each.value and (text := review.describe_parameters(each.value))]


async def describe_cancellers(run_ids: Sequence[str], fetch: FetchRun) -> dict[str, str]:
    """Return who cancelled the first of these runs, and why, by run ID."""
    fetched = await asyncio.gather(*(fetch(api.run(each)) for each in run_ids[:MAX_CITED]))
    runs = [each.value for each in fetched if each.value]
    return {run.run_id: text for run in runs if (text := review.describe_canceller(run))}


async def load_second_run(ctx: PageContext, schedule: ScheduleForm | None) -> Mapping[str, object]:
    """Return the values of `second_run.html`, for the dialogs that trigger and enable a schedule.

    The voters warn of two runs in one period only in their reply, which is too late to withdraw the first. These
    dialogs therefore show the neighboring runs, and leave it to the person whether they are the same work.
    """
    if schedule is None or schedule.idempotent is True or schedule.once:
        return {"neighbors": None}
    if schedule.on_unknown is None:
        return {"neighbors": None}  # a webhook, which is sent at least once
    recent, coming = await asyncio.gather(
        fetch_to_limit(ctx.fetch, api.runs(schedule=f"{schedule.namespace}/{schedule.name}", limit=MAX_SEARCHED)),
        ctx.fetch(api.next_occurrences(namespace=schedule.namespace, name=schedule.name, count=1)),
    )
    runs = [each for each in recent.rows if isinstance(each, RunForm) and _may_do_work(each)]
    manual = list(takewhile(is_manual, runs))
    neighbors = {
        "manual": manual[:MAX_MANUAL],
        "scheduled": runs[len(manual) : len(manual) + 1],
        "next": next((each.at for each in coming.rows), None),
        "timezone": schedule.timezone,
    }
    return {"neighbors": neighbors}


def _may_do_work(run: RunForm) -> bool:
    if run.resolution:
        return run.resolution.outcome == "done"
    return run.state not in _WITHOUT_SUCCESS
