"""Table rows for past and upcoming occurrences."""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import groupby
from typing import Final

from fencepost.client.records import (
    AnyRun,
    blocking_run,
    describe_cancelled_work,
    describe_manual,
    duration_s,
    first_due,
    is_answered_by_holder,
    is_manual,
    last_attempt,
    last_due,
    occurrence_count,
    period_of,
    restore_notes,
    schedule_of,
    unconfirmed_host,
)
from fencepost.conditions import health
from fencepost.models.outstanding.resolutions import ResolutionForm
from fencepost.models.runs import RangeForm, RunForm
from fencepost.models.schedules import WAITING, ExplainedForm
from fencepost.models.skip_reasons import SKIP_REASONS
from fencepost.models.status.cluster import StatusForm
from fencepost.runner.management.forms.fact_text import loss_reason
from fencepost.worker.protocol import PERMANENT

LATE_S: Final = 1.0
"""Smaller delays are not shown."""
NO_RETRY: Final = "no automatic retry"
"""For the reason `permanent`, which even a passing error has if the work is not idempotent."""
REASONS: Final = SKIP_REASONS | {
    "unresolved": "stop requested but not confirmed",
    "withdrawn": "its rerun was withdrawn",
}
_CONTRADICTIONS: Final = frozendict(
    {
        "succeeded": "that the work succeeded",
        "failed": "that the work failed",
        "not_started": "that the work never started",
        "alive": "that the work is still running",
    }
)


@dataclass(frozen=True, slots=True)
class RunRow:
    """A run, or consecutive occurrences skipped for one reason.

    Attributes:
        at: the latest occurrence.
        since: the earliest; None if there is only one.
        duration_s: duration of the last attempt, if known.
        started_at: start of the running attempt, if confirmed.
        code: the reason code of a skip.
        held_by: the run that holds the period of a skip.
    """

    at: str
    since: str | None
    count: int
    name: str
    timezone: str
    state: str
    duration_s: float | None
    started_at: str | None
    late_s: float | None
    worker: str | None
    why: str
    code: str | None
    run_id: str | None
    blocked_by: str | None
    resolution: ResolutionForm | None = None
    is_outstanding: bool = False
    shifted_to: str | None = None
    held_by: str | None = None


def run_rows(rows: Iterable[AnyRun], status: StatusForm | None = None) -> list[RunRow]:
    """Convert runs and skipped ranges to display rows. With `status`, a Pending run names its pool's problem."""
    return [_run_row(row, status) for row in rows]


def merge_skips(rows: Iterable[RunRow]) -> list[RunRow]:
    """Merge adjacent skipped ranges that have the same cause."""
    merged: list[RunRow] = []
    for row in rows:
        last = merged[-1] if merged else None
        if last and row.run_id is None is last.run_id and _cause_key(row) == _cause_key(last):
            merged[-1] = replace(last, count=last.count + row.count, since=row.since or row.at)
        else:
            merged.append(row)
    return merged


@dataclass(frozen=True, slots=True)
class UpcomingRow:
    """A future occurrence, or several up to `until` with the same `skipped` reason.

    Attributes:
        more: the row summarizes the occurrences beyond the limit.
    """

    at: str
    until: str | None
    count: int
    skipped: str | None
    because: str
    more: bool = False
    shifted_to: str | None = None

    @property
    def label(self) -> str:
        """The expected outcome as display text: "Planned", "Waiting" or "Will be skipped"."""
        return "Planned" if self.skipped is None else "Waiting" if self.skipped in WAITING else "Will be skipped"


def upcoming_rows(rows: Sequence[ExplainedForm], limit: int | None) -> list[UpcomingRow]:
    """Return display rows for future occurrences, latest first, merging adjacent skips with the same cause.

    If two or more rows follow the earliest `limit`, they collapse into one summary row marked `more`.
    """
    merged: list[UpcomingRow] = []
    for (skipped, because), same in groupby(rows, key=lambda row: (row.skipped, row.because)):
        group, reason = list(same), because or ""
        if skipped is not None:
            until = group[-1].at if len(group) > 1 else None
            merged.append(
                UpcomingRow(group[0].at, until, len(group), skipped, reason, shifted_to=group[0].shifted_to or None)
            )
        else:
            merged += [UpcomingRow(row.at, None, 1, None, reason, shifted_to=row.shifted_to or None) for row in group]
    if limit is not None and len(merged) > limit + 1:
        rest = merged[limit:]
        merged = [
            *merged[:limit],
            UpcomingRow(
                rest[0].at, rest[-1].until or rest[-1].at, sum(each.count for each in rest), None, "", more=True
            ),
        ]
    return merged[::-1]


def _cause_key(row: RunRow) -> tuple[object, ...]:
    """Return what must be equal for two rows to be merged."""
    return row.code, row.blocked_by, row.why, row.resolution, row.is_outstanding


def describe_contradiction(resolution: ResolutionForm) -> str:
    """Return what a worker reported against a resolution, as the object of "reported"."""
    return _CONTRADICTIONS.get(resolution.contradiction or "", "something else")


def is_interrupted(run: AnyRun) -> bool:
    """Return whether a timeout or shutdown stopped the run's work, which may or may not have finished."""
    return (run.state, run.reason) == ("Quiesced", "interrupted")


def describe_failure(run: AnyRun) -> str | None:
    """Return the exit code or HTTP status of a failed run's last attempt, or that it was interrupted."""
    if is_interrupted(run):
        return "interrupted; it may or may not have finished"
    if run.state != "Failed" or (attempt := last_attempt(run)) is None:
        return None
    if attempt.exit_code is not None:
        return f"exit {attempt.exit_code}"
    return f"HTTP {attempt.http_status}" if attempt.http_status else None


def _run_row(run: AnyRun, status: StatusForm | None) -> RunRow:
    """Build the display row of a run or skipped range, omitting a delay below `LATE_S`."""
    attempt, count = last_attempt(run), occurrence_count(run)
    is_attested = run.state == "Quiesced" and run.reason is None  # its recorded end is the attestation
    late_s = 0.0 if isinstance(run, RangeForm) else run.late_s or 0.0
    return RunRow(
        at=last_due(run),
        since=first_due(run) if count > 1 else None,
        count=count,
        name=schedule_of(run),
        timezone=run.timezone,
        state=run.state,
        duration_s=None if is_attested else duration_s(attempt),
        started_at=attempt.started_at if attempt and run.state == "Active" and not attempt.ended_at else None,
        late_s=late_s if late_s >= LATE_S else None,
        worker=(attempt and attempt.worker) or None,
        why=", ".join(_notes(run, status)),
        code=run.reason if run.reason in REASONS else None,
        run_id=run.run_id,
        blocked_by=blocking_run(run),
        resolution=run.resolution or None,
        is_outstanding=bool(run.outstanding),
        shifted_to=None if isinstance(run, RangeForm) else run.shifted_to or None,
        held_by=((period := period_of(run)) and period.held_by) or None,
    )


def _period_notes(run: AnyRun) -> list[str]:
    return ["another run or a resolution stands for it"] if is_answered_by_holder(run) else []


def _notes(run: AnyRun, status: StatusForm | None) -> Iterator[str]:
    """Yield short phrases that explain a run: pool problem, manual trigger, failure, retries and catch-up."""
    if isinstance(run, RunForm) and run.state == "Pending" and (problem := health.pool_problem(run.pool, status)):
        yield problem
    if is_manual(run):
        yield describe_manual(run)
    if result := describe_failure(run) or describe_cancelled_work(run):
        yield result
    elif run.state == "Quiesced":
        yield "confirmed stopped" if run.resolution else "confirmed stopped; result unknown"
    elif run.reason == PERMANENT:
        yield NO_RETRY
    elif run.reason:
        yield REASONS.get(run.reason) or loss_reason(run.reason)
    yield from _period_notes(run)
    yield from restore_notes(run)
    if host := unconfirmed_host(run):
        yield f"host {host}"
    if len(run.attempts) > 1:
        yield f"after {len(run.attempts)} attempts" if run.state == "Failed" else f"attempt {run.attempts[-1].n}"
    if isinstance(run, RunForm) and run.caught_up:
        yield "caught up"
