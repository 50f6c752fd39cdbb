"""Deliveries that are sent once more because somebody asks."""

from fencepost.runner import schedule_spec
from fencepost.runner.checkpoint.ops.attempt_ops import CloseOp
from fencepost.runner.checkpoint.ops.management_ops import MissedInstants, Redeliver, SetFrozen
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.ops.schedule_ops import Delete, DeleteEndpoint
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.ids import idempotency_key
from tests.rigs.checkpoint import HOUR_MS, Book, delivering, hook, owned_book


def redeliver(book: Book, run_id: str, *, succeeded: bool = False) -> OpResult:
    return book.do(Redeliver(book.operation(principal="olga"), (run_id,), succeeded=succeeded))


def ended(*, succeeded: bool = False) -> tuple[Book, str]:
    book = delivering(hook(retry=schedule_spec.Retry(attempts=1)))
    run_id = book.admitted(1_000)
    book.now_ms = 2_000
    book.finish(run_id, succeeded=succeeded)
    assert book.run(run_id).state.value == ("Succeeded" if succeeded else "Failed")
    return book, run_id


def test_a_failed_delivery_is_sent_again_under_the_same_key_and_has_a_whole_day() -> None:
    book, run_id = ended()
    before, book.now_ms = book.run(run_id), 30 * HOUR_MS
    assert redeliver(book, run_id).detail == {"runs": [run_id], "left": []}
    run = book.run(run_id)
    assert (run.ended_ms, run.closes_ms, run.reopened_after) == (None, 54 * HOUR_MS + 1, 1)
    assert (run.holds_slot, run.beside, run.apart) == (False, True, True)
    assert book.claimable() == [run_id]
    assert book.claim(run_id, 2).kind == "claimed"
    keys = {idempotency_key(each.schedule_id, each.occurrence) for each in (before, run)}
    assert len(keys) == 1


def test_its_retries_begin_anew() -> None:
    book, run_id = ended()
    redeliver(book, run_id)
    book.claim(run_id, 2)
    book.admit(run_id, 2, reservation="x2")
    book.finish(run_id, 2, succeeded=False)
    assert book.states(run_id) == ("Failed", "Failed", "Failed")


def test_one_that_was_never_sent_is_sent_after_all() -> None:
    book = delivering()
    run_id = book.a_run(1_000)
    book.now_ms = 25 * HOUR_MS
    assert queries.expired_pending_run_ids(book.db, book.now_ms, 9) == [run_id]
    assert book.claim(run_id).reason == "window_passed"
    assert book.do(CloseOp(run_id)).detail["state"] == "Skipped"
    assert redeliver(book, run_id).kind == "done"
    assert book.claim(run_id).kind == "claimed"


def test_one_that_succeeded_is_sent_again_only_if_that_is_meant() -> None:
    book, run_id = ended(succeeded=True)
    assert redeliver(book, run_id).reason == "has_succeeded"
    assert redeliver(book, run_id, succeeded=True).kind == "done"
    assert book.run(run_id).state.value == "Pending"


def test_what_cannot_be_sent_again_is_refused_and_nothing_changes() -> None:
    book = owned_book()
    command = book.admitted(1_000)
    book.finish(command, succeeded=False)
    assert redeliver(book, command).reason == "no_delivery"
    assert redeliver(book, "absent").reason == "no_such_run"
    book, run_id = ended()
    redeliver(book, run_id)
    refused = redeliver(book, run_id)
    assert (refused.reason, refused.detail["state"], refused.changed) == ("not_ended", "Pending", ())
    book.cancel(run_id)
    book.do(Delete(book.operation(), "demo", "tick"))
    assert book.do(DeleteEndpoint(book.operation(), "demo", "ledger")).kind == "done"
    assert redeliver(book, run_id).reason == "no_such_endpoint"


def test_while_frozen_it_waits() -> None:
    book, run_id = ended()
    book.do(SetFrozen(book.operation(), True))
    assert redeliver(book, run_id).kind == "done"
    assert book.claim(run_id, 2).reason == "frozen"


def test_what_came_of_it_before_it_was_asked_for_again_does_not_count() -> None:
    book = delivering(hook(retry=schedule_spec.Retry(attempts=1)))
    run_id = book.admitted(1_000)
    book.now_ms += 61_000
    book.lose(run_id, why="no_answer")
    redeliver(book, run_id)
    assert book.finish(run_id).reason == "not_awaited"
    assert book.states(run_id) == ("Pending", "Failed")


def missed(book: Book, first_ms: int, last_ms: int, *, until_ms: int | None = None) -> None:
    """Put a range of instants, one each second, on record as missed."""
    book.now_ms = max(book.now_ms, last_ms)
    count = (last_ms - first_ms) // 1_000 + 1
    gap = schedule_spec.Missed(first_ms, last_ms, count, "missed_window")
    assert book.materialise(missed=(gap,), until_ms=until_ms or last_ms).detail["missed"] == count


def made_up_for(book: Book, instants: tuple[int, ...], *left: tuple[int, int], first_ms: int = 1_000) -> OpResult:
    """Ask for some instants of a range."""
    schedule = queries.schedule_named(book.db, "demo", "tick")
    assert schedule is not None
    rest = tuple(schedule_spec.Missed(a, b, (b - a) // 1_000 + 1, "missed_window") for a, b in left)
    part = MissedInstants(schedule.schedule_id, schedule.definition_revision, first_ms, instants, rest)
    return book.do(Redeliver(book.operation(principal="olga"), (), (part,)))


def ranges(book: Book) -> list[tuple[int, int, int]]:
    return book.db.execute("SELECT first_ms, last_ms, count FROM skips ORDER BY first_ms").fetchall()


def test_missed_instants_become_runs_of_their_own_and_leave_their_range() -> None:
    book = delivering()
    missed(book, 1_000, 9_000)
    made = made_up_for(book, (4_000, 5_000), (1_000, 3_000), (6_000, 9_000)).detail["runs"]
    assert [book.run(run_id).scheduled_for_ms for run_id in made] == [4_000, 5_000]
    assert ranges(book) == [(1_000, 3_000, 3), (6_000, 9_000, 4)]
    assert queries.counts_by_state(book.db)["Skipped"] == 7
    assert book.claimable() == sorted(made)
    lines = {row[:2] for row in book.db.execute("SELECT line_revision, line_ordinal FROM skips")}
    assert len(lines) == 2, "each range has a line of the trail, which goes with it"
    missed(book, 10_000, 11_000)
    assert ranges(book)[-1] == (10_000, 11_000, 2), "what is missed later never reaches over what runs now"
    assert made_up_for(book, (10_000, 11_000), first_ms=10_000).kind == "done"
    assert len(ranges(book)) == 2


def test_a_range_that_has_changed_or_is_told_wrong_stays_as_it_is() -> None:
    book = delivering()
    missed(book, 1_000, 5_000)
    for instants, left in (
        ((1_000,), ((3_000, 5_000),)),
        ((1_000, 2_000), ((2_000, 5_000),)),
        ((1_000,), ()),
        ((), ((1_000, 5_000),)),
        ((1_000, 6_000), ((2_000, 5_000),)),
    ):
        assert made_up_for(book, instants, *left).reason == "stale_plan", (instants, left)
    assert made_up_for(book, (2_000,), (3_000, 5_000), first_ms=2_000).reason == "stale_plan"
    book.apply(hook(body="new"))
    assert ranges(book) == [(1_000, 5_000, 5)]


def test_what_cannot_be_sent_hinders_nothing_else() -> None:
    book, run_id = ended()
    result = book.do(Redeliver(book.operation(), ("absent", run_id)))
    assert (result.kind, result.detail["runs"]) == ("done", [run_id])
    assert result.detail["left"] == [{"run_id": "absent", "why": "no_such_run"}]
