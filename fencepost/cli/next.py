"""`fencepost next`: when a cron expression fires and why then, asked of the calendar alone."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from itertools import islice
from typing import Any

from msgspec import to_builtins

from fencepost.config.nearest import quoted
from fencepost.errors import Mistake
from fencepost.runner.calendar import BadExpression, Timing, check_timing, check_trigger
from fencepost.runner.calendar.dst import dst_policy
from fencepost.runner.calendar.exclusions import exclusions_of
from fencepost.runner.calendar.moment import RELATIVE_EXAMPLES, parse_relative_ms, parse_utc_ms
from fencepost.runner.calendar.zones import canonical_name
from fencepost.runner.management.forms import next_instants
from fencepost.runner.schedule_spec import Cron

Row = dict[str, Any]


def is_schedule(what: str) -> bool:
    """Return whether `next` is asked about a schedule, `NS/NAME`, and not about a cron expression."""
    return "/" in what and not what.startswith("@") and len(what.split()) == 1


def parse_timing(
    expression: str, timezone: str, *, dst_gap: str = "next", dst_fold: str = "first", exclude: Sequence[str] = ()
) -> Timing:
    """Return the timing that the arguments of `next` describe.

    Raises:
        Mistake: one of them is not valid.
    """
    timezone = canonical_name(timezone)
    with _as_mistake():
        found = Timing(
            Cron(expression), timezone, policy=dst_policy(dst_gap, dst_fold), exclusions=exclusions_of(tuple(exclude))
        )
        check_trigger(found.trigger, timezone)
    return found


def next_occurrences(when: Timing, after_ms: int, count: int) -> list[Row]:
    """Return the next instants strictly after one that run, as `{at, local, rule}`.

    Raises:
        Mistake: none ever does.
    """
    rows: list[Row] = [to_builtins(form) for form in islice(next_instants.following(when, after_ms), count)]
    if not rows:
        with _as_mistake():
            check_timing(when, after_ms)
    return rows


def explain_occurrences(when: Timing, after_ms: int, count: int) -> list[Row]:
    """Return the next planned instants strictly after one, with those that are skipped; `because` gives the reason."""
    return [to_builtins(form) for form in islice(next_instants.explained(when, after_ms), count)]


@contextmanager
def _as_mistake() -> Iterator[None]:
    try:
        yield
    except BadExpression as fault:
        raise Mistake(str(fault)) from fault


def parse_time_ms(text: str, option: str) -> int:
    """Return an ISO 8601 instant in milliseconds since the epoch; UTC unless it says otherwise.

    Args:
        option: where it was given.

    Raises:
        Mistake: the text is invalid, or outside the years 1970 to 9995.
    """
    at_ms = parse_utc_ms(text)
    if at_ms is None:
        raise Mistake(f"{option} {quoted(text)} is not a valid timestamp; write 2026-03-29T01:00:00Z")
    return at_ms


def query_time_ms(text: str, now_ms: int, option: str) -> int:
    """Like `parse_time_ms`, but also accept relative times. Changes do not, so that a retry repeats the same request."""
    at_ms = parse_relative_ms(text, now_ms, implies_ago=option in {"--since", "--from"})
    try:
        return parse_time_ms(text, option) if at_ms is None else at_ms
    except Mistake as error:
        raise Mistake(f"{error}, {RELATIVE_EXAMPLES}") from error
