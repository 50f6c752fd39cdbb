"""Parses the numbers, names, lists, ranges and steps of cron fields, as in Debian's crontab(5).

The parsers raise BadExpression for malformed or out-of-range input.
"""

from dataclasses import dataclass
from difflib import get_close_matches
from typing import Final

from fencepost.runner.calendar.errors import BadExpression


@dataclass(frozen=True, slots=True)
class Field:
    """The name and allowed values of a cron field.

    Attributes:
        size: the number of distinct values (weekday 7 equals 0), which is also the largest step.
        extra_syntax: additional syntax to list in error messages.
    """

    name: str
    low: int
    high: int
    size: int
    value_names: tuple[str, ...] = ()
    extra_syntax: str = ""


SECOND: Final = Field("second", 0, 59, 60)
MINUTE: Final = Field("minute", 0, 59, 60)
HOUR: Final = Field("hour", 0, 23, 24)
DAY: Final = Field("day of month", 1, 31, 31, extra_syntax=", L, L-3, LW or 15W")
MONTH: Final = Field(
    "month", 1, 12, 12, ("jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec")
)
WEEKDAY: Final = Field(
    "day of week", 0, 7, 7, ("sun", "mon", "tue", "wed", "thu", "fri", "sat"), extra_syntax=", 5L or 1#2"
)
FIELDS: Final = (MINUTE, HOUR, DAY, MONTH, WEEKDAY)


def expand_field(field: Field, text: str) -> frozenset[int]:
    """Expand a field that has no `L`, `W` or `#` into the values that it matches."""
    return frozenset(value for item in split_items(field, text) for value in expand_item(field, item))


def split_items(field: Field, text: str) -> list[str]:
    """Split a comma-separated list, rejecting empty items."""
    found = text.split(",")
    if not all(found):
        raise BadExpression("cron", f"{field.name}: empty item in {text!r}; remove the extra comma")
    return found


def expand_item(field: Field, item: str) -> range:
    """Expand `*`, `5` or `1-5`, with an optional `/step`. A single number with a step runs to the field's maximum.

    Raises `BadExpression` for an invalid value or step, or a range that wraps around.
    """
    text, slash, step_text = item.partition("/")
    step = _parse_step(field, item, step_text) if slash else 1
    if text == "*":
        return range(field.low, field.low + field.size, step)
    first_text, dash, last_text = text.partition("-")
    first = parse_value(field, first_text)
    if not dash:
        return range(first, (field.high if slash else first) + 1, step)
    last = _range_end(field, first, last_text)
    if last < first:
        raise BadExpression("cron", f"{field.name}: range {text!r} wraps around; write {unwrap_range(field, item)}")
    return range(first, last + 1, step)


def unwrap_range(field: Field, item: str) -> str:
    """Rewrite a range that wraps around as a list, `22-6` as `22-23,0-6`. Other items are returned unchanged.

    A step continues across the wrap, as in Quartz.
    """
    text, slash, step_text = item.partition("/")
    first_text, dash, last_text = text.partition("-")
    if not dash or first_text.lower() == "l":
        return item
    first = parse_value(field, first_text)
    last = _range_end(field, first, last_text)
    if first <= last:
        return item

    def format_value(value: int) -> str:
        """Format a value as the range's start was written: as a number or as a name."""
        return str(value) if first_text.isdigit() else field.value_names[(value - field.low) % field.size]

    head, tail = range(first, field.high + 1), range(field.high + 1 - field.size, last + 1)
    if slash:
        return ",".join(map(format_value, [*head, *tail][:: _parse_step(field, item, step_text)]))
    return ",".join("-".join(map(format_value, sorted({part[0], part[-1]}))) for part in (head, tail) if part)


def _range_end(field: Field, first: int, text: str) -> int:
    """Parse the end of a cron range. `sun` means 7 unless the range also starts at 0."""
    is_next_sunday = field is WEEKDAY and text.lower() == "sun" and first > 0  # as in fri-sun
    return field.high if is_next_sunday else parse_value(field, text)


def parse_value(field: Field, text: str) -> int:
    """Parse one number, or a name such as `mon`; raise `BadExpression` if it is invalid or out of range."""
    if text.lower() in field.value_names:
        return field.low + field.value_names.index(text.lower())
    value = _parse_digits(text)
    if value is None:
        raise BadExpression("cron", _invalid_value_message(field, text))
    if not field.low <= value <= field.high:
        raise BadExpression("cron", f"{field.name}: {text} is out of range; write {field.low} to {field.high}")
    return value


def _parse_digits(text: str) -> int | None:
    """Parse ASCII digits; None for any other text."""
    return int(text) if text.isascii() and text.isdigit() else None


def _parse_step(field: Field, item: str, text: str) -> int:
    """Parse `text`, the step of `item`; raise `BadExpression` unless it is from 1 to the field's size."""
    step = _parse_digits(text)
    if step is None or not 1 <= step <= field.size:
        unit = {SECOND: "s", MINUTE: "m", HOUR: "h", DAY: "d"}.get(field)
        interval = f', or use every = "{step}{unit}" for a fixed interval' if step and unit else ""
        raise BadExpression("cron", f"{field.name}: invalid step in {item!r}; write 1 to {field.size}{interval}")
    return step


def _invalid_value_message(field: Field, text: str) -> str:
    """Describe an invalid value, suggesting a similar name or else the allowed range."""
    word = text.lower()
    allowed = f"{field.low} to {field.high}" + (
        f" or {field.value_names[0]} … {field.value_names[-1]}" if field.value_names else ""
    )
    near = get_close_matches(word[:3], field.value_names, n=1)
    if field is WEEKDAY and word.startswith("week"):
        near = ["sat,sun" if word.startswith("weekend") else "mon-fri"]
    hint = f"did you mean {near[0]}?" if near else f"write {allowed}{field.extra_syntax}"
    return f"{field.name}: {text!r} is invalid; {hint}"
