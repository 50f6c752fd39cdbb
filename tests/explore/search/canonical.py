"""Canonicalizes checkpoint rows, so that states differing only in revisions, text or most timestamps are equal."""

from collections.abc import Callable

from fencepost.runner.checkpoint.states.attempt_commands import (
    NOT_CONSUMED,
    NOT_STARTED,
    PROCESS_EXITED,
    PROVED_STOPPED,
)
from fencepost.runner.checkpoint.states.new_attempt import RESTORED
from tests.explore.search.bounds import Bounds

NOW_MS = 600_000
PAST_MS, FAR_MS = 0, 1_000_000_000
CLOSING = {"closes_ms", "closing_ms", "deadline_ms"}
KEPT = {"scheduled_for_ms", "watermark_ms", "anchor_ms", "first_ms", "last_ms", "pruned_before_ms", "restored_ms"}
KEPT |= {"backoff_ms", "max_backoff_ms"}
CLOCK = {*CLOSING, "now_ms", "not_before_ms", "from_ms", "to_ms"}
PERIODS = {"created_revision", "at_ms", "until_ms"}  # they identify the records of a run
TOKENS = {"token", "token_counter"}
SIGNIFICANT_REASONS = {
    PROCESS_EXITED,
    PROVED_STOPPED,
    NOT_CONSUMED,
    NOT_STARTED,
    RESTORED,
    "missed_window",
    "superseded",
    "period_held",
    "no_answer",
    "overlap",
    "queue_full",
    "unresolved",
    "exit",
    "refused",
}

Rule = tuple[int, Callable[[object], object]]


def _zero(value: object) -> object:
    """Replace any value but None with 0."""
    return None if value is None else 0


def _deadline(value: object) -> object:
    """Reduce a deadline to `PAST_MS` or `FAR_MS`, preserving None."""
    return value if value is None else FAR_MS if value > NOW_MS else PAST_MS


def _reason(value: object) -> object:
    """Reduce any reason outside `SIGNIFICANT_REASONS` to "lost", preserving None."""
    return value if value is None or value in SIGNIFICANT_REASONS else "lost"


def rules_of(names: list[str], bounds: Bounds) -> list[Rule]:
    """Return (column index, normalizer) pairs. Unrecognized columns are left unchanged."""
    found: list[Rule] = []
    exact = (CLOCK if bounds.has_clock else set()) | (TOKENS if bounds.witnesses else set())
    exact |= PERIODS if bounds.once else set()
    for at, name in (each for each in enumerate(names) if each[1] not in exact):
        if name in CLOSING:
            found.append((at, _deadline))
        elif name == "outstanding_revision":  # None means that the work is not outstanding
            found.append((at, _zero))
        elif name == "line_ordinal" or (
            name.endswith("revision") and name not in {"definition_revision", "schedule_revision"}
        ):
            found.append((at, lambda _: 0))
        elif name in {"tail_skip_ms", "troubled_by"}:
            found.append((at, lambda _: None))
        elif name in {"tail", "evidence"}:
            found.append((at, lambda _: ""))
        elif name == "reason":
            found.append((at, _reason))
        elif name in TOKENS:
            found.append((at, lambda value: value and 1 if value is not None else None))
        elif name == "now_ms" and "token_counter" in names:
            found.append((at, lambda _: NOW_MS))
        elif name.endswith("_ms") and name not in KEPT:
            found.append((at, _zero))
    return found


def canonical_row(row: tuple[object, ...], rules: list[Rule]) -> tuple[object, ...]:
    """Return a row in canonical form."""
    values = list(row)
    for at, rule in rules:
        values[at] = rule(values[at])
    return tuple(values)
