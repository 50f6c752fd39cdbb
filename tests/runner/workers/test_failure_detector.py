from itertools import product

import pytest

from fencepost.runner.checkpoint.ops.attempt_ops import FenceOp, LoseOp
from fencepost.runner.checkpoint.records import Attempt, AttemptState
from fencepost.runner.checkpoint.tables.runs.open_attempts import WorkerAttempts
from fencepost.runner.settings import Timing
from fencepost.runner.workers.contact import Contact
from fencepost.runner.workers.failure_detector import attempts_to_check, overdue_attempt_ops, update_timers
from fencepost.runner.workers.registry import PermitRequestSeen
from fencepost.worker.engine.commands.record import Limits
from fencepost.worker.protocol import MAX_POLL_S
from fencepost.worker.timing import Timing as WorkerTiming
from tests.support.rows import attempt, contact, held

TIMING = Timing()
S = AttemptState
LISTED = contact(held=held(), served_s=100.0)


def why(
    row: Attempt,
    *,
    by: Contact | None = None,
    since_s: float = 100.0,
    served_s: float = 100.0,
    ask: PermitRequestSeen | None = None,
    epoch: int = 3,
    now_ms: int = 0,
) -> tuple[type, str] | None:
    """Return the kind and reason of what is proposed about one attempt, or None."""
    key = (row.run_id, row.n)
    watches = update_timers({}, [row], since_s)
    asks = {key: ask} if ask else {}
    found = overdue_attempt_ops(
        [row],
        watches,
        asks,
        lambda name: by if by is not None and by.worker == name else None,
        epoch=epoch,
        served_s=served_s,
        now_ms=now_ms,
        timing=TIMING,
    )
    assert all((op.run_id, op.attempt) == (row.run_id, row.n) for op in found)
    assert not found or row in to_check([row], by if by and by.worker == row.worker else None, served_s)
    return (type(found[0]), found[0].why) if found else None


def to_check(rows, by, served_s=100.0, requests=None):
    indexed = WorkerAttempts()
    for row in rows:
        indexed.put(row)
    return attempts_to_check({rows[0].worker: indexed}, requests or {}, lambda _: by, served_s=served_s, timing=TIMING)


def test_only_attempts_that_their_live_worker_is_running_go_unchecked():
    states, incarnations = (S.ACCEPTED, S.ADMITTED, S.CLAIMED, S.CANCELLING), (LISTED.incarnation, "earlier")
    cases = product(states, incarnations, (None, 1_000), ("listed", "absent"))
    rows = [
        attempt(f"{listing} {n}", state=state, incarnation=incarnation, timeout_ms=timeout_ms)
        for n, (state, incarnation, timeout_ms, listing) in enumerate(cases)
    ]
    listed = {key: each for row in rows if "listed" in row.run_id for key, each in held(row.run_id).items()}
    worker, running = contact(held=listed, served_s=100.0), [rows[0], rows[8]]
    assert [row for row in rows if row not in to_check(rows, worker)] == running
    assert to_check(rows, worker, 100.0 + TIMING.contact_s) == to_check(rows, None) == rows
    assert to_check(running, worker, requests={(rows[8].run_id, 1): None}) == [rows[8]]


def test_the_defaults_are_those_of_the_table() -> None:
    assert (TIMING.claim_s, TIMING.acquire_s, TIMING.poll_s, TIMING.contact_s) == (15.0, 2.0, 5.0, 30.0)
    assert (TIMING.stop_grace_s, TIMING.stop_deadline_s, TIMING.drain_s, TIMING.stalled_s) == (10.0, 30.0, 30.0, 1.0)
    theirs = WorkerTiming()
    assert (theirs.grant_expiry_s, theirs.poll_wait_s, MAX_POLL_S) == (60.0, 5.0, 5.0)
    assert Limits().stop_grace_s == TIMING.stop_grace_s, "what the engine gives is what the owner waits for"


def test_a_claim_made_before_a_takeover_is_fenced_15_s_after_the_takeover() -> None:
    row = attempt(state=S.CLAIMED)
    assert why(row, since_s=0.0, served_s=14.9) is None
    assert why(row, since_s=0.0, served_s=15.0) == (FenceOp, "claim_deadline")


def test_a_claim_is_fenced_15_s_after_the_claim_or_last_permit_request() -> None:
    row = attempt(state=S.CLAIMED)
    by = contact(served_s=114.0)
    assert why(row, by=by, served_s=114.9) is None
    assert why(row, by=by, served_s=115.0) == (FenceOp, "claim_deadline")
    asked = PermitRequestSeen("i1", 9, served_s=110.0)
    assert why(row, by=by, served_s=124.9, ask=asked) is None
    assert why(row, by=by, served_s=125.0, ask=asked) == (FenceOp, "claim_deadline")


def test_a_claim_of_a_replaced_incarnation_is_fenced_at_once() -> None:
    assert why(attempt(state=S.CLAIMED), by=contact(incarnation="i2")) == (FenceOp, "incarnation_replaced")


@pytest.mark.parametrize("state", [S.ADMITTED, S.ACCEPTED, S.CANCELLING])
def test_a_silent_worker_is_lost_after_30_s(state: AttemptState) -> None:
    row = attempt(state=state)
    assert why(row, by=LISTED, since_s=120.0, served_s=129.9) is None
    assert why(row, by=LISTED, since_s=120.0, served_s=130.0) == (LoseOp, "worker_out_of_contact")


@pytest.mark.parametrize("state", [S.ADMITTED, S.ACCEPTED, S.CANCELLING])
def test_an_unseen_worker_counts_as_silent_since_the_takeover(state: AttemptState) -> None:
    assert why(attempt(state=state), since_s=0.0, served_s=29.9) is None
    assert why(attempt(state=state), since_s=0.0, served_s=30.0) == (LoseOp, "worker_out_of_contact")


@pytest.mark.parametrize("state", [S.ADMITTED, S.ACCEPTED, S.CANCELLING])
def test_a_new_incarnation_loses_what_it_cannot_observe(state: AttemptState) -> None:
    row = attempt(state=state)
    new = contact(incarnation="i2", served_s=100.0)
    assert why(row, by=new) == (LoseOp, "incarnation_replaced")
    blind = contact(incarnation="i2", served_s=100.0, held=held(observable=False))
    assert why(row, by=blind) == (LoseOp, "incarnation_replaced")
    sees = contact(incarnation="i2", served_s=100.0, held=held(observable=True))
    assert why(row, by=sees) is None
    other_ledger = contact(incarnation="i2", ledger="l2", served_s=100.0, held=held(observable=True))
    assert why(row, by=other_ledger) == (LoseOp, "incarnation_replaced")


@pytest.mark.parametrize("state", [S.ADMITTED, S.ACCEPTED])
def test_absence_from_a_poll_loses_only_if_the_poll_could_know(state: AttemptState) -> None:
    row = attempt(state=state)
    poll = contact(number=10, served_s=100.0)
    assert why(row, by=poll) == (LoseOp, "not_held")
    assert why(row, by=poll, ask=PermitRequestSeen("i1", 9, 99.0)) == (LoseOp, "not_held")
    assert why(row, by=poll, ask=PermitRequestSeen("i1", 10, 99.0)) is None
    assert why(row, by=poll, ask=PermitRequestSeen("i1", 11, 99.0)) is None
    assert why(row, by=contact(epoch=0, served_s=100.0)) is None
    assert why(row, by=contact(epoch=2, served_s=100.0)) is None
    assert why(row, by=contact(complete=False, served_s=100.0)) is None
    assert why(row, by=contact(held=held(phase="reserved"), served_s=100.0)) is None


def test_a_stop_that_is_not_confirmed_is_unresolved_after_grace_and_deadline() -> None:
    row = attempt(state=S.CANCELLING)
    by = contact(held=held(), served_s=139.0)
    assert why(row, by=by, served_s=139.9) is None
    assert why(row, by=by, served_s=140.0) == (LoseOp, "stop_deadline")
    assert why(attempt(state=S.CANCELLING, unresolved=True), by=by, served_s=900.0) is None


def test_evidence_describes_the_last_contact() -> None:
    row = attempt(state=S.ACCEPTED)
    watches = update_timers({}, [row], 0.0)
    restarted = contact(incarnation="i2", held=held(phase="consumed", observable=False))
    for by, words in ((None, "has not polled"), (restarted, "incarnation i2, lists it as consumed")):
        known = {} if by is None else {"w1": by}
        (op,) = overdue_attempt_ops([row], watches, {}, known.get, epoch=3, served_s=30.0, now_ms=0, timing=TIMING)
        assert isinstance(op, LoseOp)
        assert words in op.evidence


def test_a_timer_restarts_with_each_state_and_is_dropped_with_the_attempt() -> None:
    first = update_timers({}, [attempt(state=S.CLAIMED), attempt("r2")], 1.0)
    second = update_timers(first, [attempt(state=S.ADMITTED)], 5.0)
    assert {key: seen.since_s for key, seen in first.items()} == {("r1", 1): 1.0, ("r2", 1): 1.0}
    assert {key: seen.since_s for key, seen in second.items()} == {("r1", 1): 5.0}
    assert update_timers(second, [attempt(state=S.ADMITTED)], 9.0) == second


def test_a_handed_over_attempt_is_awaited_for_ten_minutes_under_any_owner() -> None:
    """Its run stays Active, and a cancel waits for the worker's return."""
    before, minutes = contact(incarnation="i1", served_s=10.0), 60_000
    for state in (S.ADMITTED, S.ACCEPTED, S.CANCELLING):
        row = attempt(state=state, handed_over_by="i1", handed_over_ms=1_000)
        for known in (before, None):  # the owner that heard it last, and the next one
            assert why(row, by=known, served_s=500.0, now_ms=1_000 + 10 * minutes - 1) is None
            assert why(row, by=known, served_s=500.0, now_ms=1_000 + 10 * minutes) == (LoseOp, "worker_out_of_contact")


def test_the_handover_grace_ends_when_the_worker_returns() -> None:
    row = attempt(state=S.ACCEPTED, handed_over_by="i1", handed_over_ms=1_000)
    back = contact(incarnation="i2", held=held(), served_s=100.0)
    assert why(row, by=back, served_s=129.0, now_ms=2_000) is None
    assert why(row, by=back, served_s=130.0, now_ms=2_000) == (LoseOp, "worker_out_of_contact")
    assert why(row, by=contact(incarnation="i2", served_s=100.0), now_ms=2_000) == (LoseOp, "incarnation_replaced")


def test_the_stop_deadline_counts_from_the_workers_return() -> None:
    row = attempt(state=S.CANCELLING, handed_over_by="i1", handed_over_ms=1_000)
    back = contact(incarnation="i2", held=held(), since_s=400.0, served_s=439.0)
    assert why(row, by=back, since_s=0.0, served_s=439.0, now_ms=2_000) is None
    assert why(row, by=back, since_s=0.0, served_s=440.0, now_ms=2_000) == (LoseOp, "stop_deadline")


STEPPED_MS = 200_000  # cluster time, well past the response deadline of `webhook_attempt`


def webhook_attempt(state: AttemptState = S.ADMITTED) -> Attempt:
    """Return a webhook attempt that can be in flight for 61 s."""
    return attempt(state=state, admitted_ms=0, timeout_ms=1_000)


@pytest.mark.parametrize("by", [None, LISTED], ids=["never_polled", "listed"])
def test_a_clock_step_does_not_expire_a_silent_workers_webhook(by: Contact | None) -> None:
    assert why(webhook_attempt(), by=by, served_s=160.9, now_ms=STEPPED_MS) is None
    assert why(webhook_attempt(), by=by, served_s=161.0, now_ms=STEPPED_MS) == (LoseOp, "no_answer")


def test_a_clock_step_expires_an_unlisted_webhook_only_if_the_poll_followed_its_permit_request() -> None:
    row, by = webhook_attempt(), contact(served_s=100.0)
    ask = PermitRequestSeen(incarnation=by.incarnation, number=by.number, served_s=100.0)
    assert why(row, by=by, ask=ask, now_ms=STEPPED_MS) is None
    assert why(row, by=by, now_ms=STEPPED_MS) == (LoseOp, "no_answer")


def test_a_webhooks_timer_runs_from_its_permit() -> None:
    timers = update_timers({}, [attempt(state=S.CLAIMED, timeout_ms=1_000)], 1.0)
    for served_s, state in ((2.0, S.ADMITTED), (3.0, S.ACCEPTED), (4.0, S.CANCELLING)):
        timers = update_timers(timers, [webhook_attempt(state)], served_s)
        assert timers["r1", 1].since_s == 2.0
