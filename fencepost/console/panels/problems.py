"""The overview's rows: one for each cause, with a count, an age and one button."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple
from urllib.parse import urlencode

from fencepost.client.formatting import plural
from fencepost.conditions import failing, outstanding, unconfirmed, voters, workers
from fencepost.conditions.definition import Condition
from fencepost.conditions.incidents import Incident, group_incidents
from fencepost.conditions.titles import title_of
from fencepost.console.times import parse_time
from fencepost.console.wording import Link, reword

MAX_ROWS_PER_TYPE: Final = 10
"""Further causes share a row, so that they cannot push another type off the screen."""


class Button(NamedTuple):
    """A link to a page, relative to the console's root."""

    path: str
    label: str


_REVIEW: Final = Button("review", "Was it done?")
_BUTTONS: Final = {
    **{each.name: Button("cluster", "Cluster") for module in (voters, workers) for each in module.catalog.types},
    **dict.fromkeys(("stranded", "long_wait", "overloaded"), Button("runs?state=Pending", "Waiting runs")),
    **dict.fromkeys(("endpoint", "notification"), Button("deliveries", "Deliveries")),
    **dict.fromkeys((unconfirmed.NAME, "past_timeout"), Button("unknown", "What to do")),
    "jobs_interrupted": _REVIEW,
    "resolution_contradicted": Button("decisions", "Decide again"),
    outstanding.NAME: Button("runs?outstanding=true", "Run or resolve"),
    failing.SCHEDULE: Button("schedules?only=troubled", "Schedules"),
    failing.JOBS: Button("jobs?state=Failed", "Show jobs"),
    failing.RETRIES: Button("runs?state=Pending", "Waiting runs"),
    "pause_overdue": Button("schedules?only=disabled", "Schedules"),
    "calendar_ending": Button("schedules", "Schedules"),
}
"""By `Condition.problem`."""
_UNITS: Final = {
    **dict.fromkeys((unconfirmed.NAME, "past_timeout", "leftover_work", "worker_failing"), "run"),
    **dict.fromkeys((outstanding.NAME, "late", "stranded", "long_wait", failing.RETRIES), "run"),
    **dict.fromkeys((failing.JOBS, "jobs_interrupted"), "job"),
    **dict.fromkeys((failing.SCHEDULE, "calendar_ending"), "schedule"),
}
"""What the findings of each problem count. The title of any other names it."""


@dataclass(frozen=True, slots=True)
class Problem(Incident):
    """An incident, with the cells of its row and the text that the row reveals."""

    @property
    def title(self) -> str:
        title = title_of(self.name)
        return title[0].upper() + title[1:]

    @property
    def count(self) -> str:
        count, problems = self.contents.count, {each.problem for each in self.causes}
        unit = _UNITS.get(problems.pop()) if len(problems) == 1 else None
        return f"{count:,}" if unit is None else plural(count, unit)

    @property
    def since(self) -> str | None:
        """When it began; None unless that is known of every cause."""
        times = [each.finding.since or (each.finding.at if each.finding.count == 1 else None) for each in self.causes]
        return min(filter(None, times), key=parse_time) if all(times) else None

    @property
    def message(self) -> str:
        """What is wrong, with the advice."""
        contents = self.contents
        detail = contents.first.finding.detail if contents.first.type.is_failed_work else ""
        return " ".join(filter(None, (contents.summary, detail, contents.next_step)))

    @property
    def stalled_pools(self) -> set[str]:
        return {each.finding.subject for each in (*self.causes, *self.symptoms) if each.name == "pool_stalled"}

    @property
    def button(self) -> Button:
        """The page on which a person deals with the cause."""
        first = self.causes[0]
        if first.problem == outstanding.NAME and first.finding.detail and first.finding.part == "ended":
            return _REVIEW  # whether interrupted work was done comes before running or resolving it
        if len(self.causes) == 1 and (button := _button_for_one(first)) is not None:
            return button
        links = [Button(part.path, "Details") for part in reword(self.message) if isinstance(part, Link)]
        return _BUTTONS.get(first.problem) or next(iter(links), Button("cluster", "Cluster"))


def _button_for_one(cause: Condition) -> Button | None:
    """Return a narrower button than that of its kind of problem, if there is one."""
    finding = cause.finding
    if finding.run_id is None:
        return None
    task = urlencode({"namespace": finding.namespace, "task": finding.subject})
    if cause.problem == unconfirmed.NAME:  # each host has its own row
        return Button(f"unknown?run={finding.run_id}", "What to do")
    if cause.problem == failing.JOBS:
        is_endpoint = finding.subject.startswith("endpoint:")
        return _BUTTONS["endpoint"] if is_endpoint else Button(f"jobs?{task}&rerun=Failed,Skipped", "Rerun …")
    # A filter by a schedule's name would miss the work of a deleted one that had the same name.
    if cause.problem == outstanding.NAME and finding.schedule_id is None:
        return Button(f"runs?outstanding=true&{task}", "Run or resolve")
    has_own_page = cause.name == failing.NAME or cause.problem not in _BUTTONS
    return Button(f"runs/{finding.run_id}", "Show the run") if has_own_page else None


def fold_conditions(conditions: Sequence[Condition]) -> list[Problem]:
    """Put each run in exactly one row."""
    return [Problem(each.causes, each.symptoms) for each in group_incidents(conditions, MAX_ROWS_PER_TYPE)]
