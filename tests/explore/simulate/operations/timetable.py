"""The oracle's calendar: plain arithmetic over the triggers that plans use. Times are Unix seconds."""

from dataclasses import dataclass
from datetime import UTC, datetime

START_S = 1_790_000_400  # a multiple of CRON_STEP_S
CRON_STEP_S = 600
ZONE = "America/Vancouver"
SHIFT_S = 180
OFFSETS_S = {"behind": -8 * 3600, "ahead": -8 * 3600 + SHIFT_S}
"""The UTC offset of ZONE in two imaginary tzdata releases."""
TRIGGER_KEYS = ("cron", "every_s", "at", "triggers", "timezone")


def timestamp(at_s):
    return datetime.fromtimestamp(int(at_s), UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


def seconds(text):
    return int(datetime.fromisoformat(text).timestamp())


@dataclass(frozen=True)
class Timetable:
    """A schedule's triggers. An occurrence in ZONE is identified by its time under the release that is behind."""

    cron_minute: int | None
    zoned: bool
    every: tuple[int, int] | None  # anchor, interval
    one_shots: tuple[int, ...]

    @classmethod
    def of(cls, definition, anchor_s):
        keys = {key: value for part in definition.get("triggers", [definition]) for key, value in part.items()}
        minute = int(keys["cron"].removesuffix("/10 * * * *")) if "cron" in keys else None
        every = (anchor_s, keys["every_s"]) if "every_s" in keys else None
        return cls(minute, "timezone" in definition, every, tuple(map(seconds, keys.get("at", ()))))

    @property
    def early_s(self):
        """How much earlier than its identifying time an occurrence may be scheduled."""
        return SHIFT_S if self.zoned else 0

    def possibly_in(self, after_s, until_s):
        """Return the occurrences in (after_s, until_s] under at least one tzdata release."""
        return self._between(after_s, until_s + self.early_s)

    def certainly_in(self, after_s, until_s):
        """Return the occurrences in (after_s, until_s] under both releases."""
        return self._between(after_s + self.early_s, until_s)

    def occurrence_at(self, at_s):
        """Return the occurrence that may be scheduled at this time, or None."""
        return next((each for each in self.possibly_in(at_s - 1, at_s) if each - at_s in {0, self.early_s}), None)

    def _between(self, after_s, until_s):
        found = {at_s for at_s in self.one_shots if after_s < at_s <= until_s}
        grid = self.every if self.cron_minute is None else (self.cron_minute * 60, CRON_STEP_S)
        if grid is not None:
            origin_s, step_s = grid
            first = max(1, (int(after_s) - origin_s) // step_s + 1)
            found.update(range(origin_s + first * step_s, int(until_s) + 1, step_s))
        return found
