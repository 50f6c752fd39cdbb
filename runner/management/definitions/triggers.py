"""Validates a schedule's trigger, bounds and exclusions, and converts them to their stored form."""

from collections.abc import Callable, Iterable
from difflib import get_close_matches
from functools import partial
from typing import Final, Self

from msgspec import UNSET

from fencepost.models.definitions import CalendarBody, ScheduleBody, TriggerBody
from fencepost.runner.calendar import BadExpression, check_trigger, parse_timestamp_ms
from fencepost.runner.calendar.errors import Key
from fencepost.runner.calendar.exclusions import (
    MAX_DATES,
    MAX_ENTRIES,
    CalendarRef,
    DateRange,
    Entry,
    compile_exclusions,
    parse_dates,
    parse_exclusion,
)
from fencepost.runner.calendar.trigger import MAX_TIMESTAMPS, MAX_TRIGGERS
from fencepost.runner.management.definitions.policies import InvalidDefinition
from fencepost.runner.schedule_spec import After, AnyOf, At, Cron, Every, Manual, NamedDates, TriggerSpec

MAX_COPIED_DATES: Final = 50_000
"""Maximum number of calendar dates copied into the schedules of one request."""
SHOWN_CHARS: Final = 60

_CALENDAR_KEYS: Final = ("timezone", "start", "end", "exclude", "shift", "dst_gap", "dst_fold", "jitter_ms")

Keys = tuple[str | int, ...]
SimpleTrigger = Cron | Every | At


class BadCalendar(ValueError):
    """An invalid named calendar, with its index in the request and the path of the error within it."""

    def __init__(self, index: int, keys: Keys, message: str) -> None:
        super().__init__(message)
        self.index = index
        self.keys = keys


class Calendars:
    """The named calendars of one apply request. Counts the dates that are copied into its schedules."""

    def __init__(self) -> None:
        self._named: dict[str, NamedDates] = {}
        self._dates: dict[str, tuple[DateRange, ...]] = {}
        self._copied_dates = 0
        self._checked: set[tuple[Entry, ...]] = set()

    @classmethod
    def of(cls, bodies: Iterable[CalendarBody]) -> Self:
        """Validate and collect calendars; raises BadCalendar."""
        found = cls()
        for i, body in enumerate(bodies):
            found.add(i, body)
        return found

    def add(self, index: int, body: CalendarBody) -> None:
        """Add the calendar at `index`; raises BadCalendar for a duplicate name, an invalid date or too many dates."""
        if body.name in self._named:
            raise BadCalendar(index, ("name",), "it is defined twice; remove or rename one")
        if len(body.dates) > MAX_DATES:
            message = f"{len(body.dates)} dates and ranges are too many; at most {MAX_DATES} are allowed: merge adjacent dates"
            raise BadCalendar(index, ("dates",), message)
        self._dates[body.name] = tuple(_parse_calendar_entry(index, i, text) for i, text in enumerate(body.dates))
        self._named[body.name] = NamedDates(body.name, body.dates)

    def check_exclusions(self, entries: tuple[Entry, ...]) -> None:
        """Raise BadExpression if the entries cannot be combined. Schedules with equal ones share the check."""
        if entries not in self._checked:
            compile_exclusions(entries, self._dates)
            self._checked.add(entries)

    def copy_for_schedule(self, name: str, keys: Keys) -> NamedDates:
        """Return a calendar and count its dates toward `MAX_COPIED_DATES`; raises InvalidDefinition if undefined or over that."""
        found = self._named.get(name)
        if found is None:
            near = get_close_matches(name[:SHOWN_CHARS], sorted(self._named), n=1)
            hint = f"did you mean {near[0]!r}?" if near else "define it in a [[calendar]] table"
            raise InvalidDefinition(keys, f"there is no calendar {name[:SHOWN_CHARS]!r}; {hint}")
        self._copied_dates += len(found.dates)
        if self._copied_dates > MAX_COPIED_DATES:
            message = f"with calendar {name!r} the schedules carry more than {MAX_COPIED_DATES} dates, the limit for one apply"
            raise InvalidDefinition(keys, f"{message}; split it, or join neighbouring dates into ranges")
        return found


def checked_trigger(body: ScheduleBody) -> TriggerSpec:
    """Return the trigger, checked in its time zone.

    Raises:
        InvalidDefinition: it is not valid.
    """
    stated = [key for key in ("cron", "every_s", "at", "triggers", "after") if getattr(body, key) is not None]
    if len(stated) + bool(body.manual) != 1:
        raise InvalidDefinition(
            (), "write exactly one of cron, every, at and after, or several triggers, or manual = true"
        )
    _require_interval_for_origin(body, ())
    if body.manual:
        _reject_settings(body, (*_CALENDAR_KEYS, "max_runs", "shadow"), "runs only manually")
        return Manual()
    if body.after is not None:
        return _after_trigger(body, body.after)
    if body.triggers is None:
        return _simple_trigger(TriggerBody(body.cron, body.every_s, body.at, body.origin), body.timezone, ())
    if not 1 <= len(body.triggers) <= MAX_TRIGGERS:
        raise InvalidDefinition(
            ("triggers",), f"{len(body.triggers)} triggers are out of range; use 1 to {MAX_TRIGGERS}"
        )
    count = sum(len(each.at) for each in body.triggers if isinstance(each.at, tuple))
    if count > MAX_TIMESTAMPS:
        message = f"{count} times in total are too many; at most {MAX_TIMESTAMPS} are allowed: split the schedule"
        raise InvalidDefinition(("triggers",), message)
    parts = tuple(_simple_trigger(each, body.timezone, ("triggers", i)) for i, each in enumerate(body.triggers))
    return parts[0] if len(parts) == 1 else AnyOf(parts)


def _require_interval_for_origin(body: ScheduleBody | TriggerBody, within: Keys) -> None:
    if body.origin is not None and body.every_s is None:
        message = (
            "origin is the first time of an interval; write it beside every, or use start to delay another trigger"
        )
        raise InvalidDefinition((*within, "origin"), message)


def _after_trigger(body: ScheduleBody, after: str) -> After:
    """Return the trigger for running after another schedule; raise InvalidDefinition if calendar settings are used."""
    _reject_settings(body, _CALENDAR_KEYS, f"runs after {after!r}")
    check_trigger(found := After(after), body.timezone)
    return found


def _reject_settings(body: ScheduleBody, keys: Iterable[str], description: str) -> None:
    """Raise `InvalidDefinition` if any of these time-based settings is used by a schedule that does `description`."""
    defaults = ScheduleBody(namespace=body.namespace, name=body.name)
    for key in keys:
        if getattr(body, key) != getattr(defaults, key):
            raise InvalidDefinition(
                (key,), f"requires a time-based trigger, but this schedule {description}; leave it out"
            )


def checked_bounds(body: ScheduleBody) -> tuple[int | None, int | None]:
    """Return `start` and `end` in Unix milliseconds; raises InvalidDefinition if they are invalid or reversed."""
    start_ms = None if body.start is None else _parse_timestamp(body.start, body.timezone, ("start",), "start")
    end_ms = None if body.end is None else _parse_timestamp(body.end, body.timezone, ("end",), "end")
    if start_ms is not None and end_ms is not None and end_ms < start_ms:
        raise InvalidDefinition(
            ("end",), f"end {body.end!r} is before start {body.start!r}; swap them, or leave one out"
        )
    return start_ms, end_ms


def referenced_calendars(body: ScheduleBody, calendars: Calendars) -> tuple[NamedDates, ...]:
    """Validate the exclusions and return the distinct calendars that they refer to; raises InvalidDefinition.

    Their dates count toward the request's limit in `calendars`.
    """
    if len(body.exclude) > MAX_ENTRIES:
        message = (
            f"{len(body.exclude)} entries are too many; at most {MAX_ENTRIES} are allowed: put dates into a calendar"
        )
        raise InvalidDefinition(("exclude",), message)
    entries = [_with_key_path(("exclude", i), partial(parse_exclusion, text)) for i, text in enumerate(body.exclude)]
    taken: dict[str, NamedDates] = {}
    for i, each in enumerate(entries):
        if isinstance(each, CalendarRef) and each.name not in taken:
            taken[each.name] = calendars.copy_for_schedule(each.name, ("exclude", i))
    _with_key_path(("exclude",), partial(calendars.check_exclusions, tuple(entries)))
    return tuple(taken.values())


def _simple_trigger(body: TriggerBody, timezone: str, within: Keys) -> SimpleTrigger:
    """Build a validated trigger from exactly one of `cron`, `every` and `at`, or raise `InvalidDefinition`."""
    _require_interval_for_origin(body, within)
    match (body.cron, body.every_s, body.at):
        case (str(expression), None, None):
            return _validated(Cron(expression), timezone, (*within, "cron"))
        case (None, int(interval_s), None):
            origin_keys = (*within, "origin")
            origin_ms = UNSET if body.origin is None else _parse_timestamp(body.origin, timezone, origin_keys, "origin")
            return _validated(Every(interval_s, origin_ms), timezone, (*within, "every_s"))
        case (None, None, str(text)):
            return _validated(At((_parse_timestamp(text, timezone, (*within, "at"), "at"),)), timezone, (*within, "at"))
        case (None, None, tuple(texts)):
            return _validated(At(_parse_timestamps(texts, timezone, (*within, "at"))), timezone, (*within, "at"))
        case _:
            raise InvalidDefinition(within, "write exactly one of cron, every and at")


def _validated(trigger: SimpleTrigger, timezone: str, keys: Keys) -> SimpleTrigger:
    """Validate a trigger and return it; an error is reported at the key path `keys`."""
    _with_key_path(keys, partial(check_trigger, trigger, timezone))
    return trigger


def _parse_timestamps(texts: tuple[str, ...], timezone: str, keys: Keys) -> tuple[int, ...]:
    """Parse `at` times to sorted Unix milliseconds; raise InvalidDefinition unless 1 to `MAX_TIMESTAMPS` distinct."""
    if not 1 <= len(texts) <= MAX_TIMESTAMPS:
        raise InvalidDefinition(keys, f"{len(texts)} times are out of range; use 1 to {MAX_TIMESTAMPS}")
    found: dict[int, str] = {}
    for i, text in enumerate(texts):
        at_ms = _parse_timestamp(text, timezone, (*keys, i), "at")
        if at_ms in found:
            raise InvalidDefinition((*keys, i), f"at {text!r} is the same time as {found[at_ms]!r}; remove one")
        found[at_ms] = text
    return tuple(sorted(found))


def _parse_timestamp(text: str, timezone: str, keys: Keys, key: Key) -> int:
    """Parse a timestamp to Unix milliseconds; an error is reported at the key path `keys`."""
    return _with_key_path(keys, partial(parse_timestamp_ms, text, timezone, key))


def _parse_calendar_entry(index: int, position: int, text: str) -> DateRange:
    """Parse entry `position` of calendar `index` as a date or date range, or raise `BadCalendar`."""
    try:
        found = parse_dates(text)
    except BadExpression as error:
        raise BadCalendar(index, ("dates", position), str(error).removeprefix("exclude ")) from error
    if found is None:
        message = f"{text[:SHOWN_CHARS]!r} is not a date; use forms like 2026-12-25 and 2026-12-24..2027-01-01"
        raise BadCalendar(index, ("dates", position), message)
    return found


def _with_key_path[T](keys: Keys, check: Callable[[], T]) -> T:
    """Return `check()`, converting `BadExpression` to InvalidDefinition at `keys`, or at `timezone` if it is wrong."""
    try:
        return check()
    except BadExpression as error:
        raise InvalidDefinition(("timezone",) if error.key == "timezone" else keys, str(error)) from error
