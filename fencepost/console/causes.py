"""What did not go as planned, told by its causes: however many instants one cause hit, it is one row. Pure."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from types import MappingProxyType
from typing import Any, Final

Row = Mapping[str, Any]

INTENTIONAL: Final = frozenset({"excluded", "dst_gap", "shadow"})
"""Reasons of skips that somebody meant: they are counted, and no row tells of them."""
_WHY: Final = MappingProxyType(
    {
        "overlap": "an earlier run had not ended",
        "queue_full": "too many runs waited already",
        "missed_window": "could not start in time, and was not caught up",
        "frozen": "edited while the cluster was frozen",
        "restored": "may have run before the cluster was restored",
    }
)


@dataclass(frozen=True, slots=True)
class Cause:
    """One row.

    Attributes:
        at: the newest instant that it hit.
        since: the oldest one; None if there is no other.
        state: of the runs, `Skipped` or `Failed`.
        schedules: those that it hit, as NAMESPACE/NAME.
        count: of instants.
        why: in words; of several that failed, how the newest did.
        term: the product's own word for it; None where the words say it all.
        run_id: the run that failed; None if nothing ran.
        blocked_by: the run that was in the way; None if none was, or not always the same.
        timezone: of its schedule; None if it hit several.
    """

    at: str
    since: str | None
    state: str
    schedules: Sequence[str]
    count: int
    why: str
    term: str | None
    run_id: str | None
    blocked_by: str | None
    timezone: str | None


def group_by_cause(rows: Iterable[Row]) -> list[Cause]:
    """Return the causes of runs and skipped ranges as `/v1/runs` lists them; none for what was meant.

    What failed comes first, then the newest: a job that is skipped every 5 s hides no backup that failed.
    """
    found: dict[tuple[object, ...], list[Row]] = {}
    for row in sorted(rows, key=_newest, reverse=True):
        if row["reason"] not in INTENTIONAL:
            found.setdefault(_kind(row), []).append(row)
    return sorted(map(_cause, found.values()), key=lambda cause: cause.state != "Failed")


def count_intentional(rows: Iterable[Row]) -> int:
    """Return how many instants were skipped because somebody meant it."""
    return sum(row.get("count", 1) for row in rows if row["reason"] in INTENTIONAL)


def run_time(run_id: str) -> str:
    """Return the instant of a run, with which its id begins."""
    at_ms = int(run_id[:8] + run_id[9:13], 16)
    return datetime.fromtimestamp(at_ms / 1_000, UTC).isoformat().replace("+00:00", "Z")


def _kind(row: Row) -> tuple[object, ...]:
    """Return what rows of one cause have in common: when nobody decided, that hit all schedules alike."""
    if row["reason"] == "missed_window":
        return (row["reason"], _newest(row)[: len("2026-12-17T03")])
    return (row["state"], row["schedule_id"], row["reason"] if row["state"] == "Skipped" else None)


def _cause(group: Sequence[Row]) -> Cause:
    newest, reason = group[0], group[0]["reason"]
    count = sum(row.get("count", 1) for row in group)
    schedules = tuple(dict.fromkeys(f"{row['namespace']}/{row['schedule']}" for row in group))
    return Cause(
        at=_newest(newest),
        since=min(row["scheduled_for"] or row["triggered_at"] for row in group) if count > 1 else None,
        state=newest["state"],
        schedules=schedules,
        count=count,
        why=_WHY.get(reason) or ", ".join(_ending(newest)),
        term=reason if reason in _WHY else None,
        run_id=newest["run_id"],
        blocked_by=newest.get("blocked_by") if len({row.get("blocked_by") for row in group}) == 1 else None,
        timezone=newest["timezone"] if len(schedules) == 1 else None,
    )


def _newest(row: Row) -> str:
    return str(row.get("scheduled_until") or row["scheduled_for"] or row["triggered_at"])


def _ending(row: Row) -> Iterator[str]:
    """Yield how the last attempt of a run ended, and which one it was."""
    attempts, reason = row["attempts"], str(row["reason"] or "")
    last = attempts[-1] if attempts else {}
    if last.get("exit_code") is not None:
        yield f"exit {last['exit_code']}"
    elif last.get("http_status"):
        yield f"HTTP {last['http_status']}"
    else:
        yield reason.replace("_", " ")
    if len(attempts) > 1:
        yield f"after {len(attempts)} attempts"
