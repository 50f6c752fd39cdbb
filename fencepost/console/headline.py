"""The overview's headline: problems in order of severity."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final, Literal

from fencepost.client import health
from fencepost.client.formatting import plural
from fencepost.client.problems import describe_no_owner, describe_seeking_owner
from fencepost.console.frame import ASK_ANOTHER_VOTER
from fencepost.console.members import WorkerRow, worker_rows
from fencepost.models.cluster import StatusForm, TroubledForm
from fencepost.runner.management.api.status import MAX_LISTED

_MAX_WORKERS: Final = 3
_SCHEDULE_PROBLEMS: Final = {"failed": "failed", "missed": "missed an occurrence", "overdue": "is overdue"}
"""In order of severity. Unknown runs are reported separately."""


@dataclass(frozen=True, slots=True)
class Finding:
    """A problem, optionally with a link labeled `link` to the page `to`."""

    mark: Literal["human", "failed", "cancelled"]
    title: str
    detail: str
    to: str = ""
    link: str = ""


def findings(status: StatusForm, unknown_runs: int, problems: Sequence[str]) -> Iterator[Finding]:
    """Yield the overview's alerts: no owner, no ready worker, freeze, items needing attention, unhealthy schedules.

    `problems` are the messages of the cluster's health problems.
    """
    workers = worker_rows(status)
    if health.is_seeking_owner(status):
        yield Finding("human", describe_seeking_owner(status), ASK_ANOTHER_VOTER)
    elif status.owner is None:
        yield Finding("human", f"{status.node} sees no owner", f"{describe_no_owner(status)} Running jobs continue.")
    if status.workers is not None and not any(worker.ready for worker in workers):
        yield Finding("human", "No worker is ready", _describe_workers(workers, status.runs.get("Pending", 0)))
    if status.frozen is not None:
        yield Finding("cancelled", "The cluster is frozen", "No new runs start.", "cluster#freeze", "Unfreeze")
    if unknown_runs or problems:
        noun = "problem" if problems else "run"
        title = f"{plural(unknown_runs + len(problems), f'{noun} needs', f'{noun}s need')} attention"
        held = ["A run with an unknown outcome is held and never retried automatically."] if unknown_runs else []
        yield Finding("human", title, " ".join([*held, *problems[:1]]))
    if unhealthy := [each for problem in _SCHEDULE_PROBLEMS for each in status.troubled if each.by == problem]:
        yield _unhealthy_schedules(unhealthy)


def _describe_workers(workers: Sequence[WorkerRow], pending: int) -> str:
    """Summarize the states of the first few workers and the number of waiting runs."""
    names = ", ".join(f"{each.name}: {each.label.lower()}" for each in workers[:_MAX_WORKERS]) or "None has been added"
    more = f" and {len(workers) - _MAX_WORKERS} more" if len(workers) > _MAX_WORKERS else ""
    return f"{names}{more}." + (f" {plural(pending, 'run')} waiting." if pending else "")


def _unhealthy_schedules(schedules: Sequence[TroubledForm]) -> Finding:
    """Return a finding that names the first unhealthy schedule and counts the rest; there must be at least one."""
    first, *others = schedules
    title, detail = f"{first.name} {_SCHEDULE_PROBLEMS[first.by]}", "No run has succeeded since."
    if not others:
        return Finding("failed", title, detail, f"schedules/{first.name}", "Details")
    count = plural(len(others), "more schedule is", "more schedules are")
    title += f", and {count if len(schedules) < MAX_LISTED else 'many more schedules are'} unhealthy"
    return Finding("failed", title, detail, "schedules?only=troubled", "Show all")
