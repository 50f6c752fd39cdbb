"""Jitter delays only the start, equally on every voter, and never past the next occurrence (C26, C28)."""

import hashlib
from itertools import pairwise

from hypothesis import given
from hypothesis import strategies as st

from fencepost.runner.calendar import Timing, next_run
from fencepost.runner.calendar.jitter import start_ms
from fencepost.runner.ids import format_timestamp
from fencepost.runner.schedule_spec import Cron, Every

ONE, OTHER = "019ad000-0000-7000-8000-000000000001", "019ad000-0000-7000-8000-000000000002"
HOUR = 3_600_000


def starts(
    schedule_id: str, timing: Timing, longest_ms: int, count: int, window_ms: int = HOUR
) -> list[tuple[int, int]]:
    """Return the planned and the real instant of each of the first occurrences; each from the nominal one before."""
    found, at = [], next_run(timing, 0)
    while len(found) < count:
        assert at is not None
        after = next_run(timing, at.at_ms)
        assert after is not None
        start = start_ms(schedule_id, at.at_ms, longest_ms, next_ms=after.at_ms, window_ms=window_ms)
        found.append((at.at_ms, start))
        at = after
    return found


def test_c26_a_thousand_hourly_occurrences_start_once_each_within_their_jitter() -> None:
    found = starts(ONE, Timing(Cron("0 * * * *"), "UTC"), 120_000, 1_000)
    assert [planned for planned, _ in found] == [HOUR * each for each in range(1, 1_001)]
    assert all(0 <= start - planned <= 120_000 for planned, start in found)
    assert len({start for _, start in found}) == 1_000
    assert max(start - planned for planned, start in found) > 110_000, "it uses the length that it was given"


def test_c28_offsets_do_not_drift_and_are_deterministic_per_schedule() -> None:
    minutely = Timing(Every(60), "UTC")
    one, other = starts(ONE, minutely, 20_000, 1_000), starts(OTHER, minutely, 20_000, 1_000)
    assert all(0 <= start - planned <= 20_000 for planned, start in one + other)
    assert sum(a == b for a, b in zip(one, other, strict=True)) < 5
    assert one == starts(ONE, minutely, 20_000, 1_000), "another voter, another process, the same answer"
    mean = sum(start - planned for planned, start in one) / 1_000
    assert 9_000 < mean < 11_000, "spread over the whole length"


def test_the_formula_never_changes() -> None:
    text = f"jitter/{ONE}/2026-12-25T09:00:00Z"
    drawn = int(hashlib.sha256(text.encode()).hexdigest(), 16) % 600_001
    assert start_ms(ONE, 1_798_189_200_000, 600_000, next_ms=None, window_ms=HOUR) == 1_798_189_200_000 + drawn


@given(
    st.integers(0, 4_102_444_800_000),
    st.integers(0, 86_400_000),
    st.one_of(st.none(), st.integers(1, 2 * 86_400_000)),
    st.integers(0, 86_400_000),
)
def test_the_jittered_start_stays_within_its_bounds(
    planned_ms: int, longest_ms: int, until_next_ms: int | None, window_ms: int
) -> None:
    next_ms = None if until_next_ms is None else planned_ms + until_next_ms
    start = start_ms(ONE, planned_ms, longest_ms, next_ms=next_ms, window_ms=window_ms)
    assert planned_ms <= start <= planned_ms + min(longest_ms, window_ms)
    assert next_ms is None or start < next_ms


def test_occurrences_keep_their_order_when_jitter_exceeds_the_interval() -> None:
    found = starts(ONE, Timing(Every(1), "UTC"), 60_000, 300)
    assert all(before[1] < after[0] for before, after in pairwise(found))


def test_zero_jitter_adds_no_delay() -> None:
    assert start_ms(ONE, HOUR, 0, next_ms=None, window_ms=HOUR) == HOUR


def test_the_example_in_the_released_manual_still_works() -> None:
    schedule_id, planned_ms, hour_ms = "019ad000-0000-7000-8000-000000000001", 1_798_189_200_000, 3_600_000
    start = start_ms(schedule_id, planned_ms, longest_ms=600_000, next_ms=planned_ms + hour_ms, window_ms=hour_ms)
    assert format_timestamp(start) == "2026-12-25T09:06:21.782000Z"
