"""What the state machine stores of a job's return value, and charges for it."""

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from fencepost.runner.checkpoint.apply.machine import Checkpoint
from fencepost.runner.checkpoint.ops import VERSION
from fencepost.runner.checkpoint.ops.job_ops import CancelJob, JobQuota, PruneJobs
from fencepost.runner.checkpoint.ops.management_ops import Rerun
from fencepost.runner.checkpoint.tables.jobs import job_rows
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.ids import job_name
from fencepost.runner.management.api.access.permissions import LOCAL
from fencepost.runner.management.api.jobs.job_routes import find_job
from fencepost.worker.protocol import Accept, Acceptance
from fencepost.worker.protocol.frozen_target import target_bytes
from fencepost.worker.protocol.returned import Returned
from tests.support.checkpoint import CLUSTER, HOUR_MS, CheckpointDriver, spec
from tests.support.jobs import CHARGE, submission

TARGET = len(target_bytes(CHARGE))
CART = Returned('{"café":7}', "Cart")
CART_BYTES = 11


@pytest.fixture(params=[True, False], ids=["short path", "general path"])
def driver(request):
    driver = CheckpointDriver(now_ms=1_000, machine=Checkpoint(CLUSTER, use_short_path=request.param))
    driver.acquire()
    return driver


def launched(driver, job_id="a", limit=None):
    op = submission(driver, job_id, bounded=limit is not None)
    run_id = driver.do(op if limit is None else replace(op, quota=JobQuota(9, limit))).detail["run_id"]
    launch(driver, run_id)
    return run_id


def launch(driver, run_id, n=1):
    driver.claim(run_id, n)
    assert driver.admit(run_id, n).kind == "granted"


def succeed(driver, run_id, returned=CART, n=1):
    return driver.finish(run_id, n, exit_code=None, accepted=Acceptance("process 1", driver.now_ms), returned=returned)


def result(driver, job_id="a"):
    return find_job(driver.db, LOCAL, "demo", job_id, Commit.read_only(driver.db, 0, VERSION)).result


def stored(driver):
    """Return the number of results, and the bytes that the namespace is charged."""
    return driver.db.execute("SELECT COUNT(*) FROM job_results").fetchone()[0], job_rows.usage(driver.db, "demo")[1]


def test_a_result_is_charged_once_and_removed_with_its_job(driver):
    run_id = launched(driver)
    succeed(driver, run_id)
    assert succeed(driver, run_id, Returned('"repeated"')).again
    assert (result(driver).value, result(driver).type) == ({"café": 7}, "Cart")
    assert stored(driver) == (1, TARGET + CART_BYTES)
    assert [line.split('"')[1] for line in driver.db.iterdump() if "café" in line or b"caf".hex().upper() in line] == [
        "job_results"
    ]
    driver.now_ms += 2 * HOUR_MS
    driver.do(PruneJobs(driver.now_ms, 10))
    assert stored(driver) == (0, 0)


@pytest.mark.parametrize(("spare", "problem"), [(0, None), (-1, "over_quota")])
def test_a_result_beyond_the_quota_is_dropped_and_the_success_stands(driver, spare, problem):
    limit = 2 * TARGET + 2 * CART_BYTES + spare
    run_ids = [launched(driver, name, limit) for name in "ab"]
    for run_id in run_ids:
        succeed(driver, run_id)
    assert [result(driver, name).problem for name in "ab"] == [None, problem]
    assert driver.states(run_ids[1]) == ("Succeeded", "Succeeded")


def test_results_leave_less_room_for_new_jobs(driver):
    succeed(driver, launched(driver, limit=2 * TARGET))
    op = replace(submission(driver, "b", bounded=True), quota=JobQuota(9, 2 * TARGET))
    assert driver.do(op).reason == "too_many_jobs"


@pytest.mark.parametrize("second", [Returned("12"), UNSET])
def test_the_latest_success_decides_the_result(driver, second):
    run_id = launched(driver)
    succeed(driver, run_id)
    driver.do(Rerun(driver.operation(), run_id, succeeded=True))
    assert result(driver) is UNSET
    launch(driver, run_id, 2)
    succeed(driver, run_id, second, 2)
    if second is UNSET:
        assert result(driver) is UNSET
    else:
        assert (result(driver).value, stored(driver)) == (12, (1, TARGET + 2))


def test_a_rerun_that_is_called_off_leaves_the_result(driver):
    run_id = launched(driver)
    succeed(driver, run_id)
    driver.do(Rerun(driver.operation(), run_id, succeeded=True))
    assert driver.do(CancelJob(driver.operation(), "demo", job_name("a"))).detail["state"] == "Succeeded"
    assert result(driver).type == "Cart"


@pytest.mark.parametrize("before", ["lose", "cancel", "early"])
def test_a_late_success_is_stored_with_its_value(driver, before):
    run_id = launched(driver)
    driver.report(Accept, run_id, execution_id="process 1", started_ms=driver.now_ms)
    if before == "early":
        driver.report(Accept, run_id, execution_id="leftover work", started_ms=0, evidence="the function returned")
        assert driver.attempt(run_id).result == "succeeded"
    else:
        getattr(driver, before)(run_id)
    assert result(driver) is UNSET
    succeed(driver, run_id)
    assert result(driver).type == "Cart"


@pytest.mark.parametrize("before", ["attestation", "restore"])
def test_a_report_that_is_only_evidence_stores_no_value(driver, before):
    run_id = launched(driver)
    driver.lose(run_id)
    driver.attest(run_id) if before == "attestation" else driver.restore()
    assert succeed(driver, run_id).kind == "evidence"
    assert stored(driver) == (0, TARGET)
    assert "caf" not in driver.attempt(run_id).evidence


def test_a_restore_keeps_the_results_of_finished_jobs(driver):
    succeed(driver, launched(driver))
    driver.restore()
    assert result(driver).value == {"café": 7}


def test_a_schedules_run_stores_no_value(driver):
    driver.apply(spec())
    driver.now_ms = 2_000
    succeed(driver, run_id := driver.admitted(2_000))
    assert driver.states(run_id) == ("Succeeded", "Succeeded")
    assert stored(driver) == (0, 0)
