"""Offline evaluation of cron expressions for `fencepost next`."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from itertools import islice

from fencepost.config.nearest import quoted
from fencepost.errors import InputError
from fencepost.models.schedules import PlannedForm
from fencepost.runner.calendar import BadExpression, Timing, check_timing, check_trigger
from fencepost.runner.calendar.dst import parse_dst_policy
from fencepost.runner.calendar.exclusions import parse_exclusions
from fencepost.runner.calendar.timestamps import RELATIVE_EXAMPLES, parse_relative_ms, parse_utc_ms
from fencepost.runner.calendar.zones import canonical_name
from fencepost.runner.management.forms import occurrence_lists
from fencepost.runner.schedule_spec import Cron


def is_schedule(argument: str) -> bool:
    """Return whether the argument is `NS/NAME` rather than a cron expression."""
    return "/" in argument and not argument.startswith("@") and len(argument.split()) == 1


def parse_timing(
    expression: str, timezone: str, *, dst_gap: str = "next", dst_fold: str = "first", exclude: Sequence[str] = ()
) -> Timing:
    """Return the `Timing` of a cron expression and its options; raises InputError if any is invalid."""
    timezone = canonical_name(timezone)
    with _as_input_error():
        timing = Timing(
            Cron(expression),
            timezone,
            policy=parse_dst_policy(dst_gap, dst_fold),
            exclusions=parse_exclusions(tuple(exclude)),
        )
        check_trigger(timing.trigger, timezone)
    return timing


def next_occurrences(timing: Timing, after_ms: int, count: int) -> list[PlannedForm]:
    """Return up to `count` occurrences that run strictly after `after_ms`; raises InputError if none ever does."""
    rows = list(islice(occurrence_lists.planned_forms(timing, after_ms), count))
    if not rows:
        with _as_input_error():
            check_timing(timing, after_ms)
    return rows


def explain_occurrences(timing: Timing, after_ms: int, count: int) -> list[PlannedForm]:
    """Return the occurrences strictly after `after_ms`, including skipped ones, each with its reason."""
    return list(islice(occurrence_lists.explained_forms(timing, after_ms), count))


@contextmanager
def _as_input_error() -> Iterator[None]:
    """Re-raise BadExpression as InputError."""
    try:
        yield
    except BadExpression as error:
        raise InputError(str(error)) from error


def parse_time_ms(text: str, option: str) -> int:
    """Parse an ISO 8601 time, UTC by default, to milliseconds since the epoch.

    Raises:
        InputError: the text is invalid, or outside the years 1970 to 9995.
    """
    at_ms = parse_utc_ms(text)
    if at_ms is None:
        raise InputError(f"{option} {quoted(text)} is not a valid timestamp; write 2026-03-29T01:00:00Z")
    return at_ms


def query_time_ms(text: str, now_ms: int, option: str) -> int:
    """Parse a query's ISO 8601 or relative time to Unix milliseconds; raises InputError.

    For --since and --from, a bare duration means that long ago. Changes use `parse_time_ms` instead, so that a
    retry repeats the same request.
    """
    at_ms = parse_relative_ms(text, now_ms, implies_ago=option in {"--since", "--from"})
    try:
        return parse_time_ms(text, option) if at_ms is None else at_ms
    except InputError as error:
        raise InputError(f"{error}, {RELATIVE_EXAMPLES}") from error
