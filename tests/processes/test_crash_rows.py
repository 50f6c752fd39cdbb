"""Each documented crash outcome (docs/reference/run-states.md, Crash outcomes), with real processes.

Launches are counted from files that the commands write. A proxy holds a message, a worker is killed between two durable
steps, or voters are killed, stopped or partitioned; no step waits for a fixed time. The scenarios are in `crash_rows/`.
"""

import os
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

import pytest

from fencepost.worker.engine.linux import host
from tests.processes.crash_rows import cancel_stories as cancel
from tests.processes.crash_rows import delivery_stories as delivery
from tests.processes.crash_rows import job_stories as job
from tests.processes.crash_rows import owner_stories as owner
from tests.processes.crash_rows import worker_stories
from tests.processes.crash_rows.crash_cluster import CrashCluster, crash_cluster
from tests.processes.crash_rows.crash_worker import CrashWorker
from tests.support.cgroups import CAN_CREATE_CGROUPS

pytestmark = [pytest.mark.processes]

CONCURRENT_ROWS = 8  # starting every worker at once stalls two cores for longer than the timeouts under test


@dataclass(frozen=True)
class Row:
    """A crash or loss, what is left of it, and the story that shows it."""

    name: str
    crash: str
    left: str
    story: Callable[..., None]


WORKERS = (
    Row("claim-reply", "claim reply lost", "the next poll lists it again", worker_stories.claim_reply_lost),
    Row("before-asking", "after claim, worker dies before asking", "NotLaunched, then the next attempt", worker_stories.dies_before_asking),
    Row("permit-reply", "permit reply lost, worker alive", "the same permit, learnt again", worker_stories.permit_reply_lost),
    Row("new-life", "permit committed, worker restarts before consuming", "Unknown", worker_stories.restarts_before_consuming),
    Row("expiry", "grant expiry passes before consuming", "forfeit: Failed(not_consumed), tried again", worker_stories.grant_expires),
    Row("asleep", "the same, while the worker stands still", "the same, even after it was lost", worker_stories.sleeps_on_its_grant),
    Row("drain", "worker drains before consuming", "the same", worker_stories.drains_before_consuming),
    Row("consumed", "after consume, before submit", "Unknown", worker_stories.dies_after_consuming),
    Row("submitting", "during submit, after its keeper has begun", "the result", worker_stories.dies_while_submitting),
    Row("no-receipt", "submit accepted, receipt not persisted", "the result", worker_stories.dies_before_keeping_the_receipt),
    Row("outlived", "worker killed while its command runs", "the result", worker_stories.work_outlives_its_worker),
    Row("unseen", "the same, and the command ends before it is back", "the result", worker_stories.work_ends_while_there_is_no_worker),
    Row("late", "the same, and it is back after it was given up", "Unknown, Active, the result", worker_stories.comes_back_to_work_that_was_given_up),
    Row("recalled", "the same, cancelled meanwhile", "Cancelled", cancel.cancelled_between_two_lives),
    Row("planned", "worker told to end, and to hand over", "Active, then the result", worker_stories.hands_over_and_comes_back),
    Row("awaited", "the same, cancelled meanwhile", "Cancelled, never unresolved", cancel.cancelled_after_a_hand_over),
    Row("keeper", "the keeper killed while its command runs", "Unknown", worker_stories.keeper_is_killed),
    Row("both", "worker and keeper killed", "Unknown", worker_stories.keeper_is_killed_with_its_worker),
    Row("disk", "worker's disk lost", "Unknown", worker_stories.disk_is_lost),
    Row("twins", "two hosts under one worker name", "the second is refused", worker_stories.two_hosts_under_one_name),
    Row("report", "finish report lost, on its way and back", "repeated until answered", worker_stories.finish_report_lost),
    Row("silent", "worker stands still past its contact", "Unknown, until its record comes", worker_stories.silent_while_its_work_ends),
    Row("cut-off", "worker is cut off past its contact", "Unknown, until its record comes", worker_stories.cut_off_while_its_work_ends),
    Row("cancelled", "cancelled between permit and consume", "Cancelled, never launched", cancel.cancelled_before_it_starts),
    Row("twice", "worker gets Ctrl-C twice", "as a crash", worker_stories.gets_ctrl_c_twice),
    Row("on-disk", "result recorded, worker killed before it reports", "the result", worker_stories.killed_before_it_reports),
    Row("unheard", "cancelled while the worker is cut off", "unresolved, until confirmed", cancel.cancelled_while_cut_off),
    Row("stop-lost", "cancelled, and the worker killed first", "Cancelled", cancel.cancelled_and_killed_before_it_hears),
)  # fmt: skip
DELIVERIES = (
    Row("hook-claim", "claim reply lost", "the next poll lists it again", worker_stories.claim_reply_lost),
    Row("hook-asking", "worker dies before asking", "NotLaunched, then the next attempt", worker_stories.dies_before_asking),
    Row("hook-permit", "permit reply lost, worker alive", "the same permit, learnt again", worker_stories.permit_reply_lost),
    Row("hook-consumed", "after consume, before it is sent", "sent again", delivery.dies_after_consuming),
    Row("hook-sent", "while the endpoint has it", "sent again", delivery.dies_while_the_endpoint_has_it),
    Row("hook-answered", "after a 2xx that is not on disk", "sent again", delivery.dies_after_the_answer),
    Row("hook-on-disk", "2xx recorded, worker killed before it reports", "sent once", delivery.killed_before_it_reports),
    Row("hook-report", "report of a 2xx lost, on its way and back", "repeated until answered", worker_stories.finish_report_lost),
    Row("hook-stop", "cancelled while the endpoint has it", "Cancelled", delivery.cancelled_while_the_endpoint_has_it),
)  # fmt: skip
JOBS = (
    Row("job-consumed", "after consume, before a job is submitted", "Unknown: its engine does not know it", job.dies_before_submitting),
    Row("job-receipt", "job accepted, receipt not persisted", "the result", job.dies_before_keeping_the_receipt),
    Row("job-outlived", "worker killed while a job runs", "the result", worker_stories.work_outlives_its_worker),
    Row("job-unseen", "the same, and the job ends before it is back", "the result", worker_stories.work_ends_while_there_is_no_worker),
    Row("job-recalled", "the same, cancelled meanwhile", "Cancelled", cancel.cancelled_between_two_lives),
    Row("job-engine", "a remote engine killed while its job runs", "what it says: Failed, tried again", job.engine_is_killed),
    Row("job-silent", "a remote engine stands still, and its job is cancelled", "Unknown; stopped once it answers", job.cancelled_while_its_engine_is_silent),
)  # fmt: skip
REBOOT = Row("reboot", "worker's host started again", "Quiesced, where a proof counts", worker_stories.host_is_started_again)  # fmt: skip
SERVICE = Row("service", "worker, keeper and command killed at once", "Unknown", worker_stories.all_of_a_service_is_killed)  # fmt: skip
OWNERS = (
    Row("commit-1", "before commit 1", "still due; the next owner materialises it", owner.owner_dies_before_commit_1),
    Row("takeover", "owner dies, permit's reply lost", "the permit stays valid", owner.owner_dies_with_a_permit_s_reply),
    Row("stopped", "owner changes while it stands still", "its proposals fail", owner.owner_stands_still_with_an_ask),
    Row("parted", "owner changes while it is cut off", "its proposals fail", owner.owner_is_cut_off_with_an_ask),
    Row("quorum", "quorum lost", "no permits, work runs on, answers are unknown", owner.quorum_is_lost),
    Row("trigger", "owner dies with the reply to a trigger", "one run, known by its key", owner.trigger_s_reply_dies_with_the_owner),
    Row("cancel", "a cancel meets a failover", "applied once, or clearly refused", owner.cancel_meets_a_failover),
    Row("hook-owner", "owner dies while an endpoint has a webhook", "sent once", delivery.owner_dies_while_the_endpoint_has_it),
    Row("sigterm", "runner stopping, another voter healthy", "leadership moves", owner.owner_gets_sigterm),
)  # fmt: skip
ALONE = (
    Row("alone", "runner stopping, no successor", "nothing begins, what runs is observed", owner.last_owner_gets_sigterm),
    Row("twice", "runner told twice to end", "as a crash", owner.last_owner_gets_sigterm_twice),
)  # fmt: skip


@pytest.mark.host
@pytest.mark.gate
def test_each_worker_crash_has_its_documented_outcome(tmp_path: Path) -> None:
    """Rows run concurrently, each with its own worker, pool and schedule."""
    rows = (*WORKERS, *DELIVERIES, *JOBS)
    names = [row.name for row in rows]
    with crash_cluster(tmp_path, names, voters=1) as harness, ThreadPoolExecutor(CONCURRENT_ROWS) as pool:
        futures = [(row, pool.submit(shown, row, harness.workers[row.name])) for row in rows]
        wrong = [f"{row.crash} -> {row.left}: {fault!r}" for row, story in futures if (fault := story.exception())]
        assert not wrong, "\n".join(wrong)


@pytest.mark.host
@pytest.mark.gate
@pytest.mark.skipif(not host.is_in_host_pid_namespace(), reason="needs the host's PID namespace")
@pytest.mark.parametrize(
    "row",
    [
        pytest.param(REBOOT, marks=pytest.mark.skipif(os.geteuid() != 0, reason="needs root to replace the boot ID")),
        pytest.param(SERVICE, marks=pytest.mark.skipif(not CAN_CREATE_CGROUPS, reason="needs root and cgroup v2")),
    ],
    ids=lambda row: row.name,
)
def test_the_crash_of_a_host_or_service_has_its_documented_outcome(tmp_path, row):
    with crash_cluster(tmp_path, [row.name], voters=1) as harness:
        shown(row, harness.workers[row.name])


@pytest.mark.host  # it keeps both cores busy for most of a minute
@pytest.mark.gate
def test_each_owner_change_has_its_documented_outcome(tmp_path: Path) -> None:
    one_after_the_other(tmp_path, OWNERS, ["quorum-2"], voters=3)


def test_a_lone_owners_crash_has_its_documented_outcome(tmp_path: Path) -> None:
    one_after_the_other(tmp_path, ALONE, ["stopped", "late"], voters=1)


def shown(row: Row, worker: CrashWorker, *around: CrashCluster) -> None:
    try:
        row.story(*around, worker)
    finally:
        worker.kill()


def one_after_the_other(folder: Path, rows: Sequence[Row], more: list[str], voters: int) -> None:
    with crash_cluster(folder, [*(row.name for row in rows), *more], voters=voters) as harness:
        for row in rows:
            try:
                shown(row, harness.workers[row.name], harness)
            except AssertionError as fault:
                raise AssertionError(f"{row.crash} -> {row.left}: {fault}") from fault
