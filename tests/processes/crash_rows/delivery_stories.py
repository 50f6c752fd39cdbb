"""Webhook scenarios for `test_crash_rows.py`: at-least-once delivery under one key, without manual recovery."""

from typing import TYPE_CHECKING

from tests.processes.crash_rows.hand import Hand, attempts
from tests.rigs.processes import wait_for

if TYPE_CHECKING:
    from tests.processes.crash_rows.yard import Yard


def arrives(hand: Hand, run_id: str, *tries: int) -> None:
    """Release the endpoint; assert that attempts `tries` arrived, identical, with one effect and no Unknown state."""
    hand.let_go()
    shown = hand.until(run_id, "Succeeded")
    assert hand.effects() == list(tries), attempts(shown)
    requests = hand.requests()
    assert len({(each.key, each.headers["x-run-id"], each.body) for each in requests}) == 1
    assert len({each.headers["webhook-signature"] for each in requests}) >= 1
    assert hand.tenant_effects() == 1
    assert "Unknown" not in {event["to"] for event in shown["events"]}


def dies_after_consuming(hand: Hand) -> None:
    hand.start(special="consumed")
    run_id = hand.trigger()
    hand.halted()
    hand.kill()
    hand.start()
    arrives(hand, run_id, 2)


def dies_while_the_endpoint_has_it(hand: Hand) -> None:
    run_id = hand.running()
    hand.kill()
    hand.start()
    hand.launched(2)
    arrives(hand, run_id, 1, 2)


def dies_after_the_answer(hand: Hand) -> None:
    """C65: two failures, then a success that the worker dies before recording."""
    hand.refuse(500, 500)
    hand.let_go()
    hand.start(special="answered")
    run_id = hand.trigger()
    hand.halted()
    hand.kill()
    hand.start()
    arrives(hand, run_id, 1, 2, 3, 4)


def killed_before_it_reports(hand: Hand) -> None:
    run_id = hand.running()
    hand.door.open = False
    hand.let_go()
    wait_for("the ledger to record the outcome", lambda: hand.ledger_states() == ["ended"])
    hand.kill()
    hand.door.open = True
    hand.start()
    arrives(hand, run_id, 1)


def cancelled_while_the_endpoint_has_it(hand: Hand) -> None:
    run_id = hand.running()
    hand.cancel(run_id)
    assert [state for state, _ in attempts(hand.until(run_id, "Cancelled"))] == ["Cancelled"]
    hand.let_go()
    assert hand.effects() == [1]


def owner_dies_while_the_endpoint_has_it(yard: "Yard", hand: Hand) -> None:
    run_id = hand.running()
    owner = yard.owner()
    yard.kill(owner)
    yard.owner(owner)
    arrives(hand, run_id, 1)
    yard.start(owner)
