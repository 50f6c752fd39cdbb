"""Bar charts of run outcomes, drawn as fence posts. Height carries the meaning, and color repeats it."""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import lru_cache
from math import sqrt
from typing import Final, Literal

from fencepost.models.runs import SpanForm

Kind = Literal["well", "failed", "unknown", "skipped", "stopped", "going"]
POST_PITCH: Final = 10
_BASELINE_Y: Final = 38
_MIN_HEIGHT: Final = 8
_HEIGHT_RANGE: Final = 16
_KINDS: Final[Mapping[str, Kind]] = {
    "Failed": "failed",
    "Unknown": "unknown",
    "Cancelling": "unknown",
    "Cancelled": "stopped",
    "Quiesced": "stopped",
}

_SMALL_KINDS: Final[Mapping[str, Kind]] = {**_KINDS, "Active": "going", "Pending": "going", "Skipped": "skipped"}
SMALL_PITCH: Final = 5
RECENT_COUNT: Final = 24
"""Posts in a schedule's chart; fewer are right-aligned."""


@dataclass(frozen=True, slots=True)
class Post:
    """A rectangle in SVG coordinates."""

    kind: Kind
    x: int
    y: int
    height: int


def history_posts(spans: Sequence[SpanForm]) -> list[Post]:
    """Return the history chart's rectangles: low for a healthy bucket, tall for failures, split for Unknown runs."""
    max_healthy = max((_healthy_count(span) for span in spans), default=0) or 1
    return [
        post
        for n, span in enumerate(spans)
        for post in _bucket_posts(span.states, n * POST_PITCH + 2, _healthy_count(span) / max_healthy)
    ]


@lru_cache(maxsize=4_096)  # most schedules are healthy and have the same history
def recent_run_paths(states: tuple[str, ...]) -> list[tuple[Kind, str]]:
    """Return one SVG path per kind of outcome for a schedule's recent states."""
    drawn: dict[Kind, str] = {}
    for n, state in enumerate(states, RECENT_COUNT - len(states)):
        for post in _small_posts(_SMALL_KINDS.get(state, "well"), n * SMALL_PITCH):
            drawn[post.kind] = f"{drawn.get(post.kind, '')}M{post.x} {post.y}h3v{post.height}h-3z"
    return list(drawn.items())


def describe_recent(states: Sequence[str]) -> str:
    """Count recent states for screen readers, as in "The last 3 occurrences: 1 Failed, 2 Succeeded"."""
    return f"The last {len(states)} occurrences: {describe_counts([SpanForm('', Counter(states))])}"


def _small_posts(kind: Kind, x: int) -> Iterator[Post]:
    """Yield the rectangles that draw one run in the small chart."""
    match kind:
        case "unknown":
            yield Post(kind, x, 0, 7)
            yield Post(kind, x, 9, 7)
        case "failed" | "going":
            yield Post(kind, x, 0, 16)
        case "skipped":
            yield Post(kind, x, 14, 2)
        case "stopped":
            yield Post(kind, x, 12, 4)
        case "well":
            yield Post(kind, x, 9, 7)


def _bucket_posts(states: Mapping[str, int], x: int, healthy_share: float) -> Iterator[Post]:
    """Yield the rectangles for one history bucket: its most severe state, and a mark if runs were skipped."""
    kinds = {_KINDS.get(state) for state in states}
    if "unknown" in kinds:
        yield Post("unknown", x, 0, 17)
        yield Post("failed" if "failed" in kinds else "unknown", x, 21, 17)
    elif "failed" in kinds:
        yield Post("failed", x, 0, _BASELINE_Y)
    elif healthy_share:
        height = _MIN_HEIGHT + round(_HEIGHT_RANGE * sqrt(healthy_share))
        yield Post("well", x, _BASELINE_Y - height, height)
    elif "stopped" in kinds:
        yield Post("stopped", x, _BASELINE_Y - _MIN_HEIGHT, _MIN_HEIGHT)
    if "Skipped" in states:
        yield Post("skipped", x, 40, 4)


def _healthy_count(span: SpanForm) -> int:
    """Count the span's Succeeded, Active and Pending runs."""
    return sum(count for state, count in span.states.items() if state in {"Succeeded", "Active", "Pending"})


def describe_counts(spans: Sequence[SpanForm]) -> str:
    """Total the buckets by state, as in "1 Failed, 2 Succeeded"; "nothing was due" if there are no runs."""
    totals: dict[str, int] = {}
    for span in spans:
        for state, count in span.states.items():
            totals[state] = totals.get(state, 0) + count
    capped = {state for span in spans for state in span.capped}
    parts = (f"{'at least ' * (state in capped)}{count} {state}" for state, count in sorted(totals.items()))
    return ", ".join(parts) or "nothing was due"
