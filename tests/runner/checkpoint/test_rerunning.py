"""An occurrence that has ended is run once more: same instant, same key, and never beside what may still be alive."""

from collections.abc import Callable

import pytest

from fencepost.runner.checkpoint.ops.management_ops import Rerun
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.ops.schedule_ops import Delete
from fencepost.runner.ids import idempotency_key
from fencepost.worker.protocol import CannotTell, ConfirmStopped
from tests.rigs.checkpoint import Book, owned_book, rendered_events


def rerun(book: Book, run_id: str, *, succeeded: bool = False) -> OpResult:
    return book.do(Rerun(book.operation(), run_id, succeeded))


def attested(book: Book, run_id: str) -> None:
    book.lose(run_id)
    book.attest(run_id)


ENDS: dict[str, Callable[[Book, str], object]] = {
    "Failed": lambda book, run_id: book.finish(run_id, succeeded=False),
    "Cancelled": lambda book, run_id: (
        book.cancel(run_id),
        book.report(ConfirmStopped, run_id, consumed=True, ended_ms=book.now_ms),
    ),
    "Quiesced": attested,
}


@pytest.mark.parametrize("end", ENDS)
def test_the_same_occurrence_runs_once_more_under_the_same_key_and_a_higher_token(end: str) -> None:
    book = owned_book()
    run_id = book.admitted()
    before, token = book.run(run_id), book.attempt(run_id).token
    ENDS[end](book, run_id)
    assert book.run(run_id).state.value == end
    assert rerun(book, run_id).detail == {"run_id": run_id, "state": "Pending"}
    assert book.claimable() == [run_id]
    assert book.claim(run_id, 2).kind == "claimed"
    again = book.admit(run_id, 2, reservation="x2")
    assert (again.token or 0) > (token or 0)
    assert book.finish(run_id, 2).kind == "recorded"
    run = book.run(run_id)
    assert (run.state.value, run.scheduled_for_ms) == ("Succeeded", before.scheduled_for_ms)
    keys = {idempotency_key(each.schedule_id, each.occurrence) for each in (before, run)}
    assert len(keys) == 1


def test_a_second_failure_is_a_failure_whatever_was_attested_before() -> None:
    book = owned_book()
    run_id = book.admitted()
    attested(book, run_id)
    rerun(book, run_id)
    book.claim(run_id, 2)
    book.admit(run_id, 2, reservation="x2")
    book.finish(run_id, 2, succeeded=False)
    assert book.states(run_id) == ("Failed", "Quiesced", "Failed")


def test_what_succeeded_runs_again_only_if_that_is_said() -> None:
    book = owned_book()
    run_id = book.admitted()
    book.finish(run_id)
    assert rerun(book, run_id).reason == "has_succeeded"
    assert rerun(book, run_id, succeeded=True).kind == "done"


def test_nothing_runs_beside_what_may_be_alive() -> None:
    book = owned_book()
    run_id = book.admitted()
    assert rerun(book, run_id).reason == "not_ended"
    book.lose(run_id)
    assert (refused := rerun(book, run_id)).reason == "uncertain"
    assert refused.detail["state"] == "Unknown"
    assert rerun(book, "absent").reason == "no_such_run"


def test_a_word_that_comes_after_the_attestation_counts() -> None:
    book = owned_book()
    run_id = book.admitted()
    attested(book, run_id)
    book.report(CannotTell, run_id, evidence="alive now: process(es) 20146", alive=True)
    refused = rerun(book, run_id)
    assert (refused.reason, "20146" in refused.detail["reports"][0]["message"]) == ("still_alive", True)
    assert book.do(Rerun(book.operation(), run_id, heard="a worker lists it")).reason == "still_alive"
    assert book.do(Rerun(book.operation(), run_id, despite="20146 was ended")).kind == "done"
    assert "20146 was ended" in (rendered_events(book.db, run_id=run_id, limit=1)[0].why or "")


def test_a_success_is_not_forgotten() -> None:
    book = owned_book()
    run_id = book.admitted()
    book.finish(run_id)
    rerun(book, run_id, succeeded=True)
    book.cancel(run_id)
    assert rerun(book, run_id).reason == "has_succeeded"
    late = book.admitted(book.now_ms + 1_000)
    attested(book, late)
    assert book.finish(late).kind == "evidence"
    assert rerun(book, late).reason == "has_succeeded"


def test_a_deleted_schedule_runs_nothing() -> None:
    book = owned_book()
    run_id = book.admitted()
    book.finish(run_id, succeeded=False)
    book.do(Delete(book.operation(), "demo", "tick"))
    assert rerun(book, run_id).reason == "schedule_deleted"


def test_it_waits_for_its_schedules_slot_like_any_other_run() -> None:
    book = owned_book()
    failed = book.admitted(1_000)
    book.finish(failed, succeeded=False)
    later = book.admitted(book.now_ms + 1_000)
    assert rerun(book, failed).kind == "done"
    assert book.claimable() == []
    book.finish(later)
    assert book.claimable() == [failed]
