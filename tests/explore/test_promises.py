"""The judges of `promises.py` see what they are there for: each is shown a right history, and wrong ones."""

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
    check_stop_cause,
    check_views,
)

RUNS = Attempt(1, "Accepted", permits=1, submissions=1, work="alive")
SUCCEEDED = RUNS._replace(state="Succeeded", work="succeeded")
LOST = RUNS._replace(state="Unknown")
ONCE = Run("Active", cancelled=False, reopened_after=0, allowed=1, delivers=False)


def test_an_attempt_with_its_evidence_is_right() -> None:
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
def test_an_attempt_that_claims_too_much_is_seen(wrong: Attempt, number: str) -> None:
    assert any(found.startswith(number) for found in check_attempt(wrong))


def test_a_next_attempt_follows_only_what_is_over_and_may_be_tried_again() -> None:
    failed, second = RUNS._replace(state="Failed", work="failed"), RUNS._replace(n=2)
    assert list(check_run(ONCE._replace(allowed=2), [failed, second])) == []
    assert list(check_run(ONCE, [failed, second])) == ["invariant 4: a next attempt exists after 1 confirmed failures"]
    assert list(check_run(ONCE, [LOST, second]))


def test_a_delivery_goes_on_until_it_arrives_and_never_waits_for_a_human() -> None:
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


def test_a_delivery_arrives_at_least_once_in_one_form() -> None:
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


def test_only_a_schedule_that_says_so_lets_go_of_work_whose_outcome_is_unknown() -> None:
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
def test_a_run_that_is_more_definite_than_its_attempts_is_seen(state: str, attempts: list[Attempt]) -> None:
    assert list(check_run(ONCE._replace(state=state), attempts))


def test_work_of_a_run_that_is_cancelled_or_skipped_is_seen() -> None:
    assert list(check_run_work("Active", [RUNS])) == []
    assert list(check_run_work("Cancelled", [RUNS]))
    assert list(check_run_work("Skipped", [SUCCEEDED]))


def test_an_instant_has_one_run_or_lies_in_one_range() -> None:
    assert list(check_occurrences([1, 2, 3], [1], [(2, 3, 2)])) == []
    for runs, skipped in (([1], []), ([1, 2], [(2, 3, 2)]), ([1], [(2, 3, 1)]), ([1, 4], [(2, 3, 2)])):
        assert list(check_occurrences([1, 2, 3], runs, skipped))


def test_an_instant_of_a_shadow_that_runs_is_seen() -> None:
    assert list(check_shadow([1, 2], [3])) == []
    assert list(check_shadow([1, 2], [2, 3]))


def test_a_schedule_follows_each_success_once_and_nothing_else() -> None:
    assert list(check_dependant([1, 2], [1], [2])) == list(check_dependant([1], [1], [2])) == []
    for runs, skipped in (([1], []), ([1, 1, 2], []), ([1, 2], [2]), ([1, 2, 3], [])):
        assert list(check_dependant([1, 2], runs, skipped)), (runs, skipped)


def test_what_a_human_answers_for_counts_no_more_and_all_else_does() -> None:
    attested = RUNS._replace(state="Quiesced")
    assert [one.counts for one in (RUNS, LOST, attested)] == [True, True, True]
    assert [one.counts for one in (SUCCEEDED, attested._replace(vouched=True))] == [False, False]
    assert list(check_overlap({"r1": 1, "r2": 1}, 2)) == []
    assert list(check_overlap({"r1": 1, "r2": 1}, 1))
    assert list(check_overlap({"r1": 2}, 2))


def test_a_voter_with_another_digest_is_seen() -> None:
    digests: dict[int, bytes] = {}
    assert list(check_digests(digests, "node1", 7, b"a")) == list(check_digests(digests, "node2", 7, b"a")) == []
    assert list(check_digests(digests, "node3", 7, b"b"))


def test_a_statement_against_who_sees_the_work_is_seen_unless_it_insists() -> None:
    assert list(check_attestation("alive", heard=True, insists=False))
    for right in (("gone", True, False), ("alive", False, False), ("alive", True, True)):
        work, heard, insists = right
        assert list(check_attestation(work, heard=heard, insists=insists)) == [], right


def test_an_end_without_a_cause_is_seen() -> None:
    assert list(check_stop_cause([False, True])) == []
    assert list(check_stop_cause([False, False]))


def test_answers_that_differ_are_seen() -> None:
    assert list(check_views({"status": {"Failed": 1}, "runs": {"Failed": 1}, "metrics": {"Failed": 1}})) == []
    assert list(check_views({"status": {"Failed": 1}, "runs": {"Failed": 1}, "metrics": {"Failed": 2}}))


def test_a_credential_that_reaches_beyond_its_namespaces_is_seen() -> None:
    assert list(check_scope(None, ["a", None])) == list(check_scope({"a"}, ["a", "a"])) == []
    assert list(check_scope({"a"}, ["a", "b"]))
    assert list(check_scope({"a"}, [None])), "what all namespaces share"


def test_what_is_said_never_to_have_started_did_not() -> None:
    refused = RUNS._replace(state="Failed", reason="not_started", work="refused")
    assert list(check_attempt(refused)) == list(check_run_work("Skipped", [refused])) == []
    assert list(check_attempt(refused._replace(work="failed")))
