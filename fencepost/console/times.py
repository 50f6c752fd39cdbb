"""Instants and lengths of time as the pages write them, in the zone that somebody chose. Pure.

An instant is a `time` element: `static/console.js` keeps its age true between two messages of the live page.
"""

import re
from dataclasses import dataclass
from datetime import UTC, datetime, tzinfo
from typing import Final, Literal

from markupsafe import Markup

from fencepost.runner.calendar import BadExpression, parse_timestamp_ms
from fencepost.runner.calendar.zones import zone

Age = Literal["for", "ago", "in", "old"]
"""What it tells: how long something lasts, when it was, when it will be, how old an answer is."""

_UNITS: Final = ((86_400, "d", 3_600, "h"), (3_600, "h", 60, "min"), (60, "min", 1, "s"))
_TENTHS_BELOW_S: Final = 10
_MINUTE_S: Final = 60
_INSTANT: Final = re.compile(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(?:\.\d+)?Z")
_PIECES: Final = re.compile(rf"(`[^`]*`|{_INSTANT.pattern})")


def duration(length_s: float) -> str:
    """Return a length of time, in two units at most: `0.4 s`, `42 s`, `11 min 42 s`, `5 h 12 min`, `3 d 4 h`."""
    whole_s = round(length_s)
    for size_s, unit, part_s, part in _UNITS:
        if whole_s >= size_s:
            rest = whole_s % size_s // part_s
            return f"{whole_s // size_s} {unit} {rest} {part}" if rest else f"{whole_s // size_s} {unit}"
    return f"{length_s:.1f} s" if length_s < _TENTHS_BELOW_S and length_s % 1 else f"{whole_s} s"


def parse_time(text: str) -> datetime:
    """Return an instant that a voter wrote."""
    return datetime.fromisoformat(text)


@dataclass(frozen=True, slots=True)
class Times:
    """How one page writes instants.

    Attributes:
        now: when the page was made.
        zone: `utc`, `mine` or `own`.
        own_zone: of the browser.
    """

    now: datetime
    zone: str
    own_zone: str

    @property
    def zone_text(self) -> str:
        """Whose time it is, as the switch and the heads of columns say it."""
        return {"utc": "UTC", "mine": self.own_zone}.get(self.zone, "schedule’s time")

    @property
    def zone_short(self) -> str:
        """The same for the head of a column: `UTC`, `CET`; nothing where each instant says it."""
        return "" if self.zone == "own" else str(self.now.astimezone(self._zone(None)).tzname())

    @property
    def zone_name(self) -> str:
        """The zone in which somebody types an instant; where each schedule has its own, that is UTC."""
        return self.own_zone if self.zone == "mine" else "UTC"

    def typed(self, text: str | None, zone_name: str | None) -> str:
        """Return an instant that somebody typed in a zone as it is typed in this page's; nothing for none."""
        try:
            at_ms = parse_timestamp_ms(text or "", zone_name or "UTC")
        except BadExpression:
            return ""
        at = datetime.fromtimestamp(at_ms / 1_000, UTC).astimezone(zone(self.zone_name))
        return f"{at:%Y-%m-%dT%H:%M}"

    def at(self, instant: str | None, of_schedule: str | None = None, beside: str | None = None) -> Markup | str:
        """Return a time of day, with its date if that is not today's.

        Args:
            of_schedule: the time zone of the schedule that it belongs to.
            beside: an instant that it stands with, whose date is not repeated; all of them have their seconds.
        """
        if not instant:
            return "–"
        near = self.now if beside is None else parse_time(beside)
        at, now = (each.astimezone(self._zone(of_schedule)) for each in (parse_time(instant), near))
        clock = f"{at:%H:%M:%S}" if at.second or beside else f"{at:%H:%M}"
        days = abs((at.date() - now.date()).days)
        text = clock if days == 0 else f"{at:%a} {clock}" if days < 7 else f"{at.day} {at:%b} {clock}"  # noqa: PLR2004 -- a week
        if at.year != now.year and days >= 7:  # noqa: PLR2004 -- a week
            text = f"{at.day} {at:%b} {at.year}"
        if self.zone == "own" and beside is None:
            text += f" {at.tzname()}"
        whole = f"{at:%Y-%m-%d %H:%M:%S} {at.tzname()}"
        return Markup('<time datetime="{}" title="{}">{}</time>').format(instant, whole, text)

    def hour(self, instant: str) -> str:
        """Return where an hour begins, for the foot of a picture."""
        at = parse_time(instant).astimezone(self._zone(None))
        return f"{at:%H:%M}" if at.minute else f"{at:%H}"

    def age(self, instant: str | None, kind: Age) -> Markup | str:
        """Return how far away an instant is: `for 11 min 42 s`, `4 s ago`, `in 17 min`."""
        if not instant:
            return "–"
        text = format_age((self.now - parse_time(instant)).total_seconds(), kind)
        return Markup('<time datetime="{}" data-age="{}">{}</time>').format(instant, kind, text)

    def prose(self, text: str) -> Markup:
        """Return words of a voter with each instant as this page writes it, and commands as such."""
        return Markup("").join(map(self._told, _PIECES.split(text)))

    def took(self, began: str | None, ended: str | None) -> str | None:
        """Return how long something took; None if that is not known."""
        return duration(max(0.0, (parse_time(ended) - parse_time(began)).total_seconds())) if began and ended else None

    def _told(self, piece: str) -> Markup | str:
        if piece.startswith("`") and piece.endswith("`"):
            return Markup("<code>{}</code>").format(piece[1:-1])
        return self.at(piece) if _INSTANT.fullmatch(piece) else piece

    def _zone(self, of_schedule: str | None) -> tzinfo:
        name = {"mine": self.own_zone, "own": of_schedule}.get(self.zone) or "UTC"
        try:
            return zone(name)
        except BadExpression:
            return UTC


def format_age(past_s: float, kind: Age) -> str:
    """Return the words for an age."""
    away_s = max(0.0, -past_s if kind == "in" else past_s)
    if kind == "in" and away_s > _MINUTE_S:
        away_s -= away_s % _MINUTE_S  # nobody waits for the seconds of what is minutes away
    text = duration(away_s)
    return {"for": f"for {text}", "ago": f"{text} ago", "in": f"in {text}", "old": f"{text} old"}[kind]
