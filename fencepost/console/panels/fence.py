"""A schedule's recent outcomes, drawn as fence posts. Height carries the meaning, and color repeats it."""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import lru_cache
from typing import Final, Literal

Kind = Literal["well", "failed", "unknown", "skipped", "stopped", "going"]
_KINDS: Final[Mapping[str, Kind]] = {
    "Failed": "failed",
    "Unknown": "unknown",
    "Cancelling": "unknown",
    "Cancelled": "stopped",
    "Quiesced": "stopped",
    "Active": "going",
    "Pending": "going",
    "Skipped": "skipped",
}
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


@lru_cache(maxsize=4_096)  # most schedules are healthy and have the same history
def recent_run_paths(states: tuple[str, ...]) -> list[tuple[Kind, str]]:
    """Return one SVG path per kind of outcome for a schedule's recent states."""
    drawn: dict[Kind, str] = {}
    for n, state in enumerate(states, RECENT_COUNT - len(states)):
        for post in _small_posts(_KINDS.get(state, "well"), n * SMALL_PITCH):
            drawn[post.kind] = f"{drawn.get(post.kind, '')}M{post.x} {post.y}h3v{post.height}h-3z"
    return list(drawn.items())


def describe_recent(states: Sequence[str]) -> str:
    """Count recent states for screen readers, as in "The last 3 occurrences: 1 Failed, 2 Succeeded"."""
    counts = ", ".join(f"{count} {state}" for state, count in sorted(Counter(states).items()))
    return f"The last {len(states)} occurrences: {counts or 'nothing was due'}"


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
