"""The compare-and-set, ownership, schedules and operation keys."""

import msgspec
import pytest

from fencepost.cluster.errors import FailStop
from fencepost.runner import schedule_spec
from fencepost.runner.checkpoint import ops
from fencepost.runner.checkpoint.apply.idempotency import RESULT_RETENTION_MS
from fencepost.runner.checkpoint.limits import NO_POOL_LIMIT
from fencepost.runner.checkpoint.ops.attempt_ops import AdmitOp, CloseOp, FenceOp
from fencepost.runner.checkpoint.ops.management_ops import CancelOp, ForgetOperations
from fencepost.runner.checkpoint.ops.schedule_ops import Materialise, SetEnabled, Trigger
from fencepost.runner.checkpoint.records import RunState, Schedule, SkipRange
from fencepost.runner.checkpoint.tables import queries
from fencepost.worker.protocol import LARGEST, CommandTarget
from tests.support.checkpoint import (
    HOUR_MS,
    OTHER_SCHEDULE,
    SCHEDULE,
    CheckpointDriver,
    owned_checkpoint,
    rendered_events,
    spec,
)
from tests.support.history import read_history


def dump(driver: CheckpointDriver) -> list[str]:
    return list(driver.db.iterdump())


def tick(driver: CheckpointDriver) -> Schedule:
    found = queries.schedule_named(driver.db, "demo", "tick")
    assert found is not None
    return found


def test_a_stale_epoch_or_another_revision_changes_nothing() -> None:
    driver = owned_checkpoint()
    driver.acquire("node2")
    before = dump(driver)
    for epoch, revision, verdict in ((1, None, "stale"), (2, 1, "conflict"), (1, 1, "stale"), (3, None, "stale")):
        result = driver.send(CloseOp(run_id="x"), ops.Acquire(owner="node3"), epoch=epoch, revision=revision)
        assert (result.verdict, result.epoch, result.revision, result.results) == (verdict, 2, 3, ())
    assert dump(driver) == before


def test_each_command_increments_the_revision_and_its_ops_see_earlier_ones() -> None:
    driver = owned_checkpoint()
    driver.now_ms = 1_000
    plan = Materialise(SCHEDULE, tick(driver).definition_revision, 0, 1_000, (), (1_000,))
    result = driver.send(plan, plan, CancelOp(operation=driver.operation(), run_id="nobody"))
    assert [each.kind for each in result.results] == ["done", "refused", "refused"]
    assert (result.revision, queries.head(driver.db).revision) == (3, 3)


def test_now_never_goes_back() -> None:
    driver = owned_checkpoint()
    for now_ms, clamped in ((500, 500), (100, 500), (-9, 500), (501, 501)):
        driver.now_ms = now_ms
        assert driver.send().now_ms == clamped
    driver.now_ms = 1 << 62
    result = driver.send()
    assert queries.head(driver.db).now_ms == result.now_ms < 253_402_300_800_000


def test_nothing_is_applied_before_an_owner_acquires() -> None:
    driver = CheckpointDriver()
    assert driver.apply(spec()).reason == "no_owner"
    driver.acquire()
    assert (queries.head(driver.db).owner, queries.head(driver.db).epoch) == ("node1", 1)
    assert driver.apply(spec()).kind == "done"


@pytest.mark.parametrize("raw", [b"", b"\x00", b"\xc1", msgspec.msgpack.encode({"version": 1})])
def test_an_undecodable_command_stops_the_process(raw: bytes) -> None:
    driver = owned_checkpoint()
    with pytest.raises(FailStop):
        driver.machine.apply(driver.db, raw)


def test_another_version_and_an_unknown_op_stop_the_process() -> None:
    driver = owned_checkpoint()
    later = ops.VERSION + 1
    command = ops.Command(version=later, expect_epoch=1, expect_revision=2, now_ms=0, actor="node1", ops=())
    with pytest.raises(FailStop, match=f"version {later}"):
        driver.machine.apply(driver.db, ops.encode(command))
    known = msgspec.to_builtins(msgspec.structs.replace(command, version=1))
    with pytest.raises(FailStop, match="cannot read"):
        driver.machine.apply(driver.db, msgspec.msgpack.encode({**known, "ops": [{"type": "from_the_future"}]}))


def test_apply_is_all_or_nothing() -> None:
    driver = owned_checkpoint()
    before = queries.schedules(driver.db), queries.pools(driver.db)
    pools = (schedule_spec.PoolSpec(name="gpu", limit=2),)
    for bad, reason in (
        (spec("other", pool="gpux"), "unknown_pool"),
        (spec("Other"), "bad_name"),
        (spec("fresh"), "named_twice"),
        (spec("other", schedule_id=SCHEDULE), "schedule_id_taken"),
        (spec("other", target=CommandTarget(argv=("x" * 70_000,))), "target_too_large"),
    ):
        result = driver.apply(spec("fresh", pool="gpu"), bad, pools=pools)
        assert (result.kind, result.reason) == ("refused", reason)
    assert driver.apply(pools=(*pools, *pools)).reason == "named_twice"
    assert driver.apply(pools=(schedule_spec.PoolSpec(name="-", limit=1),)).reason == "bad_name"
    assert (queries.schedules(driver.db), queries.pools(driver.db)) == before


def test_apply_creates_changes_and_leaves_alone() -> None:
    driver = owned_checkpoint()
    driver.now_ms = 1_500
    pool = schedule_spec.PoolSpec(name="gpu", limit=2)
    result = driver.apply(spec(), spec("other", pool="gpu"), pools=(pool,))
    assert [each["outcome"] for each in result.detail["schedules"]] == ["unchanged", "created"]
    assert result.detail["pools"] == ["gpu"]
    assert result.changed == ("pool:gpu", f"schedule:{OTHER_SCHEDULE}")
    assert driver.apply(pools=(pool,)).changed == ()
    assert [(each.name, each.limit) for each in queries.pools(driver.db)] == [("default", NO_POOL_LIMIT), ("gpu", 2)]
    again = driver.apply(spec(schedule_id="0190a0a0-9999-7000-8000-000000000000"))
    assert [each["outcome"] for each in again.detail["schedules"]] == ["unchanged"], (
        "a new ID for an existing name is ignored"
    )


def test_only_an_edit_of_the_trigger_moves_the_watermark_and_the_anchor() -> None:
    driver = owned_checkpoint()
    driver.now_ms = 1_500
    driver.apply(spec(retry=schedule_spec.Retry(attempts=2)))
    assert (tick(driver).watermark_ms, tick(driver).anchor_ms) == (0, 0)
    assert tick(driver).definition_revision == tick(driver).revision == 3
    driver.now_ms = 2_001
    driver.apply(spec(trigger=schedule_spec.Every(interval_s=2)))
    assert (tick(driver).watermark_ms, tick(driver).anchor_ms) == (2_001, 3_000)
    driver.now_ms = 4_000
    driver.apply(spec(trigger=schedule_spec.Cron(expression="* * * * *")))
    assert tick(driver).anchor_ms == 4_000
    before = tick(driver)
    driver.now_ms = 5_000
    driver.apply(spec(trigger=schedule_spec.Cron(expression="* * * * *")))
    assert tick(driver) == before


def test_an_edit_keeps_the_slot_holder_and_the_enabled_flag() -> None:
    driver = owned_checkpoint()
    run_id = driver.create_run()
    driver.do(SetEnabled(operation=driver.operation(), namespace="demo", name="tick", enabled=False))
    driver.apply(spec(retry=schedule_spec.Retry(attempts=3)))
    assert (tick(driver).enabled, tick(driver).slot_run_id) == (False, run_id)


def test_enable_and_disable() -> None:
    driver = owned_checkpoint()
    driver.create_run()
    operation = driver.operation("k")
    off = SetEnabled(operation=operation, namespace="demo", name="tick", enabled=False)
    done = driver.do(off)
    assert done.detail == {
        "schedule_id": SCHEDULE,
        "enabled": False,
        "open_runs": 1,
        "pending_runs": 1,
        "unchanged": False,
    }
    driver.now_ms = 9_000
    assert driver.do(off).detail == done.detail
    on = msgspec.structs.replace(off, operation=driver.operation(), enabled=True)
    driver.do(on)
    assert (tick(driver).enabled, tick(driver).watermark_ms) == (True, 9_000)
    assert driver.do(msgspec.structs.replace(on, operation=driver.operation())).detail["unchanged"] is True
    nobody = msgspec.structs.replace(on, operation=driver.operation(), name="nobody")
    assert driver.do(nobody).reason == "no_such_schedule"


def test_an_operation_key_identifies_one_change_and_its_result() -> None:
    driver = owned_checkpoint()
    first = Trigger(operation=driver.operation("k"), namespace="demo", name="tick")
    done = driver.do(first)
    driver.acquire("node2")
    repeat = driver.do(first)
    assert (repeat.detail, repeat.again, repeat.changed) == (done.detail, True, ())
    other = msgspec.structs.replace(first, operation=driver.operation("k", digest="other"))
    assert driver.do(other).reason == "key_reused"
    assert driver.do(first).again
    assert queries.stored_result(driver.db, "k") == ("d", msgspec.structs.replace(done, changed=(), caller="alice"))
    another = msgspec.structs.replace(first, operation=driver.operation("k", principal="bob"))
    assert driver.do(another).detail == done.detail, "any caller that repeats the key gets the same result"
    assert queries.counts_by_state(driver.db)["Pending"] == 1


def test_a_refusal_is_stored_under_its_key_too() -> None:
    driver = owned_checkpoint()
    cancel = CancelOp(operation=driver.operation("k"), run_id="nobody")
    assert driver.do(cancel).reason == "no_such_run"
    again = driver.do(cancel)
    assert (again.reason, again.again) == ("no_such_run", True)


def key_at(ms: int) -> str:
    stamp = f"{ms:012x}"
    return f"{stamp[:8]}-{stamp[8:]}-7000-8000-000000000001"


def test_a_stored_result_is_pruned_only_once_its_key_is_too_old() -> None:
    driver = owned_checkpoint()
    driver.now_ms = 10 * RESULT_RETENTION_MS
    ahead_ms = driver.now_ms + HOUR_MS  # the client's clock runs an hour ahead
    for key in (key_at(driver.now_ms), key_at(ahead_ms), "short"):
        assert driver.do(CancelOp(operation=driver.operation(key), run_id="x")).reason == "no_such_run"
    forget = ForgetOperations(before_ms=1 << 40, limit=10)
    driver.now_ms += RESULT_RETENTION_MS
    driver.do(forget)
    assert queries.stored_result(driver.db, key_at(driver.now_ms - RESULT_RETENTION_MS)) is not None
    driver.now_ms += 1
    assert driver.do(forget).detail == {"forgotten": 2}
    late = CancelOp(operation=driver.operation(key_at(10 * RESULT_RETENTION_MS)), run_id="x")
    assert driver.do(late).reason == "key_too_old"
    assert queries.stored_result(driver.db, key_at(ahead_ms)) is not None
    driver.now_ms = ahead_ms + RESULT_RETENTION_MS + 1
    assert driver.do(msgspec.structs.replace(forget, limit=-1)).detail == {"forgotten": 0}
    assert driver.do(forget).detail == {"forgotten": 1}
    assert driver.do(CancelOp(operation=driver.operation("k" * 65), run_id="x")).reason == "bad_key"


def test_integers_too_large_to_store_are_rejected() -> None:
    driver = owned_checkpoint()
    run_id = driver.admitted()
    before = dump(driver)
    huge = (1 << 64) - 1
    assert driver.do(FenceOp(run_id=run_id, attempt=huge, why="x")).reason == "out_of_range"
    assert driver.finish(run_id, ended_ms=LARGEST).reason == "out_of_range"
    assert driver.materialise(huge, until_ms=huge).reason == "out_of_range"
    binding = msgspec.structs.replace(driver.binding(run_id), attempt=LARGEST)  # the most that a message may say
    assert driver.do(AdmitOp(worker="w1", binding=binding, reservation="x")).reason == "out_of_range"
    assert [line for line in dump(driver) if "INTO head" not in line.replace('"', "")] == [
        line for line in before if "INTO head" not in line.replace('"', "")
    ]


def test_runs_are_listed_newest_first_with_skipped_ranges_among_them() -> None:
    driver = owned_checkpoint()
    first = driver.admitted(1_000)
    driver.now_ms = 3_000
    driver.materialise(2_000, 3_000)
    driver.finish(first)
    second = driver.create_run(4_000)
    found = read_history(driver.db, schedule_id=SCHEDULE, limit=50)
    assert [each if isinstance(each, SkipRange) else each.run_id for each in found] == [second, found[1], first]
    assert isinstance(found[1], SkipRange)
    assert read_history(driver.db, limit=1) == found[:1]
    assert read_history(driver.db, schedule_id="nobody", limit=9) == []
    pending = read_history(driver.db, state=RunState.PENDING, limit=9)
    assert pending == found[:1]
    assert queries.counts_by_state(driver.db) == {
        **{state.value: 0 for state in RunState},
        "Pending": 1,
        "Succeeded": 1,
        "Skipped": 2,
    }


def test_every_transition_leaves_an_event() -> None:
    driver = owned_checkpoint()
    run_id = driver.admitted()
    driver.lose(run_id)
    driver.cancel(run_id)
    trail = [
        (e.op, e.attempt, e.from_state, e.to_state, e.run_state)
        for e in rendered_events(driver.db, run_id=run_id, limit=50)
    ]
    assert trail[::-1] == [
        ("materialise", None, None, "Pending", None),
        ("claim", 1, None, "Claimed", "Active"),
        ("admit", 1, "Claimed", "Admitted", None),
        ("lose", 1, "Admitted", "Unknown", "Unknown"),
        ("cancel", 1, "Unknown", "Cancelling unresolved", "Cancelling"),
    ]


def test_only_a_new_cluster_lifts_the_limit_of_its_default_pool(monkeypatch):
    new = owned_checkpoint()
    assert queries.pool_limits(new.db) == {"default": 2_147_483_647}
    new.apply(pools=(schedule_spec.PoolSpec("default", 64),))
    new.acquire("node2")
    assert queries.pool_limits(new.db) == {"default": 64}

    with monkeypatch.context() as earlier_release:
        earlier_release.setattr(ops, "VERSION", 3)
        upgraded = owned_checkpoint()
    upgraded.acquire("node2")
    assert queries.pool_limits(upgraded.db) == {"default": 64}
    upgraded.restore()
    upgraded.acquire()
    assert queries.pool_limits(upgraded.db) == {"default": 64}
