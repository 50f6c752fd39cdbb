"""Trigger validation."""

from itertools import pairwise
from typing import Final, assert_never

from fencepost.runner.calendar.cron.expression import parse
from fencepost.runner.calendar.cron.fire_times import LAST_S
from fencepost.runner.calendar.errors import BadExpression
from fencepost.runner.calendar.zones import zone
from fencepost.runner.schedule_spec import After, AnyOf, At, Cron, Every, Manual, OnEvents, TriggerSpec

MAX_INTERVAL_S: Final = 3_650 * 86_400
MAX_TIMESTAMPS: Final = 1_000
"""Maximum number of `at` timestamps across all triggers of a schedule."""
MAX_TRIGGERS: Final = 16


def check_trigger(trigger: TriggerSpec, timezone: str) -> None:
    """Raise BadExpression if the trigger is invalid or the time zone is unknown."""
    zone(timezone)
    match trigger:
        case Cron(expression=text):
            parse(text)
        case Every(interval_s=interval_s):
            if not 1 <= interval_s <= MAX_INTERVAL_S:
                raise BadExpression("every", f"every {interval_s} s is out of range; write 1 s to 3650 days")
        case At(instants_ms=instants_ms):
            _check_timestamps(instants_ms)
        case AnyOf(triggers=parts):
            if not 1 < len(parts) <= MAX_TRIGGERS:
                raise BadExpression("triggers", f"triggers has {len(parts)} parts; write 2 to {MAX_TRIGGERS}")
            count = sum(len(part.instants_ms) for part in parts if isinstance(part, At))
            if count > MAX_TIMESTAMPS:
                fix = f"the maximum is {MAX_TIMESTAMPS}, so split the schedule"
                raise BadExpression("at", f"at has {count} timestamps in {len(parts)} triggers; {fix}")
            for part in parts:
                check_trigger(part, timezone)
        case After() | Manual() | OnEvents():
            pass
        case _:
            assert_never(trigger)


def _check_timestamps(instants_ms: tuple[int, ...]) -> None:
    """Raise `BadExpression` unless there are 1 to `MAX_TIMESTAMPS` timestamps, in range and strictly ascending."""
    if not 1 <= len(instants_ms) <= MAX_TIMESTAMPS:
        raise BadExpression("at", f"at has {len(instants_ms)} timestamps; write 1 to {MAX_TIMESTAMPS}")
    for at_ms in instants_ms:
        if not 0 <= at_ms < LAST_S * 1000:
            raise BadExpression("at", f"at {at_ms} ms is outside the years 1970 to 9995")
    for before_ms, at_ms in pairwise(instants_ms):
        if at_ms <= before_ms:
            raise BadExpression("at", f"at {at_ms} ms follows {before_ms} ms; timestamps must be strictly ascending")
