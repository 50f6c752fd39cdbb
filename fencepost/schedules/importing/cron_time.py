"""The time columns of cron, cronie, supercronic and anacron. Pure.

Sources: cronie's crontab(5) and anacrontab(5), and supercronic's crontab and cronexpr packages.
"""

import re
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, Final
from zlib import crc32

from fencepost.models.definitions import CatchUpBody
from fencepost.schedules.importing.go_time import explicit_steps
from fencepost.schedules.importing.job import DAY_S, MAX_CATCH_UP_S, PLACEHOLDER, Review

STANDARD_FIELDS: Final = 5
WITH_YEAR: Final = 6
WITH_SECONDS_AND_YEAR: Final = 7

_ANACRON: Final = re.compile(r"(@\w+|\d{1,5})\s+(\d{1,5})\s+(?![\d*?~LWH,/()-]++\s)(\w[^\s/,]*+)\s+(.+)", re.ASCII)
_CRON: Final = re.compile(r"-?(@\w++|[\d*~H]\S*+(?:\s++\S++){4})\s++(.+)", re.ASCII)
_EXTRA_FIELD: Final = re.compile(
    r"((?:[\d*?]|sun|mon|tue|wed|thu|fri|sat)(?:[\d*,/#L-]|sun|mon|tue|wed|thu|fri|sat|[a-z]{0,3}day)*+)\s++(.+)",
    re.ASCII | re.IGNORECASE,
)
_YEARS: Final = re.compile(r"([0-9]{4})(?:-([0-9]{4}))?")
_RANDOM: Final = re.compile(r"([0-9]{0,2})~([0-9]{0,2})")
_RANGES: Final = ((0, 59), (0, 23), (1, 28), (1, 12), (0, 6))
_PERIODS: Final = {
    **dict.fromkeys(("1", "@daily"), "* * *"),
    **dict.fromkeys(("7", "@weekly"), "* * sun"),
    "@monthly": "1 * *",
    **dict.fromkeys(("@yearly", "@annually"), "1 1 *"),
}


@dataclass(frozen=True, slots=True)
class Entry:
    """A job line.

    Attributes:
        fields: the time columns; for anacron, period and delay.
        rest: the command, possibly preceded by a user and options.
        anacron_id: the job identifier of an anacrontab line.
    """

    fields: list[str]
    rest: str
    anacron_id: str = ""


def parse_entry(line: str) -> Entry | None:
    """Split a cron or anacron line into its time fields, any anacron job ID and the rest; None if it is neither.

    cronie's leading `-` only disables syslog and is dropped.
    """
    if match := _ANACRON.fullmatch(line):
        return Entry([match[1], match[2]], match[4], match[3])
    match = _CRON.fullmatch(line)
    if match is None:
        return None
    fields, rest = re.findall(r"\S+", match[1], re.ASCII), match[2]
    while len(fields) <= WITH_SECONDS_AND_YEAR and (extra := _EXTRA_FIELD.fullmatch(rest)):
        fields, rest = [*fields, extra[1]], extra[2]
    return Entry(fields, rest)


def cron_timing(entry: Entry, review: Review) -> dict[str, Any]:
    """Return an entry's `cron` and `jitter_ms` fields; `@reboot` gives a placeholder and flags the job for review.

    A lone random minute (`0~30`) becomes jitter, and any other random range a fixed value. Both add a note.
    """
    if entry.fields == ["@reboot"]:
        review.block("@reboot has no equivalent; use a systemd service, or set `cron`")
        return {"cron": PLACEHOLDER}
    fields, jitter_minutes = list(entry.fields), 0
    for i, (field, (first, last)) in enumerate(zip(entry.fields, _RANGES, strict=False)):
        items = field.split(",")
        for j, item in enumerate(items):
            match = _RANDOM.fullmatch(item)
            choices = range(int(match[1] or first), int(match[2] or last) + 1) if match else range(0)
            if choices and i == 0 and len(items) == 1 and choices[-1] <= last:
                items[j], jitter_minutes = str(choices[0]), len(choices) - 1
                review.note(f"the random minute {item} became jitter, which varies from run to run")
            elif choices:
                items[j] = str(choices[crc32(entry.rest.encode(errors="replace")) % len(choices)])
                review.note(
                    f"cronie picks a value from {item} when it loads the crontab; this import picked {items[j]}"
                )
        fields[i] = ",".join(items)
    return {"cron": " ".join(fields), "jitter_ms": jitter_minutes * 60_000}


def supercronic_timing(fields: Sequence[str], review: Review) -> dict[str, Any]:
    """Return `ScheduleBody` fields for supercronic: a sixth field is the year, and seven start with seconds.

    An unsupported year field flags the job in `review`.
    """
    if not STANDARD_FIELDS <= len(fields) <= WITH_SECONDS_AND_YEAR:
        return {"cron": " ".join(fields)}
    fields = ["*" if each == "?" else each for each in fields]
    *clock, day, month, weekday, year = fields if len(fields) > STANDARD_FIELDS else [*fields, "*"]
    if len(fields) == WITH_SECONDS_AND_YEAR and clock[0] == "0":
        del clock[0]
    cron = " ".join([*clock, explicit_steps(day, 1, 31), month, explicit_steps(weekday, 0, 6)])
    if years := _YEARS.fullmatch(year):
        return {"cron": cron, "start": f"{years[1]}-01-01T00:00:00", "end": f"{years[2] or years[1]}-12-31T23:59:59"}
    if year != "*":
        review.block(f"the year field {year} is not a year or a range of years; set `start` and `end`")
    return {"cron": cron}


def review_dialect(fields: Sequence[str], review: Review) -> None:
    """Flag the job for review if supercronic and other schedulers would read its time fields differently."""
    advice = "import again with --format supercronic to confirm the reading below"
    if len(fields) == WITH_YEAR and not _YEARS.fullmatch(fields[-1]):
        review.block(
            f'six time fields are ambiguous: with seconds first, use cron = "{" ".join(fields)}"; '
            f"with the year last, {advice}"
        )
    elif len(fields) >= WITH_YEAR and "?" in fields and re.search(r"(?<![#/])\d", fields[-2]):
        review.block(f"weekday 1 is Monday in supercronic but Sunday in Quartz and AWS; use names, or {advice}")


def anacron_timing(entry: Entry, start_hours: str | None, review: Review) -> dict[str, Any]:
    """Return the trigger fields for an anacron entry with the longest catch-up window, adding caveats to `review`.

    A period in `_PERIODS` becomes `cron`, at the start of `start_hours` plus the delay; other days become `every_s`.
    """
    period, delay = entry.fields
    review.note(
        "anacron ran this as the anacrontab's owner, usually root, at no fixed time, and with -s one job at a time; "
        "check the schedule's time and command.user"
    )
    hours = re.fullmatch(r"([0-9]{1,2})-([0-9]{1,2})", start_hours or "0-24")
    minutes = int(hours[1] if hours else 0) * 60 + int(delay)
    if hours is None or minutes >= min(24, int(hours[2])) * 60:
        review.block(
            f"a delay of {delay} minutes does not fit START_HOURS_RANGE={start_hours or '0-24'}; check the time"
        )
    timing = {"catch_up": CatchUpBody(window_s=MAX_CATCH_UP_S)}
    if period in _PERIODS:
        if start_hours:
            review.note(f"a catch-up run after an outage may start outside START_HOURS_RANGE={start_hours}")
        return {**timing, "cron": f"{minutes % 60} {minutes // 60} {_PERIODS[period]}"}
    if not period.isdigit():
        review.block(f"unknown anacron period {period}; set `cron`")
        return {**timing, "cron": PLACEHOLDER}
    report = review.block if start_hours else review.note
    report(f"`every` counts from the apply, ignoring START_HOURS_RANGE and the delay of {delay} minutes")
    return {**timing, "every_s": int(period) * DAY_S}
