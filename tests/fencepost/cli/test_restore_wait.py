"""Straight after a restore, the CLI waits until workers have had time to report, and then obeys their reports."""

import asyncio
import contextvars

import pytest
from msgspec.structs import replace

from fencepost.runner.settings import Timing
from tests.explore.simulate.operations.cluster import Cluster
from tests.explore.simulate.operations.timetable import timestamp
from tests.explore.simulate.pairs.interfaces import Interfaces
from tests.explore.simulate.plan import Plan
from tests.support.clock import simulate
from tests.support.processes import fresh_key
from tests.support.runner import FakeWorker

NAME = {"namespace": "demo", "name": "pay"}
STATEMENT = "--attester Rita --statement stopped --evidence OPS-7"
ATTEST_RUN = "attest {run} 1 " + STATEMENT
ATTEST_RESTORED = "attest --restored " + STATEMENT
ATTEST_WORKER = "attest --worker {worker} --incarnation {incarnation} " + STATEMENT


def run_after_restore(state, line, *, is_retried_elsewhere=False, **timing):
    """Restore a backup that has a run in this state, and run a command. Return its success, and what it printed."""
    printed, outcomes = [], []

    async def report_retry(cluster, claim):
        await asyncio.sleep(20)
        other = FakeWorker(cluster, "w2", "i2", "l2")
        other.hold(replace(claim, binding=replace(claim.binding, attempt=2)), phase="accepted")
        await other.poll()

    async def run():
        async with asyncio.TaskGroup() as tasks:
            cluster = Cluster(Plan(0), tasks, Timing(claim_s=60, **timing))
            await cluster.start()
            at = timestamp(int(cluster.now_s()) + 3)
            await cluster.post("/v1/apply", {"schedules": [NAME | {"at": [at], "command": {"argv": ["true"]}}]})
            backups = {"absent": cluster.log.db.serialize()}
            worker = FakeWorker(cluster)
            claim = await worker.launched()
            backups["running"] = cluster.log.db.serialize()
            await worker.report(worker.finish(claim, succeeded=False))
            backups["failed"] = cluster.log.db.serialize()
            await asyncio.sleep(90)
            cluster.restore(backups[state])
            await cluster.start()
            await asyncio.sleep(1)
            if is_retried_elsewhere:
                tasks.create_task(report_retry(cluster, claim))
            names = {"run": claim.binding.run_id, "worker": claim.binding.worker, "incarnation": worker.incarnation}
            terminal = Interfaces(cluster, contextvars.copy_context(), printed.append)
            outcomes.append(await terminal.command(line.format(at=at, key=fresh_key(), **names)))
            cluster.stop()

    simulate(run)
    return outcomes[0].succeeded, "\n".join(printed)


@pytest.mark.parametrize(
    ("state", "line", "result"),
    [
        ("running", ATTEST_RUN, "Quiesced"),
        ("running", ATTEST_WORKER, "Quiesced"),
        ("running", ATTEST_RESTORED, "attested 1 restored run"),
        ("failed", "rerun {run} --force", "Pending"),
        ("failed", "rerun {run} --force --key {key}", "Pending"),
        ("failed", "rerun --schedule demo/pay --force --may-have-run", "queued 1 rerun"),
        ("absent", "backfill demo/pay --from {at} --to {at} --force", "may already have run"),
        ("absent", "backfill demo/pay --from {at} --to {at} --force --dry-run", "may already have run"),
    ],
)
def test_a_command_waits_and_reports_that(state, line, result):
    succeeded, printed = run_after_restore(state, line)
    assert succeeded, printed
    assert result in printed.partition("so that workers can report")[2]
    assert "--despite-evidence" not in printed


@pytest.mark.parametrize("line", [ATTEST_RUN, ATTEST_WORKER])
def test_work_that_is_reported_during_the_wait_refuses_the_attestation(line):
    succeeded, printed = run_after_restore("running", line, is_retried_elsewhere=True)
    assert not succeeded
    assert "lists attempt 2" in printed


def test_an_attestation_of_all_restored_runs_leaves_work_that_is_reported_during_the_wait():
    succeeded, printed = run_after_restore("running", ATTEST_RESTORED, is_retried_elsewhere=True)
    assert not succeeded
    assert "1 run reported as still running" in printed
    assert "attested 0 restored runs" in printed


def test_the_wait_outlasts_a_long_pulse():
    succeeded, printed = run_after_restore("running", ATTEST_RUN, pulse_s=29, stalled_s=3_000)
    assert succeeded, printed
