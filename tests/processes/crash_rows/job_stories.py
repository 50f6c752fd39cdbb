"""Remote job scenarios for `test_crash_rows.py`. Side effects are counted in the remote engine."""

import signal

from tests.processes.crash_rows.hand import Hand, attempts


def dies_before_submitting(hand: Hand) -> None:
    hand.start(special="consumed")
    run_id = hand.trigger()
    hand.halted()
    hand.kill()
    hand.start()
    shown = hand.until(run_id, "Unknown", lambda run: "cannot find the job" in run["attempts"][0]["evidence"])
    assert [state for state, _ in attempts(shown)] == ["Unknown"], "an Unknown attempt must not be retried"
    assert hand.effects() == []


def dies_before_keeping_the_receipt(hand: Hand) -> None:
    """The receipt is lost, so the restarted worker finds the job by its submission key."""
    hand.start(special="submitted")
    run_id = hand.trigger()
    hand.halted()
    hand.launched()
    hand.kill()
    hand.start()
    hand.until_attempt(run_id, "Accepted")
    hand.let_go()
    assert attempts(hand.until(run_id, "Succeeded")) == [("Succeeded", None)]
    assert hand.effects() == [1]


def engine_is_killed(hand: Hand) -> None:
    """After a restart, the reference engine reports its interrupted jobs as failed."""
    run_id = hand.running()
    hand.kill_engine()
    hand.launched(2)
    hand.let_go()
    assert attempts(hand.until(run_id, "Succeeded")) == [("Failed", "remote"), ("Succeeded", None)]
    assert hand.effects() == [1, 2]


def cancelled_while_its_engine_is_silent(hand: Hand) -> None:
    run_id = hand.running()
    hand.signal_engine(signal.SIGSTOP)
    shown = hand.until(run_id, "Unknown")
    assert "no job status" in shown["attempts"][0]["evidence"]
    hand.cancel(run_id)
    assert hand.shown(run_id)["state"] == "Cancelling", "the stop is unconfirmed"
    hand.signal_engine(signal.SIGCONT)
    shown = hand.until(run_id, "Cancelled")
    assert "was stopped on request" in shown["attempts"][0]["evidence"]
    assert (hand.effects(), hand.ended_by_itself()) == ([1], False)
