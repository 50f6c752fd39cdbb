"""The overview's headline: problems in order of severity."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final, Literal

from fencepost.client.formatting import plural
from fencepost.conditions import health
from fencepost.console.frame import ASK_ANOTHER_VOTER
from fencepost.console.panels.members import WorkerRow, worker_rows
from fencepost.console.panels.problems import Problem
from fencepost.models.common import MAX_LISTED
from fencepost.models.status.cluster import StatusForm, TroubledForm

OWN_HEADLINE: Final = frozenset({"no_owner", "frozen", "unresolved", "outstanding", "unhealthy_schedules"})
"""The kinds of problem that have a headline of their own."""
_WITHOUT_WORKERS: Final = frozenset(
    {"no_workers", "worker_out_of_contact", "worker_no_capacity", "pool_stalled", "stranded"}
)
_MAX_WORKERS: Final = 3
_SCHEDULE_PROBLEMS: Final = {
    "failed": "failed",
    "interrupted": "was interrupted",
    "missed": "missed an occurrence",
    "overdue": "is overdue",
    "blocked": "is blocked by an earlier run",
    "behind": "is falling behind",
}
"""In order of severity. Unknown runs are reported separately."""


@dataclass(frozen=True, slots=True)
class Finding:
    """A problem, optionally with a link labeled `link` to the page `to`."""

    mark: Literal["human", "failed", "cancelled"]
    title: str
    detail: str
    to: str = ""
    link: str = ""


def findings(
    status: StatusForm, problems: Sequence[Problem], unknown_runs: int, *, has_decisions: bool
) -> Iterator[Finding]:
    """Yield the overview's alerts for the conditions that need action; at least one if there is any."""
    conditions = [each for problem in problems for each in (*problem.causes, *problem.symptoms)]
    names, workers = {each.name for each in conditions}, worker_rows(status)
    if health.is_seeking_owner(status):
        yield Finding("human", health.describe_seeking_owner(status), ASK_ANOTHER_VOTER)
    elif "no_owner" in names:
        detail = f"{health.describe_no_owner(status)} Running jobs continue."
        yield Finding("human", f"{status.node} sees no owner", detail)
    if names & _WITHOUT_WORKERS and not any(worker.ready for worker in workers):
        yield Finding("human", "No worker is ready", _describe_workers(workers, status.runs.get("Pending", 0)))
    if "frozen" in names:
        yield Finding("cancelled", "The cluster is frozen", "No new runs start.", "cluster#freeze", "Unfreeze")
    unhealthy = [
        each for problem in _SCHEDULE_PROBLEMS for each in status.troubled if (each.problem or each.by) == problem
    ]
    # Those of a namespace repeat the runs of the hosts.
    of_hosts = (each for each in conditions if each.problem == "unresolved" and not each.finding.namespace)
    unknown_runs = unknown_runs or sum(each.finding.count for each in of_hosts)
    has_others = any(each.causes[0].problem not in OWN_HEADLINE for each in problems)
    if unknown_runs or has_others:
        note = "No run is retried while its outcome is unknown." if unknown_runs else ""
        of_problems = f"{plural(len(problems), 'problem needs', 'problems need')} attention"
        of_runs = f"{plural(unknown_runs, 'run has', 'runs have')} an unknown outcome"
        yield Finding("human", of_problems if has_others else of_runs, note)
    if outstanding := sum(status.outstanding_counts.values()):
        title = f"{plural(outstanding, 'run is', 'runs are')} outstanding"
        detail = "Outstanding work stays listed until it succeeds or is resolved."
        yield Finding("human", title, detail, "runs?outstanding=true", "Show all")
    if unhealthy or (status.troubled and not unknown_runs):
        yield _unhealthy_schedules(unhealthy or status.troubled)
    if has_decisions and not any(each.awaits_decision for each in problems):
        yield Finding("human", "Some work awaits a decision", "Nothing runs it unless you do.", "decisions", "Show it")


def _describe_workers(workers: Sequence[WorkerRow], pending: int) -> str:
    """Summarize the states of the first few workers and the number of waiting runs."""
    names = ", ".join(f"{each.name}: {each.label.lower()}" for each in workers[:_MAX_WORKERS]) or "None has been added"
    more = f" and {len(workers) - _MAX_WORKERS} more" if len(workers) > _MAX_WORKERS else ""
    return f"{names}{more}." + (f" {plural(pending, 'run')} waiting." if pending else "")


def _unhealthy_schedules(schedules: Sequence[TroubledForm]) -> Finding:
    """Return a finding that names the first unhealthy schedule and counts the rest; there must be at least one."""
    first, *others = schedules
    title, detail = (
        f"{first.name} {_SCHEDULE_PROBLEMS.get(first.problem or first.by, 'had an Unknown run')}",
        "Its occurrences do not start on time."
        if first.problem in {"blocked", "behind"}
        else "No run has succeeded since.",
    )
    if not others:
        return Finding("failed", title, detail, f"schedules/{first.name}", "Details")
    count = plural(len(others), "more schedule is", "more schedules are")
    title += f", and {count if len(schedules) < MAX_LISTED else 'many more schedules are'} unhealthy"
    return Finding("failed", title, detail, "schedules?only=troubled", "Show all")
