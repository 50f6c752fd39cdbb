"""From cluster version 12, work that declares nothing is not idempotent, but keeps the retries of its own failures."""

import pytest
from msgspec import UNSET

from fencepost.runner.admission.operations import report_op
from fencepost.runner.checkpoint.ops import VERSION
from fencepost.runner.checkpoint.ops.schedule_ops import ClusterTrouble
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.schedule_spec import OnEvents, Retry
from fencepost.worker.protocol import Finish
from tests.support.checkpoint import owned_checkpoint, spec
from tests.support.idempotent import TARGETS, Payouts, payout, started

RETRIED, FAILED, INTERRUPTED = ("Pending", "Failed"), ("Failed", "Failed"), ("Quiesced", "Quiesced")
AFTER_STOP = {"reason": "raised", "failure_kind": "retry_requested", "retry_request": "after_stop"}


async def started_at(version, idempotent=None, kind="task", **settings):
    site = Payouts()
    site.live.old_rules = version
    await site.define(payout(idempotent, kind, **settings))
    site.run_id = site.due(1)
    site.start()
    return site


def worker_reports(site, **fields):
    """Apply a failure as the owner passes it on."""
    attempt = {"run_id": site.run_id, "attempt": site.attempts[-1].n, "incarnation": "a", "ledger": "l1"}
    finish = Finish(succeeded=False, ended_ms=site.clock.now_ms, **attempt, **fields)
    return site.live.commit(report_op("w1", finish))


async def bulk_rerun(site, **overrides):
    (result,) = (await site.post("/v1/rerun/batch", {"run_ids": [site.run_id], **overrides}))["results"]
    return result["refusal"] and result["refusal"]["code"]


@pytest.mark.parametrize("kind", TARGETS)
@pytest.mark.parametrize(("version", "expected"), [(11, RETRIED), (12, INTERRUPTED)])
async def test_a_cut_off_is_an_interruption_and_nothing_is_stored_as_false(kind, version, expected):
    site = await started_at(version, kind=kind)
    site.is_cut_off()
    assert site.states == expected
    stored = site.row().spec.idempotent, queries.run(site.db, site.run_id).idempotent, site.attempts[0].idempotent
    assert stored == (UNSET, None, None)


async def test_a_retry_that_waits_at_the_upgrade_runs_and_only_its_own_cut_off_is_final():
    site = await started_at(11)
    site.is_cut_off()
    site.live.old_rules = None
    assert (await site.define(payout(None)))["schedules"][0]["outcome"] == "unchanged"
    assert site.is_cut_off().again
    site.start()
    site.is_cut_off()
    assert site.states == ("Quiesced", "Failed", "Quiesced")


def test_a_notification_that_is_cut_off_is_retried():
    rule = spec("page", trigger=OnEvents(("no_worker",), all_namespaces=True), overlap="allow", retry=Retry(attempts=3))
    driver = owned_checkpoint(rule)
    driver.do(ClusterTrouble("no_worker", "default", False))
    (run_id,) = driver.db.execute("SELECT run_id FROM notices").fetchone()
    driver.now_ms = max(driver.now_ms, queries.run(driver.db, run_id).not_before_ms)
    assert (driver.claim(run_id).kind, driver.admit(run_id).kind) == ("claimed", "granted")
    driver.finish(run_id, succeeded=False, reason="timeout", failure_kind="cut_off")
    assert queries.run(driver.db, run_id).state.value == "Pending"


@pytest.mark.parametrize("code", [137, 143])
@pytest.mark.parametrize(
    ("idempotent", "listed", "expected"),
    [
        (None, None, INTERRUPTED),
        (None, [75], INTERRUPTED),
        (False, None, INTERRUPTED),
        (True, [75], RETRIED),
        (None, [137, 143], RETRIED),
        (False, [137, 143], RETRIED),
    ],
)
async def test_the_exit_code_of_a_kill_is_a_cut_off_unless_it_is_listed(code, idempotent, listed, expected):
    site = await started_at(VERSION, idempotent, "command", retry={"attempts": 3, "on_exit_codes": listed})
    worker_reports(site, reason="exit", exit_code=code)
    assert site.states == expected
    assert worker_reports(site, reason="exit", exit_code=code).again


@pytest.mark.parametrize(("idempotent", "expected"), [(False, INTERRUPTED), (None, INTERRUPTED), (True, RETRIED)])
async def test_raise_if_cancelled_on_a_worker_of_0_11_asks_for_nothing(idempotent, expected):
    site = await started(idempotent)
    worker_reports(site, **AFTER_STOP)
    assert site.states == expected


@pytest.mark.parametrize("idempotent", [False, None])
async def test_retry_later_still_asks_after_a_stop_request(idempotent):
    site = await started(idempotent)
    worker_reports(site, **AFTER_STOP, retry_after_ms=0)
    assert site.states == RETRIED


@pytest.mark.parametrize(("reason", "is_error"), [("raised", False), ("timeout", True)])
async def test_idempotent_work_that_obeys_a_shutdown_has_no_error(reason, is_error):
    site = await started(True)
    site.fails(reason, failure_kind="cut_off")
    assert (queries.run(site.db, site.run_id).last_error_ms is not None) == is_error


@pytest.mark.parametrize(
    ("idempotent", "failure", "is_left_out"),
    [
        (None, {}, True),
        (None, {"failure_kind": "retry_requested", "retry_request": "listed"}, True),
        (False, {"failure_kind": "retry_requested", "retry_request": "listed"}, True),
        (None, {"failure_kind": "retry_requested", "retry_request": "after_stop"}, True),
        (None, {"failure_kind": "retry_requested", "retry_request": "explicit"}, False),
        (False, {"failure_kind": "retry_requested", "retry_request": "explicit"}, False),
        (None, {"reason": "refused"}, False),
        (True, {}, False),
    ],
)
async def test_a_bulk_rerun_of_work_that_may_have_run_needs_an_override(idempotent, failure, is_left_out):
    site = await started_at(VERSION, idempotent, retry={"attempts": 1})
    site.fails(**failure)
    assert await bulk_rerun(site) == ("not_selected" if is_left_out else None)
    if is_left_out:
        assert await bulk_rerun(site, may_have_run=True) is None
