"""The short path serves ordinary runs, and its results and rows are those of the general handlers."""

import pytest
from msgspec.structs import replace

from fencepost.runner.checkpoint.apply import machine
from fencepost.runner.checkpoint.apply.runs.admission import binding_of
from fencepost.runner.checkpoint.ops.attempt_ops import AdmitOp, ClaimOp, FenceOp, ReportOp
from fencepost.runner.checkpoint.ops.management_ops import Rerun, SetFrozen
from fencepost.runner.checkpoint.ops.schedule_ops import Materialise, SetEnabled, Trigger
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.alerts.notifications import drafts
from fencepost.runner.ids import MAX_TIMESTAMP_MS
from fencepost.runner.notification_text import render
from fencepost.runner.schedule_spec import After, Missed, OnEvents, PoolSpec, Retry
from fencepost.worker.protocol import Accept, Acceptance, CannotTell, CommandTarget, Finish, TaskTarget, WebhookTarget
from tests.support import rows
from tests.support.checkpoint import HOUR_MS, SCHEDULE, spec, webhook_spec
from tests.support.jobs import submit
from tests.support.short_path import ComparingDriver

CATCH_ALL = replace(
    rows.rule(), trigger=OnEvents(("failed", "recovered", "unknown", "missed", "overdue"), all_namespaces=True)
)
STARTED = Acceptance("process 7", 900)
TOO_LATE_MS = MAX_TIMESTAMP_MS + 1


def cluster(*definitions):
    driver = ComparingDriver()
    driver.acquire()
    assert driver.apply(*(definitions or (spec(),)), endpoints=(rows.endpoint(),)).kind == "done"
    return driver


def restored_cluster():
    driver = cluster(spec(), CATCH_ALL)
    driver.restore()
    driver.acquire()
    return driver


def recovering_cluster():
    driver = cluster(spec(), CATCH_ALL)
    driver.finish(driver.admitted(), succeeded=False)
    return driver


def plan(driver, *, deferred=0, **changes):
    """Advance the clock, and return the plan of one occurrence of `tick` and `deferred` later ones."""
    row = queries.schedule(driver.db, SCHEDULE)
    due = tuple(range(driver.now_ms + 1_000, driver.now_ms + 1_001 + deferred * 1_000, 1_000))
    driver.now_ms = due[-1] + 100
    op = Materialise(SCHEDULE, row.definition_revision, row.watermark_ms, driver.now_ms, (), due)
    return replace(op, **changes, **({"deferred": deferred} if deferred else {}))


def planned(driver, **changes):
    return driver.do(plan(driver, **changes)).detail["runs"][0]


def submitted(driver):
    return submit(driver).detail["run_id"]


def triggered(driver):
    return driver.do(Trigger(driver.operation(), "demo", "tick")).detail["run_id"]


ORDINARY = {
    "command": (cluster, planned),
    "task": (lambda: cluster(spec(target=TaskTarget("charge", {"order": 42}))), planned),
    "catch-all rule": (lambda: cluster(spec(), CATCH_ALL), planned),
    "rule for successes": (lambda: cluster(spec(), rows.rule("on-call", "succeeded")), planned),
    "recovery": (recovering_cluster, planned),
    "expect": (lambda: cluster(spec(expect_s=60), CATCH_ALL), planned),
    "allow": (lambda: cluster(spec(overlap="allow"), CATCH_ALL), planned),
    "queue_all": (lambda: cluster(spec(overlap="queue_all")), planned),
    "cancel_previous": (lambda: cluster(spec(overlap="cancel_previous")), planned),
    "jitter": (lambda: cluster(spec(jitter_ms=500)), lambda driver: planned(driver, starts_ms=(1_050,))),
    "deferred by load": (cluster, lambda driver: planned(driver, deferred=3)),
    "restored cluster": (restored_cluster, planned),
    "one-off job": (lambda: cluster(spec(), CATCH_ALL), submitted),
    "one-off job in a restored cluster": (restored_cluster, lambda driver: later(driver, submitted)),
    "manual run": (cluster, triggered),
}


def later(driver, create):
    driver.now_ms += 1_000
    return create(driver)


@pytest.mark.parametrize("is_brief", [True, False], ids=["one report", "two reports"])
@pytest.mark.parametrize("case", ORDINARY)
def test_an_ordinary_run_takes_the_short_path(case, is_brief, monkeypatch):
    build, create = ORDINARY[case]
    driver, general, apply_op = build(), [], machine._apply_op

    def recorded(commit, op):
        if commit.cache is driver.machine._cache:
            general.append(type(op).__name__)
        return apply_op(commit, op)

    monkeypatch.setattr(machine, "_apply_op", recorded)
    run_id = create(driver)
    assert (driver.claim(run_id).kind, driver.admit(run_id).kind) == ("claimed", "granted")
    if not is_brief:
        driver.report(Accept, run_id, execution_id="process 7", started_ms=driver.now_ms)
    driver.finish(run_id, accepted=STARTED if is_brief else None)
    assert driver.states(run_id) == ("Succeeded", "Succeeded")
    assert set(general) <= {"SubmitJob", "Trigger"}


def plans(driver):
    """Yield a valid plan of `tick`, and plans that differ from it in one respect."""
    before_ms = driver.now_ms
    deferred, driver.now_ms = plan(driver, deferred=2), before_ms
    op, driver.now_ms = plan(driver), deferred.until_ms
    at_ms = op.due[0]
    variants = {
        "valid": op,
        "valid, with deferred occurrences": deferred,
        "deferred, with jitter": replace(deferred, starts_ms=deferred.due),
        "deferred, with jitter for the first": replace(deferred, starts_ms=(at_ms, 0, 0)),
        "too few deferred": replace(deferred, deferred=1),
        "falling times": replace(deferred, due=deferred.due[::-1]),
        "several punctual occurrences": replace(op, due=deferred.due, until_ms=deferred.until_ms),
        "unknown schedule": replace(op, schedule_id="other"),
        "outdated definition": replace(op, schedule_revision=99),
        "wrong watermark": replace(op, after_ms=at_ms - 1),
        "no occurrence": replace(op, due=()),
        "at the watermark": replace(op, due=(op.after_ms,)),
        "after the span": replace(op, due=(op.until_ms + 1,)),
        "long before the span": replace(op, due=(1_000,)),
        "caught up": replace(op, caught_up=1),
        "with a missed occurrence": replace(op, missed=(Missed(at_ms - 1, at_ms - 1, 1, "missed_window"),)),
        "negative jitter": replace(op, starts_ms=(at_ms - 1,)),
        "greatest jitter": replace(op, starts_ms=(at_ms + 500,)),
        "too much jitter": replace(op, starts_ms=(at_ms + 501,)),
        "more starts than occurrences": replace(op, starts_ms=(at_ms, at_ms)),
    }
    yield from variants.values()


def claims(driver, run_id):
    """Yield a valid first claim, and claims that differ from it in one respect."""
    op = ClaimOp(run_id, 1, "w1", "a", "w1-disk", ("default",))
    if draft := drafts(driver.db, [run_id]).get(run_id):
        op = replace(op, notification=render(draft))
    yield from (op, replace(op, run_id="other"), replace(op, attempt=2), replace(op, authorities=("other",)))
    yield from (replace(op, namespaces=(name,)) for name in ("demo", "other"))


def permits(driver, run_id):
    for attempt in queries.attempts(driver.db, run_id):
        op = AdmitOp("w1", binding_of(queries.head(driver.db), driver.run(run_id), attempt), "x1")
        yield from (op, replace(op, worker="w2"), replace(op, binding=replace(op.binding, ledger="other")))


def reports(run_id):
    """Yield valid reports about the first two attempts, and reports that differ from them in one respect."""
    identity = {"run_id": run_id, "attempt": 1, "incarnation": "a", "ledger": "w1-disk"}
    accept = Accept(**identity, execution_id="process 8", started_ms=950)
    finish = Finish(**identity, succeeded=True, exit_code=0, http_status=200, ended_ms=990, tail="done")
    for each in (accept, finish, replace(finish, accepted=STARTED)):
        yield from (ReportOp("w1", each), ReportOp("w2", each))
        for change in ({"run_id": "other"}, {"attempt": 2}, {"ledger": "other"}, {"evidence": "seen"}):
            yield ReportOp("w1", replace(each, **change))
    for each in (finish, replace(finish, accepted=STARTED)):
        yield from (
            ReportOp("w1", replace(each, **change)) for change in ({"succeeded": False}, {"ended_ms": TOO_LATE_MS})
        )
        yield ReportOp("w1", replace(each, reason="refused"), rejected_by="v1")
    yield from (ReportOp("w1", each) for each in (replace(accept, started_ms=TOO_LATE_MS), CannotTell(**identity)))


def compare_every_operation(driver):
    for (run_id,) in driver.db.execute("SELECT run_id FROM runs").fetchall():
        for op in (*claims(driver, run_id), *permits(driver, run_id), *reports(run_id)):
            driver.compare(op)
    before_ms = driver.now_ms
    for op in plans(driver):
        driver.compare(op)
    driver.now_ms = before_ms


def steps(driver):
    """Take a run of `tick` through its states, and yield its ID in each."""
    yield (run_id := planned(driver))
    driver.claim(run_id)
    yield run_id
    driver.admit(run_id)
    yield run_id
    driver.report(Accept, run_id, execution_id="process 7", started_ms=driver.now_ms)
    yield run_id
    driver.finish(run_id)
    yield run_id


DEFINITIONS = {
    "skip": (spec(),),
    "queue_one": (spec(overlap="queue_one"),),
    "cancel_previous": (spec(overlap="cancel_previous"),),
    "allow": (spec(overlap="allow", max_concurrent=1),),
    "jitter": (spec(jitter_ms=500),),
    "max_runs": (spec(max_runs=1),),
    "webhook": (webhook_spec(),),
    "dependant": (spec(), spec("next", trigger=After("tick"))),
}


@pytest.mark.parametrize("case", DEFINITIONS)
def test_both_paths_agree_in_each_state_of_a_run(case):
    driver = cluster(*DEFINITIONS[case])
    compare_every_operation(driver)
    for _ in steps(driver):
        compare_every_operation(driver)


def shift_clock(driver, by_ms):
    driver.now_ms += by_ms


def edited_from_allow(driver, _):
    driver.apply(spec(overlap="allow"))
    driver.claim(planned(driver))
    driver.apply(spec())


def retried(driver, run_id):
    driver.do(FenceOp(run_id, 1, "not_held"))
    driver.now_ms += 10_000


def rerun_after_cancel(driver, run_id):
    driver.cancel(run_id)
    driver.do(Rerun(driver.operation(), run_id, succeeded=True))


def notified_by_command(driver, _):
    driver.apply(rows.rule(target=CommandTarget(argv=("page",)), retry=Retry()))
    driver.do(Trigger(driver.operation(), "demo", "on-call"))


def queued_behind(driver, _):
    driver.apply(spec(overlap="queue_all"))
    planned(driver)


def sent_to_failing_endpoint(driver, _):
    failing, sending = (submit(driver, name, call=None, webhook=WebhookTarget("ledger", "{}")) for name in "ab")
    for result in (failing, sending):
        driver.claim(result.detail["run_id"])
        driver.admit(result.detail["run_id"])
    driver.finish(failing.detail["run_id"], succeeded=False, reason="http", http_status=503)


INTERFERENCE = {
    "cancelled_job": lambda driver, _: driver.cancel(submitted(driver)),
    "failing_endpoint": sent_to_failing_endpoint,
    "freeze": lambda driver, _: driver.do(SetFrozen(driver.operation(), frozen=True)),
    "hold": lambda driver, _: driver.do(SetEnabled(driver.operation(), "demo", "tick", enabled=False, hold=True)),
    "full_pool": lambda driver, _: driver.apply(pools=(PoolSpec("default", 0),)),
    "cancellation": lambda driver, run_id: driver.cancel(run_id),
    "lost_worker": lambda driver, run_id: driver.lose(run_id),
    "retry": retried,
    "rerun": rerun_after_cancel,
    "deadline": lambda driver, _: shift_clock(driver, HOUR_MS),
    "queued_run": queued_behind,
    "concurrent_run": edited_from_allow,
    "notification": notified_by_command,
    "restore": lambda driver, _: (driver.restore(), driver.acquire()),
    "version_1": lambda driver, _: setattr(driver, "version", 1),
    "early_claim": lambda driver, _: driver.execute_sql("UPDATE runs SET not_before_ms = not_before_ms + 500"),
    "retired_worker": lambda driver, _: driver.execute_sql("INSERT INTO retired VALUES ('w1', 'a', 0, 0)"),
    "new_generation": lambda driver, _: driver.execute_sql("UPDATE head SET generation = 2"),
    "no_owner": lambda driver, _: driver.execute_sql("UPDATE head SET owner = NULL"),
    "wrong_watermark": lambda driver, _: driver.execute_sql("UPDATE schedules SET watermark_ms = 0"),
}


@pytest.mark.parametrize("case", INTERFERENCE)
def test_both_paths_agree_after_interference(case):
    for count in range(1, 6):
        driver = cluster()
        *_, (_, run_id) = zip(range(count), steps(driver), strict=False)
        INTERFERENCE[case](driver, run_id)
        compare_every_operation(driver)
