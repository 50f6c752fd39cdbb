"""Worker scenarios for `test_crash_rows.py`: a crash or message loss at an exact point."""

import os
import signal
from contextlib import suppress

from tests.processes.crash_rows.door import claims, finishes, grants
from tests.processes.crash_rows.hand import Hand, attempts, moves
from tests.rigs.cgroups import delegated
from tests.rigs.processes import wait_for

SUCCEEDED = ("Succeeded", None)


def left_unknown(hand: Hand, run_id: str, *evidence: str) -> None:
    """Wait until the run is Unknown with the given evidence, and assert that it was not retried."""
    shown = hand.until(
        run_id, "Unknown", lambda run: all(words in run["attempts"][0]["evidence"] for words in evidence)
    )
    assert [state for state, _ in attempts(shown)] == ["Unknown"], "an Unknown attempt must not be retried"


def claim_reply_lost(hand: Hand) -> None:
    lost = hand.door.losing("poll", "reply", claims)
    hand.start()
    run_id = hand.trigger()
    lost.wait()
    hand.let_go()
    assert attempts(hand.until(run_id, "Succeeded")) == [SUCCEEDED]
    assert hand.effects() == [1]


def dies_before_asking(hand: Hand) -> None:
    ask = hand.door.gate("permits", "request")
    hand.start()
    run_id = hand.trigger()
    ask.wait()
    hand.kill()
    ask.drop()
    hand.until_attempt(run_id, "NotLaunched")
    hand.let_go()
    hand.start()
    shown = hand.until(run_id, "Succeeded")
    *fenced, last = attempts(shown)
    assert {state for state, _ in fenced} == {"NotLaunched"}, (
        "a dead worker may receive more claims until the contact timeout"
    )
    assert (last, moves(shown, "admit")) == (SUCCEEDED, 1)
    assert hand.effects() == [len(fenced) + 1]


def permit_reply_lost(hand: Hand) -> None:
    lost = hand.door.losing("permits", "reply", grants)
    hand.start()
    run_id = hand.trigger()
    lost.wait()
    hand.let_go()
    shown = hand.until(run_id, "Succeeded")
    first, *repeats = hand.door.answers("permits")
    assert repeats, "it asked once more"
    assert {answer["token"] for answer in repeats} == {first["token"]}
    assert (attempts(shown), moves(shown, "admit"), hand.effects()) == ([SUCCEEDED], 1, [1])


def restarts_before_consuming(hand: Hand) -> None:
    reply = hand.door.gate("permits", "reply", grants)
    hand.start()
    run_id = hand.trigger()
    reply.wait()
    hand.kill()
    reply.drop()
    hand.start()
    left_unknown(hand, run_id, "reserved_only")
    assert hand.effects() == [], "a permit is never inherited, or reissued"


def grant_expires(hand: Hand) -> None:
    hand.drops_grants_after(2.0)
    reply = hand.door.gate("permits", "reply", grants)
    hand.start()
    run_id = hand.trigger()
    reply.wait()
    hand.until_attempt(run_id, "Failed")
    reply.let_through()
    _tried_again(hand, run_id)


def sleeps_on_its_grant(hand: Hand) -> None:
    """The permit arrives while the worker is suspended and expires before it resumes."""
    hand.drops_grants_after(2.0)
    reply = hand.door.gate("permits", "reply", grants)
    hand.start()
    run_id = hand.trigger()
    reply.wait()
    hand.signal(signal.SIGSTOP)
    hand.until(run_id, "Unknown")
    reply.let_through()
    hand.signal(signal.SIGCONT)
    _tried_again(hand, run_id)


def drains_before_consuming(hand: Hand) -> None:
    reply = hand.door.gate("permits", "reply", grants)
    hand.start()
    run_id = hand.trigger()
    reply.wait()
    hand.signal(signal.SIGTERM)
    assert hand.ended() == 0
    reply.drop()
    hand.start()
    _tried_again(hand, run_id)


def _tried_again(hand: Hand, run_id: str) -> None:
    hand.let_go()
    shown = hand.until(run_id, "Succeeded")
    first, *more, last = attempts(shown)
    assert (first, last) == (("Failed", "not_consumed"), SUCCEEDED)
    assert set(more) <= {first, ("NotLaunched", "worker_asked")}, "a busy machine may be late once more"
    assert hand.effects() == [len(more) + 2]


def dies_after_consuming(hand: Hand) -> None:
    run_id = _halted_at(hand, "consumed")
    hand.kill()
    hand.start()
    left_unknown(hand, run_id, "consumed_without_receipt")
    assert hand.effects() == []


def dies_while_submitting(hand: Hand) -> None:
    """The worker dies after the engine has started the job."""
    _taken_up(hand, _halted_at(hand, "submitting"))


def dies_before_keeping_the_receipt(hand: Hand) -> None:
    _taken_up(hand, _halted_at(hand, "submitted"))


def _halted_at(hand: Hand, place: str) -> str:
    hand.start(special=place)
    run_id = hand.trigger()
    hand.halted()
    return run_id


def _taken_up(hand: Hand, run_id: str) -> None:
    """Kill the worker while its command runs, and assert that the next incarnation reports the outcome."""
    hand.launched()
    hand.kill()
    hand.start()
    hand.until_attempt(run_id, "Accepted")
    hand.let_go()
    assert attempts(hand.until(run_id, "Succeeded")) == [SUCCEEDED]
    assert hand.effects() == [1]


def work_outlives_its_worker(hand: Hand) -> None:
    _taken_up(hand, hand.running())


def work_ends_while_there_is_no_worker(hand: Hand) -> None:
    run_id = hand.running()
    hand.kill()
    hand.let_go()
    wait_for("its end", hand.ended_by_itself)
    hand.start()
    assert attempts(hand.until(run_id, "Succeeded")) == [SUCCEEDED]
    assert hand.effects() == [1]


def comes_back_to_work_that_was_given_up(hand: Hand) -> None:
    run_id = hand.running()
    hand.kill()
    assert attempts(hand.until(run_id, "Unknown")) == [("Unknown", "worker_out_of_contact")]
    hand.start()
    assert attempts(hand.until(run_id, "Active")) == [("Accepted", None)], "the worker must report that it reattached"
    hand.let_go()
    assert attempts(hand.until(run_id, "Succeeded")) == [SUCCEEDED]
    assert hand.effects() == [1]


def hands_over_and_comes_back(hand: Hand) -> None:
    """After a handover, the run stays Active beyond the contact timeout."""
    run_id = hand.running("--hand-over")
    hand.signal(signal.SIGTERM)
    assert hand.ended() == 0
    wait_for("the contact timeout to pass", hand.is_given_up)
    assert hand.shown(run_id)["state"] == "Active"
    hand.start()
    hand.let_go()
    shown = hand.until(run_id, "Succeeded")
    assert (attempts(shown), moves(shown, "lose")) == ([SUCCEEDED], 0)
    assert "hand_over: the worker shut down gracefully" in shown["attempts"][0]["evidence"]
    assert hand.effects() == [1]


def host_is_started_again(hand: Hand) -> None:
    """Every process on the host dies, as in a power failure."""
    hand.believes_proofs()
    run_id = hand.running()
    command = hand.command(run_id)
    hand.kill()
    hand.kill_keeper(run_id)
    os.kill(command, signal.SIGKILL)
    hand.start("rebooted")
    shown = hand.until(run_id, "Quiesced")
    assert attempts(shown) == [("Quiesced", "proved_quiet")]
    assert "the host has rebooted" in shown["attempts"][0]["evidence"]
    hand.let_go()
    assert attempts(hand.until(hand.trigger(), "Succeeded")) == [SUCCEEDED], "the schedule must resume"
    assert hand.effects() == [1, 1]


def all_of_a_service_is_killed(hand: Hand) -> None:
    """Worker, keeper and command at once, as by `systemctl kill`: the next start finds its cgroup empty."""
    hand.believes_proofs()
    with delegated(hand.worker) as unit:
        hand.mark.symlink_to(unit)
        hand.start("delegated", "--own-cgroup")
        run_id = hand.trigger()
        hand.until_attempt(run_id, "Accepted")
        hand.launched()
        (unit / "cgroup.kill").write_text("1")
        hand.ended()
        hand.start("delegated", "--own-cgroup")
        shown = hand.until(run_id, "Quiesced")
        assert attempts(shown) == [("Quiesced", "proved_quiet")]
        assert "cgroup is empty" in shown["attempts"][0]["evidence"]
        hand.let_go()
        assert attempts(hand.until(hand.trigger(), "Succeeded")) == [SUCCEEDED], "the schedule must resume"
        assert hand.effects() == [1, 1]


def keeper_is_killed(hand: Hand) -> None:
    run_id = hand.running()
    hand.kill_keeper(run_id)
    left_unknown(hand, run_id, "the supervisor", "died")
    assert (hand.effects(), hand.ended_by_itself()) == ([1], False)


def keeper_is_killed_with_its_worker(hand: Hand) -> None:
    run_id = hand.running()
    hand.kill()
    hand.kill_keeper(run_id)
    hand.start()
    left_unknown(hand, run_id, "the supervisor", "died")
    assert (hand.effects(), hand.ended_by_itself()) == ([1], False)


def disk_is_lost(hand: Hand) -> None:
    run_id = hand.running()
    hand.kill()
    hand.lose_disk()
    hand.start()
    left_unknown(hand, run_id)
    assert hand.effects() == [1]


def two_hosts_under_one_name(hand: Hand) -> None:
    run_id = hand.running()
    hand.start_twin()
    wait_for("the second one to be refused", lambda: any(each.status == 409 for each in hand.door.exchanges))
    hand.let_go()
    assert attempts(hand.until(run_id, "Succeeded")) == [SUCCEEDED]
    assert hand.effects() == [1]


def finish_report_lost(hand: Hand) -> None:
    run_id = hand.running()
    on_its_way = hand.door.losing("reports", "request", finishes)
    on_its_way_back = hand.door.losing("reports", "reply", finishes)
    hand.let_go()
    on_its_way.wait()
    on_its_way_back.wait()
    shown = hand.until(run_id, "Succeeded")
    wait_for("its repetition", lambda: sum(finishes(each.asked, each.reply) for each in hand.door.exchanges) > 1)
    assert (attempts(shown), moves(hand.shown(run_id), "finish"), hand.effects()) == ([SUCCEEDED], 1, [1])


def silent_while_its_work_ends(hand: Hand) -> None:
    run_id = hand.running()
    hand.signal(signal.SIGSTOP)
    assert attempts(hand.until(run_id, "Unknown")) == [("Unknown", "worker_out_of_contact")]
    hand.let_go()
    hand.signal(signal.SIGCONT)
    assert attempts(hand.until(run_id, "Succeeded")) == [SUCCEEDED], "the ledger's durable record resolves it, once"
    assert hand.effects() == [1]


def cut_off_while_its_work_ends(hand: Hand) -> None:
    run_id = hand.running()
    hand.door.open = False
    hand.until(run_id, "Unknown")
    hand.let_go()
    hand.door.open = True
    assert attempts(hand.until(run_id, "Succeeded")) == [SUCCEEDED]
    assert hand.effects() == [1]


def told_twice_to_end(hand: Hand) -> None:
    run_id = hand.running()
    while hand.ended(0.1) is None:
        with suppress(ProcessLookupError):  # it may have just exited
            hand.signal(signal.SIGTERM)
    assert hand.ended() == 1, "work was running: the first signal alone would have waited for it"
    _taken_up(hand, run_id)


def killed_before_it_reports(hand: Hand) -> None:
    """The outcome is in the ledger but has not been reported."""
    run_id = hand.running()
    hand.door.open = False
    hand.let_go()
    wait_for("the ledger to record the outcome", lambda: hand.ledger_states() == ["ended"])
    hand.kill()
    hand.door.open = True
    hand.start()
    assert attempts(hand.until(run_id, "Succeeded")) == [SUCCEEDED]
    assert hand.effects() == [1]
