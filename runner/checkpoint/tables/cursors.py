"""Pagination cursors, which stay valid while rows are added or changed."""

import re
from dataclasses import dataclass
from typing import Final, Self

from fencepost.runner.checkpoint.records import Event, Run, SkipRange

_RUN_CURSOR: Final = re.compile(r"(-?[0-9]{1,15})\.([01])\.([A-Za-z0-9-]{1,64})", re.ASCII)
_DUE_CURSOR: Final = re.compile(r"([0-9]{1,15})\.([A-Za-z0-9-]{1,64})", re.ASCII)
_EVENT_CURSOR: Final = re.compile(r"([0-9]{1,18})(?:\.([0-9]{1,9}))?", re.ASCII)


class InvalidCursor(Exception):
    """The string is not a valid cursor."""


@dataclass(frozen=True, slots=True, order=True)
class RunCursor:
    """A position among runs and skip ranges, ordered by time, rank and id.

    Attributes:
        at_ms: the scheduled or trigger time, or the end of a range.
        rank: 0 for a range, 1 for a run.
        id: of the run, or of the range's schedule.
    """

    at_ms: int
    rank: int
    id: str

    @classmethod
    def of(cls, row: Run | SkipRange) -> Self:
        """Return the cursor of a run, at its scheduled or trigger time, or of a skip range, at its last time."""
        if isinstance(row, SkipRange):
            return cls(row.last_ms, 0, row.schedule_id)
        at_ms = row.scheduled_for_ms if row.scheduled_for_ms is not None else row.triggered_ms
        return cls(row.created_ms if at_ms is None else at_ms, 1, row.run_id)

    @classmethod
    def parse(cls, text: str) -> Self:
        """Parse a cursor, or raise `InvalidCursor`."""
        match = _RUN_CURSOR.fullmatch(text)
        if match is None:
            raise InvalidCursor(text)
        return cls(int(match[1]), int(match[2]), match[3])

    def __str__(self) -> str:
        """Return `AT_MS.RANK.ID`, which `parse` parses."""
        return f"{self.at_ms}.{self.rank}.{self.id}"

    @property
    def first_run_id(self) -> str:
        """The bound below which the IDs of all earlier runs sort: the run's ID, or the ID prefix for this time."""
        if self.rank:
            return self.id
        digits = f"{max(self.at_ms, 0):012x}"
        return f"{digits[:8]}-{digits[8:]}"


@dataclass(frozen=True, slots=True, order=True)
class DueCursor:
    """A position among one-off jobs, ordered by due time."""

    due_ms: int
    schedule_id: str

    @classmethod
    def parse(cls, text: str) -> Self:
        """Parse a cursor, or raise `InvalidCursor`."""
        match = _DUE_CURSOR.fullmatch(text)
        if match is None:
            raise InvalidCursor(text)
        return cls(int(match[1]), match[2])

    def __str__(self) -> str:
        """Return `DUE_MS.SCHEDULE_ID`, which `parse` parses."""
        return f"{self.due_ms}.{self.schedule_id}"


@dataclass(frozen=True, slots=True)
class EventCursor:
    """A position in the audit log. A revision alone points before all of its events."""

    revision: int
    ordinal: int

    @classmethod
    def of(cls, event: Event) -> Self:
        """Return the cursor that points at this row."""
        return cls(event.revision, event.ordinal)

    @classmethod
    def parse(cls, text: str) -> Self:
        """Parse a cursor, or raise `InvalidCursor`."""
        match = _EVENT_CURSOR.fullmatch(text)
        if match is None:
            raise InvalidCursor(text)
        return cls(int(match[1]), int(match[2] or 0))

    def __str__(self) -> str:
        """Return `REVISION.ORDINAL`, which `parse` parses."""
        return f"{self.revision}.{self.ordinal}"
