"""Remote job scenarios for `test_crash_rows.py`. Side effects are counted in the remote engine."""

import signal

from tests.processes.crash_rows.crash_worker import CrashWorker, attempts


def dies_before_submitting(worker: CrashWorker) -> None:
    worker.start(hook="consumed")
    run_id = worker.trigger()
    worker.wait_until_halted()
    worker.kill()
    worker.start()
    shown = worker.until(run_id, "Unknown", lambda run: "cannot find the job" in run["attempts"][0]["evidence"])
    assert [state for state, _ in attempts(shown)] == ["Unknown"], "an Unknown attempt must not be retried"
    assert worker.effects() == []


def dies_before_keeping_the_receipt(worker: CrashWorker) -> None:
    """The receipt is lost, so the restarted worker finds the job by its submission key."""
    worker.start(hook="submitted")
    run_id = worker.trigger()
    worker.wait_until_halted()
    worker.wait_for_launch()
    worker.kill()
    worker.start()
    worker.until_attempt(run_id, "Accepted")
    worker.release_jobs()
    assert attempts(worker.until(run_id, "Succeeded")) == [("Succeeded", None)]
    assert worker.effects() == [1]


def engine_is_killed(worker: CrashWorker) -> None:
    """After a restart, the reference engine reports its interrupted jobs as failed."""
    run_id = worker.start_with_job()
    worker.kill_engine()
    worker.wait_for_launch(2)
    worker.release_jobs()
    assert attempts(worker.until(run_id, "Succeeded")) == [("Failed", "remote"), ("Succeeded", None)]
    assert worker.effects() == [1, 2]


def cancelled_while_its_engine_is_silent(worker: CrashWorker) -> None:
    run_id = worker.start_with_job()
    worker.signal_engine(signal.SIGSTOP)
    shown = worker.until(run_id, "Unknown")
    assert "no job status" in shown["attempts"][0]["evidence"]
    worker.cancel(run_id)
    assert worker.fetch_run(run_id)["state"] == "Cancelling", "the stop is unconfirmed"
    worker.signal_engine(signal.SIGCONT)
    shown = worker.until(run_id, "Cancelled")
    assert "was stopped on request" in shown["attempts"][0]["evidence"]
    assert (worker.effects(), worker.job_completed()) == ([1], False)
