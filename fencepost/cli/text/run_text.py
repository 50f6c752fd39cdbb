"""The tables of runs and of audit events."""

from collections.abc import Iterator, Sequence
from typing import Final

from fencepost.cli.output import Page, Table, state
from fencepost.client.formatting import format_duration
from fencepost.client.records import (
    AnyRun,
    blocking_run,
    describe_manual,
    describe_reason,
    duration_s,
    first_due,
    is_manual,
    last_attempt,
    period_of,
    printed_name,
    restore_notes,
    unconfirmed_host,
    value_changes,
)
from fencepost.models.once import PERIOD_HELD
from fencepost.models.runs import AttemptForm, EventForm, RangeForm, ShowForm

RUN_HEADINGS: Final = ("SCHEDULE", "PLANNED FOR", "STATE", "TOOK", "RUN", "WHY")
_INTERNAL_FACTS: Final = frozenset({"acquired", "permitted", "claimed", "resumed"})
"""Their text has an epoch, a token or an incarnation, which only `--json` shows."""


def runs(rows: Sequence[AnyRun], *, is_filtered: bool = True) -> Page:
    """Format a table of runs and skipped ranges; `is_filtered` only selects the message for an empty one."""
    return [Table(RUN_HEADINGS, list(map(run_row, rows)), empty="No matching runs." if is_filtered else "No runs.")]


def run_row(row: AnyRun) -> tuple[object, ...]:
    """Return the cells for `RUN_HEADINGS`."""
    shift_notes = [f"shifted to {row.shifted_to}"] if not isinstance(row, RangeForm) and row.shifted_to else []
    return (
        printed_name(row),
        first_due(row),
        styled_state(row),
        attempt_duration(last_attempt(row)),
        row.run_id,
        "; ".join((*state_notes(row), *shift_notes)),
    )


def styled_state(row: AnyRun) -> str:
    """Return a run's state in its color, which is red if only an operator can unblock it."""
    return state(row.state, stuck=row.reason == "unresolved")


def state_notes(row: AnyRun) -> Iterator[str]:
    """Yield the reason for a run's state, then its attempt number, repetitions and origin where notable."""
    last = last_attempt(row)
    if row.reason == "exit" and last and last.exit_code is not None:
        yield f"exit {last.exit_code}"
    elif row.reason == "http" and last and last.http_status:
        yield f"HTTP {last.http_status}"
    elif row.reason:
        yield _with_other_run(row, row.reason)
    if host := unconfirmed_host(row):
        yield f"host {host}"
    if last and len(row.attempts) > 1:
        yield f"attempt {last.n}"
    if isinstance(row, RangeForm) and row.count > 1:
        yield f"{row.count} times, until {row.scheduled_until}"
    if is_manual(row):
        yield describe_manual(row)
    if row.outstanding:
        yield "outstanding"
    yield from restore_notes(row)
    if row.resolution and not isinstance(row, ShowForm):  # `show` has rows for it
        yield row.resolution.summary


def _with_other_run(row: AnyRun, reason: str) -> str:
    """Add to a reason the run that caused it, if any."""
    period = period_of(row)
    if reason == PERIOD_HELD and period and period.held_by:
        return f"{reason} by run {period.held_by}"
    blocker = blocking_run(row)
    return f"{reason} with run {blocker}" if blocker else describe_reason(reason)


def attempt_duration(attempt: AttemptForm | None) -> str | None:
    """Format how long the attempt ran, as in `3m20s`; None unless it has started and finished."""
    seconds = duration_s(attempt)
    return None if seconds is None else format_duration(seconds).replace(" ", "")


def events(rows: Sequence[EventForm]) -> Page:
    """Format the audit log, with each event's evidence."""
    cells = [
        (
            row.at,
            row.run_id,
            row.attempt,
            row.op,
            row.from_state,
            row.to_state,
            row.run_state,
            row.actor,
            _explain_event(row),
        )
        for row in rows
    ]
    headings = ("AT", "RUN", "N", "OP", "FROM", "TO", "RUN STATE", "ACTOR", "WHY")
    return [Table(headings, cells, droppable=("ACTOR", "FROM", "RUN STATE"), empty="No events.")]


def _explain_event(event: EventForm) -> str:
    fact, why = event.fact, event.why
    if fact is not None and fact.code in _INTERNAL_FACTS:
        why = fact.worker
    parts = [event.period and f"for {event.period}", why, *map(str, value_changes(event)), event.evidence]
    return "; ".join(part for part in parts if part)
