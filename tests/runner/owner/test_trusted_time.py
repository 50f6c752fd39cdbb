import pytest

from fencepost.cluster.ports import PeerClock
from fencepost.runner.owner.trusted_time import (
    ClockState,
    TimeEstimate,
    clock_state_of,
    estimate_time,
    fresh_clocks,
    with_step_accepted,
)
from fencepost.runner.settings import Timing

TIMING = Timing()
T0 = 1_000_000_000


def looks(
    rows: list[tuple[float, list[int]]], *, voters: int = 3, committed_ms: int = T0, unset_ms: int | None = None
) -> list[TimeEstimate]:
    """Look once per (mono_s, clocks) row; return every reckoning."""
    found: list[TimeEstimate] = []
    before = None
    for mono_s, clocks in rows:
        before = estimate_time(
            before,
            sorted(clocks),
            mono_s=mono_s,
            committed_ms=committed_ms,
            unstepped_ms=T0 + round(mono_s * 1000) if unset_ms is None else unset_ms,
            voters=voters,
            timing=TIMING,
        )
        committed_ms = before.now_ms
        found.append(before)
    return found


def at(mono_s: float, *offsets_ms: int) -> tuple[float, list[int]]:
    return mono_s, [T0 + round(mono_s * 1000) + offset for offset in offsets_ms]


def test_peer_clocks_are_extrapolated_and_stale_ones_ignored() -> None:
    peers = [PeerClock("b", 5_000, 99.0), PeerClock("c", 9_000, 97.9), PeerClock("d", 4_000, 98.0)]
    assert fresh_clocks(6_500, peers, mono_s=100.0, max_age_s=2.0) == (6_000, 6_000, 6_500)


def test_now_is_the_median_of_three_and_the_lower_of_two() -> None:
    assert looks([at(0.0, 0, 40, 3_600_000)])[0].now_ms == T0 + 40
    assert looks([at(0.0, 0, 40)])[0].now_ms == T0


def test_a_small_step_back_is_clamped_to_the_committed_now() -> None:
    first, second = looks([at(1.0, 0), at(1.1, -5_000)], voters=1)
    assert first.now_ms == T0 + 1_000
    assert second.now_ms == T0 + 1_000
    assert not second.stepped


def test_one_wild_clock_of_three_moves_nothing() -> None:
    rows = [at(0.0, 0, 10, 20), at(1.0, 0, 10, 3_600_000), at(2.0, -3_600_000, 10, 20)]
    assert [(one.stepped, one.now_ms - T0) for one in looks(rows)] == [(False, 10), (False, 1_010), (False, 2_010)]


def test_after_a_step_now_advances_by_the_monotonic_clock() -> None:
    for step_ms in (3_600_000, -3_600_000):
        _, stepped = looks([at(0.0, 0, 0, 0), at(1.0, step_ms, step_ms, step_ms)])
        assert stepped.stepped
        assert stepped.now_ms == T0 + 1_000


def test_a_step_is_trusted_after_ten_seconds_of_agreement() -> None:
    far = 3_600_000
    found = looks([at(0.0, 0, 0, 0), *(at(float(s), far, far, far + 4_000) for s in range(1, 13))])
    assert [one.stepped for one in found] == [False] + [True] * 10 + [False] * 2
    assert found[-1].now_ms == T0 + 12_000 + far


def test_disagreement_restarts_the_ten_seconds() -> None:
    far = 3_600_000
    rows = [at(0.0, 0, 0, 0), *(at(float(s), far, far, far) for s in range(1, 9))]
    rows += [at(9.0, far, far + 6_000, far - 6_000), *(at(float(s), far, far, far) for s in range(10, 21))]
    found = looks(rows)
    assert [one.stepped for one in found[1:]] == [True] * 19 + [False]


def test_a_step_is_not_trusted_without_an_agreeing_majority() -> None:
    far = -3_600_000
    found = looks([at(0.0, 0, 0, 0), *(at(float(s), far, 0) for s in range(1, 60))])
    assert all(one.stepped for one in found[1:])
    assert found[-1].now_ms == T0 + 59_000


def test_a_single_voter_waits_until_its_clock_was_steady() -> None:
    found = looks([at(0.0, 0), *(at(float(s), 60_000) for s in range(1, 12))], voters=1)
    assert [one.stepped for one in found] == [False] + [True] * 10 + [False]


def test_two_voters_need_both() -> None:
    alone = looks([at(0.0, 0, 0), *(at(float(s), 60_000) for s in range(1, 30))], voters=2)
    assert alone[-1].stepped
    both = looks([at(0.0, 0, 0), *(at(float(s), 60_000, 60_000) for s in range(1, 12))], voters=2)
    assert not both[-1].stepped


def test_a_clock_behind_the_checkpoint_at_the_takeover_is_a_step_and_one_ahead_is_not() -> None:
    (behind,) = looks([at(0.0, 0, 0, 0)], committed_ms=T0 + 5_001)
    assert behind.stepped
    assert behind.now_ms == T0 + 5_001
    (ahead,) = looks([at(0.0, 0, 0, 0)], committed_ms=T0 - 86_400_000)
    assert not ahead.stepped


def test_now_holds_after_a_trusted_backward_step_until_the_clocks_catch_up() -> None:
    far = -3_600_000
    found = looks([at(0.0, 0, 0, 0), *(at(float(s), far, far, far) for s in range(1, 15))])
    assert not found[-1].stepped
    assert found[-1].now_ms == found[-2].now_ms == T0 + 10_000


def test_clock_state_during_a_backward_step() -> None:
    assert clock_state_of(None) is ClockState.OK
    far = -20_000
    found = looks([at(0.0, 0, 0, 0), *(at(float(s), far, far, far) for s in range(1, 40))])
    states = [clock_state_of(reckoning).value for reckoning in found]
    assert states == ["ok", *["clock_stepped"] * 10, *["clock_behind"] * 14, *["ok"] * 15]


def test_a_suspend_is_not_a_step() -> None:
    first, second = looks([at(0.0, 0, 0, 0), at(7_200.0, 0, 0, 0)])
    assert not first.stepped
    assert not second.stepped
    assert second.now_ms == T0 + 7_200_000


DAY_MS = 86_400_000


def test_a_large_forward_leap_is_never_trusted_and_clears_when_reverted() -> None:
    far = 35 * DAY_MS
    wrong = [at(float(s), far, far, 0) for s in range(1, 4_000)]
    found = looks([at(0.0, 0, 0, 0), *wrong, *(at(float(s), 0, 0, 0) for s in range(4_000, 4_011))])
    assert all(one.stepped for one in found[1:-1])
    assert [one.now_ms for one in found] == [T0 + 1_000 * s for s in range(4_011)], "a plausible instant, all along"
    assert not found[-1].stepped


def test_an_operator_can_accept_a_leap() -> None:
    far = 60 * 3_600_000
    found = looks([at(0.0, 0, 0, 0), *(at(float(s), far, far, far) for s in range(1, 90))])
    now = at(90.0, far, far, far)
    after = estimate_time(
        with_step_accepted(found[-1]),
        now[1],
        mono_s=now[0],
        committed_ms=T0 + 89_000,
        unstepped_ms=T0,
        voters=3,
        timing=TIMING,
    )
    assert (after.stepped, after.now_ms) == (False, T0 + 90_000 + far)


def test_clocks_that_were_hours_behind_are_trusted_once_corrected() -> None:
    back = -DAY_MS
    behind = [at(float(s), back, back, back) for s in range(1, 3 * 3_600, 10)]
    found = looks([at(0.0, 0, 0, 0), *behind, *(at(10_800.0 + s, 0, 0, 0) for s in range(11))])
    assert found[-2].stepped
    assert (found[-1].stepped, found[-1].now_ms) == (False, T0 + 10_810_000)


@pytest.mark.parametrize(
    ("gap_ms", "unset_ms", "stepped"),
    [
        (60 * 3_600_000, 60 * 3_600_000, False),  # the cluster was down for a weekend
        (60 * 3_600_000, 0, True),  # this voter ran all the time, and its clock was set meanwhile
        (3_600_000, 0, False),
        (35 * DAY_MS, 35 * DAY_MS, True),  # it was started with such a clock: nobody was away for so long, as a rule
    ],
)
def test_a_takeover_distinguishes_a_clock_leap_from_cluster_downtime(gap_ms: int, unset_ms: int, stepped: bool) -> None:
    (found,) = looks([at(0.0, gap_ms, gap_ms, gap_ms)], unset_ms=T0 + unset_ms)
    assert (found.stepped, found.now_ms) == (stepped, T0 if stepped else T0 + gap_ms)


@pytest.mark.parametrize(("days", "is_downtime"), [(6, True), (8, False)])
def test_a_single_voter_takes_up_to_a_week_for_downtime(days, is_downtime) -> None:
    gap_ms = days * DAY_MS
    (found,) = looks([at(0.0, gap_ms)], voters=1, unset_ms=T0 + gap_ms)
    assert (found.stepped, found.now_ms) == ((False, T0 + gap_ms) if is_downtime else (True, T0))


def test_a_development_voter_trusts_any_downtime() -> None:
    later_ms = T0 + 400 * DAY_MS
    times = {"mono_s": 0.0, "committed_ms": T0, "unstepped_ms": later_ms}
    found = estimate_time(None, [later_ms], **times, voters=1, timing=TIMING, trusts_any_outage=True)
    assert (found.stepped, found.now_ms) == (False, later_ms)


def test_the_first_owner_of_a_cluster_trusts_its_clocks() -> None:
    (found,) = looks([at(0.0, 0, 0, 0)], committed_ms=0)
    assert (found.stepped, found.now_ms) == (False, T0)
