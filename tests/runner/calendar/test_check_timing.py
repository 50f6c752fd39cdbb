"""Invalid timing is refused with the field, the value and the fix, and never with a loop or a traceback."""

from datetime import datetime

import pytest

from fencepost.runner.calendar import BadExpression, Timing, check_timing
from fencepost.runner.calendar.dst import DstPolicy
from fencepost.runner.calendar.exclusions import parse_exclusions
from fencepost.runner.schedule_spec import AnyOf, At, Cron, Every, TriggerSpec


def ms(text: str) -> int:
    return int(datetime.fromisoformat(text).timestamp() * 1000)


NOON = ms("2026-01-10T12:00:00Z")
HOUR = 3_600_000
DAILY = Cron("0 9 * * *")
HUNDREDS = tuple(NOON + HOUR * place for place in range(1, 502))


@pytest.mark.parametrize(
    ("trigger", "key", "words"),
    [
        (At(()), "at", "at has 0 timestamps; write 1 to 1000"),
        (At(tuple(range(1_001))), "at", "at has 1001 timestamps; write 1 to 1000"),
        (At((NOON + 2, NOON + 1)), "at", f"at {NOON + 1} ms follows {NOON + 2} ms"),
        (At((NOON, NOON)), "at", "strictly ascending"),
        (At((-1,)), "at", "at -1 ms is outside the years 1970 to 9995"),
        (AnyOf((DAILY,)), "triggers", "triggers has 1 parts; write 2 to 16"),
        (AnyOf((DAILY,) * 17), "triggers", "triggers has 17 parts; write 2 to 16"),
        (AnyOf((At(HUNDREDS), At(HUNDREDS))), "at", "at has 1002 timestamps in 2 triggers; the maximum is 1000"),
        (AnyOf((DAILY, Cron("0 0 31 4 *"))), "cron", "never matches"),
        (AnyOf((DAILY, Every(0))), "every", "every 0 s is out of range; write 1 s to 3650 days"),
        (AnyOf((DAILY, At((10**18,)))), "at", "is outside the years"),
    ],
)
def test_invalid_timing_is_rejected_with_a_fix(trigger: TriggerSpec, key: str, words: str) -> None:
    with pytest.raises(BadExpression) as refused:
        check_timing(Timing(trigger, "UTC"), NOON)
    assert (refused.value.key, words in str(refused.value)) == (key, True), refused.value


@pytest.mark.parametrize(
    ("bounds", "key", "words"),
    [
        (
            (NOON + 2, NOON + 1),
            "end",
            "end 2026-01-10T12:00:00.001+00:00 is before start 2026-01-10T12:00:00.002+00:00",
        ),
        ((10**18, None), "start", "start 1000000000000000000 ms is outside the years 1970 to 9995"),
        ((None, -5), "end", "end -5 ms is outside the years 1970 to 9995"),
        ((None, NOON), "end", "no future occurrence is within end 2026-01-10T12:00:00+00:00; move end"),
        ((NOON, NOON + 20 * HOUR), "end", "within start 2026-01-10T12:00:00+00:00 and end 2026-01-11T08:00:00+00:00"),
    ],
)
def test_bounds_without_any_occurrence_are_rejected(
    bounds: tuple[int | None, int | None], key: str, words: str
) -> None:
    with pytest.raises(BadExpression) as refused:
        check_timing(Timing(DAILY, "UTC", start_ms=bounds[0], end_ms=bounds[1]), NOON)
    assert (refused.value.key, words in str(refused.value)) == (key, True), refused.value


def test_a_start_after_the_last_occurrence_is_blamed_on_start() -> None:
    with pytest.raises(BadExpression, match="move start") as refused:
        check_timing(Timing(At((NOON + HOUR,)), "UTC", start_ms=NOON + 2 * HOUR), NOON)
    assert refused.value.key == "start"


def test_start_and_end_bounds_are_inclusive() -> None:
    nine = ms("2026-01-11T09:00:00Z")
    check_timing(Timing(DAILY, "UTC", start_ms=nine, end_ms=nine), NOON)
    for start_ms, end_ms in ((nine + 1, nine + HOUR), (NOON, nine - 1)):
        with pytest.raises(BadExpression, match="nothing would run"):
            check_timing(Timing(DAILY, "UTC", start_ms=start_ms, end_ms=end_ms), NOON)


def test_triggers_at_the_size_limits_are_accepted() -> None:
    check_timing(Timing(AnyOf((*(DAILY,) * 14, At(HUNDREDS[:500]), At(HUNDREDS[1:501]))), "UTC"), NOON)
    check_timing(Timing(At(tuple(range(NOON, NOON + 1_000))), "UTC"), NOON)


def test_timing_with_only_skipped_occurrences_before_its_end_is_rejected() -> None:
    only = Timing(Cron("30 2 29 3 *"), "Europe/Berlin", policy=DstPolicy(gap="skip"), end_ms=ms("2026-03-30T00:00:00Z"))
    with pytest.raises(BadExpression, match="dst_gap"):
        check_timing(only, NOON)
    days = parse_exclusions(("2026-01-10..2026-03-01",))
    with pytest.raises(BadExpression, match="exclude"):
        check_timing(Timing(Every(60), "UTC", NOON, exclusions=days, end_ms=ms("2026-03-01T23:59:59Z")), NOON)
