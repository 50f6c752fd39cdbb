"""The table of tasks: its data, links and charts."""

from collections.abc import Iterator
from dataclasses import replace
from typing import Final, NamedTuple
from urllib.parse import urlencode

from fencepost.client import api
from fencepost.console.account import Fetched
from fencepost.console.context import SLOW_REFRESH_S, PageContext
from fencepost.models.outstanding.resolutions import RESOLVABLE
from fencepost.models.queries import MAX_ROWS
from fencepost.models.tasks import TaskForm, worst_first

CHART_HEIGHT: Final = 24
BAR_PITCH: Final = 5
MIN_BAR_HEIGHT: Final = 2
"""Keeps one failure visible beside thousands of successes."""


class Bar(NamedTuple):
    """A rectangle of a task's chart, in pixels; `kind` is its CSS class."""

    kind: str
    x: int
    y: int
    height: int


async def load_tasks(ctx: PageContext, namespace: str | None = None) -> Fetched[list[TaskForm]]:
    """Fetch the figures of the user's tasks, with the most failures first."""
    found = await ctx.search(api.tasks(namespace=namespace, limit=MAX_ROWS), "after", fresh_s=SLOW_REFRESH_S)
    return replace(found, value=found.value and worst_first(found.value))


def task_url(task: TaskForm, state: str | None = None, *, is_finished: bool = False) -> str:
    """Return the path of the list of a task's jobs, or of those that one of its figures counts."""
    query = {"namespace": task.namespace, "task": task.task, "state": state, "ended_since": is_finished and task.since}
    if state in RESOLVABLE:
        query["unresolved"] = "true"  # a resolved job counts only as resolved
    return "jobs?" + urlencode({name: value for name, value in query.items() if value})


def task_bars(task: TaskForm) -> Iterator[Bar]:
    """Draw each hour's successes above the axis and other outcomes below it, so that colour is not the only cue."""
    failed = [sum(hour) for hour in zip(task.failed.hourly, task.interrupted.hourly, task.expired.hourly, strict=True)]
    axis, most = CHART_HEIGHT // 2, max(*task.succeeded.hourly, *failed)
    for kind, counts in (("well", task.succeeded.hourly), ("failed", failed)):
        for hour, count in enumerate(counts):
            if count:
                height = max(MIN_BAR_HEIGHT, round((axis - 1) * count / most))
                yield Bar(kind, BAR_PITCH * hour, axis - height if kind == "well" else axis + 1, height)
