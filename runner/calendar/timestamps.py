"""Timestamps in schedules, and the absolute or relative times that queries accept."""

import re
from contextlib import suppress
from datetime import UTC, date, datetime, timedelta
from typing import Final
from zoneinfo import ZoneInfo

from fencepost.duration import MS_PER, BadDuration, parse_duration_ms
from fencepost.runner.calendar.cron.fire_times import LAST_S
from fencepost.runner.calendar.errors import BadExpression, Key, abbreviate
from fencepost.runner.calendar.zones import zone

RELATIVE_EXAMPLES: Final = "today, yesterday or 18h ago"

_TIMESTAMP: Final = re.compile(
    r"(?P<date>\d{4}-\d\d-\d\d)"
    r"(?:[T ](?P<time>\d\d:\d\d(?::\d\d(?:[.,]\d{1,9})?)?) ?(?P<offset>Z|UTC|[+-]\d\d(?::?\d\d)?)?)?",
    re.ASCII,
)
_TIME_OF_DAY: Final = re.compile(r"([01]?\d|2[0-3]):([0-5]\d)(?::00)?", re.ASCII)
_EXAMPLES: Final = (
    "write 2026-12-01T10:00:00Z, 2026-12-01T10:00:00+02:00, or 2026-12-01T10:00:00 for the schedule's timezone"
)
_OUT_OF_RANGE: Final = "is outside the years 1970 to 9995"
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
DAY_OFFSETS: Final = {"yesterday": -1, "today": 0, "tomorrow": 1}


def parse_timestamp_ms(text: str, timezone: str, key: Key = "at") -> int:
    """Parse a timestamp into Unix milliseconds, truncating finer digits.

    Args:
        timezone: IANA zone of a timestamp without an offset.
        key: the key that errors name. Only `start` accepts a bare date, as midnight.

    Raises:
        BadExpression: the timestamp is invalid or out of range, or DST makes it ambiguous or nonexistent.
    """
    local_zone = zone(timezone)
    try:
        parsed = _parse_datetime(text.strip().upper(), key)
        at_ms = ((parsed if parsed.tzinfo else _local_to_utc(parsed, local_zone)) - _EPOCH) // timedelta(milliseconds=1)
    except ValueError as error:
        raise BadExpression(key, f"{key} {abbreviate(text)} {error}") from error
    if not 0 <= at_ms < LAST_S * 1000:
        raise BadExpression(key, f"{key} {abbreviate(text)} {_OUT_OF_RANGE}")
    return at_ms


def parse_utc_ms(text: str) -> int | None:
    """Parse any ISO 8601 date or timestamp, UTC unless it has an offset; None if invalid or out of range."""
    with suppress(ValueError):
        text = datetime.fromisoformat(text).isoformat()
    with suppress(BadExpression):
        return parse_timestamp_ms(text, "UTC", "start")
    return None


def parse_date(text: str) -> date | None:
    """Parse an ISO 8601 date without a time; None for any other text, or if it is out of range."""
    with suppress(ValueError):
        return None if parse_utc_ms(text) is None else date.fromisoformat(text.strip())
    return None


def is_day(text: str) -> bool:
    """Return whether a text names a whole day, by its date or as `today`, `yesterday` or `tomorrow`."""
    return parse_date(text) is not None or text.strip().lower() in DAY_OFFSETS


def parse_relative_ms(text: str, now_ms: int, *, implies_ago: bool = False) -> int | None:
    """Resolve `now`, `18h ago`, or `today`, `yesterday` and `tomorrow` (midnight UTC); None for any other text.

    Args:
        implies_ago: also accept a bare duration, as in `--since 18h`.
    """
    word = text.strip().lower()
    if word == "now":
        return now_ms
    if word in DAY_OFFSETS:
        return (now_ms // MS_PER["d"] + DAY_OFFSETS[word]) * MS_PER["d"]
    if implies_ago or word.endswith(" ago"):
        with suppress(BadDuration):
            return max(0, now_ms - parse_duration_ms(text.strip().removesuffix(" ago")))
    return None


def _parse_datetime(text: str, key: Key) -> datetime:
    """Parse a timestamp, naive if it has no offset, or raise `ValueError`. Only `start` may omit the time."""
    if key == "at" and (daily := _TIME_OF_DAY.fullmatch(text)):
        raise ValueError(f'has no date; add one, or write cron = "{int(daily[2])} {int(daily[1])} * * *" to run daily')
    match = _TIMESTAMP.fullmatch(text)
    if match is None:
        raise ValueError(f"is not a valid timestamp; {_EXAMPLES}")
    day, time, offset = match.groups("")
    try:
        parsed = datetime.fromisoformat(f"{day}T{time or '00:00'}{offset.replace('UTC', 'Z')}")
    except ValueError:
        raise ValueError(f"is not a valid timestamp; {_EXAMPLES}") from None
    if not time and key == "origin":
        # Near midnight, a clock change would move the interval's runs to another date.
        raise ValueError(f"has no time of day; add a time in the day, such as {day}T09:00:00")
    if not time and key != "start":
        raise ValueError(f"has no time of day; write {day}T00:00:00 for its start or {day}T23:59:59 for its end")
    return parsed


def _local_to_utc(local: datetime, local_zone: ZoneInfo) -> datetime:
    """Convert a local time to UTC; raises ValueError unless it occurs exactly once."""
    try:
        candidates = sorted({local.replace(tzinfo=local_zone, fold=fold).astimezone(UTC) for fold in (0, 1)})
    except OverflowError as error:
        raise ValueError(_OUT_OF_RANGE) from error
    matching = [each for each in candidates if each.astimezone(local_zone).replace(tzinfo=None) == local]
    if len(matching) == 1:
        return matching[0]
    problem = "occurs twice" if matching else "does not exist"
    choices = " or ".join(each.astimezone(local_zone).isoformat() for each in candidates)
    raise ValueError(f"{problem} in {local_zone.key} because of a clock change; write {choices}")
