"""Every command gets a result, the same on every voter, and keeps the invariants."""

from collections import Counter
from typing import Any

from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st
from msgspec import UNSET

from fencepost.models.rerun.marks import Mark
from fencepost.runner import schedule_spec
from fencepost.runner.checkpoint import ops
from fencepost.runner.checkpoint.apply.runs.admission import binding_of
from fencepost.runner.checkpoint.apply.runs.write_run import history_of
from fencepost.runner.checkpoint.ops.attempt_ops import AdmitOp, ClaimOp, CloseOp, FenceOp, LoseOp, ReportOp
from fencepost.runner.checkpoint.ops.management_ops import (
    REFUSED,
    AcceptClock,
    AttestedRow,
    AttestHostOp,
    AttestIncarnationOp,
    AttestOp,
    CancelOp,
    ForgetOperations,
    Line,
    MissedInstants,
    Note,
    NoteBackup,
    Operation,
    Redeliver,
    Refuse,
    Rerun,
    ReserveKey,
    RetryNow,
    SetFrozen,
)
from fencepost.runner.checkpoint.ops.resolution_ops import Resolve, ResolvePeriod, ResolveRange, SkipCut
from fencepost.runner.checkpoint.ops.schedule_ops import (
    Apply,
    Backfill,
    Delete,
    DeleteEndpoint,
    EnableEndpoint,
    Materialise,
    SetEnabled,
    Trigger,
)
from fencepost.runner.checkpoint.records import RunState
from fencepost.runner.checkpoint.states.attempt import holds_capacity
from fencepost.runner.checkpoint.states.run import TERMINAL, derive_status
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.recovery import attestable
from fencepost.runner.ids import MAX_TIMESTAMP_MS
from fencepost.worker.protocol import (
    LARGEST,
    Accept,
    AnyReport,
    CannotTell,
    CommandTarget,
    ConfirmStopped,
    Finish,
    Forfeit,
    WebhookTarget,
)
from tests.support.checkpoint import SCHEDULE, CheckpointDriver, spec, webhook_checkpoint, webhook_spec
from tests.support.history import read_history
from tests.support.rows import endpoint

INTS = st.one_of(st.integers(-2, 6), st.integers(0, 9).map(lambda n: n * 1_000), st.integers(-(1 << 63), (1 << 64) - 1))
MARKS = st.one_of(st.just(UNSET), st.builds(Mark, st.just(1) | INTS, INTS))
INSTANTS = st.one_of(st.integers(0, 9).map(lambda n: n * 1_000), st.integers(-LARGEST, LARGEST))
EXIT_CODES = st.none() | st.integers(-(1 << 31), (1 << 32) - 1)
COUNTS = st.one_of(st.integers(0, 3), st.integers(0, (1 << 64) - 1))
TEXTS = st.one_of(st.sampled_from(["", "w1", "a", "default", "x"]), st.text(max_size=8))
MAYBE = st.none() | TEXTS
REASONS = ["missed_window", "excluded", "dst_gap"]
NAMES = st.sampled_from(["tick", "other", "hook", "nobody", "Bad Name"])
WORKERS = st.sampled_from(["w1", "w2"])
LIVES = st.sampled_from(["a", "b"])
COMMANDS = st.builds(CommandTarget, argv=st.tuples(TEXTS), env=st.dictionaries(TEXTS, TEXTS, max_size=2))
WEBHOOKS = st.builds(WebhookTarget, endpoint=st.sampled_from(["ledger", "ledger", "absent"]), body=TEXTS)
TARGETS = COMMANDS | WEBHOOKS
ENDPOINTS = st.builds(endpoint, st.sampled_from(["ledger", "spare", "-"]), places=st.sampled_from([1, 2, 1 << 63]))
POOLS = st.builds(schedule_spec.PoolSpec, name=st.sampled_from(["default", "gpu", "-"]), limit=COUNTS)
TRIGGERS = (
    st.builds(schedule_spec.Every, interval_s=st.integers(1, 1 << 63))
    | st.builds(schedule_spec.Cron, expression=TEXTS)
    | st.builds(schedule_spec.At, st.tuples(st.integers(0, 10_000_000) | st.integers(0, MAX_TIMESTAMP_MS)))
)
SPECS = st.builds(
    spec,
    name=NAMES,
    pool=st.sampled_from(["default", "gpu"]),
    retry=st.builds(schedule_spec.Retry, attempts=st.sampled_from([None, 1, 2, 3])),
    target=TARGETS,
    trigger=TRIGGERS | st.builds(schedule_spec.AnyOf, st.tuples(TRIGGERS, TRIGGERS)),
    overlap=st.sampled_from(["skip", "queue_one", "queue_all", "cancel_previous", "allow"]),
    max_concurrent=st.sampled_from([None, 1, 2, 1 << 63]),
    queue_limit=st.sampled_from([1, 2, 1 << 63]),
    max_runs=st.sampled_from([None, 1, 3]),
    jitter_ms=st.sampled_from([0, 500, 1 << 63]),
    catch_up=st.builds(
        schedule_spec.CatchUp,
        window_s=st.sampled_from([1, 3_600, 1 << 62]),
        policy=st.sampled_from(["latest", "all", "none"]),
        limit=st.sampled_from([1, 1 << 63]),
    ),
    on_unknown=st.sampled_from(["hold", "prove"]),
    deadline_s=st.sampled_from([1, 60, 86_400, 1 << 62]),
)
OPERATIONS = st.builds(
    Operation,
    principal=st.sampled_from(["alice", "rita"]),
    key=st.one_of(st.integers(0, 10_000).map(str), st.text(max_size=70)),
    digest=st.sampled_from(["d", "e"]),
)


def about(db: Any) -> st.SearchStrategy[dict[str, Any]]:
    """Draw one of the attempts there are (or may come), or none that ever was."""
    runs = [row[0] for row in db.execute("SELECT run_id FROM runs ORDER BY run_id DESC LIMIT 6")]
    # Mostly what exists: a walk that only ever misses tests little.
    return st.fixed_dictionaries(
        {
            "run_id": st.sampled_from([*runs, *runs, "nobody"]),
            "attempt": st.one_of(st.integers(1, 2), st.integers(1, 2), INTS),
        }
    )


def report(kind: type[AnyReport], draw: Any, db: Any, **strategies: st.SearchStrategy[Any]) -> ops.Op:
    """Draw what the wire lets through: a report is stored as it came."""
    where = draw(about(db))
    worker = draw(WORKERS)
    of = {
        **where,
        "attempt": min(max(where["attempt"], 1), LARGEST),
        "incarnation": draw(LIVES),
        "ledger": f"{worker}-disk",
    }
    drawn = {name: draw(strategy) for name, strategy in strategies.items()}
    return ReportOp(worker, kind(**of, **drawn, evidence=draw(TEXTS)))


def any_op(draw: Any, driver: CheckpointDriver) -> ops.Op:
    makers = (
        _plan,
        _plan,
        _claim,
        _claim,
        _admit,
        _admit,
        _finish,
        _stopped,
        _lose,
        _lose,
        _cancel,
        _attest,
        _recover,
        _other,
    )
    op: ops.Op = draw(st.sampled_from(makers))(draw, driver)
    return op


def _claim(draw: Any, driver: CheckpointDriver) -> ops.Op:
    worker = draw(WORKERS)
    who = {"worker": worker, "incarnation": draw(LIVES), "ledger": f"{worker}-disk"}
    return ClaimOp(**draw(about(driver.db)), **who, authorities=("default", "gpu"), host="web-1")


def _finish(draw: Any, driver: CheckpointDriver) -> ops.Op:
    reasons = st.sampled_from([None, "exit", "timeout", "refused"])
    strategies = {"succeeded": st.booleans(), "reason": reasons, "exit_code": EXIT_CODES, "ended_ms": INSTANTS}
    answer = {"http_status": st.sampled_from([None, 410, 503]), "retry_after_ms": st.sampled_from([None, 9_000])}
    return report(Finish, draw, driver.db, **strategies, **answer, tail=TEXTS)


def _stopped(draw: Any, driver: CheckpointDriver) -> ops.Op:
    strategies = {"consumed": st.booleans(), "exit_code": EXIT_CODES, "ended_ms": INSTANTS}
    return report(ConfirmStopped, draw, driver.db, **strategies)


def _lose(draw: Any, driver: CheckpointDriver) -> ops.Op:
    if draw(st.booleans()):
        return report(CannotTell, draw, driver.db)
    return LoseOp(**draw(about(driver.db)), why=draw(TEXTS), evidence=draw(TEXTS))


def _cancel(draw: Any, driver: CheckpointDriver) -> ops.Op:
    return CancelOp(operation=draw(OPERATIONS), run_id=draw(about(driver.db))["run_id"])


def _plan(draw: Any, driver: CheckpointDriver) -> ops.Op:
    schedule = queries.schedule_named(driver.db, "demo", draw(NAMES))
    if schedule is None or draw(st.integers(0, 5)) == 0:
        missed = st.builds(
            schedule_spec.Missed, first_ms=INTS, last_ms=INTS, count=INTS, reason=st.just("missed_window")
        )
        lists = draw(st.lists(missed, max_size=2)), draw(st.lists(INTS, max_size=3)), draw(st.lists(INTS, max_size=3))
        ranges, due, starts = (tuple(each) for each in lists)
        return Materialise(SCHEDULE, draw(INTS), draw(INTS), draw(INTS), ranges, due, draw(INTS), starts)
    after_ms = schedule.watermark_ms
    due = tuple(range(after_ms + 1_000, driver.now_ms + 1, 1_000))[:4]
    until_ms = due[-1] if due else after_ms
    plan = (schedule.schedule_id, schedule.definition_revision, after_ms, until_ms)
    ranges = tuple(schedule_spec.Missed(at_ms, at_ms, 1, draw(st.sampled_from(REASONS))) for at_ms in due[1::3])
    due = tuple(at_ms for at_ms in due if at_ms not in {each.first_ms for each in ranges})
    starts = tuple(at_ms + draw(st.integers(0, 500)) for at_ms in due) if draw(st.booleans()) else ()
    return Materialise(*plan, ranges, due, draw(st.integers(0, len(due))), starts)


def _admit(draw: Any, driver: CheckpointDriver) -> ops.Op:
    where = draw(about(driver.db))
    run = queries.run(driver.db, where["run_id"])
    attempts = queries.attempts(driver.db, where["run_id"])
    reservation = draw(st.sampled_from(["x1", "x2"]))
    if run is None or not attempts:
        return report(Forfeit, draw, driver.db)
    binding = binding_of(queries.head(driver.db), run, attempts[-1])
    return AdmitOp(worker=draw(st.sampled_from([binding.worker, "w2"])), binding=binding, reservation=reservation)


def _attest(draw: Any, driver: CheckpointDriver) -> ops.Op:
    where = draw(about(driver.db))
    attempts = queries.attempts(driver.db, where["run_id"])
    revision = attempts[-1].revision if attempts else draw(INTS)
    words = {"attester": draw(TEXTS), "statement": draw(TEXTS), "evidence": draw(TEXTS)}
    return AttestOp(operation=draw(OPERATIONS), **where, **words, row_revision=revision)


def _recover(draw: Any, driver: CheckpointDriver) -> ops.Op:
    where, operation = draw(about(driver.db)), draw(OPERATIONS)
    worker, life = draw(WORKERS), draw(LIVES)
    left = attestable.of_incarnation(driver.db, worker, life, 100)
    rows = tuple(AttestedRow(each.run_id, each.n, each.revision) for each in left)
    words = {"attester": draw(TEXTS), "statement": draw(TEXTS), "evidence": draw(TEXTS)}
    made: tuple[ops.Op, ...] = (
        AttestIncarnationOp(operation, worker, life, "Rita", "gone", "ticket 7", rows),
        AttestIncarnationOp(operation, worker, life, **words, attempts=(AttestedRow(**where, row_revision=1),)),
        AttestHostOp(operation, "web-1", "Rita", "gone", "ticket 7", rows),
        AttestHostOp(operation, draw(TEXTS), **words, attempts=(*rows, AttestedRow(**where, row_revision=1))),
        SetFrozen(operation, frozen=draw(st.integers(0, 3)) == 0),
        _redeliver(draw, driver, operation),
        Rerun(operation, where["run_id"], draw(st.booleans()), mark=draw(MARKS)),
        RetryNow(operation, where["run_id"]),
    )
    return draw(st.sampled_from(made))


def _redeliver(draw: Any, driver: CheckpointDriver, operation: Operation) -> ops.Op:
    missed = []
    for row in read_history(driver.db, limit=20):
        schedule = queries.schedule(driver.db, row.schedule_id)
        if not hasattr(row, "run_id") and schedule is not None and draw(st.booleans()):
            rest = (schedule_spec.Missed(row.first_ms + 1, row.last_ms, row.count - 1, "missed_window"),)
            left = draw(st.sampled_from([(), rest]))
            revision = schedule.definition_revision
            missed.append(MissedInstants(row.schedule_id, revision, row.first_ms, (row.first_ms,), left))
    return Redeliver(operation, (draw(about(driver.db))["run_id"],), tuple(missed), draw(st.booleans()), draw(MARKS))


def _other(draw: Any, driver: CheckpointDriver) -> ops.Op:
    where, operation = draw(about(driver.db)), draw(OPERATIONS)
    name = {"namespace": "demo", "name": draw(NAMES)}
    made: tuple[ops.Op, ...] = (
        ops.Acquire(owner=draw(TEXTS)),
        Apply(
            operation,
            tuple(draw(st.lists(POOLS, max_size=2))),
            tuple(draw(st.lists(SPECS, max_size=2))),
            tuple(draw(st.lists(ENDPOINTS, max_size=2))),
        ),
        DeleteEndpoint(operation, "demo", "ledger"),
        EnableEndpoint(operation, "demo", "ledger"),
        SetEnabled(operation=operation, **name, enabled=draw(st.booleans()), catch_up=draw(st.booleans())),
        Trigger(operation=operation, **name, concurrent=draw(st.booleans())),
        _backfill(draw, driver, operation),
        _resolve(draw, driver, operation),
        AcceptClock(operation),
        Refuse(operation, draw(TEXTS), draw(TEXTS)),
        ReserveKey(operation),
        NoteBackup(operation, draw(TEXTS), draw(INTS)),
        Delete(operation, **name),
        FenceOp(**where, why=draw(TEXTS), worker=draw(MAYBE)),
        report(Accept, draw, driver.db, execution_id=TEXTS, started_ms=INSTANTS),
        CloseOp(run_id=where["run_id"]),
        ForgetOperations(before_ms=draw(INTS), limit=draw(INTS)),
        Note((Line(draw(TEXTS), draw(st.sampled_from([REFUSED, "other"])), draw(TEXTS)),)),
    )
    return draw(st.sampled_from(made))


def _backfill(draw: Any, driver: CheckpointDriver, operation: Operation) -> ops.Op:
    name = draw(NAMES)
    schedule = queries.schedule_named(driver.db, "demo", name)
    revision = INTS if schedule is None else st.just(schedule.definition_revision) | INTS
    marked = {"mark": draw(MARKS), "span_ms": draw(st.just(UNSET) | st.tuples(INTS, INTS))}
    return Backfill(operation, "demo", name, draw(revision), tuple(draw(st.lists(INTS, max_size=3))), **marked)


def _resolve(draw: Any, driver: CheckpointDriver, operation: Operation) -> ops.Op:
    name, outcome = draw(NAMES), draw(st.sampled_from(["done", "not_needed", "undo"]))
    schedule = queries.schedule_named(driver.db, "demo", name)
    if schedule is None or draw(st.booleans()):
        return Resolve(operation, draw(about(driver.db))["run_id"], outcome, draw(st.booleans()))
    times = sorted(draw(st.lists(INTS, min_size=2, max_size=4)))
    cuts = tuple(draw(st.lists(st.builds(SkipCut, *[INTS] * 7), max_size=1)))
    span = (times[0], times[-1], schedule.definition_revision, tuple(times[1:-1]), cuts, schedule.watermark_ms)
    if draw(st.booleans()):
        coming_ms, passed_ms, replaces_ms = (draw(st.none() | INTS) for _ in range(3))
        times_ms = {"coming_ms": coming_ms, "passed_ms": passed_ms, "replaces_ms": replaces_ms}
        return ResolvePeriod(operation, "demo", name, outcome, *span, day=draw(st.dates()), **times_ms)
    return ResolveRange(operation, "demo", name, outcome, *span)


def allow(allowed: Counter[str], op: ops.Op) -> None:
    """Remember the most runs of each schedule that any definition sent so far lets go on at once."""
    for each in op.schedules if isinstance(op, Apply) else ():
        limit = (each.max_concurrent or 10) if each.overlap == "allow" else 1
        allowed[each.name] = max(allowed[each.name], limit)


def check(driver: CheckpointDriver, allowed: Counter[str]) -> None:
    schedules = {each.schedule_id: each for each in queries.schedules_after(driver.db, "", 100)}
    restored = queries.head(driver.db).restored_ms is not None
    going_on: Counter[str] = Counter()
    for run in read_history(driver.db, limit=1_000):
        if not hasattr(run, "run_id"):
            continue
        attempts = queries.attempts(driver.db, run.run_id)
        status = derive_status(history_of(run, attempts))
        assert (status.state, status.reason) == (run.state, run.reason)
        assert (run.ended_ms is not None) == (run.state in TERMINAL)
        assert run.endpoint is None or run.state not in {RunState.UNKNOWN, RunState.QUIESCED}, (
            "a delivery is never Unknown or Quiesced"
        )
        assert all(a.token is None or not a.fenced for a in attempts)
        assert sum(holds_capacity(a) for a in attempts) <= 1
        assert run.holds_slot <= (run.state not in TERMINAL)
        assert run.overlap_exempt <= run.concurrent <= (not run.holds_slot)
        if run.concurrent:
            going_on[run.schedule] += run.state not in TERMINAL and not run.overlap_exempt
            continue  # nothing of the slot and its line is about it
        if run.state is not RunState.PENDING and run.state not in TERMINAL:
            # A restore makes runs that waited in line uncertain: the slot goes to them before anything is launched.
            assert run.holds_slot or restored, "invariant 7: a launched run holds the slot"
            holder = schedules[run.schedule_id].slot_run_id
            assert holder is not None, "invariant 7: the slot is held while a run is uncertain"
            going_on[run.schedule] += run.holds_slot
        if run.state is RunState.PENDING:
            assert schedules[run.schedule_id].slot_run_id is not None, (
                "invariant 11: the slot is held while a run is queued"
            )
    assert all(restored or count <= allowed[name] for name, count in going_on.items()), (
        "invariant 7: concurrent runs stay within the limit"
    )
    tokens = [row[0] for row in driver.db.execute("SELECT token FROM attempts WHERE token IS NOT NULL ORDER BY token")]
    assert len(tokens) == len(set(tokens)) == queries.head(driver.db).token_counter
    planned = (
        "SELECT schedule_id, scheduled_for_ms, COUNT(*) FROM runs WHERE scheduled_for_ms IS NOT NULL GROUP BY 1, 2"
    )
    assert all(row[2] == 1 for row in driver.db.execute(planned))


# How slow a shared machine is says nothing of the checkpoint.
@settings(max_examples=40, suppress_health_check=[HealthCheck.too_slow, HealthCheck.data_too_large])
@given(data=st.data())
def test_apply_is_total_deterministic_and_keeps_the_invariants(data: st.DataObject) -> None:
    specs = (
        spec(retry=schedule_spec.Retry(attempts=2), jitter_ms=500),
        spec("other", overlap="allow", max_concurrent=2),
        webhook_spec("hook", schedule_id="0190a0a0-0000-7000-8000-00000000000c"),
    )
    first, second = webhook_checkpoint(*specs), webhook_checkpoint(*specs)
    allowed = Counter({"tick": 1, "other": 2})
    for _ in range(data.draw(st.integers(1, 12))):
        first.now_ms += data.draw(st.sampled_from([0, 500, 1_000, 3_000, 3_600_000]))
        sent = tuple(any_op(data.draw, first) for _ in range(data.draw(st.integers(1, 3))))
        for op in sent:
            allow(allowed, op)
        head = queries.head(first.db)
        command = ops.encode(ops.Command(ops.VERSION, head.epoch, head.revision, first.now_ms, "node1", sent))
        answered = first.machine.apply(first.db, command)
        assert second.machine.apply(second.db, command) == answered
        first.machine.flush(first.db)
        assert (answered.verdict, len(answered.results)) == ("applied", len(sent))
        check(first, allowed)
    second.machine.flush(second.db)
    assert list(first.db.iterdump()) == list(second.db.iterdump())
    first.db.close()
    second.db.close()
