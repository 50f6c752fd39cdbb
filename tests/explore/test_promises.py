"""Each checker in `promises.py` accepts a valid history and rejects invalid ones."""

import pytest

from tests.promises import (
    Attempt,
    Delivery,
    Run,
    check_attempt,
    check_attestation,
    check_delivery,
    check_dependant,
    check_digests,
    check_occurrences,
    check_overlap,
    check_run,
    check_run_work,
    check_scope,
    check_shadow,
    check_single_run_per_period,
    check_stop_cause,
    check_views,
)

RUNS = Attempt(1, "Accepted", permits=1, submissions=1, work="alive")
SUCCEEDED = RUNS._replace(state="Succeeded", work="succeeded")
LOST = RUNS._replace(state="Unknown")
ONCE = Run("Active", cancelled=False, reopened_after=0, allowed=1, delivers=False)


def test_valid_attempts_pass() -> None:
    for right in (
        RUNS,
        SUCCEEDED,
        LOST,
        RUNS._replace(state="Quiesced"),
        RUNS._replace(state="Failed", work="failed"),
        Attempt(1, "NotLaunched", fenced=True),
        Attempt(1, "Failed", "not_consumed", permits=1),
    ):
        assert list(check_attempt(right)) == []


@pytest.mark.parametrize(
    ("wrong", "number"),
    [
        (RUNS._replace(permits=2), "invariant 1"),
        (RUNS._replace(permits=0), "invariant 1"),
        (RUNS._replace(submissions=2), "invariant 2"),
        (RUNS._replace(fenced=True), "invariant 3"),
        (SUCCEEDED._replace(work="failed"), "promise 2"),
        (SUCCEEDED._replace(state="Failed"), "promise 2"),
        (SUCCEEDED._replace(state="Failed", reason="not_consumed"), "promise 2"),
        (RUNS._replace(state="Cancelled"), "invariant 6"),
    ],
)
def test_detects_an_attempt_that_violates_an_invariant(wrong: Attempt, number: str) -> None:
    assert any(found.startswith(number) for found in check_attempt(wrong))


def test_a_retry_requires_a_finished_and_retryable_attempt() -> None:
    failed, second = RUNS._replace(state="Failed", work="failed"), RUNS._replace(n=2)
    assert list(check_run(ONCE._replace(allowed=2), [failed, second])) == []
    assert list(check_run(ONCE, [failed, second])) == ["invariant 4: a next attempt exists after 1 confirmed failures"]
    assert list(check_run(ONCE, [LOST, second]))


def test_a_delivery_retries_until_it_succeeds_and_is_never_unknown() -> None:
    delivery = ONCE._replace(allowed=None, delivers=True)
    lost, second = RUNS._replace(state="Failed", reason="no_answer", work="gone"), RUNS._replace(n=2)
    assert list(check_attempt(lost)) == []
    assert list(check_attempt(lost._replace(work="alive")))
    assert list(check_run(delivery, [lost, second])) == []
    assert list(check_run(delivery._replace(state="Succeeded"), [SUCCEEDED, lost._replace(n=2)])) == []
    assert list(check_run(delivery, [SUCCEEDED, second])), "it has arrived, and is sent again"
    assert list(check_run(delivery._replace(state="Unknown"), [LOST])) == [
        "promise 3: a delivery is Unknown, and waits for a human"
    ]


def test_a_delivery_arrives_at_least_once_with_the_same_content() -> None:
    arrived = ONCE._replace(state="Succeeded", allowed=None, delivers=True)
    came = Delivery("k1", "{}")
    assert list(check_delivery(arrived, [came, came], had_time=True)) == []
    assert list(check_delivery(arrived, [came, came._replace(key="k2")], had_time=True))
    assert list(check_delivery(arrived, [came, came._replace(body="[]")], had_time=True))
    assert list(check_delivery(arrived, [], had_time=True))
    given_up = arrived._replace(state="Failed")
    assert list(check_delivery(given_up, [came], had_time=True))
    assert list(check_delivery(given_up, [came], had_time=False)) == []
    assert list(check_delivery(given_up._replace(cancelled=True), [], had_time=True)) == []


def test_only_a_releasing_schedule_may_release_an_unknown_attempt() -> None:
    released = LOST._replace(released=True)
    unknown = ONCE._replace(state="Unknown")
    assert list(check_run(unknown, [released]))
    assert list(check_run(unknown._replace(releases=True), [released])) == []
    assert (LOST.counts, released.counts) == (True, False)


@pytest.mark.parametrize(
    ("state", "attempts"),
    [
        ("Active", [SUCCEEDED]),
        ("Succeeded", [LOST]),
        ("Cancelled", [LOST]),
        ("Failed", [RUNS._replace(state="Quiesced")]),
        ("Quiesced", [SUCCEEDED]),
    ],
)
def test_detects_a_run_state_that_its_attempts_do_not_support(state: str, attempts: list[Attempt]) -> None:
    assert list(check_run(ONCE._replace(state=state), attempts))


def test_detects_work_of_a_cancelled_or_skipped_run() -> None:
    assert list(check_run_work("Active", [RUNS])) == []
    assert list(check_run_work("Cancelled", [RUNS]))
    assert list(check_run_work("Skipped", [SUCCEEDED]))


def test_an_occurrence_has_one_run_or_one_skip_range() -> None:
    assert list(check_occurrences([1, 2, 3], [1], [(2, 3, 2)])) == []
    for runs, skipped in (([1], []), ([1, 2], [(2, 3, 2)]), ([1], [(2, 3, 1)]), ([1, 4], [(2, 3, 2)])):
        assert list(check_occurrences([1, 2, 3], runs, skipped))


def test_detects_a_run_of_a_shadow_occurrence() -> None:
    assert list(check_shadow([1, 2], [3])) == []
    assert list(check_shadow([1, 2], [2, 3]))


def test_a_dependant_runs_or_skips_once_per_success() -> None:
    assert list(check_dependant([1, 2], [1], [2])) == list(check_dependant([1], [1], [2])) == []
    for runs, skipped in (([1], []), ([1, 1, 2], []), ([1, 2], [2]), ([1, 2, 3], [])):
        assert list(check_dependant([1, 2], runs, skipped)), (runs, skipped)


def test_overlap_counts_all_open_attempts_except_vouched_ones() -> None:
    attested = RUNS._replace(state="Quiesced")
    assert [one.counts for one in (RUNS, LOST, attested)] == [True, True, True]
    assert [one.counts for one in (SUCCEEDED, attested._replace(vouched=True))] == [False, False]
    assert list(check_overlap({"r1": 1, "r2": 1}, 2)) == []
    assert list(check_overlap({"r1": 1, "r2": 1}, 1))
    assert list(check_overlap({"r1": 2}, 2))


def test_detects_a_period_that_two_runs_paid() -> None:
    assert list(check_single_run_per_period("2026-01-05", ["r1", "r1"])) == []
    assert list(check_single_run_per_period("2026-01-05", ["r1", "r2"]))


def test_detects_a_divergent_digest() -> None:
    digests: dict[int, bytes] = {}
    assert list(check_digests(digests, "node1", 7, b"a")) == list(check_digests(digests, "node2", 7, b"a")) == []
    assert list(check_digests(digests, "node3", 7, b"b"))


def test_detects_an_unforced_attestation_of_visibly_live_work() -> None:
    assert list(check_attestation("alive", reported_alive=True, insists=False))
    for right in (("gone", True, False), ("alive", False, False), ("alive", True, True)):
        work, reported_alive, insists = right
        assert list(check_attestation(work, reported_alive=reported_alive, insists=insists)) == [], right


def test_detects_a_stop_without_a_cause() -> None:
    assert list(check_stop_cause([False, True])) == []
    assert list(check_stop_cause([False, False]))


def test_detects_inconsistent_views() -> None:
    assert list(check_views({"status": {"Failed": 1}, "runs": {"Failed": 1}, "metrics": {"Failed": 1}})) == []
    assert list(check_views({"status": {"Failed": 1}, "runs": {"Failed": 1}, "metrics": {"Failed": 2}}))


def test_detects_access_beyond_a_credentials_namespaces() -> None:
    assert list(check_scope(None, ["a", None])) == list(check_scope({"a"}, ["a", "a"])) == []
    assert list(check_scope({"a"}, ["a", "b"]))
    assert list(check_scope({"a"}, [None])), "what all namespaces share"


def test_detects_a_not_started_attempt_that_ran() -> None:
    refused = RUNS._replace(state="Failed", reason="not_started", work="refused")
    assert list(check_attempt(refused)) == list(check_run_work("Skipped", [refused])) == []
    assert list(check_attempt(refused._replace(work="failed")))
