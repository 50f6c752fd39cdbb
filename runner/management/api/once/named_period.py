"""Reads the period that a request names, and refuses one that is too far ahead or too early."""

from datetime import date

from fencepost.models.once import PERIOD_OUT_OF_RANGE
from fencepost.models.periods import parse_period, period_argument
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.checkpoint.states.once import history_of
from fencepost.runner.checkpoint.tables.once import period_records
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.local_dates import Dates
from fencepost.runner.management.advice.once.trigger_period import TriggerPeriod
from fencepost.runner.management.api.replies import refusal_problem
from fencepost.runner.management.api.rerun.backfill import unprocessable
from fencepost.runner.management.forms.advice import Advice


def read_period(commit: Commit, schedule: Schedule, text: str) -> TriggerPeriod:
    """Return the period of a schedule's `once` that `text` names.

    Raises:
        Problem: 422 if the schedule has no `once`, or none of its periods has that name.
    """
    name, once = schedule.spec.qualified_name, schedule.spec.once
    if not once:
        raise unprocessable(f"{name} has no periods, because it does not declare `once`; declare it, or name no period")
    first = parse_period(once.per, text)
    if first is None:
        example = TriggerPeriod(commit, schedule, once, commit.now_ms).argument
        hint = ", by its Monday" if once.per == "week" else ""
        raise unprocessable(f"{text[:40]!r} is not a period of {name}; name a {once.per}{hint}, such as {example}")
    return TriggerPeriod(commit, schedule, once, commit.now_ms, named=first)


def check_not_too_far(period: TriggerPeriod) -> None:
    """Refuse a period after the next one that has an occurrence. A mistyped year would otherwise lose a payment."""
    latest = period.current.next_period_start() or period.current.dates.first
    if period.dates.first > latest:
        limit = period_argument(period.once.per, latest)
        advice = Advice(f"{period.name} is too far ahead; the latest period that you can name now is {limit}")
        raise refusal_problem(PERIOD_OUT_OF_RANGE, advice=advice)


def check_not_too_early(period: TriggerPeriod) -> None:
    """Refuse a period that ended before the first one of its `id`. In January, last year is the usual slip."""
    schedule, history = period.schedule, history_of(period.schedule)
    assert history is not None, "it is stored with `once`"
    if period.dates.last >= min(period.date_of_time(history.since_ms), period.current.dates.first):
        return
    # The `id` may be older than this declaration, or may have adopted earlier runs.
    until_then = Dates(date.min, period.dates.last)
    if period_records.has_any(period.commit.tables, schedule.spec.namespace, period.once.id, until_then):
        return
    problem = f"{period.name} ended before the first period of {schedule.spec.qualified_name}"
    raise refusal_problem(
        PERIOD_OUT_OF_RANGE, advice=Advice(f"{problem}; the current period is {period.current.argument}")
    )
