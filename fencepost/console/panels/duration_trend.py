"""Geometry of the duration chart on a schedule's page."""

from collections.abc import Sequence
from dataclasses import dataclass
from statistics import median
from typing import Final

from fencepost.console.panels.run_rows import RunRow

MIN_RUNS: Final = 2
MIN_HEIGHT: Final = 2.0
"""Keeps a very short run visible."""


@dataclass(frozen=True, slots=True)
class Trend:
    """Runs, oldest first, each with its bar's height in percent of the longest."""

    bars: Sequence[tuple[RunRow, float]]
    median_s: float
    longest_s: float


def duration_trend(newest_first: Sequence[RunRow]) -> Trend | None:
    """Return a bar chart of succeeded and failed runs' durations, oldest first, with the median and the longest.

    Heights are percentages of the longest. Returns None for fewer than `MIN_RUNS` timed runs.
    """
    finished = (row for row in reversed(newest_first) if row.state in {"Succeeded", "Failed"})
    timed = [(row, row.duration_s) for row in finished if row.duration_s is not None]
    if len(timed) < MIN_RUNS:
        return None
    longest_s = max(seconds for _, seconds in timed)
    bars = [(row, max(MIN_HEIGHT, round(100 * seconds / (longest_s or 1), 1))) for row, seconds in timed]
    return Trend(bars, median(seconds for _, seconds in timed), longest_s)
