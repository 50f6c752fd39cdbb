"""A schedule that runs after another one has an instant for each planned run of that one: once, and never before its end."""

from collections.abc import Callable
from typing import Any

import pytest

from fencepost.runner import ids
from fencepost.runner.checkpoint.apply.dependencies import MAX_DEPENDANTS
from fencepost.runner.checkpoint.ops.attempt_ops import CloseOp
from fencepost.runner.checkpoint.ops.management_ops import Rerun, SetFrozen
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.ops.schedule_ops import Backfill, Delete, Prune, SetEnabled, Trigger
from fencepost.runner.checkpoint.records import Run, Schedule, SkipRange
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.queries import MAX_CHAIN
from fencepost.runner.checkpoint.tables.transaction import MAX_DISPLACED
from fencepost.runner.schedule_spec import After, CatchUp, Cron, ScheduleSpec
from tests.rigs import rows
from tests.rigs.checkpoint import CLUSTER, HOUR_MS, Book, delivering, hook, owned_book, spec

MINUTE_MS = 60_000


def after(name: str, of: str = "tick", **changes: Any) -> ScheduleSpec:
    return spec(name, trigger=After(of), schedule_id=f"id of {name}", **changes)


def row(book: Book, name: str = "b") -> Schedule:
    found = queries.schedule_named(book.db, "demo", name)
    assert found is not None
    return found


def record(book: Book, name: str = "b") -> list[tuple[int | None, str, str | None]]:
    """Return instant, state and reason of all that is on record of a schedule, oldest first."""
    found = queries.runs(book.db, schedule_id=row(book, name).schedule_id, state=None, limit=100)[::-1]
    return [
        (each.scheduled_for_ms, each.state.value, each.reason)
        if isinstance(each, Run)
        else (each.first_ms, "Skipped", each.reason)
        for each in found
    ]


def succeed(book: Book, run_id: str, n: int = 1) -> OpResult:
    if not queries.attempts(book.db, run_id)[n - 1 :]:
        assert book.claim(run_id, n).kind == "claimed"
        assert book.admit(run_id, n, reservation=f"{run_id}.{n}").kind == "granted"
    return book.finish(run_id, n)


def test_the_command_in_which_a_run_succeeds_makes_the_instant_once() -> None:
    book = owned_book(spec(), after("b", catch_up=CatchUp(window_s=600)))
    run_id = book.admitted(1_000)
    assert record(book) == []
    book.now_ms = 2 * HOUR_MS
    result = succeed(book, run_id)
    assert record(book) == [(1_000, "Pending", None)]
    made = ids.run_id(CLUSTER, "id of b", ids.format_timestamp(1_000), 1_000)
    assert f"run:{made}" in result.changed
    assert book.run(made).closes_ms == 2 * HOUR_MS + 10 * MINUTE_MS + 1, "its window counts from the success"
    assert book.finish(run_id).kind in {"recorded", "evidence"}
    assert len(record(book)) == 1, "a repeated report makes no second one"


def test_a_run_that_somebody_triggered_makes_none() -> None:
    book = owned_book(spec(), after("b"))
    run_id = book.do(Trigger(book.operation(), "demo", "tick")).detail["run_id"]
    succeed(book, run_id)
    assert record(book) == []


def failed(book: Book, run_id: str) -> None:
    book.finish(run_id, succeeded=False)


def attested(book: Book, run_id: str) -> None:
    book.lose(run_id)
    assert record(book) == [], "it waits while the end of the other is not known"
    book.attest(run_id)


def cancelled(book: Book, run_id: str) -> None:
    book.cancel(run_id)
    assert record(book) == []
    book.lose(run_id)
    book.attest(run_id)


@pytest.mark.parametrize("end", [failed, attested, cancelled])
def test_any_other_end_skips_the_instant_and_names_the_run(end: Callable[[Book, str], None]) -> None:
    book = owned_book(spec(), after("b"))
    run_id = book.admitted(1_000)
    end(book, run_id)
    (skip,) = queries.runs(book.db, schedule_id="id of b", state=None, limit=10)
    assert isinstance(skip, SkipRange)
    assert (skip.first_ms, skip.count, skip.reason, skip.blocked_by) == (1_000, 1, "not_succeeded", run_id)


def test_a_run_that_was_never_launched_in_time_skips_the_instant_too() -> None:
    book = owned_book(spec(), after("b"))
    run_id = book.a_run(1_000)
    book.now_ms = 2 * HOUR_MS
    assert book.do(CloseOp(run_id)).kind == "done"
    assert record(book) == [(1_000, "Skipped", "not_succeeded")]


def test_a_result_that_comes_late_out_of_unknown_runs_the_instant() -> None:
    book = owned_book(spec(), after("b"))
    run_id = book.admitted(1_000)
    book.lose(run_id)
    book.now_ms = HOUR_MS
    succeed(book, run_id)
    assert record(book) == [(1_000, "Pending", None)]


def test_a_rerun_that_succeeds_takes_the_skip_back_and_no_rerun_makes_a_second_run() -> None:
    book = owned_book(spec(), after("b"))
    run_id = book.admitted(1_000)
    book.finish(run_id, succeeded=False)
    for n in (2, 3):
        assert book.do(Rerun(book.operation(), run_id, succeeded=True)).kind == "done"
        if n == 2:
            assert record(book) == [(1_000, "Skipped", "not_succeeded")]
        succeed(book, run_id, n)
        assert record(book) == [(1_000, "Pending", None)]
    assert book.do(Rerun(book.operation(), run_id, succeeded=True)).kind == "done"
    assert book.claim(run_id, 4).kind == "claimed"
    assert book.admit(run_id, 4, reservation="x4").kind == "granted"
    book.finish(run_id, 4, succeeded=False)
    assert record(book) == [(1_000, "Pending", None)], "what was made is left alone"
    assert queries.counts_by_state(book.db)["Skipped"] == 0


def test_it_follows_only_instants_since_it_was_created_or_last_enabled() -> None:
    book = owned_book(spec())
    first = book.admitted(1_000)
    book.apply(after("b"))
    succeed(book, first)
    assert record(book) == [], "created after that instant"
    second = book.admitted(2_000)
    book.do(SetEnabled(book.operation(), "demo", "b", enabled=False))
    succeed(book, second)
    third = book.admitted(3_000)
    book.now_ms = 4_000
    book.do(SetEnabled(book.operation(), "demo", "b", enabled=True))
    succeed(book, third)
    assert record(book) == [], "disabled when the one ended, and at the instant of the other"
    succeed(book, book.a_run(5_000))
    assert [at_ms for at_ms, *_ in record(book)] == [5_000]


def test_an_edit_loses_no_instant_that_still_waits() -> None:
    book = owned_book(spec(), after("b"))
    run_id = book.admitted(1_000)
    book.now_ms = 2_000
    assert book.apply(after("b", retention_s=60), spec(retention_s=60)).kind == "done"
    succeed(book, run_id)
    assert record(book) == [(1_000, "Pending", None)]


def test_a_schedule_that_had_a_calendar_follows_from_the_edit_on() -> None:
    plain = spec("b", schedule_id="id of b", trigger=Cron("* * * * *"))
    book = owned_book(spec(), plain)
    run_id = book.admitted(MINUTE_MS)
    book.materialise(MINUTE_MS, name="b")
    assert book.apply(after("b")).kind == "done"
    succeed(book, run_id)
    assert [at_ms for at_ms, *_ in record(book)] == [MINUTE_MS], "its calendar had run that instant"
    assert book.apply(plain).kind == "done"
    assert row(book).watermark_ms == book.now_ms


def test_a_backfilled_run_is_followed() -> None:
    book = owned_book(spec(), after("b"))
    book.do(SetEnabled(book.operation(), "demo", "tick", enabled=False))
    book.now_ms = HOUR_MS
    book.do(SetEnabled(book.operation(), "demo", "tick", enabled=True))
    tick = row(book, "tick")
    done = book.do(Backfill(book.operation(), "demo", "tick", tick.definition_revision, (1_000,)))
    succeed(book, done.detail["runs"][0])
    assert record(book) == [(1_000, "Pending", None)]


def test_a_chain_goes_on_link_by_link() -> None:
    book = owned_book(spec(), after("b"), after("c", "b"))
    first, second = book.admitted(1_000), "to come"
    succeed(book, first)
    assert record(book, "c") == []
    ((second, *_),) = book.db.execute("SELECT run_id FROM runs WHERE schedule = 'b'").fetchall()
    succeed(book, second)
    assert record(book, "c") == [(1_000, "Pending", None)]
    failing = book.admitted(2_000)
    book.finish(failing, succeeded=False)
    assert record(book)[1:] == [(2_000, "Skipped", "not_succeeded")]
    assert record(book, "c")[1:] == [], "what b skipped has no run that c could follow"


def test_its_overlap_policy_decides_what_meets_an_earlier_run() -> None:
    for overlap, states in (
        ("skip", ["Pending", "Skipped"]),
        ("queue_all", ["Pending", "Pending"]),
        ("cancel_previous", ["Skipped", "Pending"]),
    ):
        book = owned_book(spec(), after("b", overlap=overlap), after("c", "b"))
        for at_ms in (1_000, 2_000):
            succeed(book, book.a_run(at_ms))
        assert [state for _, state, _ in record(book)] == states
        assert [reason for *_, reason in record(book, "c")] == ["not_succeeded"] * (overlap == "cancel_previous")


def test_a_run_that_is_cancelled_for_the_next_is_named_so_that_its_worker_is_told() -> None:
    book = owned_book(spec(), after("b", overlap="cancel_previous"))
    succeed(book, book.a_run(1_000))
    ((earlier,),) = book.db.execute("SELECT run_id FROM runs WHERE schedule = 'b'").fetchall()
    book.claim(earlier)
    book.admit(earlier, reservation="b1")
    result = succeed(book, book.a_run(2_000))
    assert (result.kind, result.detail["cancelled"], book.states(earlier)[0]) == ("recorded", [earlier], "Cancelling")


def runs_of(book: Book, name: str = "b") -> list[str]:
    return [run_id for (run_id,) in book.db.execute("SELECT run_id FROM runs WHERE schedule = ? ORDER BY 1", (name,))]


@pytest.mark.parametrize("because", ["earlier", "frozen"])
def test_a_run_goes_on_when_an_earlier_instant_or_one_of_a_freeze_comes(because: str) -> None:
    book = owned_book(spec(overlap="allow"), after("b", overlap="cancel_previous"))
    first, second = book.admitted(1_000), book.admitted(2_000)
    late, early = (first, second) if because == "earlier" else (second, first)
    succeed(book, early)
    (running,) = runs_of(book)
    book.claim(running)
    book.admit(running, reservation="b1")
    if because == "frozen":
        book.do(SetFrozen(book.operation(), frozen=True))
    assert "cancelled" not in succeed(book, late).detail
    assert [state for _, state, _ in record(book)] == (
        ["Pending", "Active"] if because == "earlier" else ["Active", "Pending"]
    )
    book.finish(running)
    (waited,) = set(runs_of(book)) - {running}
    assert row(book).slot_run_id == waited, "it waited for its turn"


def test_one_command_ends_no_more_instants_than_it_may_and_the_next_ones_the_rest() -> None:
    first, second = [f"b{n}" for n in range(4)], [f"c{n}" for n in range(MAX_DEPENDANTS)]
    follow = [after(name, "b0") for name in second]
    book = owned_book(spec(), *(after(name, overlap="queue_all", queue_limit=1_000) for name in first), *follow)
    for n in range(60):
        succeed(book, book.a_run(1_000 + n))
    book.apply(*(after(name, overlap="cancel_previous") for name in first))
    left = []
    for n in range(3):
        result = succeed(book, book.a_run(2_000 + n))
        assert len(result.changed) < 2 * MAX_DISPLACED + 100
        left.append(queries.counts_by_state(book.db)["Pending"])
    assert left == sorted(left, reverse=True)
    for n in range(5):
        succeed(book, book.a_run(3_000 + n))
    assert queries.counts_by_state(book.db)["Pending"] == len(first), "the newest of each is left"


def test_it_has_no_more_runs_than_it_may() -> None:
    book = owned_book(spec(), after("b", max_runs=1, overlap="queue_all"))
    for at_ms in (1_000, 2_000):
        succeed(book, book.a_run(at_ms))
    assert [at_ms for at_ms, *_ in record(book)] == [1_000]


def test_in_shadow_it_records_what_it_would_have_run() -> None:
    book = owned_book(spec(), after("b", shadow=True))
    succeed(book, book.a_run(1_000))
    assert record(book) == [(1_000, "Skipped", "shadow")]


def failed_before(book: Book, run_id: str) -> None:
    book.finish(run_id, succeeded=False)


@pytest.mark.parametrize("stands", [Book.lose, failed_before])
def test_what_another_scheduler_ran_does_not_run_once_the_shadow_ends(stands: Callable[[Book, str], object]) -> None:
    book = owned_book(spec(), after("b", shadow=True))
    run_id = book.admitted(1_000)
    stands(book, run_id)
    book.now_ms = HOUR_MS
    book.apply(after("b"))
    n = 1 if stands is Book.lose else 2
    assert n == 1 or book.do(Rerun(book.operation(), run_id)).kind == "done"
    succeed(book, run_id, n)
    assert record(book) == [(1_000, "Skipped", "shadow" if n == 1 else "not_succeeded")]
    succeed(book, book.a_run(HOUR_MS + 1))
    assert record(book)[1:] == [(HOUR_MS + 1, "Pending", None)]


@pytest.mark.parametrize("edited", [after("b", "load"), spec("b", schedule_id="id of b", trigger=Cron("* * * * *"))])
def test_what_it_waits_for_when_it_is_told_to_run_after_another_one_is_on_record(edited: ScheduleSpec) -> None:
    book = owned_book(spec(overlap="allow"), after("b"))
    over, run_id = book.admitted(1_000), book.admitted(2_000)
    succeed(book, over)
    book.apply(spec("load"), edited)
    waited = [(1_000, "Pending", None), (2_000, "Skipped", "redefined")]
    assert record(book) == waited
    assert book.do(Delete(book.operation(), "demo", "tick")).kind == "done"
    succeed(book, run_id)
    assert record(book) == waited


def test_a_webhook_may_follow_and_be_followed() -> None:
    deliveries = {"trigger": After("tick"), "schedule_id": "id of b", "deadline_s": 600}
    book = delivering(hook(), rows.webhook("b", **deliveries), after("c", "b"))
    run_id = book.admitted(1_000)
    book.now_ms = HOUR_MS
    succeed(book, run_id)
    ((sent, closes_ms),) = book.db.execute("SELECT run_id, closes_ms FROM runs WHERE schedule = 'b'").fetchall()
    assert closes_ms == HOUR_MS + 10 * MINUTE_MS + 1, "its deadline counts from the success"
    succeed(book, sent)
    assert record(book, "c") == [(1_000, "Pending", None)]


def test_an_instant_that_may_have_run_before_a_restore_does_not_run_again() -> None:
    book = owned_book(spec(), after("b"))
    run_id = book.admitted(1_000)
    book.finish(run_id, succeeded=False)
    book.now_ms = HOUR_MS
    book.restore()
    assert book.do(Rerun(book.operation(), run_id, force=True)).kind == "done"
    succeed(book, run_id, 1_000_001)
    assert record(book) == [(1_000, "Skipped", "restored")]


def test_an_instant_that_was_forgotten_does_not_run_again() -> None:
    book = owned_book(spec(), after("b", retention_s=60))
    run_id = book.admitted(1_000)
    succeed(book, run_id)
    ((follower,),) = book.db.execute("SELECT run_id FROM runs WHERE schedule = 'b'").fetchall()
    succeed(book, follower)
    book.now_ms = HOUR_MS
    pruned = book.do(Prune("id of b", HOUR_MS, 100))
    assert (pruned.detail["runs"], row(book).watermark_ms) == (1, 0)
    assert book.do(Rerun(book.operation(), run_id, succeeded=True)).kind == "done"
    succeed(book, run_id, 2)
    assert record(book) == [(1_000, "Skipped", "pruned")]


def test_an_instant_that_comes_when_later_ones_are_forgotten_is_on_record_as_pruned() -> None:
    book = owned_book(spec(on_unknown="release", overlap="allow"), after("b", keep=1))
    late = book.admitted(1_000)
    book.lose(late)
    for at_ms in (2_000, 3_000):
        succeed(book, book.admitted(at_ms))
        succeed(book, runs_of(book)[-1])
    book.now_ms = HOUR_MS
    assert book.do(Prune("id of b", HOUR_MS, 100)).detail["runs"] == 1
    succeed(book, late)
    assert record(book) == [(1_000, "Skipped", "pruned"), (3_000, "Succeeded", None)]


def test_an_instant_stops_waiting_when_the_other_run_is_forgotten() -> None:
    book = owned_book(spec(on_unknown="release", retention_s=60), after("b"))
    run_id = book.admitted(1_000)
    book.lose(run_id)
    assert (book.run(run_id).ended_ms, record(book)) == (1_000, []), "it was released, and may still succeed"
    book.now_ms = HOUR_MS
    assert book.do(Prune(row(book, "tick").schedule_id, HOUR_MS, 100)).detail["runs"] == 1
    assert record(book) == [(1_000, "Skipped", "not_succeeded")]


def test_a_schedule_stays_while_another_one_runs_after_it() -> None:
    book = owned_book(spec(), after("b"))
    refused = book.do(Delete(book.operation(), "demo", "tick"))
    assert (refused.reason, refused.detail) == ("has_dependants", {"schedule": "demo/b"})
    for name in ("b", "tick"):
        assert book.do(Delete(book.operation(), "demo", name)).kind == "done"
    assert book.apply(after("b")).reason == "no_predecessor", "a deleted one is none"
    assert book.apply(after("b"), spec()).kind == "done"


def test_the_order_in_a_file_is_of_no_account() -> None:
    links = [spec(), after("b"), after("c", "b")]
    for order in ((0, 1, 2), (2, 1, 0), (1, 2, 0)):
        book = Book()
        book.acquire()
        assert book.apply(*(links[n] for n in order)).kind == "done"
        succeed(book, book.a_run(1_000))
        assert record(book) == [(1_000, "Pending", None)]


def line(count: int) -> list[ScheduleSpec]:
    return [spec(), *(after(f"s{n}", f"s{n - 1}" if n else "tick") for n in range(count))]


@pytest.mark.parametrize(
    ("specs", "reason"),
    [
        ([after("b", "b")], "runs_after_itself"),
        ([after("b", "c"), after("c", "d"), after("d", "b")], "runs_after_itself"),
        ([after("tick", "b"), after("b")], "runs_after_itself"),
        (line(MAX_CHAIN + 1), "runs_after_itself"),
        ([after("b", "nobody")], "no_predecessor"),
        ([after("b", namespace="other")], "no_predecessor"),
        ([after("b", "on-call")], "no_predecessor"),
        ([after(f"s{n}") for n in range(MAX_DEPENDANTS + 1)], "too_many_dependants"),
    ],
)
def test_what_cannot_follow_is_refused_whole(specs: list[ScheduleSpec], reason: str) -> None:
    book = delivering(spec(), rows.rule("on-call", "failed"))
    refused = book.apply(*specs)
    assert (refused.reason, refused.changed) == (reason, ())
    assert len(queries.schedules(book.db)) == 1


def test_a_circle_is_seen_whichever_link_closes_it() -> None:
    book = owned_book(*line(MAX_CHAIN))
    for last in (0, 1, MAX_CHAIN - 1):
        assert book.apply(spec(trigger=After(f"s{last}"))).reason == "runs_after_itself"
    assert book.apply(*line(MAX_CHAIN)).kind == "done", "what stands is not refused"


def test_a_line_is_as_long_whichever_link_joins_its_parts() -> None:
    def part(name: str, count: int, first: ScheduleSpec) -> list[ScheduleSpec]:
        return [first, *(after(f"{name}{n}", f"{name}{n - 1}") for n in range(1, count))]

    upper = part("b", MAX_CHAIN - 8, spec("b0", schedule_id="id of b0"))
    for lower, reason in ((9, None), (10, "runs_after_itself")):
        book = owned_book(*upper, *part("a", lower, spec("a0", schedule_id="id of a0")))
        assert book.apply(after("a0", f"b{MAX_CHAIN - 9}")).reason == reason


def test_an_apply_that_changes_nothing_reads_no_more_for_what_runs_after_another_one() -> None:
    counts = []
    for specs in ([spec(f"s{n}", schedule_id=f"id of s{n}") for n in range(MAX_CHAIN + 1)], line(MAX_CHAIN)):
        book, ran = owned_book(*specs), list[str]()
        book.db.set_trace_callback(ran.append)
        assert book.apply(*specs).kind == "done"
        counts.append(len(ran))
    assert counts[0] == counts[1]


def test_dependants_that_stand_count_with_those_that_come() -> None:
    book = owned_book(spec(), *(after(f"s{n}") for n in range(MAX_DEPENDANTS)))
    assert book.apply(after("one-more")).reason == "too_many_dependants"
    assert book.apply(after("s0", "s1"), after("one-more")).kind == "done"
    result = succeed(book, book.a_run(1_000))
    assert sum(key.startswith("run:") for key in result.changed) == 1 + MAX_DEPENDANTS


def test_it_has_nothing_to_catch_up_or_backfill() -> None:
    book = owned_book(spec(), after("b"))
    revision = row(book).definition_revision
    assert book.do(Backfill(book.operation(), "demo", "b", revision, (1_000,))).reason == "runs_after"
    for enabled in (False, True):
        result = book.do(SetEnabled(book.operation(), "demo", "b", enabled=enabled, catch_up=enabled))
    assert (result.reason, row(book).enabled) == ("runs_after", False)


def test_a_run_of_a_schedule_without_dependants_costs_no_statement_more() -> None:
    """Beside those that have some: what is known of a namespace is read once."""
    found = []
    for others in ((), (spec("x", schedule_id="id of x"), after("b", "x"))):
        book = owned_book(spec(), *others)
        succeed(book, book.a_run(1_000))
        run_id, ran = book.admitted(2_000), list[str]()
        book.db.set_trace_callback(ran.append)
        succeed(book, run_id)
        book.db.set_trace_callback(None)
        found.append(len([each for each in ran if "attempts WHERE run_id" not in each]))
    assert found[0] == found[1]
