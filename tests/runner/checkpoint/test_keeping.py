"""`keep`: the newest so many ended runs stay, older ones go however young they are, and what may matter is never older."""

from collections import Counter
from collections.abc import Callable
from typing import Any

import pytest

from fencepost.runner.checkpoint.apply import expired
from fencepost.runner.checkpoint.apply.idempotency import RESULT_RETENTION_MS
from fencepost.runner.checkpoint.ops.schedule_ops import Apply, Backfill, Delete, SetEnabled
from fencepost.runner.checkpoint.records import SkipRange
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.owner.retention import scan_expired
from tests.rigs.checkpoint import HOUR_MS, SCHEDULE, Book, spec
from tests.rigs.retention import DAY_MS, START_MS, kept, key_at, pruned, ran, row, rows_of, trigger


def keeping(keep: int | None, **changes: Any) -> Book:
    book = Book(now_ms=START_MS)
    book.acquire()
    assert book.apply(spec(keep=keep, **changes)).kind == "done"
    return book


def ran_each_second(book: Book, count: int) -> list[str]:
    """Run the next so many instants, one a second; return their runs."""
    return [ran(book, book.now_ms + 1_000) for _ in range(count)]


def counted(book: Book) -> bool:
    """Return whether each schedule knows how many planned runs are on record."""
    rows = dict(book.db.execute("SELECT schedule_id, COUNT(scheduled_for_ms) FROM runs GROUP BY schedule_id"))
    return all(rows.get(each, 0) == n for each, n in book.db.execute("SELECT schedule_id, kept_runs FROM schedules"))


def test_the_newest_runs_stay_and_older_ones_go_whole() -> None:
    book = keeping(3)
    runs = ran_each_second(book, 5)
    result = pruned(book)
    assert (result.detail["runs"], result.detail["more"], kept(book)) == (2, False, runs[2:])
    assert [rows_of(book, run_id) for run_id in runs[:2]] == [0, 0]
    assert row(book).pruned_before_ms == START_MS + 2_000, "the bound is the newest instant that is gone"
    assert pruned(book).detail["runs"] == 0
    assert counted(book)


@pytest.mark.parametrize(("keep", "retention_s", "left"), [(3, 3_600, 3), (3, 2, 2), (None, 2, 2), (9, 3_600, 6)])
def test_whichever_bound_is_reached_first_decides(keep: int | None, retention_s: int, left: int) -> None:
    book = keeping(keep, retention_s=retention_s)
    runs = ran_each_second(book, 6)
    pruned(book)
    assert kept(book) == runs[-left:]
    assert counted(book)


@pytest.mark.parametrize("held_as", ["pending", "active", "unknown", "cancelling", "unresolved"])
def test_what_is_open_stays_and_takes_nobody_s_place(held_as: str) -> None:
    book = keeping(2, overlap="allow", max_concurrent=9)
    held = book.a_run(START_MS + 1_000) if held_as == "pending" else book.admitted(START_MS + 1_000)
    if held_as in {"unknown", "unresolved"}:
        book.lose(held)
    if held_as in {"cancelling", "unresolved"}:
        book.cancel(held)
    runs = ran_each_second(book, 4)
    assert pruned(book).detail["runs"] == 2
    assert kept(book) == [held, *runs[2:]]
    assert (row(book).pruned_before_ms or 0) > START_MS + 1_000, "its instant lies before the bound, and it stays"
    if held_as == "unknown":
        book.attest(held)
        assert pruned(book).detail["runs"] == 1, "once it has ended it is older than those that are kept"
        assert kept(book) == runs[2:]


def test_a_run_beside_whose_end_an_attempt_is_uncertain_stays_and_hides_no_other() -> None:
    book = keeping(1)
    uncertain, *_, newest = ran_each_second(book, 5)
    book.edit(f"UPDATE attempts SET state = 'Unknown' WHERE run_id = '{uncertain}'")
    for _ in range(4):
        pruned(book, limit=1)
    assert kept(book) == [uncertain, newest]


def test_what_ended_after_the_bound_of_the_command_stays() -> None:
    book = keeping(1, overlap="allow", max_concurrent=9)
    long = book.admitted(START_MS + 1_000)
    ran_each_second(book, 3)
    book.finish(long)
    pruned(book, before_ms=book.now_ms - 1)
    assert long in kept(book)
    pruned(book)
    assert long not in kept(book)


def test_nothing_that_went_is_planned_or_backfilled_again() -> None:
    book = keeping(1)
    ran_each_second(book, 3)
    pruned(book)
    revision = row(book).definition_revision
    gone_ms, kept_ms = START_MS + 2_000, START_MS + 3_000
    fill = Backfill(book.operation(), "demo", "tick", revision, (gone_ms, kept_ms))
    assert [each["why"] for each in book.do(fill).detail["left"]] == ["pruned", "has_run"]
    for edit in (
        SetEnabled(book.operation(), "demo", "tick", enabled=False),
        SetEnabled(book.operation(), "demo", "tick", enabled=True, catch_up=True),
        Delete(book.operation(), "demo", "tick"),
        Apply(book.operation(), (), (spec(keep=1),)),
    ):
        assert book.do(edit).kind == "done"
        assert row(book).watermark_ms >= gone_ms


def test_backfilled_runs_count_by_their_instant() -> None:
    book = keeping(2)
    book.do(SetEnabled(book.operation(), "demo", "tick", enabled=False))
    book.now_ms += 10_000
    book.do(SetEnabled(book.operation(), "demo", "tick", enabled=True))
    runs = ran_each_second(book, 2)
    instants = (START_MS + 4_000, START_MS + 5_000)
    made = book.do(Backfill(book.operation(), "demo", "tick", row(book).definition_revision, instants))
    assert counted(book)
    for run_id in made.detail["runs"]:
        assert book.claim(run_id).kind == "claimed"
        assert book.admit(run_id).kind == "granted"
        assert pruned(book).detail["runs"] == 0, "none is forgotten before it ended"
        book.finish(run_id)
        assert pruned(book).detail["runs"] == 1, "and then it is the oldest"
    assert kept(book) == runs
    assert counted(book)


def test_a_manual_run_does_not_count_and_is_kept_by_age() -> None:
    book = keeping(1, retention_s=8 * 86_400)
    manual = trigger(book, key_at(START_MS)).detail["run_id"]
    book.cancel(manual)
    runs = ran_each_second(book, 2)
    pruned(book)
    assert kept(book) == [manual, runs[1]]
    book.now_ms = START_MS + RESULT_RETENTION_MS + 1
    pruned(book)
    assert manual in kept(book), "its key is free, and its retention has not passed"
    book.now_ms = START_MS + 8 * DAY_MS + 1
    pruned(book)
    assert manual not in kept(book)
    assert counted(book)


def test_skips_before_the_bound_go_with_their_lines_of_the_trail() -> None:
    book = keeping(2)
    for _ in range(5):  # a run that takes a second too long, each time
        run_id = book.admitted(book.now_ms + 1_000)
        book.now_ms += 1_000
        book.materialise(book.now_ms)
        book.finish(run_id)
    assert skips(book) == [START_MS + n * 1_000 for n in (2, 4, 6, 8, 10)]
    assert (pruned(book).detail["runs"], skips(book)) == (3, [START_MS + n * 1_000 for n in (6, 8, 10)])
    told = [event for event in queries.events(book.db, run_id=None, limit=99) if event.to_state == "Skipped"]
    assert len(told) == 3


def skips(book: Book) -> list[int]:
    rows = queries.runs(book.db, schedule_id=SCHEDULE, state=None, limit=99)
    return sorted(each.first_ms for each in rows if isinstance(each, SkipRange))


def test_the_schedule_goes_on_counting_for_max_runs() -> None:
    book = keeping(1, max_runs=4)
    ran_each_second(book, 3)
    pruned(book)
    ran_each_second(book, 1)
    book.now_ms += 1_000
    assert book.materialise(book.now_ms).detail["runs"] == []


def test_who_waits_in_line_stays_in_line() -> None:
    book = keeping(1, overlap="queue_all")
    ran_each_second(book, 3)
    book.now_ms += 5_000
    waiting = book.materialise(*range(book.now_ms - 4_000, book.now_ms + 1, 1_000)).detail["runs"]
    for n, run_id in enumerate(waiting):
        pruned(book)
        assert kept(book)[-len(waiting) + n :] == waiting[n:]
        book.claim(run_id)
        book.admit(run_id)
        book.finish(run_id)
    pruned(book)
    assert kept(book) == waiting[-1:]


def test_a_lower_number_forgets_more_and_a_higher_one_brings_nothing_back() -> None:
    book = keeping(4)
    runs = ran_each_second(book, 6)
    pruned(book)
    book.apply(spec(keep=2))
    pruned(book)
    book.apply(spec(keep=4))
    assert pruned(book).detail["runs"] == 0
    assert kept(book) == runs[-2:]


def test_a_restored_checkpoint_forgets_as_before() -> None:
    book = keeping(2)
    runs = ran_each_second(book, 3)
    open_one = book.admitted(book.now_ms + 1_000)
    book.restore()
    pruned(book)
    assert kept(book) == [*runs[-2:], open_one]
    assert book.run(open_one).state.value == "Unknown"
    assert counted(book)


def run_times(book: Book, count: int) -> None:
    """Make ended runs fast: as a schedule leaves them that nobody serves, and whose window has passed."""
    instants = tuple(book.now_ms + n * 1_000 for n in range(1, count + 1))
    book.now_ms = instants[-1]
    for run_id in book.materialise(*instants).detail["runs"]:
        book.cancel(run_id)


@pytest.mark.parametrize("retention_s", [3_600, 30 * 86_400])
@pytest.mark.slow
def test_what_forgetting_costs_depends_on_what_goes_and_never_on_what_stays(retention_s: int) -> None:
    costs = set()
    for keep in (20, 400):
        book = keeping(keep, overlap="queue_all", retention_s=retention_s)
        run_times(book, keep + 7)
        acts = (lambda: scan_expired(book.db, "", book.now_ms, book.now_ms), lambda: pruned(book))  # noqa: B023 -- called at once
        costs.add(tuple(steps(book, act) for act in (*acts, *acts)))
        assert len(kept(book)) == keep
    assert len(costs) == 1, costs


def test_many_old_runs_that_ended_lately_hide_the_others_for_a_time(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(expired, "MAX_PASSED_OVER", 3)
    book = keeping(None, retention_s=10, overlap="allow", max_concurrent=9)
    long = [book.admitted(book.now_ms + 1_000) for _ in range(3)]
    runs = ran_each_second(book, 2)
    book.now_ms += 9_000
    for run_id in long:
        book.finish(run_id)
    book.now_ms += 5_000
    assert pruned(book).detail["runs"] == 0, "a look goes past three, and no further"
    book.now_ms += 5_000
    assert (pruned(book).detail["runs"], kept(book)) == (3, runs)
    assert pruned(book).detail["runs"] == 2


def steps(book: Book, act: Callable[[], object]) -> int:
    """Return how many steps SQLite's machine takes: each row that is looked at is one at least."""
    taken = [0]

    def step() -> int:
        taken[0] += 1
        return 0

    book.db.set_progress_handler(step, 1)
    act()
    book.db.set_progress_handler(None, 1)
    return taken[0]


def test_a_set_of_runs_costs_as_many_statements_as_one() -> None:
    book = keeping(1, overlap="queue_all")
    costs = []
    for runs in (1, 1, 50):
        run_times(book, runs)
        ran: list[str] = []
        book.db.set_trace_callback(ran.append)
        assert pruned(book).detail["runs"] == runs - (not costs)
        book.db.set_trace_callback(None)
        costs.append(Counter(statement.split()[0] for statement in ran))
    assert costs[1] == costs[2]
    assert costs[1].total() <= 15


@pytest.mark.slow
def test_the_database_stops_growing() -> None:
    book = keeping(30)
    pages = []
    for _ in range(12):
        for _ in range(30):
            run_id = book.admitted(book.now_ms + 1_000)
            book.now_ms += 1_000
            book.materialise(book.now_ms)  # it is skipped: that leaves a row and a line as well
            book.finish(run_id)
        pruned(book)
        pages.append(book.db.execute("PRAGMA page_count").fetchone()[0])
    assert pages[0] < pages[2], "there was something to fill it"
    assert pages[-1] <= pages[3], pages
    assert book.now_ms < START_MS + HOUR_MS
