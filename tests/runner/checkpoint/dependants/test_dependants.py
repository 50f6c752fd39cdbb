"""A dependent schedule gets exactly one occurrence for each planned upstream run, after that run finishes."""

from collections.abc import Callable

import pytest

from fencepost.runner import ids
from fencepost.runner.checkpoint.apply.dependants.dependencies import MAX_DEPENDANTS
from fencepost.runner.checkpoint.ops.attempt_ops import CloseOp
from fencepost.runner.checkpoint.ops.management_ops import Rerun, SetFrozen
from fencepost.runner.checkpoint.ops.schedule_ops import Backfill, Delete, Prune, SetEnabled, Trigger
from fencepost.runner.checkpoint.records import SkipRange
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.transaction import MAX_DISPLACED
from fencepost.runner.schedule_spec import After, CatchUp, Cron, ScheduleSpec
from tests.support import rows
from tests.support.checkpoint import (
    CLUSTER,
    HOUR_MS,
    CheckpointDriver,
    owned_checkpoint,
    spec,
    webhook_checkpoint,
    webhook_spec,
)
from tests.support.dependants import after, record, row, succeed
from tests.support.history import read_history

MINUTE_MS = 60_000


def test_an_upstream_success_creates_the_dependant_run_in_the_same_command() -> None:
    driver = owned_checkpoint(spec(), after("b", catch_up=CatchUp(window_s=600)))
    run_id = driver.admitted(1_000)
    assert record(driver) == []
    driver.now_ms = 2 * HOUR_MS
    result = succeed(driver, run_id)
    assert record(driver) == [(1_000, "Pending", None)]
    made = ids.run_id(CLUSTER, "id of b", ids.format_timestamp(1_000), 1_000)
    assert f"run:{made}" in result.changed
    assert driver.run(made).start_deadline_ms == 2 * HOUR_MS + 10 * MINUTE_MS + 1, (
        "the window counts from the upstream success"
    )
    assert driver.finish(run_id).kind in {"recorded", "evidence"}
    assert len(record(driver)) == 1, "a repeated report creates no second run"


def test_a_manual_upstream_run_creates_no_dependant_run() -> None:
    driver = owned_checkpoint(spec(), after("b"))
    run_id = driver.do(Trigger(driver.operation(), "demo", "tick")).detail["run_id"]
    succeed(driver, run_id)
    assert record(driver) == []


def failed(driver: CheckpointDriver, run_id: str) -> None:
    driver.finish(run_id, succeeded=False)


def attested(driver: CheckpointDriver, run_id: str) -> None:
    driver.lose(run_id)
    assert record(driver) == [], "the dependant waits while the upstream run is Unknown"
    driver.attest(run_id)


def cancelled(driver: CheckpointDriver, run_id: str) -> None:
    driver.cancel(run_id)
    assert record(driver) == []
    driver.lose(run_id)
    driver.attest(run_id)


@pytest.mark.parametrize("end", [failed, attested, cancelled])
def test_any_other_upstream_outcome_skips_the_occurrence_and_names_the_run(
    end: Callable[[CheckpointDriver, str], None],
) -> None:
    driver = owned_checkpoint(spec(), after("b"))
    run_id = driver.admitted(1_000)
    end(driver, run_id)
    (skip,) = read_history(driver.db, schedule_id="id of b", limit=10)
    assert isinstance(skip, SkipRange)
    assert (skip.first_ms, skip.count, skip.reason, skip.blocked_by) == (1_000, 1, "not_succeeded", run_id)


def test_a_missed_upstream_run_skips_the_occurrence() -> None:
    driver = owned_checkpoint(spec(), after("b"))
    run_id = driver.create_run(1_000)
    driver.now_ms = 2 * HOUR_MS
    assert driver.do(CloseOp(run_id)).kind == "done"
    assert record(driver) == [(1_000, "Skipped", "not_succeeded")]


def test_a_late_success_of_an_unknown_run_starts_the_dependant() -> None:
    driver = owned_checkpoint(spec(), after("b"))
    run_id = driver.admitted(1_000)
    driver.lose(run_id)
    driver.now_ms = HOUR_MS
    succeed(driver, run_id)
    assert record(driver) == [(1_000, "Pending", None)]


def test_a_successful_rerun_replaces_the_skip_and_never_duplicates_the_run() -> None:
    driver = owned_checkpoint(spec(), after("b"))
    run_id = driver.admitted(1_000)
    driver.finish(run_id, succeeded=False)
    for n in (2, 3):
        assert driver.do(Rerun(driver.operation(), run_id, succeeded=True)).kind == "done"
        if n == 2:
            assert record(driver) == [(1_000, "Skipped", "not_succeeded")]
        succeed(driver, run_id, n)
        assert record(driver) == [(1_000, "Pending", None)]
    assert driver.do(Rerun(driver.operation(), run_id, succeeded=True)).kind == "done"
    assert driver.claim(run_id, 4).kind == "claimed"
    assert driver.admit(run_id, 4, reservation="x4").kind == "granted"
    driver.finish(run_id, 4, succeeded=False)
    assert record(driver) == [(1_000, "Pending", None)], "the existing dependant run is unchanged"
    assert queries.counts_by_state(driver.db)["Skipped"] == 0


def test_a_dependant_follows_each_success_while_it_is_enabled() -> None:
    driver = owned_checkpoint(spec())
    first = driver.admitted(1_000)
    driver.apply(after("b"))
    succeed(driver, first)
    assert record(driver) == [(1_000, "Pending", None)], "a new dependant follows a run that had already started"
    second = driver.admitted(2_000)
    driver.do(SetEnabled(driver.operation(), "demo", "b", enabled=False))
    succeed(driver, second)
    third = driver.admitted(3_000)
    driver.now_ms = 4_000
    driver.do(SetEnabled(driver.operation(), "demo", "b", enabled=True))
    succeed(driver, third)
    assert record(driver)[1] == (2_000, "Skipped", "disabled"), "a disabled dependant only records a success"
    assert [at_ms for at_ms, *_ in record(driver)] == [1_000, 2_000, 3_000]


def test_an_edit_loses_no_waiting_occurrence() -> None:
    driver = owned_checkpoint(spec(), after("b"))
    run_id = driver.admitted(1_000)
    driver.now_ms = 2_000
    assert driver.apply(after("b", retention_s=60), spec(retention_s=60)).kind == "done"
    succeed(driver, run_id)
    assert record(driver) == [(1_000, "Pending", None)]


def test_a_calendar_schedule_edited_to_after_follows_from_the_edit_on() -> None:
    plain = spec("b", schedule_id="id of b", trigger=Cron("* * * * *"))
    driver = owned_checkpoint(spec(), plain)
    run_id = driver.admitted(MINUTE_MS)
    driver.materialise(MINUTE_MS, name="b")
    assert driver.apply(after("b")).kind == "done"
    succeed(driver, run_id)
    assert [at_ms for at_ms, *_ in record(driver)] == [MINUTE_MS], (
        "an occurrence of the earlier calendar is not repeated"
    )
    assert driver.apply(plain).kind == "done"
    assert row(driver).watermark_ms == driver.now_ms


def test_a_backfilled_run_is_followed() -> None:
    driver = owned_checkpoint(spec(), after("b"))
    driver.do(SetEnabled(driver.operation(), "demo", "tick", enabled=False))
    driver.now_ms = HOUR_MS
    driver.do(SetEnabled(driver.operation(), "demo", "tick", enabled=True))
    tick = row(driver, "tick")
    done = driver.do(Backfill(driver.operation(), "demo", "tick", tick.definition_revision, (1_000,)))
    succeed(driver, done.detail["runs"][0])
    assert record(driver) == [(1_000, "Pending", None)]


def test_a_chain_advances_link_by_link() -> None:
    driver = owned_checkpoint(spec(), after("b"), after("c", "b"))
    first, second = driver.admitted(1_000), "to come"
    succeed(driver, first)
    assert record(driver, "c") == []
    ((second, *_),) = driver.db.execute("SELECT run_id FROM runs WHERE schedule = 'b'").fetchall()
    succeed(driver, second)
    assert record(driver, "c") == [(1_000, "Pending", None)]
    failing = driver.admitted(2_000)
    driver.finish(failing, succeeded=False)
    assert record(driver)[1:] == [(2_000, "Skipped", "not_succeeded")]
    assert record(driver, "c")[1:] == [], "a skipped occurrence is not followed"


def test_a_dependant_obeys_its_overlap_policy() -> None:
    for overlap, states in (
        ("skip", ["Pending", "Skipped"]),
        ("queue_all", ["Pending", "Pending"]),
        ("cancel_previous", ["Skipped", "Pending"]),
    ):
        driver = owned_checkpoint(spec(), after("b", overlap=overlap), after("c", "b"))
        for at_ms in (1_000, 2_000):
            succeed(driver, driver.create_run(at_ms))
        assert [state for _, state, _ in record(driver)] == states
        assert [reason for *_, reason in record(driver, "c")] == ["not_succeeded"] * (overlap == "cancel_previous")


def test_a_superseded_dependant_run_is_listed_as_cancelled_in_the_result() -> None:
    driver = owned_checkpoint(spec(), after("b", overlap="cancel_previous"))
    succeed(driver, driver.create_run(1_000))
    ((earlier,),) = driver.db.execute("SELECT run_id FROM runs WHERE schedule = 'b'").fetchall()
    driver.claim(earlier)
    driver.admit(earlier, reservation="b1")
    result = succeed(driver, driver.create_run(2_000))
    assert (result.kind, result.detail["cancelled"], driver.states(earlier)[0]) == ("recorded", [earlier], "Cancelling")


def runs_of(driver: CheckpointDriver, name: str = "b") -> list[str]:
    return [run_id for (run_id,) in driver.db.execute("SELECT run_id FROM runs WHERE schedule = ? ORDER BY 1", (name,))]


@pytest.mark.parametrize("because", ["earlier", "frozen"])
def test_an_earlier_or_frozen_occurrence_does_not_cancel_the_active_run(because: str) -> None:
    driver = owned_checkpoint(spec(overlap="allow"), after("b", overlap="cancel_previous"))
    first, second = driver.admitted(1_000), driver.admitted(2_000)
    late, early = (first, second) if because == "earlier" else (second, first)
    succeed(driver, early)
    (running,) = runs_of(driver)
    driver.claim(running)
    driver.admit(running, reservation="b1")
    if because == "frozen":
        driver.do(SetFrozen(driver.operation(), frozen=True))
    assert "cancelled" not in succeed(driver, late).detail
    assert [state for _, state, _ in record(driver)] == (
        ["Pending", "Active"] if because == "earlier" else ["Active", "Pending"]
    )
    driver.finish(running)
    (waited,) = set(runs_of(driver)) - {running}
    assert row(driver).slot_run_id == waited, "the queued run gets the slot next"


def test_cascading_cancellations_are_bounded_per_command() -> None:
    first, second = [f"b{n}" for n in range(4)], [f"c{n}" for n in range(MAX_DEPENDANTS)]
    follow = [after(name, "b0") for name in second]
    driver = owned_checkpoint(spec(), *(after(name, overlap="queue_all", queue_limit=1_000) for name in first), *follow)
    for n in range(60):
        succeed(driver, driver.create_run(1_000 + n))
    driver.apply(*(after(name, overlap="cancel_previous") for name in first))
    left = []
    for n in range(3):
        result = succeed(driver, driver.create_run(2_000 + n))
        assert len(result.changed) < 2 * MAX_DISPLACED + 100
        left.append(queries.counts_by_state(driver.db)["Pending"])
    assert left == sorted(left, reverse=True)
    for n in range(5):
        succeed(driver, driver.create_run(3_000 + n))
    assert queries.counts_by_state(driver.db)["Pending"] == len(first), "each schedule keeps only its newest run"


def test_a_dependant_obeys_max_runs() -> None:
    driver = owned_checkpoint(spec(), after("b", max_runs=1, overlap="queue_all"))
    for at_ms in (1_000, 2_000):
        succeed(driver, driver.create_run(at_ms))
    assert [at_ms for at_ms, *_ in record(driver)] == [1_000]


def test_a_shadow_dependant_records_skips() -> None:
    driver = owned_checkpoint(spec(), after("b", shadow=True))
    succeed(driver, driver.create_run(1_000))
    assert record(driver) == [(1_000, "Skipped", "shadow")]


def failed_before(driver: CheckpointDriver, run_id: str) -> None:
    driver.finish(run_id, succeeded=False)


@pytest.mark.parametrize("stands", [CheckpointDriver.lose, failed_before])
def test_shadow_occurrences_do_not_run_after_shadow_mode_ends(
    stands: Callable[[CheckpointDriver, str], object],
) -> None:
    driver = owned_checkpoint(spec(), after("b", shadow=True))
    run_id = driver.admitted(1_000)
    stands(driver, run_id)
    driver.now_ms = HOUR_MS
    driver.apply(after("b"))
    n = 1 if stands is CheckpointDriver.lose else 2
    assert n == 1 or driver.do(Rerun(driver.operation(), run_id)).kind == "done"
    succeed(driver, run_id, n)
    assert record(driver) == [(1_000, "Skipped", "shadow")]
    succeed(driver, driver.create_run(HOUR_MS + 1))
    assert record(driver)[1:] == [(HOUR_MS + 1, "Pending", None)]


@pytest.mark.parametrize("created_ms", [0, 2_000])
def test_an_occurrence_that_the_shadow_did_not_record_does_not_run_afterwards(created_ms: int) -> None:
    """The other scheduler ran it, while the shadow was disabled or before the shadow was created."""
    driver = owned_checkpoint(spec())
    if created_ms == 0:
        driver.apply(after("b", shadow=True))
        driver.do(SetEnabled(driver.operation(), "demo", "b", enabled=False))
    run_id = driver.admitted(1_000)
    driver.finish(run_id, succeeded=False)
    driver.now_ms = 2_000
    driver.apply(after("b", shadow=True))
    driver.do(SetEnabled(driver.operation(), "demo", "b", enabled=True))
    driver.now_ms = HOUR_MS
    driver.apply(after("b"))
    assert driver.do(Rerun(driver.operation(), run_id)).kind == "done"
    succeed(driver, run_id, 2)
    assert record(driver) == []


@pytest.mark.parametrize("edited", [after("b", "load"), spec("b", schedule_id="id of b", trigger=Cron("* * * * *"))])
def test_changing_the_upstream_records_waiting_occurrences_as_skipped(edited: ScheduleSpec) -> None:
    driver = owned_checkpoint(spec(overlap="allow"), after("b"))
    over, run_id = driver.admitted(1_000), driver.admitted(2_000)
    succeed(driver, over)
    driver.apply(spec("load"), edited)
    waited = [(1_000, "Pending", None), (2_000, "Skipped", "redefined")]
    assert record(driver) == waited
    assert driver.do(Delete(driver.operation(), "demo", "tick")).kind == "done"
    succeed(driver, run_id)
    assert record(driver) == waited


def test_a_webhook_may_follow_and_be_followed() -> None:
    deliveries = {"trigger": After("tick"), "schedule_id": "id of b", "deadline_s": 600}
    driver = webhook_checkpoint(webhook_spec(), rows.webhook("b", **deliveries), after("c", "b"))
    run_id = driver.admitted(1_000)
    driver.now_ms = HOUR_MS
    succeed(driver, run_id)
    ((sent, start_deadline_ms),) = driver.db.execute(
        "SELECT run_id, closes_ms FROM runs WHERE schedule = 'b'"
    ).fetchall()
    assert start_deadline_ms == HOUR_MS + 10 * MINUTE_MS + 1, "the deadline counts from the upstream success"
    succeed(driver, sent)
    assert record(driver, "c") == [(1_000, "Pending", None)]


def test_an_occurrence_that_may_have_run_before_a_restore_does_not_run_again() -> None:
    driver = owned_checkpoint(spec(), after("b"))
    run_id = driver.admitted(1_000)
    driver.finish(run_id, succeeded=False)
    driver.now_ms = HOUR_MS
    driver.restore()
    assert driver.do(Rerun(driver.operation(), run_id, force=True)).kind == "done"
    succeed(driver, run_id, 1_000_001)
    assert record(driver) == [(1_000, "Skipped", "restored")]


def test_a_pruned_occurrence_does_not_run_again() -> None:
    driver = owned_checkpoint(spec(), after("b", retention_s=60))
    run_id = driver.admitted(1_000)
    succeed(driver, run_id)
    ((follower,),) = driver.db.execute("SELECT run_id FROM runs WHERE schedule = 'b'").fetchall()
    succeed(driver, follower)
    driver.now_ms = HOUR_MS
    pruned = driver.do(Prune("id of b", HOUR_MS, 100))
    assert (pruned.detail["runs"], row(driver).watermark_ms) == (1, 0)
    assert driver.do(Rerun(driver.operation(), run_id, succeeded=True)).kind == "done"
    succeed(driver, run_id, 2)
    assert record(driver) == [(1_000, "Skipped", "pruned")]


def test_an_occurrence_behind_the_prune_bound_is_recorded_as_pruned() -> None:
    driver = owned_checkpoint(spec(on_unknown="release", overlap="allow"), after("b", keep=1))
    late = driver.admitted(1_000)
    driver.lose(late)
    for at_ms in (2_000, 3_000):
        succeed(driver, driver.admitted(at_ms))
        succeed(driver, runs_of(driver)[-1])
    driver.now_ms = HOUR_MS
    assert driver.do(Prune("id of b", HOUR_MS, 100)).detail["runs"] == 1
    succeed(driver, late)
    assert record(driver) == [(1_000, "Skipped", "pruned"), (3_000, "Succeeded", None)]


def test_an_occurrence_is_skipped_when_its_upstream_run_is_pruned() -> None:
    driver = owned_checkpoint(spec(on_unknown="release", retention_s=60), after("b"))
    run_id = driver.admitted(1_000)
    driver.lose(run_id)
    assert (driver.run(run_id).ended_ms, record(driver)) == (1_000, []), (
        "the dependant waits for a released run, which may still succeed"
    )
    driver.now_ms = HOUR_MS
    assert driver.do(Prune(row(driver, "tick").schedule_id, HOUR_MS, 100)).detail["runs"] == 1
    assert record(driver) == [(1_000, "Skipped", "not_succeeded")]


def test_a_dependant_cannot_catch_up_nor_be_backfilled_plainly_under_version_6() -> None:
    driver = owned_checkpoint(spec(), after("b"))
    driver.version = 6
    revision = row(driver).definition_revision
    assert driver.do(Backfill(driver.operation(), "demo", "b", revision, (1_000,))).reason == "runs_after"
    for enabled in (False, True):
        result = driver.do(SetEnabled(driver.operation(), "demo", "b", enabled=enabled, catch_up=enabled))
    assert (result.reason, row(driver).enabled) == ("runs_after", False)


def test_a_run_of_a_schedule_without_dependants_costs_no_statement_more() -> None:
    """A namespace's dependencies are read once, so those of other schedules add no statement."""
    found = []
    for others in ((), (spec("x", schedule_id="id of x"), after("b", "x"))):
        driver = owned_checkpoint(spec(), *others)
        succeed(driver, driver.create_run(1_000))
        run_id, ran = driver.admitted(2_000), list[str]()
        driver.db.set_trace_callback(ran.append)
        succeed(driver, run_id)
        driver.db.set_trace_callback(None)
        found.append(len([each for each in ran if "attempts WHERE run_id" not in each]))
    assert found[0] == found[1]


def test_a_rerun_does_not_repeat_the_first_period_of_an_earlier_trigger() -> None:
    driver = owned_checkpoint(spec())
    run_id = driver.admitted(1_000)
    driver.finish(run_id, succeeded=False, reason="exit", exit_code=1)
    driver.now_ms = 2_000
    driver.apply(spec("b", schedule_id="id of b", trigger=Cron("30 0 * * *")))
    driver.now_ms = HOUR_MS
    driver.apply(after("b"))
    before = record(driver)
    assert driver.do(Rerun(driver.operation(), run_id)).kind == "done"
    succeed(driver, run_id, 2)
    assert record(driver) == before
