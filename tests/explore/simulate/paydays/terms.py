"""The bank's calendar: the nominal dates of a payroll, and the days to which they move. It imports no product code."""

from dataclasses import dataclass, field, replace
from datetime import datetime, time, timedelta
from itertools import islice
from zoneinfo import ZoneInfo

DAY = timedelta(days=1)
MAX_MOVE_DAYS = 31
WEEKDAYS = ("mon", "tue", "wed", "thu", "fri", "sat", "sun")


def dates_from(first, count):
    return [first + number * DAY for number in range(count)]


@dataclass(frozen=True)
class Terms:
    """What a schedule file says about the times of a payroll. Weekends are always excluded.

    Attributes:
        days: "*", a day of the week, or days of the month such as "15,L".
        holidays: ISO dates.
        shift: its direction and its further business days, or None.
    """

    days: str
    hour: int
    zone: str
    holidays: frozenset = frozenset()
    shift: list | None = field(default=None, hash=False)

    @property
    def per(self):
        """The period in which the payroll recurs."""
        if self.days == "*":
            return "day"
        return "week" if self.days in WEEKDAYS else "month"

    def edited(self, edit):
        """Return the terms after a plan's edit, whose `close` adds holidays and whose `open` withdraws them."""
        holidays = self.holidays.union(edit.get("close", ())).difference(edit.get("open", ()))
        return replace(
            self, holidays=holidays, **{key: edit[key] for key in edit.keys() & {"days", "hour", "zone", "shift"}}
        )

    def has_times_of(self, other):
        return (self.days, self.hour, self.zone) == (other.days, other.hour, other.zone)

    def keys(self):
        """Return the keys of a schedule file, which must also define the calendar `bank`."""
        days = f"* * {self.days}" if self.days in WEEKDAYS else f"{self.days} * *"
        keys = {"cron": f"0 {self.hour} {days}", "timezone": self.zone, "exclude": ["sat,sun", "calendar:bank"]}
        return keys if self.shift is None else keys | {"shift": {"to": self.shift[0], "days": self.shift[1]}}

    def date_of(self, moment):
        return moment.astimezone(ZoneInfo(self.zone)).date()

    def time_on(self, day):
        return datetime.combine(day, time(self.hour), ZoneInfo(self.zone))

    def has_time(self, local):
        return self.is_nominal(local.date()) and self.time_on(local.date()).isoformat() == local.isoformat()

    def is_nominal(self, day):
        names = {"*", WEEKDAYS[day.weekday()], str(day.day), *["L"] * ((day + DAY).day == 1)}
        return not names.isdisjoint(self.days.split(","))

    def is_open(self, day):
        return day.weekday() < WEEKDAYS.index("sat") and day.isoformat() not in self.holidays

    def moved(self, day):
        """Return the day on which a nominal date is paid, or None if there is none."""
        if self.shift is None:
            return day if self.is_open(day) else None
        direction, further = self.shift
        step = DAY if direction == "next" else -DAY
        reachable = (day + distance * step for distance in range(MAX_MOVE_DAYS + 1))
        return next(islice(filter(self.is_open, reachable), further, None), None)
