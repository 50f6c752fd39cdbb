"""The cost of finding claimable runs is independent of queue lengths and of pools without workers."""

import pytest

from fencepost.runner import schedule_spec
from fencepost.runner.checkpoint.ops.schedule_ops import Trigger
from fencepost.runner.checkpoint.tables.runs import claimable as waiting
from fencepost.runner.checkpoint.tables.runs.claimable import Claimable, ScanCursor
from fencepost.worker.protocol import TaskTarget
from tests.support.checkpoint import HOUR_MS, CheckpointDriver, owned_checkpoint, spec
from tests.support.scans import ready_runs


def many(
    driver: CheckpointDriver, count: int, *, namespace: str = "demo", pool: str = "default", line: int = 1
) -> None:
    """Apply schedules with so many triggered runs each."""
    names = [f"s{n:05}" for n in range(count)]
    ids = [f"{namespace}-{pool}-{name}" for name in names]
    for at in range(0, count, 500):
        part = [
            spec(name, schedule_id=one, namespace=namespace, pool=pool)
            for name, one in zip(names[at : at + 500], ids[at : at + 500], strict=True)
        ]
        assert driver.apply(*part, pools=(schedule_spec.PoolSpec(pool, 64),)).kind == "done"
    triggers = [Trigger(driver.operation(), namespace, name) for name in names for _ in range(line)]
    for at in range(0, len(triggers), 500):
        driver.send(*triggers[at : at + 500])


def seen(driver: CheckpointDriver, served: waiting.ServedScopes, looks: int) -> list[list[Claimable]]:
    found, walk = [], ScanCursor()
    for _ in range(looks):
        one, walk = ready_runs(driver.db, served, driver.now_ms, walk)
        found.append(list(one))
    return found


def test_a_schedule_offers_one_run_regardless_of_queue_length() -> None:
    driver = owned_checkpoint(spec())
    many(driver, 3, line=40)
    (look,) = seen(driver, {"default": None}, 1)
    offered = [driver.run(one.run_id) for one in look]
    assert sorted(run.schedule for run in offered) == ["s00000", "s00001", "s00002"]
    assert all(run.holds_slot for run in offered)
    assert {(one.namespace, one.pool, one.attempt) for one in look} == {("demo", "default", 1)}


def test_concurrent_runs_are_offered_individually_up_to_a_bound(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(waiting, "MAX_RUNS", 5)
    driver = owned_checkpoint(spec(overlap="allow", max_concurrent=8))
    driver.now_ms = 8_000
    made = driver.materialise(*range(1_000, 9_000, 1_000)).detail["runs"]
    first, second = seen(driver, {"default": None}, 2)
    assert [one.run_id for one in first] == [one.run_id for one in second] == made[:5], "the oldest due runs come first"
    for run_id in made[:5]:
        driver.claim(run_id)
    assert [[one.run_id for one in look] for look in seen(driver, {"default": None}, 1)] == [made[5:]]


def test_unserved_pools_and_namespaces_are_not_scanned() -> None:
    driver = owned_checkpoint(spec())
    many(driver, 4, namespace="a", pool="gpu")
    many(driver, 2, namespace="b")
    many(driver, 1, namespace="c")
    (look,) = seen(driver, {"default": frozenset({"b", "x"})}, 1)
    assert [one.namespace for one in look] == ["b", "b"]
    assert seen(driver, {}, 1) == [[]]


def test_successive_scans_cycle_through_every_schedule(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(waiting, "MAX_RUNS", 20)
    driver = owned_checkpoint(spec())
    many(driver, 25)
    first, second = ({one.run_id for one in look} for look in seen(driver, {"default": None}, 2))
    assert (len(first), len(second), len(first | second)) == (20, 20, 25)


def test_a_scan_stops_once_it_fills_the_free_capacity() -> None:
    driver = owned_checkpoint(spec())
    many(driver, 25)
    statements: list[str] = []
    driver.db.set_trace_callback(statements.append)
    found, walk = ready_runs(driver.db, {"default": None}, driver.now_ms, slots=2)
    driver.db.set_trace_callback(None)
    assert len(found) == 2
    assert sum("heads (schedule_id)" in each for each in statements) == 1
    later, _ = ready_runs(driver.db, {"default": None}, driver.now_ms, walk, slots=2)
    assert {one.run_id for one in found}.isdisjoint(one.run_id for one in later)


def test_a_scan_continues_past_schedules_whose_slot_is_taken() -> None:
    driver = owned_checkpoint(spec())
    many(driver, 25, line=2)
    ready = sorted(driver.claimable())
    for run_id in ready[:-1]:
        assert driver.claim(run_id).kind == "claimed"
    found, _ = ready_runs(driver.db, {"default": None}, driver.now_ms, slots=1)
    assert [one.run_id for one in found] == ready[-1:]


def test_namespaces_beyond_one_scans_limit_are_visited_in_turn(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(waiting, "MAX_SCOPES", 6)
    driver = owned_checkpoint(spec())
    for n in range(8):
        many(driver, 1, namespace=f"n{n:04}")
    looks = seen(driver, {"default": None}, 3)
    assert [len(look) for look in looks] == [6, 6, 6]
    assert len({one.namespace for look in looks[:2] for one in look}) == 8
    assert looks[2][0].namespace == "n0004", "the scan wraps around"


def test_a_run_that_is_not_due_closed_or_held_is_not_offered() -> None:
    driver = owned_checkpoint(spec())
    driver.now_ms = 1_000
    run_id = driver.materialise(1_000).detail["runs"][0]
    assert driver.claimable() == [run_id]
    driver.now_ms = 2 * HOUR_MS
    assert driver.claimable() == [], "a run past its start deadline is not offered"
    driver.now_ms = 1_000
    driver.execute_sql("UPDATE runs SET not_before_ms = 1010")
    assert driver.claimable() == []
    driver.now_ms = 1_010
    assert driver.claimable() == [run_id]


def test_every_step_of_a_scan_is_an_index_seek() -> None:
    driver = owned_checkpoint(spec())
    values = {"pool": "p", "namespace": "n", "queue": "q", "limit": 5, "now_ms": 0}
    values |= {"start_ms": 0, "start": "", "stop_ms": 1, "stop": ""}

    def plan(statement, given=values):
        return [row[3] for row in driver.db.execute(f"EXPLAIN QUERY PLAN {statement}", given)]

    concurrent, heads = plan(waiting._CONCURRENT), plan(waiting._HEADS)
    assert (
        "runs_by_task_queue (<expr>=? AND (not_before_ms,run_id)>(?,?) AND (not_before_ms,run_id)<(?,?))"
        in concurrent[0]
    )
    assert sum("(schedule_id=? AND beside=? AND apart=?)" in step for step in heads) == 2, (
        "the head of a queue is found by an index seek"
    )
    steps = [*concurrent, *heads, *plan(waiting._NAMESPACES_WITH_LINES), *plan(waiting._NEXT_QUEUE, ("q",))]
    assert [step for step in steps if (step.startswith("SCAN") and step != "SCAN heads") or "TEMP B-TREE" in step] == []


def test_tasks_that_no_worker_has_do_not_hide_other_work() -> None:
    """Ten thousand schedules of a program that is gone: neither a command nor another program's task waits for them."""
    driver = owned_checkpoint(spec("a-gone", schedule_id="a", target=TaskTarget("gone")))
    several = [spec(f"b{n}", schedule_id=f"b{n}", target=TaskTarget("gone")) for n in range(40)]
    last = [spec("close", schedule_id="y", target=TaskTarget("close")), spec("command", schedule_id="z")]
    assert driver.apply(*several, *last).kind == "done"
    names = ["a-gone", *(each.name for each in (*several, *last))]
    driver.send(*(Trigger(driver.operation(), "demo", name) for name in names))

    def offered(*does: str) -> set[tuple[str, str | None]]:
        found, _ = ready_runs(driver.db, {"default": None}, driver.now_ms, slots=2, capabilities=does)
        return {(driver.run(one.run_id).schedule, one.needs) for one in found}

    assert offered("", "close") == {("close", "close"), ("command", None)}
    assert offered("") == {("command", None)}
    assert offered("close") == {("close", "close")}
    assert len(offered("gone")) == 2


@pytest.mark.parametrize(("overlap", "most"), [("skip", 50), ("allow", 7)])
def test_arguments_that_no_worker_accepts_do_not_hide_other_work(
    overlap: schedule_spec.Overlap, most: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The oldest runs are all of a form that no copy takes any more, and there is room for one run alone."""
    monkeypatch.setattr(waiting, "MAX_RUNS", most)
    driver = owned_checkpoint(spec("a", schedule_id="a"))
    old = [spec(f"b{n}", schedule_id=f"b{n}", overlap=overlap, target=TaskTarget("close", {"n": n})) for n in range(40)]
    new = spec("new", schedule_id="z", overlap=overlap, target=TaskTarget("close", {"month": "last"}))
    assert driver.apply(*old, new).kind == "done"
    names = [*(each.name for each in old), "new"]
    driver.send(*(Trigger(driver.operation(), "demo", name) for name in names))

    def is_taken(run: Claimable) -> bool:
        return b"month" in (run.call or b"")

    found, _ = ready_runs(
        driver.db,
        {"default": None},
        driver.now_ms,
        slots=1,
        capabilities=("close",),
        accepts=is_taken,
    )
    assert [driver.run(one.run_id).schedule for one in found] == ["new"]
