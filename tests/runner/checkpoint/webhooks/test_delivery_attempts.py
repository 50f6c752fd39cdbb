"""A delivery attempt is never Unknown and expires with its timeout; a late 2xx still counts."""

import pytest

from fencepost.runner.checkpoint.records import AttemptState
from fencepost.runner.checkpoint.states import attempt_commands as words
from fencepost.runner.checkpoint.states.attempt import step
from fencepost.runner.checkpoint.states.attempt_commands import Reason
from fencepost.runner.checkpoint.states.attempt_guards import in_flight_until_ms
from fencepost.worker.protocol import Finish
from tests.support import pairs

A = AttemptState
LOSSES = [words.Lose("no_answer"), pairs.cannot_tell()]


def answer(status: int = 200, **changes: object) -> Finish:
    succeeded = 200 <= status < 300
    reason = None if succeeded else "http"
    return pairs.finish(succeeded=succeeded, reason=reason, exit_code=None, http_status=status, **changes)


def test_an_attempt_is_in_flight_for_a_minute_plus_its_timeout() -> None:
    assert in_flight_until_ms(pairs.delivery_attempt(A.ADMITTED)) == pairs.DELIVERY_DEADLINE_MS
    assert in_flight_until_ms(pairs.delivery_attempt(A.CLAIMED)) is None
    assert in_flight_until_ms(pairs.in_state(A.ADMITTED)) is None, "only a delivery has a bound on its time in flight"


@pytest.mark.parametrize("lost", LOSSES)
@pytest.mark.parametrize(
    ("state", "becomes"), [(A.ADMITTED, A.FAILED), (A.ACCEPTED, A.FAILED), (A.CANCELLING, A.CANCELLED)]
)
def test_a_lost_attempt_stays_open_until_its_timeout(state: A, becomes: A, lost: words.Command) -> None:
    before = pairs.delivery_attempt(state)
    early, decision = step(before, lost, pairs.facts(), now_ms=pairs.DELIVERY_DEADLINE_MS - 1)
    assert (decision, early and early.state) == (words.Kept(Reason.MAY_BE_ANSWERED), state)
    after, decision = step(before, lost, pairs.facts(), now_ms=pairs.DELIVERY_DEADLINE_MS)
    assert after is not None
    assert isinstance(decision, words.Moved)
    assert (after.state, after.reason, after.unresolved) == (becomes, "no_answer", False)
    assert after.ended_ms == pairs.DELIVERY_DEADLINE_MS


@pytest.mark.parametrize("proof_counts", [False, True])
def test_host_proof_finishes_an_attempt_at_once(*, proof_counts: bool) -> None:
    after, _ = step(
        pairs.delivery_attempt(A.ACCEPTED), pairs.quiet(), pairs.facts(accepts_host_proof=proof_counts), now_ms=1_001
    )
    assert after is not None
    assert (after.state, after.reason) == (A.FAILED, "no_answer")


def test_a_response_is_stored_with_its_status() -> None:
    refused = pairs.delivery_after(answer(503, tail="busy"))
    assert (refused.state, refused.reason, refused.http_status, refused.tail) == (A.FAILED, "http", 503, "busy")
    assert pairs.delivery_after(answer(204)).state is A.SUCCEEDED


@pytest.mark.parametrize(
    ("awaited", "report", "generation", "why"),
    [
        (True, answer(), 1, None),
        (False, answer(), 1, Reason.NOT_AWAITED),
        (True, answer(500), 1, Reason.NOT_AWAITED),
        (True, answer(ledger="other"), 1, Reason.LEDGER_DIFFERS),
        (True, answer(), 2, Reason.GENERATION_DIFFERS),
    ],
)
def test_a_late_2xx_counts_while_the_run_waits(
    *, awaited: bool, report: Finish, generation: int, why: Reason | None
) -> None:
    lost = pairs.delivery_after(words.Lose("no_answer"), now_ms=pairs.DELIVERY_DEADLINE_MS)
    after, decision = step(lost, report, pairs.facts(awaited=awaited, generation=generation), now_ms=99_000)
    assert after is not None
    assert after.state is (A.SUCCEEDED if why is None else A.FAILED)
    assert decision == (words.Moved() if why is None else words.Kept(why))


def test_a_late_success_changes_neither_a_confirmed_failure_nor_a_command() -> None:
    for ended in (pairs.delivery_after(answer(500)), pairs.in_state(A.FAILED)):
        after, decision = step(ended, answer(), pairs.facts(awaited=True), now_ms=99_000)
        assert (after and after.state, decision) == (A.FAILED, words.Kept(Reason.NOT_AWAITED))
