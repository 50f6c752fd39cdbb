"""The overview's rows: one for each cause, with a count, an age and one button."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple
from urllib.parse import urlencode

from msgspec.structs import replace

from fencepost.client.formatting import plural
from fencepost.conditions import outstanding, summarize, voters, workers
from fencepost.conditions.definition import Condition, Link, join, parts_of
from fencepost.conditions.incidents import Incident, group_incidents
from fencepost.conditions.titles import title_of
from fencepost.console.times import parse_time
from fencepost.models.status.conditions import ConditionKey

MAX_ROWS_PER_TYPE: Final = 10
"""Further causes share a row, so that they cannot push another type off the screen."""
MAX_SYMPTOMS_PER_TYPE: Final = 3


class Button(NamedTuple):
    """A link to a page, relative to the console's root."""

    path: str
    label: str


_JOB_STATES: Final = {"task_failing": "Failed", "retries_failing": "Pending"}
_BUTTONS: Final = {
    **{each.name: Button("cluster", "Cluster") for module in (voters, workers) for each in module.catalog.types},
    **dict.fromkeys(("stranded", "long_wait", "overloaded"), Button("runs?state=Pending", "Waiting runs")),
    **dict.fromkeys(("endpoint", "notification"), Button("deliveries", "Deliveries")),
    **dict.fromkeys(("unresolved", "past_timeout"), Button("unknown", "What to do")),
    "jobs_interrupted": Button("review", "Was it done?"),
    "outstanding": Button("runs?outstanding=true", "Run or resolve"),
    "unhealthy_schedules": Button("schedules?only=troubled", "Schedules"),
    "pause_overdue": Button("schedules?only=disabled", "Schedules"),
    "calendar_ending": Button("schedules", "Schedules"),
}
_UNITS: Final = {
    **dict.fromkeys(("unresolved", "past_timeout", "leftover_work", "restored_runs", "pool_blocked"), "run"),
    **dict.fromkeys(("outstanding", "late", "stranded", "long_wait", "retries_failing", "worker_failing"), "run"),
    **dict.fromkeys(("task_failing", "jobs_interrupted"), "job"),
    **dict.fromkeys(("unhealthy_schedules", "calendar_ending"), "schedule"),
}
"""What the findings of each type count. The title of any other type names it."""


@dataclass(frozen=True, slots=True)
class Problem(Incident):
    """An incident, with the cells of its row and the text that the row reveals."""

    @property
    def title(self) -> str:
        title = title_of(self.name)
        return title[0].upper() + title[1:]

    @property
    def summary(self) -> str:
        """What is wrong, without the advice."""
        first = self.causes[0].finding
        if self._is_about_one_run and first.summary:
            return first.summary
        bare = [replace(each, finding=replace(each.finding, next_step="")) for each in self.causes]
        return " ".join(message for _, message in summarize(bare))

    @property
    def count(self) -> str:
        count = sum(each.finding.count for each in self.causes)
        return plural(count, _UNITS[self.name]) if self.name in _UNITS else f"{count:,}"

    @property
    def since(self) -> str | None:
        """When it began; None unless that is known of every cause."""
        times = [each.finding.since or (each.finding.at if _is_one_event(each) else None) for each in self.causes]
        return min(filter(None, times), key=parse_time) if all(times) else None

    @property
    def message(self) -> Sequence[str | Link]:
        """What is wrong, with the advice."""
        if self._is_about_one_run:
            return parts_of(self.causes[0].finding.detail)
        return parts_of(join(message for _, message in summarize(self.causes)))

    @property
    def symptom_messages(self) -> list[Sequence[str | Link]]:
        return [parts_of(message) for _, message in summarize(self.symptoms, MAX_SYMPTOMS_PER_TYPE)]

    @property
    def stalled_pools(self) -> set[str]:
        return {each.finding.subject for each in (*self.causes, *self.symptoms) if each.name == "pool_stalled"}

    def errors_among(self, errors: Mapping[str, str]) -> list[str]:
        """Return the distinct errors of the runs that it names, unless its summary has them. `errors` is by run ID."""
        found = (errors.get(each.finding.run_id or "") for each in self.causes if each.name != "task_failing")
        return list(dict.fromkeys(filter(None, found)))[:MAX_SYMPTOMS_PER_TYPE]

    @property
    def button(self) -> Button:
        """The page on which a person deals with the cause."""
        first, is_single = self.causes[0].finding, len(self.causes) == 1
        links = [part for part in self.message if isinstance(part, Link)]
        if self.name == "task_failing" and is_single:  # its advice ends with the way to run the jobs again
            is_endpoint = first.subject.startswith("endpoint:")
            return Button(links[-1].path, "Deliveries" if is_endpoint else "Rerun …")
        if state := _JOB_STATES.get(self.name):
            task = {"namespace": first.namespace, "task": first.subject} if is_single else {}
            return Button("jobs?" + urlencode({**task, "state": state}), "Show jobs")
        if self.name == "unresolved" and first.run_id and is_single:  # each host has its own row
            return Button(f"unknown?run={first.run_id}", "What to do")
        if self.name in _BUTTONS and not self._is_about_one_run:
            return self._outstanding_button if self.name == "outstanding" else _BUTTONS[self.name]
        if first.run_id and is_single:
            return Button(f"runs/{first.run_id}", "Show the run")
        return Button(links[0].path, "Details") if links else Button("cluster", "Cluster")

    @property
    def _outstanding_button(self) -> Button:
        if any(each.name == "jobs_interrupted" for each in self.symptoms):
            return _BUTTONS["jobs_interrupted"]  # whether the work was done comes before running or resolving it
        first, button = self.causes[0].finding, _BUTTONS["outstanding"]
        # A filter by a schedule's name would miss the work of a deleted one that had the same name.
        is_of_jobs = first.namespace and not any(each.finding.schedule_id for each in self.causes)
        if is_of_jobs and len({each.key for each in self.causes}) == 1:
            task = urlencode({"namespace": first.namespace, "task": first.subject})
            return Button(f"{button.path}&{task}", button.label)
        return button

    @property
    def _is_about_one_run(self) -> bool:
        return self.name == "unhealthy_schedules" and len(self.causes) == 1 and bool(self.causes[0].finding.run_id)


def _is_one_event(condition: Condition) -> bool:
    """One schedule may have failed many times, so only a count of runs or jobs shows that."""
    return condition.finding.count == 1 and _UNITS.get(condition.name) in {"run", "job"}


def fold_conditions(conditions: Sequence[Condition]) -> list[Problem]:
    """Put each condition in exactly one row."""
    counts = {each.key: each.finding.count for each in conditions if each.name == outstanding.NAME}
    incidents = group_incidents([_with_outstanding_cause(each, counts) for each in conditions], MAX_ROWS_PER_TYPE)
    return [Problem(each.causes, each.symptoms) for each in incidents]


def _with_outstanding_cause(condition: Condition, counts: Mapping[ConditionKey, int]) -> Condition:
    """A failing task pages apart from its jobs that are required by default, but a person sees one problem."""
    if condition.name != "task_failing" or condition.is_symptom:
        return condition
    key = outstanding.key_of(condition.finding.namespace, condition.finding.subject)
    # A row of a few required jobs must not hide many more failures.
    return replace(condition, caused_by=key) if counts.get(key, 0) >= condition.finding.count else condition
