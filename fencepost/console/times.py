"""Formats times and durations. `static/console.js` keeps the ages in `time` elements current between updates."""

import re
from dataclasses import dataclass
from datetime import UTC, datetime, tzinfo
from typing import Final, Literal

from markupsafe import Markup

from fencepost.console.controls import strip_controls
from fencepost.console.wording import Link, reword
from fencepost.runner.calendar import BadExpression, parse_timestamp_ms
from fencepost.runner.calendar.zones import zone

Age = Literal["for", "ago", "in", "old"]

_UNITS: Final = ((86_400, "d", 3_600, "h"), (3_600, "h", 60, "min"), (60, "min", 1, "s"))
_TENTHS_BELOW_S: Final = 10
_MINUTE_S: Final = 60
_WEEK_DAYS: Final = 7
_TIMESTAMP: Final = re.compile(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(?:\.\d+)?Z")
_TOKENS: Final = re.compile(rf"(`[^`]*`|{_TIMESTAMP.pattern})")


def duration(seconds: float) -> str:
    """Format a duration in at most two units: `0.4 s`, `42 s`, `11 min 42 s`, `5 h 12 min`, `3 d 4 h`."""
    whole_s = round(seconds)
    for size_s, unit, part_s, part in _UNITS:
        if whole_s >= size_s:
            rest = whole_s % size_s // part_s
            return f"{whole_s // size_s} {unit} {rest} {part}" if rest else f"{whole_s // size_s} {unit}"
    return f"{seconds:.1f} s" if seconds < _TENTHS_BELOW_S and seconds % 1 else f"{whole_s} s"


def parse_time(text: str) -> datetime:
    """Parse an API timestamp."""
    return datetime.fromisoformat(text)


@dataclass(frozen=True, slots=True)
class Times:
    """The time formatter of one page; `zone` and `browser_zone` are as in `Session`.

    Attributes:
        schedule_zone: that of the schedule which the whole page is about, for times that are given without a zone.
        root: the URL of the console's root, relative to the page.
    """

    now: datetime
    zone: str
    browser_zone: str
    schedule_zone: str | None = None
    root: str = "./"

    @property
    def zone_text(self) -> str:
        """The selected zone's label: "UTC", the browser's zone name or "schedule’s time"."""
        return {"utc": "UTC", "mine": self.browser_zone}.get(self.zone, "schedule’s time")

    @property
    def zone_short(self) -> str:
        """The abbreviation for column headings; empty if each schedule uses its own zone."""
        return "" if self.zone == "own" else str(self.now.astimezone(self._display_zone(None)).tzname())

    @property
    def zone_name(self) -> str:
        """The IANA zone of time inputs; UTC if each schedule uses its own."""
        return self.browser_zone if self.zone == "mine" else "UTC"

    def input_value(self, text: str | None, zone_name: str | None, *, with_seconds: bool = False) -> str:
        """Convert a time entered in `zone_name` to this page's zone, for an input field; empty if it is invalid."""
        try:
            at_ms = parse_timestamp_ms(text or "", zone_name or "UTC")
        except BadExpression:
            return ""
        at = datetime.fromtimestamp(at_ms / 1_000, UTC).astimezone(zone(self.zone_name))
        return f"{at:%Y-%m-%dT%H:%M:%S}" if with_seconds else f"{at:%Y-%m-%dT%H:%M}"

    def at(
        self,
        timestamp: str | None,
        schedule_zone: str | None = None,
        reference: str | None = None,
        *,
        with_year: bool = False,
    ) -> Markup | str:
        """Return a `<time>` element in the display zone, with the date unless it is today; a dash for None.

        With a `reference` timestamp, omit that date instead and always show seconds.
        """
        if not timestamp:
            return "–"
        reference_time = self.now if reference is None else parse_time(reference)
        at, now = (
            each.astimezone(self._display_zone(schedule_zone)) for each in (parse_time(timestamp), reference_time)
        )
        clock = f"{at:%H:%M:%S}" if at.second or reference else f"{at:%H:%M}"
        days = abs((at.date() - now.date()).days)
        date = f"{at.day} {at:%b}"
        if days == 0:
            text = clock
        elif with_year:
            text = f"{date} {at.year} {clock}"
        elif days < _WEEK_DAYS:
            text = f"{at:%a} {date} {clock}"
        else:
            text = f"{date} {clock if at.year == now.year else at.year}"
        if self.zone == "own" and reference is None:
            text += f" {at.tzname()}"
        tooltip = f"{at:%Y-%m-%d %H:%M:%S} {at.tzname()}"
        return Markup('<time datetime="{}" title="{}">{}</time>').format(timestamp, tooltip, text)

    def then(self, first: str, second: str, schedule_zone: str | None = None) -> Markup | str:
        """Format the second of two times. A date or year that it left out would seem to be that of the first."""
        display_zone = self._display_zone(schedule_zone)
        first_day, second_day = (parse_time(each).astimezone(display_zone).date() for each in (first, second))
        today = self.now.astimezone(display_zone).date()
        if first_day != second_day == today:
            return Markup("today {}").format(self.at(second, schedule_zone))
        return self.at(second, schedule_zone, with_year=first_day.year != second_day.year)

    def clock(self, timestamp: str) -> str:
        """Format a chart's label as `HH:MM` in the display zone."""
        return f"{parse_time(timestamp).astimezone(zone(self.zone_name)):%H:%M}"

    def is_future(self, timestamp: str) -> bool:
        return parse_time(timestamp) > self.now

    def age(self, timestamp: str | None, kind: Age) -> Markup | str:
        """Return a `<time>` element that the browser keeps current, such as `4 s ago`; a dash for None."""
        if not timestamp:
            return "–"
        text = format_age((self.now - parse_time(timestamp)).total_seconds(), kind)
        return Markup('<time datetime="{}" data-age="{}">{}</time>').format(timestamp, kind, text)

    def message_html(self, text: str, after: str | None = None) -> Markup:
        """Escape a voter's message and `reword` it, localizing its timestamps and rendering backticks as code.

        `after` is a timestamp that the page shows just before the message; see `then`.
        """
        first = _TIMESTAMP.search(f"{after or ''} {text}")

        def format_part(part: str | Link) -> Markup:
            if isinstance(part, Link):
                return Markup('<a href="{}">{}</a>').format(self.root + part.path, self.localize(part.label))
            return Markup("").join(self._format_token(each, first[0] if first else "") for each in _TOKENS.split(part))

        return Markup("").join(map(format_part, reword(str(strip_controls(text)))))

    def localize(self, text: str) -> Markup:
        """Escape text that may be a user's, and change only its timestamps."""
        parts = re.split(f"({_TIMESTAMP.pattern})", str(strip_controls(text)))
        return Markup("").join(self.at(each) if n % 2 else each for n, each in enumerate(parts))

    def elapsed(self, started_at: str | None, ended_at: str | None) -> str | None:
        """Format the duration between two timestamps; None if either is missing."""
        return (
            duration(max(0.0, (parse_time(ended_at) - parse_time(started_at)).total_seconds()))
            if started_at and ended_at
            else None
        )

    def _format_token(self, token: str, first_time: str) -> Markup | str:
        """Mark up a backquoted span as code and a timestamp as a time; return other text unchanged."""
        if token.startswith("`") and token.endswith("`"):
            return Markup("<code>{}</code>").format(token[1:-1])
        return self.then(first_time, token) if _TIMESTAMP.fullmatch(token) else token

    def _display_zone(self, schedule_zone: str | None) -> tzinfo:
        """Return the display zone that the user chose (their own, the schedule's or UTC); UTC if it is invalid."""
        name = {"mine": self.browser_zone, "own": schedule_zone or self.schedule_zone}.get(self.zone) or "UTC"
        try:
            return zone(name)
        except BadExpression:
            return UTC


def format_age(past_s: float, kind: Age) -> str:
    """Format an age as `for X`, `X ago`, `X old` or, from a negative `past_s`, `in X`.

    An age of the wrong sign counts as 0. Beyond a minute, `in` rounds down to whole minutes.
    """
    distance_s = max(0.0, -past_s if kind == "in" else past_s)
    if kind == "in" and distance_s > _MINUTE_S:
        distance_s -= distance_s % _MINUTE_S  # omit the seconds of a countdown over a minute
    text = duration(distance_s)
    return {"for": f"for {text}", "ago": f"{text} ago", "in": f"in {text}", "old": f"{text} old"}[kind]
