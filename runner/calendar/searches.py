"""Searches a calendar, and remembers the results. The checks of one edit ask about the same few occurrences many times."""

from bisect import bisect_right, insort
from collections.abc import Iterator
from datetime import tzinfo
from functools import lru_cache
from typing import Final

from fencepost.runner.calendar import timing as uncached
from fencepost.runner.calendar.timing import Occurrence, Timing

_MAX_KNOWN: Final = 1_000
"""Occurrences per calendar."""


def occurrences(timing: Timing, after_ms: int) -> Iterator[Occurrence]:
    """Return the same as `timing.occurrences`."""
    known = _known_of(timing, timing.zone)
    while (found := known.first_after(after_ms)) is not None:
        yield found
        after_ms = found.at_ms
    for found in uncached.occurrences(timing, after_ms):
        known.add(after_ms, found)
        yield found
        after_ms = found.at_ms


def next_run(timing: Timing, after_ms: int) -> Occurrence | None:
    """Return the same as `timing.next_run`."""
    first = next(occurrences(timing, after_ms), None)
    return first if first is None or first.skipped is None else uncached.next_run(timing, after_ms)


class _Known:
    """Occurrences of one calendar, each with the earliest time from which it is known to be the next."""

    def __init__(self) -> None:
        self._times_ms: list[int] = []
        self._found: dict[int, tuple[int, Occurrence]] = {}

    def first_after(self, after_ms: int) -> Occurrence | None:
        index = bisect_right(self._times_ms, after_ms)
        if index == len(self._times_ms):
            return None
        since_ms, occurrence = self._found[self._times_ms[index]]
        return occurrence if since_ms <= after_ms else None

    def add(self, after_ms: int, occurrence: Occurrence) -> None:
        if len(self._times_ms) >= _MAX_KNOWN:
            self._times_ms.clear()
            self._found.clear()
        earlier = self._found.get(occurrence.at_ms)
        since_ms = after_ms if earlier is None else min(after_ms, earlier[0])
        self._found[occurrence.at_ms] = (since_ms, occurrence)
        if earlier is None:
            insort(self._times_ms, occurrence.at_ms)


@lru_cache(maxsize=16)
def _known_of(_timing: Timing, _rules: tzinfo) -> _Known:
    return _Known()
