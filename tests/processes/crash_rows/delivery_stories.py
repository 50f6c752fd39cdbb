"""Webhook scenarios for `test_crash_rows.py`: at-least-once delivery under one key, without manual recovery."""

from typing import TYPE_CHECKING

from tests.processes.crash_rows.crash_worker import CrashWorker, attempts
from tests.support.processes import wait_for

if TYPE_CHECKING:
    from tests.processes.crash_rows.crash_cluster import CrashCluster


def arrives(worker: CrashWorker, run_id: str, *tries: int) -> None:
    """Release the endpoint; assert that attempts `tries` arrived, identical, with one effect and no Unknown state."""
    worker.release_jobs()
    shown = worker.until(run_id, "Succeeded")
    assert worker.effects() == list(tries), attempts(shown)
    requests = worker.requests()
    assert len({(each.key, each.headers["x-run-id"], each.body) for each in requests}) == 1
    assert all(each.headers["webhook-signature"] for each in requests)
    assert worker.tenant_effects() == 1
    assert "Unknown" not in {event["to"] for event in shown["events"]}


def dies_after_consuming(worker: CrashWorker) -> None:
    worker.start(hook="consumed")
    run_id = worker.trigger()
    worker.wait_until_halted()
    worker.kill()
    worker.start()
    arrives(worker, run_id, 2)


def dies_while_the_endpoint_has_it(worker: CrashWorker) -> None:
    run_id = worker.start_with_job()
    worker.kill()
    worker.start()
    worker.wait_for_launch(2)
    arrives(worker, run_id, 1, 2)


def dies_after_the_answer(worker: CrashWorker) -> None:
    """C65: two failures, then a success that the worker dies before recording."""
    worker.refuse(500, 500)
    worker.release_jobs()
    worker.start(hook="answered")
    run_id = worker.trigger()
    worker.wait_until_halted()
    worker.kill()
    worker.start()
    arrives(worker, run_id, 1, 2, 3, 4)


def killed_before_it_reports(worker: CrashWorker) -> None:
    run_id = worker.start_with_job()
    worker.proxy.open = False
    worker.release_jobs()
    wait_for("the ledger to record the outcome", lambda: worker.ledger_states() == ["ended"])
    worker.kill()
    worker.proxy.open = True
    worker.start()
    arrives(worker, run_id, 1)


def cancelled_while_the_endpoint_has_it(worker: CrashWorker) -> None:
    run_id = worker.start_with_job()
    worker.cancel(run_id)
    assert [state for state, _ in attempts(worker.until(run_id, "Cancelled"))] == ["Cancelled"]
    worker.release_jobs()
    assert worker.effects() == [1]


def owner_dies_while_the_endpoint_has_it(harness: CrashCluster, worker: CrashWorker) -> None:
    run_id = worker.start_with_job()
    owner = harness.owner()
    harness.kill(owner)
    harness.owner(owner)
    arrives(worker, run_id, 1)
    harness.start(owner)
