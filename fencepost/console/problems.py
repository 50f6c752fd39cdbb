"""The overview's rows: one for each cause, with its symptoms."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final
from urllib.parse import urlencode

from fencepost.conditions import summarize, voters, workers
from fencepost.conditions.definition import Condition, Link, join, parts_of
from fencepost.conditions.incidents import Incident, group_incidents

MAX_ROWS_PER_TYPE: Final = 10
"""Further causes share a row, so that they cannot push another type off the screen."""
MAX_SYMPTOMS_PER_TYPE: Final = 3
_JOB_STATES: Final = {"task_failing": "Failed", "retries_failing": "Pending", "jobs_interrupted": "Quiesced"}
_PAGES: Final = {
    **{each.name: ("cluster", "Cluster") for module in (voters, workers) for each in module.catalog.types},
    **dict.fromkeys(("stranded", "long_wait"), ("runs?state=Pending", "Waiting runs")),
    **dict.fromkeys(("endpoint", "notification"), ("deliveries", "Deliveries")),
    "outstanding": ("runs?outstanding=true", "Outstanding work"),
    "unresolved": ("unknown", "Unknown runs"),
    "unhealthy_schedules": ("schedules?only=troubled", "Unhealthy schedules"),
}


@dataclass(frozen=True, slots=True)
class Problem(Incident):
    """An incident, with its text and links."""

    @property
    def message(self) -> Sequence[str | Link]:
        first, *others = self.causes
        if self.name == "unhealthy_schedules" and first.finding.run_id and not others:
            return parts_of(first.finding.detail)
        return parts_of(join(message for _, message in summarize(self.causes)))

    @property
    def symptom_messages(self) -> list[Sequence[str | Link]]:
        return [parts_of(message) for _, message in summarize(self.symptoms, MAX_SYMPTOMS_PER_TYPE)]

    @property
    def stalled_pools(self) -> set[str]:
        return {each.finding.subject for each in (*self.causes, *self.symptoms) if each.name == "pool_stalled"}

    @property
    def links(self) -> list[tuple[str, str]]:
        """The path and label of each page that shows the cause, unless the message links to it."""
        first = self.causes[0].finding
        links = [(f"runs/{first.run_id}", "Show the run")] if first.run_id and len(self.causes) == 1 else []
        if self.name == "jobs_interrupted":
            links.insert(0, ("review", "Say whether the work was done"))
        if state := _JOB_STATES.get(self.name):
            task = {"namespace": first.namespace, "task": first.subject} if len(self.causes) == 1 else {}
            links.append(("jobs?" + urlencode({**task, "state": state}), "Show these jobs"))
        if self.name in _PAGES:
            links.append(_PAGES[self.name])
        linked = {part.path for part in self.message if isinstance(part, Link)}
        return [(path, label) for path, label in links if path not in linked]


def fold_conditions(conditions: Sequence[Condition]) -> list[Problem]:
    """Put each condition in exactly one row."""
    return [Problem(each.causes, each.symptoms) for each in group_incidents(conditions, MAX_ROWS_PER_TYPE)]
