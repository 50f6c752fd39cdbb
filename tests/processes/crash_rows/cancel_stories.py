"""Scenarios for `test_crash_rows.py`: cancellation combined with a crash or message loss."""

import signal
from pathlib import Path
from typing import Any

from tests.processes.crash_rows.admission_proxy import grants
from tests.processes.crash_rows.crash_worker import CrashWorker, attempts
from tests.support.processes import wait_for


def cancelled_between_two_lives(worker: CrashWorker) -> None:
    run_id = worker.start_with_job()
    worker.kill()
    worker.cancel(run_id)
    worker.start()
    _stopped(worker, run_id)


def cancelled_after_a_hand_over(worker: CrashWorker) -> None:
    run_id = worker.start_with_job("--hand-over")
    worker.signal(signal.SIGTERM)
    assert worker.wait_for_exit() == 0
    worker.cancel(run_id)
    wait_for("the contact timeout to pass", worker.is_out_of_contact)
    assert [each["unresolved"] for each in worker.fetch_run(run_id)["attempts"]] == [False], (
        "the worker is expected back"
    )
    worker.start()
    _stopped(worker, run_id)


def _stopped(worker: CrashWorker, run_id: str) -> None:
    shown = worker.until(run_id, "Cancelled")
    assert [state for state, _ in attempts(shown)] == ["Cancelled"]
    assert process_is_gone(shown)
    assert (worker.effects(), worker.job_completed()) == ([1], False)


def cancelled_before_it_starts(worker: CrashWorker) -> None:
    """C54 (c): the worker receives the stop request before the permit."""
    reply = worker.proxy.gate("permits", "reply", grants)
    worker.start()
    run_id = worker.trigger()
    reply.wait()
    worker.cancel(run_id)
    shown = worker.until(run_id, "Cancelled")
    reply.let_through()
    assert [state for state, _ in attempts(shown)] == ["Cancelled"]
    assert "consumed=False" in shown["attempts"][0]["evidence"]
    worker.signal(signal.SIGTERM)
    assert worker.wait_for_exit() == 0, "the worker must have received the permit"
    assert worker.effects() == []


def cancelled_while_cut_off(worker: CrashWorker) -> None:
    """Cancel while the worker is partitioned; it confirms the stop after reconnecting."""
    run_id = worker.start_with_job()
    worker.proxy.open = False
    worker.cancel(run_id)
    shown = worker.until(run_id, "Cancelling", lambda run: run["attempts"][0]["unresolved"])
    assert not worker.job_completed(), "the work runs on: it is not Cancelled"
    assert shown["unknown_because"]
    worker.proxy.open = True
    _stopped(worker, run_id)


def process_is_gone(shown: dict[str, Any]) -> bool:
    """Return whether the command's process is dead."""
    return not Path(f"/proc/{shown['attempts'][0]['execution_id'].split('/')[1]}").exists()


def cancelled_and_killed_before_it_hears(worker: CrashWorker) -> None:
    run_id = worker.start_with_job()
    worker.proxy.open = False
    worker.cancel(run_id)
    worker.kill()
    worker.proxy.open = True
    worker.start()
    _stopped(worker, run_id)
