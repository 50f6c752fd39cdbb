"""Every transition is recorded with its actor, states, reason and evidence."""

from collections.abc import Callable
from datetime import date
from typing import get_args

import pytest
from msgspec.structs import replace

from fencepost.models.once import Once
from fencepost.runner.checkpoint import ops
from fencepost.runner.checkpoint.apply import idempotency, machine
from fencepost.runner.checkpoint.ops.credential_ops import (
    AddCredential,
    JoinCredential,
    RevokeCredential,
    RotateCredential,
    SetWorkerPools,
)
from fencepost.runner.checkpoint.ops.job_ops import CancelJob, RescheduleJob
from fencepost.runner.checkpoint.ops.management_ops import (
    REFUSED,
    AcceptClock,
    AttestedRow,
    AttestHostOp,
    AttestIncarnationOp,
    AttestOp,
    CancelOp,
    Line,
    Note,
    NoteBackup,
    Operation,
    Redeliver,
    Rerun,
    RetryNow,
    RewindClock,
    SetDrained,
    SetFrozen,
)
from fencepost.runner.checkpoint.ops.resolution_ops import NotePartlyDone, Resolve, ResolvePeriod, ResolveRange
from fencepost.runner.checkpoint.ops.schedule_ops import (
    Apply,
    Backfill,
    Delete,
    DeleteEndpoint,
    EnableEndpoint,
    SetEnabled,
    Trigger,
)
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.recovery import attestable
from fencepost.runner.checkpoint.tables.transaction import MAX_EVIDENCE_CHARS
from fencepost.runner.schedule_spec import PoolSpec, Retry
from fencepost.worker.protocol import Accept
from tests.support.checkpoint import (
    CheckpointDriver,
    owned_checkpoint,
    rendered_events,
    spec,
    webhook_checkpoint,
    webhook_spec,
)
from tests.support.jobs import submission
from tests.support.rows import endpoint

THIRD = "0190a0a0-0000-7000-8000-00000000000c"


def trail(
    driver: CheckpointDriver, run_id: str, op: str
) -> list[tuple[int | None, str | None, str | None, str | None]]:
    found = rendered_events(driver.db, run_id=run_id, limit=100)
    return [(e.attempt, e.to_state, e.why, e.evidence) for e in reversed(found) if e.op == op]


def test_one_event_records_the_attempt_and_run_transition_with_evidence() -> None:
    driver = owned_checkpoint()
    run_id = driver.admitted()
    driver.lose(run_id, evidence="the last poll heard does not list it")
    assert trail(driver, run_id, "lose") == [
        (1, "Unknown", "worker_out_of_contact", "the last poll heard does not list it")
    ]
    (newest,) = rendered_events(driver.db, run_id=run_id, limit=1)
    assert newest.run_state == "Unknown"


def test_worker_reports_are_recorded_as_evidence() -> None:
    driver = owned_checkpoint()
    run_id = driver.admitted()
    driver.report(Accept, run_id, execution_id="boot/1/2", started_ms=1_500, evidence="kept")
    assert trail(driver, run_id, "accept")[0][3] == "kept"
    driver.finish(run_id, succeeded=False, ended_ms=1_900, evidence="nothing of it is alive")
    assert trail(driver, run_id, "finish")[0] == (
        *(1, "Failed", "exit", "exit code 1, ended 1970-01-01T00:00:01.900000Z; nothing of it is alive"),
    )


def test_evidence_of_an_event_is_bounded() -> None:
    driver = owned_checkpoint()
    run_id = driver.admitted()
    driver.lose(run_id, evidence="x" * 50_000)
    (line,) = trail(driver, run_id, "lose")
    assert line[3] == "x" * MAX_EVIDENCE_CHARS


def lost(driver: CheckpointDriver, name: str, worker: str, at_ms: int = 1_000) -> str:
    """Return a run whose only attempt is Unknown."""
    driver.now_ms = max(driver.now_ms, at_ms)
    (run_id,) = driver.materialise(at_ms, name=name).detail["runs"]
    assert isinstance(run_id, str)
    driver.claim(run_id, worker=worker, host="web-1")
    driver.admit(run_id, worker=worker.partition("/")[0])
    driver.lose(run_id)
    return run_id


def test_every_kind_of_change_is_audited_with_its_actor() -> None:
    """Each is asked for by somebody who is called like what they do."""
    driver = webhook_checkpoint(webhook_spec(retry=Retry(attempts=1)), spec("other"), spec("third", schedule_id=THIRD))
    assert driver.apply(spec("fourth", schedule_id="s4"), endpoints=(endpoint("unused"),)).kind == "done"
    failed = driver.admitted(1_000)
    driver.finish(failed, succeeded=False)
    one, _ = lost(driver, "other", "w1/a"), lost(driver, "third", "w2/b")
    on_host = driver.attempt(lost(driver, "fourth", "w3/c"))
    driver.now_ms = 100_000  # no permit may be used any more
    assert driver.apply(spec("fifth", schedule_id="s5", retry=Retry(attempts=2))).kind == "done"
    retried = lost(driver, "fifth", "w4/d", at_ms=101_000)
    driver.finish(retried, succeeded=False)
    words, other = ("Rita", "gone", "ticket 7"), ("demo", "other")
    (row,) = attestable.of_incarnation(driver.db, "w2", "b", 9)
    schedule = queries.schedule_named(driver.db, *other)
    assert schedule is not None
    assert driver.apply(spec("rent", schedule_id="s6", once=Once("rent", "day"))).kind == "done"
    rent = queries.schedule_named(driver.db, "demo", "rent")
    assert rent is not None
    changes: tuple[Callable[[Operation], ops.Change], ...] = (
        lambda by: Redeliver(by, (failed,)),
        lambda by: AttestOp(by, one, 1, *words, driver.attempt(one).revision),
        lambda by: AttestIncarnationOp(by, "w2", "b", *words, (AttestedRow(row.run_id, 1, row.revision),)),
        lambda by: AttestHostOp(by, "web-1", *words, (AttestedRow(on_host.run_id, 1, on_host.revision),)),
        lambda by: NotePartlyDone(by, one),
        lambda by: Resolve(by, one, "not_needed"),
        lambda by: ResolveRange(by, *other, "done", 700, 700, schedule.definition_revision, (700,)),
        lambda by: ResolvePeriod(by, "demo", "rent", "done", 0, 0, rent.definition_revision, day=date(1970, 1, 1)),
        lambda by: Rerun(by, one),
        lambda by: RetryNow(by, retried),
        lambda by: replace(submission(driver, delay_ms=1), operation=by),
        lambda by: RescheduleJob(by, "demo", "job:Order-42", 200_000),
        lambda by: CancelJob(by, "demo", "job:Order-42"),
        lambda by: CancelOp(by, one),
        lambda by: Backfill(by, *other, schedule.definition_revision, (500,)),
        lambda by: Trigger(by, *other, concurrent=True),
        lambda by: SetEnabled(by, *other, enabled=False),
        lambda by: Delete(by, *other),
        lambda by: EnableEndpoint(by, "demo", "unused"),
        lambda by: DeleteEndpoint(by, "demo", "unused"),
        lambda by: SetDrained(by, "w1", drained=True),
        lambda by: SetFrozen(by, frozen=True),
        AcceptClock,
        lambda by: RewindClock(by, driver.now_ms - 1),
        lambda by: NoteBackup(by, "node2", 40),
        lambda by: Apply(by, (PoolSpec("gpu", 2),), ()),
        lambda by: AddCredential(by, "joincredential", "worker", None, None, "1" * 64),
        lambda by: JoinCredential(by, "1" * 64, "a" * 64, "host3"),
        lambda by: RotateCredential(by, "joincredential", "2" * 64, ("worker",)),
        lambda by: SetWorkerPools(by, "joincredential", ("gpu",), ("worker",)),
        lambda by: RevokeCredential(by, "joincredential", older=False, hands_out=("worker",)),
    )
    for make in changes:
        kind = type(make(driver.operation())).__name__.lower()
        result = driver.do(make(driver.operation(principal=kind)))
        assert result.kind == "done", (kind, result)
    actors = {each.actor for each in rendered_events(driver.db, run_id=None, limit=1_000)}
    assert {each.__name__.lower() for each in get_args(ops.Change) if each not in idempotency.CHANGES} <= actors


def test_only_old_refusal_events_are_evicted(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(machine, "MAX_REFUSALS", 3)
    driver = owned_checkpoint()
    before = rendered_events(driver.db, run_id=None, limit=100)
    for n in range(4):
        driver.do(Note((Line("unknown", REFUSED, f"a{n}"), Line("tina", REFUSED, f"b{n}"))))
    driver.do(Note((Line("olga", "replace_voter", "node2"),)))
    found = [each for each in rendered_events(driver.db, run_id=None, limit=100) if each not in before]
    assert [(each.actor, each.op, each.why) for each in found] == [
        ("olga", "replace_voter", "node2"),
        ("tina", "refused", "b3"),
        ("unknown", "refused", "a3"),
        ("tina", "refused", "b2"),
    ]
    assert len(rendered_events(driver.db, run_id=None, limit=100)) == len(before) + 4


def test_the_changes_filter_includes_disk_replacements():
    driver = owned_checkpoint()
    driver.do(Note((Line("olga", "replace_voter", "node2"), Line("tina", REFUSED, "freeze"))))
    changes = rendered_events(driver.db, run_id=None, limit=100, changes=True)
    assert [each.op for each in changes] == ["replace_voter", "apply", "acquire"]
