"""Remote job scenarios for `test_crash_rows.py`. Side effects are counted in the remote engine."""

import signal

from tests.processes.crash_rows.crash_worker import CrashWorker, attempts


def dies_before_submitting(worker: CrashWorker) -> None:
    worker.start(special="consumed")
    run_id = worker.trigger()
    worker.halted()
    worker.kill()
    worker.start()
    shown = worker.until(run_id, "Unknown", lambda run: "cannot find the job" in run["attempts"][0]["evidence"])
    assert [state for state, _ in attempts(shown)] == ["Unknown"], "an Unknown attempt must not be retried"
    assert worker.effects() == []


def dies_before_keeping_the_receipt(worker: CrashWorker) -> None:
    """The receipt is lost, so the restarted worker finds the job by its submission key."""
    worker.start(special="submitted")
    run_id = worker.trigger()
    worker.halted()
    worker.launched()
    worker.kill()
    worker.start()
    worker.until_attempt(run_id, "Accepted")
    worker.let_go()
    assert attempts(worker.until(run_id, "Succeeded")) == [("Succeeded", None)]
    assert worker.effects() == [1]


def engine_is_killed(worker: CrashWorker) -> None:
    """After a restart, the reference engine reports its interrupted jobs as failed."""
    run_id = worker.running()
    worker.kill_engine()
    worker.launched(2)
    worker.let_go()
    assert attempts(worker.until(run_id, "Succeeded")) == [("Failed", "remote"), ("Succeeded", None)]
    assert worker.effects() == [1, 2]


def cancelled_while_its_engine_is_silent(worker: CrashWorker) -> None:
    run_id = worker.running()
    worker.signal_engine(signal.SIGSTOP)
    shown = worker.until(run_id, "Unknown")
    assert "no job status" in shown["attempts"][0]["evidence"]
    worker.cancel(run_id)
    assert worker.shown(run_id)["state"] == "Cancelling", "the stop is unconfirmed"
    worker.signal_engine(signal.SIGCONT)
    shown = worker.until(run_id, "Cancelled")
    assert "was stopped on request" in shown["attempts"][0]["evidence"]
    assert (worker.effects(), worker.ended_by_itself()) == ([1], False)
