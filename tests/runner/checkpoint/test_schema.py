import re
import sqlite3
from collections.abc import Callable
from pathlib import Path

import pytest
from msgspec.structs import replace

from fencepost.runner.checkpoint.apply.machine import TABLES
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.ops.schedule_ops import Prune
from fencepost.runner.checkpoint.records import AttemptState, RunState
from fencepost.runner.checkpoint.states.attempt import holds_capacity
from fencepost.runner.checkpoint.tables import queries, schema, schema_upgrade, slices
from fencepost.runner.checkpoint.tables import rows as writing
from fencepost.runner.checkpoint.tables.access.events import SELECT_EVENTS, SELECT_ROUTINE_EVENTS
from fencepost.runner.checkpoint.tables.cursors import EventCursor
from fencepost.runner.checkpoint.tables.rows import SKIP_COLUMNS
from fencepost.runner.checkpoint.tables.runs import slot_queue
from fencepost.runner.checkpoint.tables.schedules import schedule_lists, stalls
from fencepost.runner.checkpoint.tables.schema import HOLDING, OPEN
from fencepost.runner.owner.turn_view import TurnQuery, read_view
from fencepost.worker.protocol import CommandTarget
from tests.support import pairs
from tests.support.checkpoint import OTHER_SCHEDULE, SCHEDULE, CheckpointDriver, owned_checkpoint, spec
from tests.support.history import read_history
from tests.support.rows import contact


def test_every_table_is_named_and_strict_and_without_rowid() -> None:
    driver = CheckpointDriver()
    listed = driver.db.execute("PRAGMA table_list").fetchall()
    found = {name: (without, strict) for _, name, _, _, without, strict in listed if not name.startswith("sqlite_")}
    assert set(found) == set(TABLES)
    assert set(found.values()) == {(1, 1)}


def test_create_leaves_the_callers_transaction_open() -> None:
    db = sqlite3.connect(":memory:", isolation_level=None)
    db.execute("BEGIN")
    CheckpointDriver(db=db)
    assert db.in_transaction
    db.execute("ROLLBACK")
    assert db.execute("SELECT COUNT(*) FROM sqlite_master").fetchone() == (0,)
    db.close()


def test_sql_and_table_agree_on_what_holds_capacity_and_what_is_open() -> None:
    driver = owned_checkpoint()
    attempts = [replace(pairs.in_state(state), n=n) for n, state in enumerate(AttemptState, 1)]
    writing.ATTEMPTS.insert(driver.db, attempts)
    held = [row[0] for row in driver.db.execute(f"SELECT n FROM attempts WHERE {HOLDING} ORDER BY n")]
    assert held == [attempt.n for attempt in attempts if holds_capacity(attempt)]
    is_open = {AttemptState.CLAIMED, AttemptState.ADMITTED, AttemptState.ACCEPTED, AttemptState.CANCELLING}
    found = [row[0] for row in driver.db.execute(f"SELECT n FROM attempts WHERE {OPEN} ORDER BY n")]
    assert found == [attempt.n for attempt in attempts if attempt.state in is_open]
    assert queries.attempts(driver.db, "r") == attempts


BOUNDED = ("schedules", "pools", "stored", "head", "heads", "found", "CONSTANT", "json_each")
"""What may be walked through from end to end: as much as people wrote, and what a bounded look found."""


def plans(driver: CheckpointDriver, ask: Callable[[], object]) -> dict[str, str]:
    """Return how SQLite goes about each statement that something runs."""
    ran: list[str] = []
    driver.db.set_trace_callback(ran.append)
    ask()
    driver.db.set_trace_callback(None)
    found = {}
    for statement in (each for each in ran if each.split()[0] in {"SELECT", "WITH", "UPDATE", "DELETE", "INSERT"}):
        rows = driver.db.execute(f"EXPLAIN QUERY PLAN {statement}").fetchall()
        found[statement] = "; ".join(row[3] for row in rows)
    assert found, "the call must execute a statement"
    return found


def scans(plan: str) -> list[str]:
    """Return what a plan walks through from end to end, of tables that grow with time; aliases count as tables."""
    return [part for part in plan.split("; ") if part.startswith("SCAN") and part.split()[1] not in BOUNDED]


@pytest.mark.parametrize("namespaces", [None, frozenset({"demo"})])
def test_owner_turn_queries_use_indexes(namespaces: frozenset[str] | None) -> None:
    driver = owned_checkpoint()
    driver.now_ms = 2_000
    first, _ = driver.materialise(1_000, 2_000).detail["runs"]
    driver.claim(first)
    driver.admit(first)
    roomy = (contact(namespaces=namespaces),)
    wants = TurnQuery(
        now_ms=2_000,
        edited=frozenset({("demo", "tick")}),
        enabled=True,
        schedules=(SCHEDULE,),
        available_workers=[roomy],
        served_s=0.0,
        poll_s=5.0,
        scan_cursors={},
        retention_after="",
        ended_ms=2_000,
    )
    found = plans(driver, lambda: read_view(driver.db, wants, driver.machine))
    assert any("WITH RECURSIVE" in statement for statement in found), "the turn must look for claimable runs"
    for statement, plan in found.items():
        # A partial index of what is open is as long as that.
        by_partial_index = {f"SCAN attempts USING INDEX {name}" for name in ("attempts_open", "attempts_in_pool")}
        assert set(scans(plan)) <= by_partial_index, (statement, plan)


def test_prune_queries_use_indexes() -> None:
    driver = owned_checkpoint(spec(retention_s=1))
    driver.finish(driver.admitted(1_000))
    driver.create_run(2_000)
    for now_ms in (3_000, 4_000):
        driver.now_ms = now_ms
        driver.materialise(now_ms)
    driver.apply(spec(retention_s=1, target=CommandTarget(argv=("new",))))
    driver.now_ms = 40 * 86_400_000
    result: list[OpResult] = []
    found = plans(driver, lambda: result.append(driver.do(Prune(SCHEDULE, driver.now_ms, 100))))
    assert (result[0].detail["runs"], result[0].detail["skips"]) == (1, 1)
    for statement, plan in found.items():
        assert scans(plan) == [], (statement, plan)


def lists(driver: CheckpointDriver) -> None:
    """Ask for all that people ask for: every list, filtered every way, and what `show` and `status` read."""
    for scope in ({"schedule_id": None}, {"schedule_id": SCHEDULE}, {"schedule_id": None, "namespaces": {"demo"}}):
        for state in (None, RunState.FAILED, RunState.SKIPPED):
            read_history(driver.db, **scope, state=state, limit=50)
            read_history(driver.db, **scope, state=state, limit=50, since_ms=1_000, until_ms=2_000)
    for run_id in (None, "r", SCHEDULE):  # any UUID serves as a run ID
        queries.events(driver.db, run_id=run_id, limit=50)
        queries.events(driver.db, run_id=run_id, limit=50, before=EventCursor(9, 1))
    queries.counts_by_state(driver.db)
    queries.count_open_runs(driver.db, SCHEDULE)
    schedule_lists.recent_states(driver.db, SCHEDULE, 20)
    slot_queue.queued_runs(driver.db, SCHEDULE)
    queries.attempts(driver.db, "r")


def test_api_queries_use_indexes() -> None:
    driver = owned_checkpoint()
    for statement, plan in plans(driver, lambda: lists(driver)).items():
        # A list of everything, newest first, reads as many rows as it returns, in the order of a key.
        in_order = (
            "WHERE"
            not in statement.replace(SKIP_COLUMNS, "").removeprefix(SELECT_EVENTS).removeprefix(SELECT_ROUTINE_EVENTS)
            and "LIMIT" in statement
        )
        walked = [part for part in scans(plan) if part != "SCAN tallies" and not in_order]
        assert walked == [], (statement, plan)
        if "runs_rescheduled" in plan:  # only the runs that moved across a time bound are sorted
            continue
        assert "TEMP B-TREE" not in plan or "RIGHT PART" in plan or "LAST TERM" in plan, (statement, plan)


def test_dependency_queries_use_indexes() -> None:
    driver = owned_checkpoint()
    waits = plans(driver, lambda: queries.open_scheduled_runs(driver.db, SCHEDULE, 0, 5))
    follows = plans(driver, lambda: queries.dependants_of(driver.db, "demo", "tick"))
    for (plan,), index in (
        (waits.values(), "runs_of_schedule (schedule_id=? AND state=?"),
        (follows.values(), "schedules_after"),
    ):
        assert index in plan
        assert "SCAN" not in plan


def test_searches_that_pass_over_every_unfinished_run_or_attempt_read_only_an_index() -> None:
    driver = owned_checkpoint()
    driver.admitted()
    (of_pool,) = plans(driver, lambda: queries.pool(driver.db, "default")).values()
    assert "COVERING INDEX attempts_in_pool" in of_pool
    of_busy = plans(driver, lambda: slices.complete(driver.db, stalls.scan_suspects(None, 0)))
    assert [plan.count("COVERING INDEX open_runs_of_schedules") for plan in of_busy.values()] == [1, 1]


def test_tallies_match_row_counts() -> None:
    driver = owned_checkpoint(spec(retention_s=1, overlap="cancel_previous"), spec("other"))
    for n in range(1, 8):
        driver.now_ms = n * 1_000
        driver.materialise(driver.now_ms)
        (run_id,) = slot_queue.queued_runs(driver.db, SCHEDULE)[:1] or (None,)
        if run_id is not None and driver.claim(run_id).kind == "claimed" and n % 3:
            driver.admit(run_id)
        if n % 2:
            driver.materialise(driver.now_ms, name="other")
    driver.cancel(slot_queue.queued_runs(driver.db, OTHER_SCHEDULE)[0])
    driver.now_ms = 20_000
    driver.do(Prune(SCHEDULE, 3_000, 100))
    reported = {state: count for state, count in queries.counts_by_state(driver.db).items() if count}
    counted = dict(driver.db.execute("SELECT state, COUNT(*) FROM runs GROUP BY state").fetchall())
    ranged = driver.db.execute("SELECT SUM(count) FROM skips").fetchone()[0]
    assert ranged
    assert len(counted) >= 3
    assert reported == counted | {"Skipped": counted.get("Skipped", 0) + ranged}


def test_the_plan_check_detects_a_full_scan() -> None:
    driver = owned_checkpoint()
    (plan,) = plans(driver, lambda: driver.db.execute("SELECT reason FROM runs WHERE reason = 'x'").fetchall()).values()
    assert scans(plan) == ["SCAN runs"]


def shapes(db: sqlite3.Connection) -> dict[str, object]:
    """Return the columns of each table, in order, and what else there is."""
    made = db.execute("SELECT name, type FROM sqlite_schema WHERE name NOT LIKE 'sqlite_%'").fetchall()
    columns = 'SELECT name, type, "notnull", dflt_value, pk FROM pragma_table_info(?)'
    return {name: db.execute(columns, (name,)).fetchall() if kind == "table" else kind for name, kind in made}


@pytest.mark.parametrize(
    "missing",
    [
        "DROP INDEX attempts_open",
        "DROP TABLE drained",
        "ALTER TABLE endpoints ADD COLUMN later TEXT",
        "CREATE INDEX runs_waiting ON runs (pool)",
        "SELECT 1",
    ],
)
def test_an_older_schema_is_completed(missing: str) -> None:
    driver = owned_checkpoint()
    wanted = shapes(driver.db)
    driver.db.execute(missing)
    schema_upgrade.complete(driver.db)
    assert shapes(driver.db) == wanted | ({"endpoints": shapes(driver.db)["endpoints"]} if "later" in missing else {})


def test_a_missing_column_is_added_at_the_same_position_as_in_a_new_file(monkeypatch: pytest.MonkeyPatch) -> None:
    old = owned_checkpoint()
    last = "names TEXT, PRIMARY KEY"  # of the cluster's troubles
    later = [each.replace(last, last.replace("PRIMARY", "later INTEGER, PRIMARY")) for each in schema.STATEMENTS]
    monkeypatch.setattr(schema, "STATEMENTS", later)
    schema_upgrade.expected_objects.cache_clear()
    schema_upgrade.complete(old.db)
    assert shapes(old.db) == shapes(CheckpointDriver().db)
    schema_upgrade.expected_objects.cache_clear()


def test_every_insert_names_its_columns() -> None:
    texts = {path: path.read_text() for path in (Path(schema.__file__).parents[1]).rglob("*.py")}
    assert sum("INSERT" in text for text in texts.values()) > 5
    nameless = {path.name: found for path, text in texts.items() if (found := re.findall(r"INTO \w+ VALUES", text))}
    assert not nameless
