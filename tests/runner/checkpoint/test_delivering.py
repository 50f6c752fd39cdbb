"""Deliveries in the checkpoint: beside each other, tried until their deadline, by the endpoint as it stands."""

import pytest

from fencepost.runner import schedule_spec
from fencepost.runner.checkpoint.ops.attempt_ops import CloseOp
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.ops.schedule_ops import Backfill, DeleteEndpoint, Trigger
from fencepost.runner.checkpoint.records import Endpoint
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.management.forms.fact_text import evidence_lines
from fencepost.worker.protocol import CannotTell, Finish
from tests.rigs.checkpoint import HOUR_MS, Book, delivering, hook, spec
from tests.rigs.rows import endpoint

MINUTE_MS = 60_000


def due(book: Book, *due_ms: int) -> list[str]:
    book.now_ms = max(book.now_ms, *due_ms)
    runs = book.materialise(*due_ms).detail["runs"]
    assert isinstance(runs, list)
    return runs


def sent(book: Book, run_id: str, n: int = 1) -> None:
    """Have a try claimed and permitted."""
    assert book.claim(run_id, n).kind == "claimed"
    assert book.admit(run_id, n, reservation=f"{run_id}.{n}").kind == "granted"


def answered(book: Book, run_id: str, status: int, n: int = 1, **said: object) -> OpResult:
    ok = 200 <= status < 300
    how = {"succeeded": ok, "reason": None if ok else "http", "exit_code": None, "http_status": status}
    return book.report(Finish, run_id, n, **{**how, "ended_ms": book.now_ms, **said})


def tried(book: Book, run_id: str, status: int, n: int = 1, **said: object) -> None:
    """Have one try sent and answered, once it is due."""
    book.now_ms = max(book.now_ms, book.run(run_id).not_before_ms)
    sent(book, run_id, n)
    answered(book, run_id, status, n, **said)


def row(book: Book, name: str = "ledger") -> Endpoint:
    found = queries.endpoint(book.db, "demo", name)
    assert found is not None
    return found


def test_instants_are_delivered_beside_each_other_and_hold_no_slot() -> None:
    book = delivering()
    runs = due(book, 1_000, 2_000, 3_000)
    assert (len(runs), book.claimable()) == (3, sorted(runs))
    for run_id in runs:
        sent(book, run_id)
    assert len(due(book, 4_000)) == 1
    schedule = queries.schedule_named(book.db, "demo", "tick")
    assert schedule is not None
    assert schedule.slot_run_id is None


def test_a_delivery_is_tried_until_its_deadline_with_pauses_that_grow_and_spread() -> None:
    book = delivering()
    (run_id,) = due(book, 1_000)
    pauses = []
    for n in range(1, 12):
        tried(book, run_id, 500, n)
        assert book.run(run_id).state.value == "Pending"
        pauses.append(book.run(run_id).not_before_ms - book.now_ms)
    longest = [min(1_000 * 2**n, 300_000) for n in range(11)]
    assert all(most // 2 <= pause <= most for pause, most in zip(pauses, longest, strict=True))
    assert [pause / most for pause, most in zip(pauses, longest, strict=True)] != [1.0] * 11
    book.now_ms = 24 * HOUR_MS + 1_000
    assert book.do(CloseOp(run_id)).reason == "window_open", "exactly as late still may"
    book.now_ms += 1
    assert book.do(CloseOp(run_id)).detail["state"] == "Failed"


def test_retry_after_is_respected_where_it_is_longer() -> None:
    book = delivering()
    first, second = due(book, 1_000, 2_000)
    tried(book, first, 429, retry_after_ms=90_000)
    assert book.run(first).not_before_ms == book.now_ms + 90_000
    tried(book, second, 503, retry_after_ms=1)
    assert book.run(second).not_before_ms >= book.now_ms + 500


def test_a_waiting_delivery_holds_no_place() -> None:
    book = delivering(places=1)
    first, second = due(book, 1_000, 2_000)
    sent(book, first)
    assert book.claimable() == []
    assert book.claim(second).reason == "endpoint_full"
    answered(book, first, 500)
    assert (row(book).held, book.claim(second).kind) == (0, "claimed")


def test_a_lost_try_is_active_until_its_time_is_over_and_then_the_next_one_comes() -> None:
    book = delivering()
    (run_id,) = due(book, 1_000)
    sent(book, run_id)
    assert book.report(CannotTell, run_id).reason == "may_be_answered"
    assert book.lose(run_id, why="no_answer").reason == "may_be_answered"
    assert book.states(run_id) == ("Active", "Admitted")
    book.now_ms += MINUTE_MS + 1_000
    assert book.lose(run_id, why="no_answer").kind == "recorded"
    assert (book.states(run_id), book.attempt(run_id).reason) == (("Pending", "Failed"), "no_answer")
    assert row(book).failures == 0, "a lost try says nothing of its endpoint"
    assert answered(book, run_id, 200).kind == "recorded"
    assert book.states(run_id) == ("Succeeded", "Succeeded")


def test_a_late_answer_is_evidence_once_another_try_is_under_way() -> None:
    book = delivering()
    (run_id,) = due(book, 1_000)
    sent(book, run_id)
    book.now_ms += MINUTE_MS + 1_000
    book.lose(run_id, why="no_answer")
    book.now_ms += 1_000
    sent(book, run_id, 2)
    assert answered(book, run_id, 200).reason == "not_awaited"
    assert book.states(run_id) == ("Active", "Failed", "Admitted")
    assert "finish Succeeded http_status=200" in evidence_lines(book.attempt(run_id))


def test_a_cancelled_try_that_is_lost_is_cancelled_without_anybody() -> None:
    book = delivering()
    (run_id,) = due(book, 1_000)
    sent(book, run_id)
    book.cancel(run_id)
    book.now_ms += MINUTE_MS + 1_000
    book.lose(run_id, why="no_answer")
    assert book.states(run_id) == ("Cancelled", "Cancelled")
    assert answered(book, run_id, 200).reason is None, "evidence"


def test_a_limit_of_attempts_counts_if_it_is_given() -> None:
    book = delivering(hook(retry=schedule_spec.Retry(attempts=2)))
    (run_id,) = due(book, 1_000)
    tried(book, run_id, 500)
    tried(book, run_id, 502, 2)
    run = book.run(run_id)
    assert (run.state.value, run.reason, book.attempt(run_id, 2).http_status) == ("Failed", "http", 502)


def test_a_trigger_and_a_backfill_are_deliveries_like_others() -> None:
    book = delivering()
    (waits,) = due(book, 5_000)
    triggered = book.do(Trigger(book.operation(), "demo", "tick")).detail
    assert triggered["state"] == "Pending"
    schedule = queries.schedule_named(book.db, "demo", "tick")
    assert schedule is not None
    past = Backfill(book.operation(), "demo", "tick", schedule.definition_revision, (1_000, 2_000))
    made = book.do(past).detail["runs"]
    assert book.claimable() == sorted([waits, str(triggered["run_id"]), *made])
    assert book.run(made[0]).closes_ms == book.now_ms + 24 * HOUR_MS + 1, "its deadline counts from the command"


def test_an_endpoint_has_to_exist_and_stays_while_it_is_used() -> None:
    book = delivering()
    assert book.apply(hook("other", to="absent")).reason == "unknown_endpoint"
    assert book.apply(hook("other", to="spare"), endpoints=(endpoint("spare"),)).kind == "done"
    gone = DeleteEndpoint(book.operation(), "demo", "ledger")
    assert (book.do(gone).reason, book.do(gone).detail) == ("endpoint_used", {"schedule": "demo/tick"})
    (run_id,) = due(book, 1_000)
    assert book.apply(hook(to="spare")).kind == "done"
    gone = DeleteEndpoint(book.operation(), "demo", "ledger")
    assert book.do(gone).detail == {"run_id": run_id}
    book.cancel(run_id)
    assert book.do(DeleteEndpoint(book.operation(), "demo", "ledger")).kind == "done"
    assert book.do(DeleteEndpoint(book.operation(), "demo", "ledger")).reason == "no_such_endpoint"
    assert [each.name for each in queries.endpoints(book.db)] == ["spare"]


def test_an_edited_endpoint_is_what_the_next_try_meets_and_the_one_under_way_keeps_its_time() -> None:
    book = delivering()
    first, second = due(book, 1_000, 2_000)
    sent(book, first)
    changed = book.apply(endpoints=(endpoint(url="https://new.example", timeout_ms=9_000),))
    assert changed.detail["endpoints"] == ["demo/ledger"]
    assert book.apply(endpoints=(endpoint(url="https://new.example", timeout_ms=9_000),)).detail["endpoints"] == []
    sent(book, second)
    assert [book.attempt(run_id).timeout_ms for run_id in (first, second)] == [1_000, 9_000]


@pytest.mark.parametrize("name", ["Bad Name", ""])
def test_an_endpoint_that_cannot_be_named_is_refused(name: str) -> None:
    assert delivering().apply(endpoints=(endpoint(name),)).reason == "bad_name"
    twice = delivering().apply(endpoints=(endpoint(), endpoint()))
    assert (twice.reason, twice.detail) == ("named_twice", {"endpoint": "demo/ledger"})


def test_a_command_and_a_webhook_of_one_schedule_do_not_wait_for_each_other() -> None:
    book = delivering(spec())
    command = book.admitted(1_000)
    book.apply(hook())
    (delivery,) = due(book, 2_000)
    assert book.claim(delivery).kind == "claimed"
    book.apply(spec())
    assert due(book, 3_000) == [], "the command still has the slot"
    book.finish(command)
    assert len(due(book, 4_000)) == 1, "a delivery under way is in nobody's way"
