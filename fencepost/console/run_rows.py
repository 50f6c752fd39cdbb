"""Runs and skipped ranges as `/v1/runs` lists them, each as one line that a person reads. Pure."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from itertools import groupby
from types import MappingProxyType
from typing import Any, Final

from fencepost.console.members import untaken
from fencepost.console.words import without_commands
from fencepost.runner.management.forms.blocked import WAITING
from fencepost.runner.management.forms.explain import WHY

Row = Mapping[str, Any]

LATE_S: Final = 1.0
"""From here on it is worth a word."""
_SKIPPED: Final = MappingProxyType(
    {
        "dst_gap": "the clock jumped over it",
        "excluded": "left out by its own calendar",
        "frozen": "edited while the cluster was frozen",
        "missed_window": "could not start in time, and was not caught up",
        "overlap": "an earlier run had not ended",
        "queue_full": "too many runs waited already",
        "restored": "may have run before the checkpoint was restored",
        "shadow": "in shadow: it launches nothing",
        "superseded": "a later one took its place",
        "unresolved": "told to stop; nobody confirms that it has",
    }
)


@dataclass(frozen=True, slots=True)
class RunRow:
    """One run, or some instants that were skipped for one reason.

    Attributes:
        at: the instant, or the newest one.
        since: the oldest one; None if there is but one.
        mark: by which its state is drawn.
        took_s: how long its last attempt ran; None if that is not on record.
        began: when the attempt started that runs now; None if none does, or that is not confirmed.
        late_s: by how much it came late; None if not worth a word.
        why: in words, what is special about it.
        term: the product's own word for that; None where the words say it all.
        blocked_by: the run that was in the way.
    """

    at: str
    since: str | None
    count: int
    name: str
    timezone: str
    state: str
    mark: str
    took_s: float | None
    began: str | None
    late_s: float | None
    worker: str | None
    why: str
    term: str | None
    run_id: str | None
    blocked_by: str | None


def run_rows(rows: Iterable[Row], workers: Row | None = None) -> list[RunRow]:
    """Return the lines of a list, in its order; `workers` is what the owner hears of them, if it was asked."""
    return [_line(row, workers) for row in rows]


def merge_skips(found: Iterable[RunRow]) -> list[RunRow]:
    """Return lines with neighbours of one reason as one: however many instants a cause hit, it is one row."""
    told: list[RunRow] = []
    for line in found:
        last = told[-1] if told else None
        if last and line.run_id is None is last.run_id and _cause(line) == _cause(last):
            told[-1] = replace(last, count=last.count + line.count, since=line.since or line.at)
        else:
            told.append(line)
    return told


@dataclass(frozen=True, slots=True)
class UpcomingRow:
    """One of the next instants, or neighbours that wait or will be skipped for one reason.

    Attributes:
        until: the last of them; None if it is but one.
        skipped: the product's own word for why; None if it will run.
        more: it stands for those that are not told one by one.
    """

    at: str
    until: str | None
    count: int
    skipped: str | None
    because: str
    more: bool = False

    @property
    def word(self) -> str:
        """What is to become of it."""
        return "Planned" if self.skipped is None else "Waits" if self.skipped in WAITING else "Will be skipped"


def upcoming_rows(rows: Sequence[Row], most: int | None) -> list[UpcomingRow]:
    """Return what `/v1/next` explains, the latest first as in a ledger; of those that run, so many one by one."""
    told: list[UpcomingRow] = []
    for (skipped, because), same in groupby(rows, key=lambda row: (row["skipped"], row["because"])):
        group, words = list(same), without_commands(because or "")
        if skipped is not None:
            until = group[-1]["at"] if len(group) > 1 else None
            told.append(UpcomingRow(group[0]["at"], until, len(group), skipped, words))
        else:
            told += [UpcomingRow(row["at"], None, 1, None, words) for row in group]
    if most is not None and len(told) > most + 1:
        rest = told[most:]
        told = [
            *told[:most],
            UpcomingRow(
                rest[0].at, rest[-1].until or rest[-1].at, sum(each.count for each in rest), None, "", more=True
            ),
        ]
    return told[::-1]


def _cause(line: RunRow) -> tuple[str | None, str | None, str]:
    return line.term, line.blocked_by, line.why


def seconds(began: str, ended: str) -> float:
    """Return how long it is from one instant to another."""
    return max(0.0, (datetime.fromisoformat(ended) - datetime.fromisoformat(began)).total_seconds())


def _line(row: Row, workers: Row | None) -> RunRow:
    last = row["attempts"][-1] if row["attempts"] else {}
    count, late_s, reason = row.get("count", 1), row.get("late_s") or 0.0, row["reason"]
    ended = last.get("started_at") and last.get("ended_at")
    is_attested = row["state"] == "Quiesced"  # then the end on record is when somebody gave their word
    return RunRow(
        at=row.get("scheduled_until") or row["scheduled_for"] or row["triggered_at"],
        since=row["scheduled_for"] if count > 1 else None,
        count=count,
        name=f"{row['namespace']}/{row['schedule']}",
        timezone=row["timezone"],
        state=row["state"],
        mark=row["state"].lower(),
        took_s=seconds(last["started_at"], last["ended_at"]) if ended and not is_attested else None,
        began=last.get("started_at") if row["state"] == "Active" and not ended else None,
        late_s=late_s if late_s >= LATE_S else None,
        worker=last.get("worker") or None,
        why=", ".join(_why(row, last, workers)),
        term=reason if reason in _SKIPPED else None,
        run_id=row["run_id"],
        blocked_by=row.get("blocked_by"),
    )


def _why(row: Row, last: Row, workers: Row | None) -> Iterator[str]:
    """Yield what is special about a run, the reason of its state first."""
    reason, attempts = row["reason"], len(row["attempts"])
    pool = row.get("pool") if row["state"] == "Pending" else None  # older voters do not say it
    if pool and (stalled := untaken(pool, workers)):
        yield stalled
    if row.get("triggered_at"):
        yield "triggered"
    if row["state"] == "Failed" and last.get("exit_code") is not None:
        yield f"exit {last['exit_code']}"
    elif row["state"] == "Failed" and last.get("http_status"):
        yield f"HTTP {last['http_status']}"
    elif row["state"] == "Quiesced":
        yield "nothing of it is alive; how it ended is not known"
    elif reason:
        yield _SKIPPED.get(reason) or WHY.get(reason) or reason.replace("_", " ")
    if attempts > 1:
        yield f"after {attempts} attempts" if row["state"] == "Failed" else f"attempt {last['n']}"
    if row.get("caught_up"):
        yield "caught up"
