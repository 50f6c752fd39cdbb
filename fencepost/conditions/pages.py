"""Words conditions of one type that are announced together, or share a line of `status` or of the console."""

from dataclasses import dataclass, field
from datetime import datetime
from typing import Final

from fencepost.conditions import TYPES
from fencepost.conditions.definition import RUN_RECOVER, Condition, condition_of
from fencepost.conditions.titles import title_of
from fencepost.models.status.conditions import ConditionKey
from fencepost.models.wording import abbreviate

MAX_TEXT_CHARS: Final = 900
_PARTIAL: Final = "This count is incomplete: more schedules are still being examined."
_LISTS: Final = {
    "unhealthy_schedules": "schedules?only=troubled",
    "pause_overdue": "schedules?only=disabled",
    "paused_schedules": "schedules?only=disabled",
    "unresolved": "unknown",
    "outstanding": "decisions",
    "endpoint": "deliveries",
}


@dataclass(slots=True)
class PageContents:
    """The conditions of a page. They are added one at a time, because a page can count every schedule.

    Attributes:
        first: the one whose details and next step the page gives.
        is_partial: more work may have the condition, and has yet to be examined.
    """

    first: Condition
    is_partial: bool = False
    _names: dict[str, None] = field(default_factory=dict)
    _labels: list[str] = field(default_factory=list)
    _has_others: bool = False
    _further_count: int = 0
    _awaits_decision: bool = False

    def __post_init__(self) -> None:
        self._names[self.first.names] = None

    def add(self, condition: Condition) -> None:
        """Add a condition after the first. It shares the first's sentence if they differ only in their labels."""
        first, finding = self.first.finding, condition.finding
        self._names[condition.names] = None
        if first.label and finding.cause == first.cause:
            self._labels.append(finding.label)
        elif finding.cause != first.cause:
            self._has_others = True
        self._further_count += finding.count
        self._awaits_decision |= finding.awaits_decision

    @property
    def count(self) -> int:
        """The runs, jobs or schedules that the page stands for."""
        return self.first.finding.count + self._further_count

    @property
    def names(self) -> str:
        """The names in the page, for its ending to repeat."""
        names, first = abbreviate(list(self._names)), self.first.finding
        if first.run_id is None:
            return names
        raised = f" raised {first.exception}" if first.exception else ""
        return f"{names}; run {first.run_id}{raised}"

    @property
    def console_path(self) -> str:
        """The console page that shows these conditions."""
        is_alone = not self._labels and not self._has_others
        if is_alone and self.first.finding.run_id is not None and self.first.name != "unresolved":
            return f"runs/{self.first.finding.run_id}"
        return _LISTS.get(self.first.problem, "")

    @property
    def summary(self) -> str:
        """What is wrong. It names or counts every condition, and describes the first."""
        first = self.first.finding
        cause = first.cause.replace("{}", abbreviate([first.label, *self._labels])) if first.label else first.cause
        if self._has_others:
            title = title_of(self.first.name)
            return f"{title[0].upper()}{title[1:]}: {abbreviate(list(self._names))}. {cause}"
        return cause

    @property
    def next_step(self) -> str:
        return RUN_RECOVER if self._awaits_decision else self.first.next_step

    def text(self, *, is_reminder: bool = False) -> str:
        """Return the page. Only its description is ever shortened."""
        first = self.first.finding
        parts = (
            "Still open:" if is_reminder else "",
            self.summary,
            first.detail,
            _PARTIAL if self.is_partial else "",
            f"It last happened at {datetime.fromisoformat(first.at):%Y-%m-%dT%H:%M:%SZ}." if first.at else "",
        )
        description = _shortened(" ".join(filter(None, parts)), MAX_TEXT_CHARS - len(self.next_step) - 1)
        return f"{description} {self.next_step}".rstrip()


def unlisted_text(key: ConditionKey, names: str) -> str:
    """Word the reminder of a problem that is no longer listed, although no success has shown that it is fixed.

    Args:
        names: those of its last page.
    """
    about = names or "/".join(filter(None, key[1:]))
    next_step = TYPES[condition_of(key.name)].next_step
    return f"Still open: {title_of(key.name)} ({about}). Its work has not succeeded since. {next_step}"


def _shortened(text: str, limit: int) -> str:
    """Cut from the end, but not within a command. Half a command could select more than all of it."""
    if len(text) <= limit:
        return text
    kept = text[: max(limit - 1, 0)]
    return (kept.rpartition("`")[0] if kept.count("`") % 2 else kept) + "…"
