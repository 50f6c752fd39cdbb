"""Groups failed and skipped occurrences by cause, for the overview."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Final

from fencepost.client.records import (
    AnyRun,
    blocking_run,
    first_due,
    last_attempt,
    last_due,
    occurrence_count,
    schedule_of,
)
from fencepost.console.panels.run_rows import REASONS, describe_failure

INTENTIONAL: Final = frozenset({"excluded", "dst_gap", "shadow"})
"""Skip reasons that are counted but not listed."""


@dataclass(frozen=True, slots=True)
class Cause:
    """Occurrences with one cause.

    Attributes:
        at: the latest occurrence, which `why` and `run_id` describe.
        since: the earliest; None if there is only one.
        code: the reason code of a skip.
        blocked_by: the blocking run, if it is the same for all.
        timezone: None if several schedules are affected.
        ended_at: when the latest occurrence finished, or was due if it never started.
        resolved_as: the outcome with which a person resolved them, if any.
    """

    at: str
    since: str | None
    state: str
    schedules: Sequence[str]
    count: int
    why: str
    code: str | None
    run_id: str | None
    blocked_by: str | None
    timezone: str | None
    ended_at: str
    resolved_as: str | None = None
    is_outstanding: bool = False


def group_by_cause(rows: Iterable[AnyRun]) -> list[Cause]:
    """Summarize runs and skipped ranges by state, schedule and skip reason; missed windows are grouped by hour.

    Failures come first, so that frequent skips cannot hide one. Intentional skips are omitted.
    """
    groups: dict[tuple[object, ...], list[AnyRun]] = {}
    for row in sorted(rows, key=last_due, reverse=True):
        if row.reason not in INTENTIONAL:
            groups.setdefault((*_group_key(row), _resolved_as(row)), []).append(row)
    return sorted(map(_summarize_cause, groups.values()), key=lambda cause: cause.state == "Skipped")


def is_followed_by(cause: Cause, success: AnyRun) -> bool:
    """Return whether a successful run of the cause's schedule finished after the cause's latest occurrence."""
    return datetime.fromisoformat(ended_at(success)) > datetime.fromisoformat(cause.ended_at)


def count_intentional(rows: Iterable[AnyRun]) -> int:
    """Count the occurrences that were skipped by design."""
    return sum(occurrence_count(row) for row in rows if row.reason in INTENTIONAL)


def run_time(run_id: str) -> str:
    """Return the timestamp encoded in the first 48 bits of a run ID."""
    at_ms = int(run_id[:8] + run_id[9:13], 16)
    return datetime.fromtimestamp(at_ms / 1_000, UTC).isoformat().replace("+00:00", "Z")


def _group_key(row: AnyRun) -> tuple[object, ...]:
    """Return the state, schedule and any skip reason. Missed windows affect all schedules, so they key by hour."""
    if row.reason == "missed_window":
        return (row.reason, last_due(row)[: len("2026-12-17T03")])
    return (row.state, row.schedule_id, row.reason if row.state == "Skipped" else None)


def _summarize_cause(group: Sequence[AnyRun]) -> Cause:
    """Summarize runs that share a cause, given newest first, as one row."""
    newest, reason = group[0], group[0].reason or ""
    count = sum(map(occurrence_count, group))
    schedules = tuple(dict.fromkeys(map(schedule_of, group)))
    retried = f", after {len(newest.attempts)} attempts" if len(newest.attempts) > 1 else ""
    return Cause(
        at=last_due(newest),
        since=min(map(first_due, group)) if count > 1 else None,
        state=newest.state,
        schedules=schedules,
        count=count,
        why=REASONS.get(reason) or f"{describe_failure(newest) or reason.replace('_', ' ')}{retried}",
        code=reason if reason in REASONS else None,
        run_id=newest.run_id,
        blocked_by=blocking_run(newest) if len(set(map(blocking_run, group))) == 1 else None,
        timezone=newest.timezone if len(schedules) == 1 else None,
        ended_at=ended_at(newest),
        resolved_as=_resolved_as(newest),
        is_outstanding=any(each.outstanding for each in group),
    )


def _resolved_as(run: AnyRun) -> str | None:
    return run.resolution.outcome.replace("_", " ") if run.resolution else None


def ended_at(run: AnyRun) -> str:
    """Return when a run finished, or was due if it never started."""
    attempt = last_attempt(run)
    return (attempt and attempt.ended_at) or last_due(run)
