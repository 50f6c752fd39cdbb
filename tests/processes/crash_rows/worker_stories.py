"""Worker scenarios for `test_crash_rows.py`: a crash or message loss at an exact point."""

import os
import signal

from tests.processes.crash_rows.admission_proxy import claims, finishes, grants
from tests.processes.crash_rows.crash_worker import CrashWorker, attempts, count_events
from tests.support.cgroups import delegated_cgroup
from tests.support.processes import wait_for

SUCCEEDED = ("Succeeded", None)
PERMIT_EXPIRY_S = 4.0  # shorter than the contact timeout


def left_unknown(worker: CrashWorker, run_id: str, *evidence: str) -> None:
    """Wait until the run is Unknown with the given evidence, and assert that it was not retried."""
    shown = worker.until(
        run_id, "Unknown", lambda run: all(words in run["attempts"][0]["evidence"] for words in evidence)
    )
    assert [state for state, _ in attempts(shown)] == ["Unknown"], "an Unknown attempt must not be retried"


def claim_reply_lost(worker: CrashWorker) -> None:
    lost = worker.proxy.drop_next("poll", "reply", claims)
    worker.start()
    run_id = worker.trigger()
    lost.wait()
    worker.release_jobs()
    assert attempts(worker.until(run_id, "Succeeded")) == [SUCCEEDED]
    assert worker.effects() == [1]


def dies_before_asking(worker: CrashWorker) -> None:
    ask = worker.proxy.gate("permits", "request")
    worker.start()
    run_id = worker.trigger()
    ask.wait()
    worker.kill()
    ask.drop()
    worker.until_attempt(run_id, "NotLaunched")
    worker.release_jobs()
    worker.start()
    shown = worker.until(run_id, "Succeeded")
    *fenced, last = attempts(shown)
    assert {state for state, _ in fenced} == {"NotLaunched"}, (
        "a dead worker may receive more claims until the contact timeout"
    )
    assert (last, count_events(shown, "admit")) == (SUCCEEDED, 1)
    assert worker.effects() == [len(fenced) + 1]


def permit_reply_lost(worker: CrashWorker) -> None:
    lost = worker.proxy.drop_next("permits", "reply", grants)
    worker.start()
    run_id = worker.trigger()
    lost.wait()
    worker.release_jobs()
    shown = worker.until(run_id, "Succeeded")
    first, *repeats = worker.proxy.answers("permits")
    assert repeats, "it asked once more"
    assert {answer["token"] for answer in repeats} == {first["token"]}
    assert (attempts(shown), count_events(shown, "admit"), worker.effects()) == ([SUCCEEDED], 1, [1])


def restarts_before_consuming(worker: CrashWorker) -> None:
    reply = worker.proxy.gate("permits", "reply", grants)
    worker.start()
    run_id = worker.trigger()
    reply.wait()
    worker.kill()
    reply.drop()
    worker.start()
    left_unknown(worker, run_id, "reserved_only")
    assert worker.effects() == [], "a permit is never inherited, or reissued"


def grant_expires(worker: CrashWorker) -> None:
    worker.set_permit_expiry(PERMIT_EXPIRY_S)
    reply = worker.proxy.gate("permits", "reply", grants)
    worker.start()
    run_id = worker.trigger()
    reply.wait()
    worker.until_attempt(run_id, "Failed")
    reply.let_through()
    _tried_again(worker, run_id)


def sleeps_on_its_grant(worker: CrashWorker) -> None:
    """The permit arrives while the worker is suspended and expires before it resumes."""
    worker.set_permit_expiry(PERMIT_EXPIRY_S)
    reply = worker.proxy.gate("permits", "reply", grants)
    forfeit = worker.proxy.gate("reports", "request")  # on a busy machine, the permit expires before the SIGSTOP
    worker.start()
    run_id = worker.trigger()
    reply.wait()
    worker.signal(signal.SIGSTOP)
    worker.until(run_id, "Unknown")
    forfeit.let_through()
    reply.let_through()
    worker.signal(signal.SIGCONT)
    _tried_again(worker, run_id)


def drains_before_consuming(worker: CrashWorker) -> None:
    reply = worker.proxy.gate("permits", "reply", grants)
    worker.start()
    run_id = worker.trigger()
    reply.wait()
    worker.signal(signal.SIGTERM)
    assert worker.wait_for_exit() == 0
    reply.drop()
    worker.start()
    _tried_again(worker, run_id)


def _tried_again(worker: CrashWorker, run_id: str) -> None:
    worker.release_jobs()
    shown = worker.until(run_id, "Succeeded")
    first, *more, last = attempts(shown)
    assert (first, last) == (("Failed", "not_consumed"), SUCCEEDED)
    assert set(more) <= {first, ("NotLaunched", "worker_asked")}, "a busy machine may be late once more"
    assert worker.effects() == [len(more) + 2]


def dies_after_consuming(worker: CrashWorker) -> None:
    run_id = _halted_at(worker, "consumed")
    worker.kill()
    worker.start()
    left_unknown(worker, run_id, "consumed_without_receipt")
    assert worker.effects() == []


def dies_while_submitting(worker: CrashWorker) -> None:
    """The worker dies after the engine has started the job."""
    _taken_up(worker, _halted_at(worker, "submitting"))


def dies_before_keeping_the_receipt(worker: CrashWorker) -> None:
    _taken_up(worker, _halted_at(worker, "submitted"))


def _halted_at(worker: CrashWorker, place: str) -> str:
    worker.start(hook=place)
    run_id = worker.trigger()
    worker.wait_until_halted()
    return run_id


def _taken_up(worker: CrashWorker, run_id: str) -> None:
    """Kill the worker while its command runs, and assert that the next incarnation reports the outcome."""
    worker.wait_for_launch()
    worker.kill()
    worker.start()
    worker.until_attempt(run_id, "Accepted")
    worker.release_jobs()
    assert attempts(worker.until(run_id, "Succeeded")) == [SUCCEEDED]
    assert worker.effects() == [1]


def work_outlives_its_worker(worker: CrashWorker) -> None:
    _taken_up(worker, worker.start_with_job())


def work_ends_while_there_is_no_worker(worker: CrashWorker) -> None:
    run_id = worker.start_with_job()
    worker.kill()
    worker.release_jobs()
    wait_for("its end", worker.job_completed)
    worker.start()
    assert attempts(worker.until(run_id, "Succeeded")) == [SUCCEEDED]
    assert worker.effects() == [1]


def comes_back_to_work_that_was_given_up(worker: CrashWorker) -> None:
    run_id = worker.start_with_job()
    worker.kill()
    assert attempts(worker.until(run_id, "Unknown")) == [("Unknown", "worker_out_of_contact")]
    worker.start()
    assert attempts(worker.until(run_id, "Active")) == [("Accepted", None)], "the worker must report that it reattached"
    worker.release_jobs()
    assert attempts(worker.until(run_id, "Succeeded")) == [SUCCEEDED]
    assert worker.effects() == [1]


def hands_over_and_comes_back(worker: CrashWorker) -> None:
    """After a handover, the run stays Active beyond the contact timeout."""
    run_id = worker.start_with_job("--hand-over")
    worker.signal(signal.SIGTERM)
    assert worker.wait_for_exit() == 0
    wait_for("the contact timeout to pass", worker.is_out_of_contact)
    assert worker.fetch_run(run_id)["state"] == "Active"
    worker.start()
    worker.release_jobs()
    shown = worker.until(run_id, "Succeeded")
    assert (attempts(shown), count_events(shown, "lose")) == ([SUCCEEDED], 0)
    assert "hand_over: the worker shut down gracefully" in shown["attempts"][0]["evidence"]
    assert worker.effects() == [1]


def host_is_started_again(worker: CrashWorker) -> None:
    """Every process on the host dies, as in a power failure."""
    worker.enable_proofs()
    run_id = worker.start_with_job()
    command = worker.command(run_id)
    worker.kill()
    worker.kill_keeper(run_id)
    os.kill(command, signal.SIGKILL)
    worker.start("rebooted")
    shown = worker.until(run_id, "Quiesced")
    assert attempts(shown) == [("Quiesced", "proved_quiet")]
    assert "the host has rebooted" in shown["attempts"][0]["evidence"]
    worker.release_jobs()
    assert attempts(worker.until(worker.trigger(), "Succeeded")) == [SUCCEEDED], "the schedule must resume"
    assert worker.effects() == [1, 1]


def all_of_a_service_is_killed(worker: CrashWorker) -> None:
    """Worker, keeper and command at once, as by `systemctl kill`: a root job could have left its cgroup."""
    worker.enable_proofs()
    with delegated_cgroup(worker.worker_name) as unit:
        worker.mark.symlink_to(unit)
        worker.start("delegated", "--own-cgroup")
        run_id = worker.trigger()
        worker.until_attempt(run_id, "Accepted")
        worker.wait_for_launch()
        (unit / "cgroup.kill").write_text("1")
        worker.wait_for_exit()
        worker.start("delegated", "--own-cgroup")
        left_unknown(worker, run_id, "the supervisor", "died")
        assert worker.effects() == [1]


def keeper_is_killed(worker: CrashWorker) -> None:
    run_id = worker.start_with_job()
    worker.kill_keeper(run_id)
    left_unknown(worker, run_id, "the supervisor", "died")
    assert (worker.effects(), worker.job_completed()) == ([1], False)


def keeper_is_killed_with_its_worker(worker: CrashWorker) -> None:
    run_id = worker.start_with_job()
    worker.kill()
    worker.kill_keeper(run_id)
    worker.start()
    left_unknown(worker, run_id, "the supervisor", "died")
    assert (worker.effects(), worker.job_completed()) == ([1], False)


def disk_is_lost(worker: CrashWorker) -> None:
    run_id = worker.start_with_job()
    worker.kill()
    worker.lose_disk()
    worker.start()
    left_unknown(worker, run_id)
    assert worker.effects() == [1]


def two_hosts_under_one_name(worker: CrashWorker) -> None:
    run_id = worker.start_with_job()
    worker.start_twin()
    wait_for("the second one to be refused", lambda: any(each.status == 409 for each in worker.proxy.exchanges))
    worker.release_jobs()
    assert attempts(worker.until(run_id, "Succeeded")) == [SUCCEEDED]
    assert worker.effects() == [1]


def finish_report_lost(worker: CrashWorker) -> None:
    run_id = worker.start_with_job()
    on_its_way = worker.proxy.drop_next("reports", "request", finishes)
    on_its_way_back = worker.proxy.drop_next("reports", "reply", finishes)
    worker.release_jobs()
    on_its_way.wait()
    on_its_way_back.wait()
    shown = worker.until(run_id, "Succeeded")
    wait_for("its repetition", lambda: sum(finishes(each.asked, each.reply) for each in worker.proxy.exchanges) > 1)
    assert (attempts(shown), count_events(worker.fetch_run(run_id), "finish"), worker.effects()) == (
        [SUCCEEDED],
        1,
        [1],
    )


def silent_while_its_work_ends(worker: CrashWorker) -> None:
    run_id = worker.start_with_job()
    worker.signal(signal.SIGSTOP)
    assert attempts(worker.until(run_id, "Unknown")) == [("Unknown", "worker_out_of_contact")]
    worker.release_jobs()
    worker.signal(signal.SIGCONT)
    assert attempts(worker.until(run_id, "Succeeded")) == [SUCCEEDED], "the ledger's durable record resolves it, once"
    assert worker.effects() == [1]


def cut_off_while_its_work_ends(worker: CrashWorker) -> None:
    run_id = worker.start_with_job()
    worker.proxy.open = False
    worker.until(run_id, "Unknown")
    worker.release_jobs()
    worker.proxy.open = True
    assert attempts(worker.until(run_id, "Succeeded")) == [SUCCEEDED]
    assert worker.effects() == [1]


def gets_ctrl_c_twice(worker: CrashWorker) -> None:
    run_id = worker.start_with_job()
    while worker.wait_for_exit(0.1) is None:
        worker.signal(signal.SIGINT)
    assert worker.wait_for_exit() == 1, "work was running: the first signal alone would have waited for it"
    _taken_up(worker, run_id)


def killed_before_it_reports(worker: CrashWorker) -> None:
    """The outcome is in the ledger but has not been reported."""
    run_id = worker.start_with_job()
    worker.proxy.open = False
    worker.release_jobs()
    wait_for("the ledger to record the outcome", lambda: worker.ledger_states() == ["ended"])
    worker.kill()
    worker.proxy.open = True
    worker.start()
    assert attempts(worker.until(run_id, "Succeeded")) == [SUCCEEDED]
    assert worker.effects() == [1]
