"""What the checkpoint keeps of a schedule in shadow: skips that hold nothing up, cancel nothing and are no news."""

from typing import Any

import pytest

from fencepost.runner import schedule_spec
from fencepost.runner.checkpoint.ops.schedule_ops import Backfill, SetEnabled
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.schedule_spec import At, Missed
from tests.rigs import rows
from tests.rigs.checkpoint import HOUR_MS, Book, delivering, owned_book, spec


def shadowed(book: Book, *instants_ms: int) -> Any:
    """Put instants on record as the owner plans them in shadow."""
    book.now_ms = instants_ms[-1]
    first, last, count = instants_ms[0], instants_ms[-1], len(instants_ms)
    result = book.materialise(missed=(Missed(first, last, count, "shadow"),))
    assert result.kind == "done"
    return result


def row(book: Book) -> Schedule:
    found = queries.schedule_named(book.db, "demo", "tick")
    assert found is not None
    return found


def test_a_plan_that_would_run_is_refused() -> None:
    book = owned_book(spec(shadow=True))
    book.now_ms = 1_000
    assert book.materialise(1_000).reason == "malformed_plan"
    assert queries.runs(book.db, schedule_id=None, state=None, limit=10) == []


def test_a_run_that_was_open_goes_on_whatever_the_overlap_policy() -> None:
    book = owned_book(spec(overlap="cancel_previous"))
    run_id = book.admitted(1_000)
    book.apply(spec(overlap="cancel_previous", shadow=True))
    shadowed(book, 2_000, 3_000)
    assert book.states(run_id) == ("Active", "Admitted")
    assert (row(book).planned_runs, row(book).slot_run_id) == (1, run_id)


def test_nobody_is_told_of_an_instant_that_another_scheduler_runs() -> None:
    book = delivering(spec(shadow=True), rows.rule("on-call", "missed", "overdue", "failed"))
    shadowed(book, 1_000, 2_000)
    assert book.db.execute("SELECT COUNT(*) FROM runs").fetchone() == (0,)
    assert row(book).troubled_by is None


def test_a_success_is_expected_from_the_end_of_the_shadow_on() -> None:
    book = owned_book(spec(expect_s=3_600, shadow=True))
    assert row(book).overdue_ms is None
    for enabled in (False, True):
        book.do(SetEnabled(book.operation(), "demo", "tick", enabled=enabled))
        assert row(book).overdue_ms is None
    book.now_ms = 9 * HOUR_MS
    book.apply(spec(expect_s=3_600))
    assert row(book).overdue_ms == 10 * HOUR_MS
    book.apply(spec(expect_s=3_600, shadow=True))
    assert row(book).overdue_ms is None


def test_an_at_of_the_shadow_time_does_not_run_once_the_shadow_has_ended() -> None:
    book = owned_book(spec(trigger=At((5_000, 9 * HOUR_MS)), shadow=True))
    book.now_ms = 60_000
    late = schedule_spec.AnyOf((At((30_000,)), At((9 * HOUR_MS,))))
    assert book.apply(spec(trigger=late)).kind == "done"
    assert row(book).watermark_ms == 60_000


@pytest.mark.parametrize("in_shadow", [True, False])
def test_a_backfill_runs_nothing_of_the_shadow(in_shadow: bool) -> None:
    book = owned_book(spec(shadow=True))
    shadowed(book, 1_000, 2_000)
    if not in_shadow:
        book.apply(spec())
    result = book.do(Backfill(book.operation(), "demo", "tick", row(book).definition_revision, (1_000, 2_000)))
    if in_shadow:
        assert result.reason == "in_shadow"
    else:
        assert (result.detail["runs"], {each["why"] for each in result.detail["left"]}) == ([], {"shadow"})
