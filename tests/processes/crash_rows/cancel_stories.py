"""Scenarios for `test_crash_rows.py`: cancellation combined with a crash or message loss."""

import signal
from pathlib import Path
from typing import Any

from tests.processes.crash_rows.door import grants
from tests.processes.crash_rows.hand import Hand, attempts
from tests.rigs.processes import wait_for


def cancelled_between_two_lives(hand: Hand) -> None:
    run_id = hand.running()
    hand.kill()
    hand.cancel(run_id)
    hand.start()
    _stopped(hand, run_id)


def cancelled_after_a_hand_over(hand: Hand) -> None:
    run_id = hand.running("--hand-over")
    hand.signal(signal.SIGTERM)
    assert hand.ended() == 0
    hand.cancel(run_id)
    wait_for("the contact timeout to pass", hand.is_given_up)
    assert [each["unresolved"] for each in hand.shown(run_id)["attempts"]] == [False], "the worker is expected back"
    hand.start()
    _stopped(hand, run_id)


def _stopped(hand: Hand, run_id: str) -> None:
    shown = hand.until(run_id, "Cancelled")
    assert [state for state, _ in attempts(shown)] == ["Cancelled"]
    assert process_is_gone(shown)
    assert (hand.effects(), hand.ended_by_itself()) == ([1], False)


def cancelled_before_it_starts(hand: Hand) -> None:
    """C54 (c): the worker receives the stop request before the permit."""
    reply = hand.door.gate("permits", "reply", grants)
    hand.start()
    run_id = hand.trigger()
    reply.wait()
    hand.cancel(run_id)
    shown = hand.until(run_id, "Cancelled")
    reply.let_through()
    assert [state for state, _ in attempts(shown)] == ["Cancelled"]
    assert "consumed=False" in shown["attempts"][0]["evidence"]
    hand.signal(signal.SIGTERM)
    assert hand.ended() == 0, "the worker must have received the permit"
    assert hand.effects() == []


def cancelled_while_cut_off(hand: Hand) -> None:
    """Cancel while the worker is partitioned; it confirms the stop after reconnecting."""
    run_id = hand.running()
    hand.door.open = False
    hand.cancel(run_id)
    shown = hand.until(run_id, "Cancelling", lambda run: run["attempts"][0]["unresolved"])
    assert not hand.ended_by_itself(), "the work runs on: it is not Cancelled"
    assert shown["unknown_because"]
    hand.door.open = True
    _stopped(hand, run_id)


def process_is_gone(shown: dict[str, Any]) -> bool:
    """Return whether the command's process is dead."""
    return not Path(f"/proc/{shown['attempts'][0]['execution_id'].split('/')[1]}").exists()


def cancelled_and_killed_before_it_hears(hand: Hand) -> None:
    run_id = hand.running()
    hand.door.open = False
    hand.cancel(run_id)
    hand.kill()
    hand.door.open = True
    hand.start()
    _stopped(hand, run_id)
