"""`on_unknown = "release"`: a run of unknown outcome stays on record and holds nothing; it is never repeated by itself."""

import pytest

from fencepost.runner.checkpoint.ops.schedule_ops import Prune
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.schedule_spec import PoolSpec, Retry
from fencepost.worker.protocol import CannotTell
from tests.rigs.checkpoint import HOUR_MS, Book, owned_book, spec

DAY_MS = 24 * HOUR_MS


def released(**changes: object) -> tuple[Book, str]:
    """Return a checkpoint, and a run of it that was given up."""
    book = Book()
    book.acquire()
    schedule = spec(**{"on_unknown": "release", "pool": "one", **changes})
    assert book.apply(schedule, pools=(PoolSpec("one", 1),)).kind == "done"
    run_id = book.a_run()
    book.claim(run_id, authorities=("one",))
    book.admit(run_id)
    book.lose(run_id)
    assert book.states(run_id) == ("Unknown", "Unknown")
    return book, run_id


def next_run(book: Book) -> str:
    (run_id,) = book.materialise(book.now_ms).detail["runs"]
    return run_id


@pytest.mark.parametrize("overlap", ["skip", "queue_one", "allow"])
def test_the_next_run_starts_beside_one_that_was_released(overlap: str) -> None:
    book, _ = released(overlap=overlap, **({"max_concurrent": 1} if overlap == "allow" else {}))
    book.now_ms = 2_000
    later = next_run(book)
    assert book.claimable() == [later]
    assert book.claim(later, authorities=("one",)).kind == "claimed", "its pool has room again"


def test_its_real_result_still_gets_on_record() -> None:
    book, run_id = released()
    book.now_ms = 2_000
    book.finish(run_id)
    assert book.states(run_id) == ("Succeeded", "Succeeded")
    assert book.run(run_id).ended_ms == 2_000


def test_a_confirmed_failure_is_tried_again_in_its_turn() -> None:
    book, run_id = released(retry=Retry(attempts=2))
    book.now_ms = 2_000
    later = next_run(book)
    book.claim(later, authorities=("one",))
    book.finish(run_id, succeeded=False)
    assert book.states(run_id) == ("Pending", "Failed")
    assert book.claimable() == []
    book.admit(later)
    book.finish(later)
    book.now_ms += 1_000
    assert book.claimable() == [run_id]


def test_a_confirmed_failure_takes_the_slot_if_nothing_else_has_it() -> None:
    book, run_id = released(retry=Retry(attempts=2))
    book.finish(run_id, succeeded=False)
    assert book.run(run_id).holds_slot


def test_a_cancel_or_another_word_of_its_worker_takes_nothing_back() -> None:
    book, run_id = released()
    assert book.report(CannotTell, run_id, alive=True).kind == "evidence"
    book.cancel(run_id)
    assert book.states(run_id) == ("Cancelling", "Cancelling")
    book.now_ms = 2_000
    assert book.claim(next_run(book), authorities=("one",)).kind == "claimed"


def test_a_released_run_is_forgotten_in_its_time_and_no_other_unknown_one() -> None:
    for on_unknown, stays in (("release", False), ("hold", True)):
        book, run_id = released(on_unknown=on_unknown, retention_s=3_600)
        book.now_ms = DAY_MS
        schedule = queries.schedule_named(book.db, "demo", "tick")
        assert schedule is not None
        book.do(Prune(schedule.schedule_id, DAY_MS, 100))
        assert (queries.run(book.db, run_id) is not None) is stays


def test_a_run_that_is_being_stopped_keeps_its_places_until_that_is_confirmed() -> None:
    book = owned_book(spec(on_unknown="release"))
    run_id = book.admitted(1_000)
    book.cancel(run_id)
    book.lose(run_id)
    assert book.states(run_id) == ("Cancelling", "Cancelling")
    book.now_ms = 2_000
    assert book.materialise(2_000).detail["runs"] == []
