"""The cost of one `apply` is bounded. It is counted in SQL statements, not timed."""

import sqlite3
from collections import Counter
from collections.abc import Callable
from itertools import count

import pytest

from fencepost.models.common import MAX_POOLS, MAX_SCHEDULES
from fencepost.runner import ids, schedule_spec
from fencepost.runner.checkpoint import ops
from fencepost.runner.checkpoint.ops.attempt_ops import AdmitOp, ClaimOp, ReportOp
from fencepost.runner.checkpoint.ops.schedule_ops import Materialise, SetEnabled
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.schedules import schedule_lists
from fencepost.worker.protocol import CommandTarget, Finish
from tests.support.checkpoint import CLUSTER, CheckpointDriver, owned_checkpoint, spec, webhook_checkpoint, webhook_spec


def many(count: int, every_s: int = 60) -> tuple[schedule_spec.ScheduleSpec, ...]:
    return tuple(spec(f"s{n}", schedule_id=f"id{n}", trigger=schedule_spec.Every(every_s)) for n in range(count))


def pools(count: int, limit: int = 1) -> tuple[schedule_spec.PoolSpec, ...]:
    return tuple(schedule_spec.PoolSpec(f"p{n}", limit) for n in range(count))


def traced(
    driver: CheckpointDriver, *schedules: schedule_spec.ScheduleSpec, of: tuple[schedule_spec.PoolSpec, ...] = ()
) -> Counter[str]:
    """Apply, and count the statements by their first words."""
    ran: list[str] = []
    driver.db.set_trace_callback(ran.append)
    result = driver.apply(*schedules, pools=of)
    driver.db.set_trace_callback(None)
    assert result.kind == "done", result
    return Counter(" ".join(statement.split()[:3]) for statement in ran)


def test_each_schedule_costs_a_fixed_number_of_statements() -> None:
    driver = CheckpointDriver()
    driver.acquire()
    rounds = {
        # Its row, its id, and four writes: schedule, coverage, target, event. What its namespace holds is a trigger and its statement.
        "created": (many(20), 6 + 2),
        "unchanged": (many(20), 1),
        "changed": (many(20, every_s=61), 4 + 2),
    }
    for outcome, (schedules, per_schedule) in rounds.items():
        found = traced(driver, *schedules)
        assert found.total() - 20 * per_schedule <= 6, (outcome, found)


def test_the_search_for_omitted_schedules_does_not_read_the_declared_ones() -> None:
    driver = CheckpointDriver()
    driver.acquire()
    specs = many(12)
    driver.apply(*specs)
    read: list[bytes] = []
    driver.db.create_function("json_extract", 2, lambda definition, _: read.append(definition))
    declared_ids = {each.schedule_id for each in specs[:9]}
    omitted = schedule_lists.summaries(driver.db, [specs[0].namespace], declared_ids)
    assert [each.name for each in omitted] == ["s10", "s11", "s9"]
    assert len(set(read)) == 3


def test_each_pool_costs_one_statement_at_most() -> None:
    driver = owned_checkpoint()
    assert traced(driver, of=pools(50)).total() <= 50 + 7
    assert traced(driver, of=pools(50)).total() <= 6, "unchanged pools are not written"


def test_more_pools_or_schedules_than_one_apply_may_name_are_refused_whole() -> None:
    driver = owned_checkpoint()
    for result in (driver.apply(pools=pools(MAX_POOLS + 1)), driver.apply(*many(MAX_SCHEDULES + 1))):
        assert (result.kind, result.reason, result.changed) == ("refused", "too_many", ())
    assert [pool.name for pool in queries.pools(driver.db)] == ["default"]
    assert len(queries.schedules(driver.db)) == 1
    assert driver.apply(pools=pools(MAX_POOLS)).kind == "done"
    assert driver.apply(*many(MAX_SCHEDULES)).kind == "done"


def test_a_pool_named_twice_is_refused_and_rows_are_named_once() -> None:
    driver = owned_checkpoint()
    twice = driver.apply(pools=(schedule_spec.PoolSpec("p", 1), schedule_spec.PoolSpec("p", 2)))
    assert (twice.reason, twice.detail) == ("named_twice", {"pool": "p"})
    assert driver.apply(pools=pools(3)).changed == ("pool:p0", "pool:p1", "pool:p2")


def test_an_edit_keeps_slot_state_and_position_and_freezes_a_new_target() -> None:
    driver = owned_checkpoint()
    run_id = driver.create_run()
    assert driver.do(SetEnabled(driver.operation(), "demo", "tick", enabled=False)).kind == "done"
    other = CommandTarget(argv=("false",))
    assert driver.apply(spec(target=other)).detail["schedules"][0]["outcome"] == "changed"
    row = queries.schedule_named(driver.db, "demo", "tick")
    assert row is not None
    assert (row.slot_run_id, row.enabled, row.spec.target) == (run_id, False, other)
    digests = [digest for (digest,) in driver.db.execute("SELECT digest FROM schedules")]
    assert queries.target(driver.db, digests[0]) == other
    assert queries.target(driver.db, driver.run(run_id).digest).argv == ("true",), "an existing run keeps its target"


RUNS = 50


def cost_of(driver: CheckpointDriver, *sent: ops.Op) -> tuple[Counter[str], int]:
    """Apply one command; return the statements that it took, by their first words, and its bytes in the log."""
    ran: list[str] = []
    driver.db.set_trace_callback(ran.append)
    result = driver.send(*sent)
    driver.db.set_trace_callback(None)
    assert not {each.kind for each in result.results} - {"done", "claimed", "granted", "recorded"}, result
    command = ops.Command(ops.VERSION, driver.epoch, result.revision, driver.now_ms, driver.voter, sent)
    return Counter(" ".join(statement.split()[:3]) for statement in ran), len(ops.encode(command))


def hooks(count: int) -> tuple[schedule_spec.ScheduleSpec, ...]:
    return tuple(webhook_spec(f"s{n}", schedule_id=f"id{n}") for n in range(count))


@pytest.mark.parametrize(
    "made",
    [lambda: owned_checkpoint(*many(RUNS, every_s=1)), lambda: webhook_checkpoint(*hooks(RUNS), places=RUNS)],
    ids=["command", "webhook"],
)
def test_a_run_costs_few_statements_and_bytes(made: Callable[[], CheckpointDriver]) -> None:
    driver = made()
    first, size = cost_of_runs(driver, 1_000)
    assert first.total() <= 17 * RUNS, first
    assert size <= 910 * RUNS
    later, _ = cost_of_runs(driver, 2_000)
    assert later.total() <= 12 * RUNS, later
    reads = sum(count for statement, count in later.items() if statement.startswith("SELECT"))
    assert reads <= 3, "only the head is read; the schedule is cached"


def test_the_rows_of_a_run_cost_sqlite_few_steps() -> None:
    driver = owned_checkpoint(*many(RUNS, every_s=1))
    cost_of_runs(driver, 1_000)
    steps = count()
    driver.db.set_progress_handler(lambda: next(steps) < 0, 1)
    cost_of_runs(driver, 2_000)
    driver.db.set_progress_handler(None, 1)
    limit = 1_765 if sqlite3.sqlite_version_info < (3, 41) else 1_850  # SQLite 3.54 takes 5% more steps than 3.40
    assert next(steps) <= limit * RUNS, (
        "a run stays within its step budget, including the conditions of partial indexes"
    )


def cost_of_runs(driver: CheckpointDriver, at_ms: int) -> tuple[Counter[str], int]:
    """Run every schedule once, from the planned instant to the recorded end; return the statements and the bytes of that."""
    driver.now_ms = at_ms
    rows = queries.schedules(driver.db)
    runs = [ids.run_id(CLUSTER, row.schedule_id, ids.format_timestamp(at_ms), at_ms) for row in rows]
    plans = [
        Materialise(row.schedule_id, row.definition_revision, row.watermark_ms, at_ms, (), (at_ms,)) for row in rows
    ]
    life = {"incarnation": "a", "ledger": "disk"}
    claims = [ClaimOp(run_id=run_id, attempt=1, worker="w1", **life, authorities=("default",)) for run_id in runs]
    steps: list[Callable[[], list[ops.Op]]] = [
        lambda: [*plans, *claims],
        lambda: [AdmitOp("w1", driver.binding(run_id), f"x{run_id}") for run_id in runs],
        lambda: [
            ReportOp("w1", Finish(run_id=run_id, attempt=1, **life, succeeded=True, exit_code=0, ended_ms=at_ms))
            for run_id in runs
        ],
    ]
    statements, size = Counter[str](), 0
    for step in steps:
        ran, written = cost_of(driver, *step())
        statements, size = statements + ran, size + written
    return statements, size
