"""The retry delay is `backoff * factor ** (k - 1)`, capped at `max`, or 1 s to 1 min after an attempt that never ran."""

from fractions import Fraction

import pytest
from hypothesis import given
from hypothesis import strategies as st

from fencepost.runner import schedule_spec
from fencepost.runner.checkpoint.records import Attempt, AttemptState
from fencepost.runner.checkpoint.states.retry_backoff import retry_delay_ms
from tests.support import pairs
from tests.support.checkpoint import owned_checkpoint, spec
from tests.support.rows import run

DAY_MS = 86_400_000


def failed(n: int = 1) -> Attempt:
    return pairs.in_state(AttemptState.FAILED, n)


def forfeited(n: int = 1) -> Attempt:
    return pairs.attempt_after(pairs.admit(), pairs.forfeit(), n=n)


FAILED, FORFEITED = failed(), forfeited()


def fenced(n: int = 1) -> Attempt:
    return pairs.in_state(AttemptState.NOT_LAUNCHED, n)


@pytest.mark.parametrize(
    ("attempts", "pause"),
    [
        ((failed(),), 1_000),
        ((failed(), failed(2)), 2_000),
        ((failed(), failed(2), failed(3)), 4_000),
        (tuple(failed(n) for n in range(1, 10)), 256_000),
        (tuple(failed(n) for n in range(1, 11)), 300_000),
        ((fenced(),), 1_000),
        ((fenced(), forfeited(2)), 2_000),
        (tuple(forfeited(n) for n in range(1, 7)), 32_000),
        (tuple(forfeited(n) for n in range(1, 8)), 60_000),
        (tuple(forfeited(n) for n in range(1, 101)), 60_000),
        ((forfeited(), failed(2)), 1_000),
        ((failed(), forfeited(2), fenced(3), failed(4)), 2_000),
        ((failed(), failed(2), *(forfeited(n) for n in range(3, 6))), 4_000),
    ],
)
def test_backoff_of_the_default_policy(attempts: tuple[Attempt, ...], pause: int) -> None:
    assert retry_delay_ms(run(), attempts) == pause


def test_a_reopened_run_resets_its_backoff() -> None:
    attempts = (failed(), failed(2), failed(3))
    assert retry_delay_ms(run(reopened_after=3), attempts) == 0
    assert retry_delay_ms(run(reopened_after=2), attempts) == 1_000
    assert retry_delay_ms(run(reopened_after=1), attempts) == 2_000


@given(
    backoff_ms=st.integers(0, DAY_MS),
    factor_milli=st.integers(1_000, 100_000),
    max_ms=st.integers(0, 30 * DAY_MS),
    failures=st.integers(1, 40),
    in_vain=st.integers(0, 3),
)
def test_backoff_follows_the_formula(
    backoff_ms: int, factor_milli: int, max_ms: int, failures: int, in_vain: int
) -> None:
    attempts = [FAILED] * failures
    attempts[failures // 2 : failures // 2] = [FORFEITED] * in_vain
    numbered = [pairs.replace(attempt, n=n) for n, attempt in enumerate(attempts, 1)]
    policy = run(backoff_ms=backoff_ms, factor_milli=factor_milli, max_backoff_ms=max_ms)
    wanted = Fraction(backoff_ms)
    for _ in range(failures - 1):
        wanted *= Fraction(factor_milli, 1_000)
    assert retry_delay_ms(policy, numbered) == min(int(wanted), max_ms, 7 * DAY_MS)


def test_a_factor_just_over_one_reaches_any_maximum_within_the_bound() -> None:
    one = failed()
    many = tuple(pairs.replace(one, n=n) for n in range(1, 21_002))
    policy = run(backoff_ms=1, factor_milli=1_001, max_backoff_ms=7 * DAY_MS)
    assert retry_delay_ms(policy, many) == 7 * DAY_MS
    assert retry_delay_ms(run(backoff_ms=1, factor_milli=1_000, max_backoff_ms=7 * DAY_MS), many) == 1


def test_a_run_uses_the_retry_policy_it_was_created_with() -> None:
    retry = schedule_spec.Retry(attempts=4, backoff_ms=5_000, factor_milli=1_500, max_ms=9_000)
    driver = owned_checkpoint(spec(retry=retry))
    run_id = driver.admitted(1_000)
    driver.apply(spec(retry=schedule_spec.Retry(attempts=1)))
    for n, pause in ((1, 5_000), (2, 7_500), (3, 9_000)):
        driver.finish(run_id, n, succeeded=False)
        assert driver.run(run_id).not_before_ms == driver.now_ms + pause
        driver.now_ms += pause - 1
        assert driver.claim(run_id, n + 1).reason == "not_due"
        driver.now_ms += 1
        assert driver.claim(run_id, n + 1).kind == "claimed"
        assert driver.admit(run_id, n + 1).kind == "granted"
    driver.finish(run_id, 4, succeeded=False)
    assert driver.states(run_id) == ("Failed", "Failed", "Failed", "Failed", "Failed")


def test_a_run_uses_the_exit_codes_it_was_created_with() -> None:
    driver = owned_checkpoint(spec(retry=schedule_spec.Retry(attempts=3, on_exit_codes=(75, -9))))
    run_id = driver.admitted(1_000)
    driver.finish(run_id, succeeded=False, exit_code=-9)
    assert driver.states(run_id) == ("Pending", "Failed")
    driver.now_ms += 1_000
    assert driver.claim(run_id, 2).kind == "claimed"
    driver.admit(run_id, 2)
    driver.finish(run_id, 2, succeeded=False, exit_code=1)
    assert driver.states(run_id) == ("Failed", "Failed", "Failed")


def test_a_host_without_capacity_does_not_use_up_a_retry() -> None:
    driver = owned_checkpoint(spec())
    run_id = driver.admitted(1_000)
    driver.finish(run_id, succeeded=False, reason="not_started", exit_code=None)
    assert driver.states(run_id) == ("Pending", "Failed")
    driver.now_ms += 999
    assert driver.claimable() == []
    driver.now_ms += 1
    assert driver.claimable() == [run_id]


def test_a_throttled_submission_waits_for_retry_after():
    driver = owned_checkpoint(spec())
    run_id = driver.admitted(1_000)
    driver.finish(run_id, succeeded=False, reason="not_started", exit_code=None, retry_after_ms=120_000)
    assert driver.run(run_id).not_before_ms == driver.now_ms + 120_000
