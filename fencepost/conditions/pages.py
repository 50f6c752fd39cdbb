"""Words the page for conditions of one type that are announced together."""

from collections.abc import Iterator
from dataclasses import dataclass, field
from datetime import datetime
from typing import Final

from fencepost.conditions import TYPES
from fencepost.conditions.definition import RUN_RECOVER, Condition
from fencepost.conditions.titles import title_of
from fencepost.models.status.conditions import ConditionKey
from fencepost.models.wording import abbreviate

MAX_TEXT_CHARS: Final = 900
_MAX_SUBJECT_CHARS: Final = MAX_TEXT_CHARS // 4
"""A longer list of names may be replaced with a count, if the page is too long."""
_PARTIAL: Final = "This count is incomplete: more schedules are still being examined."
_LISTS: Final = {
    "unhealthy_schedules": "schedules?only=troubled",
    "pause_overdue": "schedules?only=disabled",
    "paused_schedules": "schedules?only=disabled",
    "unresolved": "unknown",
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
    _others: list[str] = field(default_factory=list)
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
        else:
            self._others.append(condition.names)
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
        is_alone = not self._labels and not self._others
        if is_alone and self.first.finding.run_id is not None and self.first.name != "unresolved":
            return f"runs/{self.first.finding.run_id}"
        return _LISTS.get(self.first.name, "")

    def text(self, *, is_reminder: bool = False) -> str:
        """Name or count every condition, and give the details and next step of the first."""
        text = ""
        for parts in self._versions():
            text = " ".join(filter(None, ("Still open:" if is_reminder else "", *parts)))
            if len(text) <= MAX_TEXT_CHARS:
                return text
        return _shortened(text)

    def _versions(self) -> Iterator[tuple[str, ...]]:
        """Yield the parts of the whole page, and then of ever shorter ones that keep its commands."""
        first, next_step = self.first.finding, self.first.next_step
        cause = first.cause.replace("{}", abbreviate([first.label, *self._labels])) if first.label else first.cause
        also = f"Also affected: {abbreviate(self._others)}." if self._others else ""
        partial = _PARTIAL if self.is_partial else ""
        subjects: list[tuple[str, ...]] = [(cause, also, partial)]
        further = len(self._labels) + len(self._others)
        # Short names are worth more than details, which the printed commands show anyway.
        if further and len(cause) + len(also) > _MAX_SUBJECT_CHARS:
            subjects.append((self.first.cause, f"Also affected: {further} more.", partial))
        # The action comes early, because a phone shows only the start of a page.
        action = RUN_RECOVER if first.awaits_decision or self._awaits_decision else ""
        when = f"It last happened at {datetime.fromisoformat(first.at):%Y-%m-%dT%H:%M:%SZ}." if first.at else ""
        for subject in subjects:
            yield *subject, when, action, first.detail, next_step
            yield *subject, action, first.detail, next_step
            for detail in first.shorter_details():
                yield *subject, action, detail  # which says where to read on


def unlisted_text(key: ConditionKey, names: str) -> str:
    """Word the reminder of a problem that is no longer listed, although no success has shown that it is fixed.

    Args:
        names: those of its last page.
    """
    about = names or "/".join(filter(None, key[1:]))
    return f"Still open: {title_of(key.name)} ({about}). Its work has not succeeded since. {TYPES[key.name].next_step}"


def _shortened(text: str) -> str:
    """Cut from the end, where a command goes before its caution does. Half a command could select more than all of it."""
    suffix = "… See `fencepost status`."
    kept = text[: MAX_TEXT_CHARS - len(suffix)]
    return (kept.rpartition("`")[0] if kept.count("`") % 2 else kept) + suffix
