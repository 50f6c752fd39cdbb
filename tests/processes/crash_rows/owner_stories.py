"""Owner scenarios for `test_crash_rows.py`: killed, suspended, partitioned or shut down at an exact point."""

import signal
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from subprocess import TimeoutExpired

from tests.processes.crash_rows.admission_proxy import Gate, grants
from tests.processes.crash_rows.crash_cluster import CrashCluster
from tests.processes.crash_rows.crash_worker import CrashWorker, attempts, count_events
from tests.support.processes import fresh_key, wait_for

SUCCEEDED = ("Succeeded", None)


def ends_once(worker: CrashWorker, run_id: str) -> None:
    """Let the job finish, and assert that it had one attempt, one permit and one launch."""
    worker.release_jobs()
    shown = worker.until(run_id, "Succeeded")
    assert (attempts(shown), count_events(shown, "admit"), worker.effects()) == ([SUCCEEDED], 1, [1])


def owner_dies_before_commit_1(harness: CrashCluster, worker: CrashWorker) -> None:
    """The owner plans an occurrence while its followers are suspended, then dies before committing it."""
    owner = harness.owner()
    at_ms = (int(time.time()) + 5) * 1000
    harness.one_shot(worker, at_ms)
    harness.signal(signal.SIGSTOP, *harness.others(owner))
    wait_for("the instant to pass", lambda: time.time() * 1000 > at_ms + 200)
    harness.kill(owner)
    harness.signal(signal.SIGCONT, *harness.others(owner))
    harness.owner()
    harness.start(owner)
    worker.start()
    worker.wait_for_launch()
    (run,) = wait_for("its row", lambda: harness.get(f"/v1/runs?schedule=test/{worker.name}"))
    ends_once(worker, run["run_id"])
    assert len(wait_for("its rows", lambda: harness.get(f"/v1/runs?schedule=test/{worker.name}"))) == 1


def owner_dies_with_a_permit_s_reply(harness: CrashCluster, worker: CrashWorker) -> None:
    reply = worker.proxy.gate("permits", "reply", grants)
    worker.start()
    run_id = worker.trigger()
    reply.wait()
    owner = harness.owner()
    harness.kill(owner)
    harness.owner(owner)
    reply.drop()
    worker.wait_for_launch()
    first, *repeats = worker.proxy.answers("permits")
    assert {answer.get("token") for answer in repeats} == {first["token"]}, "the next owner knows of the same permit"
    ends_once(worker, run_id)
    harness.start(owner)


def owner_stands_still_with_an_ask(harness: CrashCluster, worker: CrashWorker) -> None:
    """A suspended owner resumes after being replaced, with an unread permit request."""
    owner = harness.owner()
    run_id, ask = _asked_of(harness, worker, owner)
    harness.signal(signal.SIGSTOP, owner)
    ask.let_through()
    harness.owner(owner)
    harness.signal(signal.SIGCONT, owner)
    _refused_and_then_granted_once(harness, worker, run_id)


def owner_is_cut_off_with_an_ask(harness: CrashCluster, worker: CrashWorker) -> None:
    """The worker reaches the old owner only, which the other voters have replaced."""
    owner = harness.owner()
    run_id, ask = _asked_of(harness, worker, owner)
    harness.links.cut(owner)
    harness.owner(owner)
    ask.let_through()
    _refused_and_then_granted_once(harness, worker, run_id)
    harness.links.heal(owner)


def _asked_of(harness: CrashCluster, worker: CrashWorker, owner: str) -> tuple[str, Gate]:
    """Let a worker ask one voter for a permit; the request is held."""
    worker.proxy.urls = [harness.admission_url(owner)]
    ask = worker.proxy.gate("permits", "request")
    worker.start()
    run_id = worker.trigger()
    ask.wait()
    return run_id, ask


def _refused_and_then_granted_once(harness: CrashCluster, worker: CrashWorker, run_id: str) -> None:
    first = wait_for("the old owner's response", lambda: worker.proxy.exchanges_for("permits"))[0]
    assert first.status in {421, 503} or first.is_forwarded, "the old owner must not grant a permit itself"
    worker.proxy.urls = harness.admission_urls
    worker.wait_for_launch()
    # After a split vote, the held request has timed out, and the worker has repeated it.
    answers = worker.proxy.answers("permits")
    assert {(answer["kind"], answer["token"]) for answer in answers} == {("granted", answers[0]["token"])}
    ends_once(worker, run_id)


def quorum_is_lost(harness: CrashCluster, worker: CrashWorker) -> None:
    running = worker.start_with_job()
    waiting = harness.trigger("quorum-2")
    second = harness.workers["quorum-2"]
    ask = second.proxy.gate("permits", "request")
    second.start()
    ask.wait()
    owner = harness.owner()
    harness.kill(*harness.others(owner))
    ask.let_through()
    exchanges = wait_for("the answer", lambda: second.proxy.exchanges_for("permits"))
    # Usually "unknown", because the owner proposed it. Under load, the owner may step down before the request arrives.
    assert (exchanges[0].status, exchanges[0].reply.get("certainty")) in {
        (503, "unknown"),
        (503, "not_done"),
        (421, None),
    }
    status, answer = harness.post_once("/v1/trigger", {"namespace": "test", "name": "quorum"})
    assert (status, answer["certainty"]) in {(503, "unknown"), (503, "not_done")}
    worker.release_jobs()
    wait_for("running work to run on, to its end", worker.job_completed)
    assert second.effects() == [], "no new permits"
    harness.start(*harness.others(owner))
    ends_once(worker, running)
    ends_once(second, waiting)


def owner_gets_sigterm(harness: CrashCluster, worker: CrashWorker) -> None:
    run_id = worker.start_with_job()
    owner = harness.owner()
    harness.signal(signal.SIGTERM, owner)
    successor = harness.owner(owner)
    assert harness.wait_for_exit(owner) == 0
    assert successor in harness.others(owner)
    assert worker.fetch_run(run_id)["state"] == "Active"
    ends_once(worker, run_id)
    harness.start(owner)


def trigger_s_reply_dies_with_the_owner(harness: CrashCluster, worker: CrashWorker) -> None:
    """C45: the trigger commits, but the relaying voter gets no response and does not retry."""
    owner = harness.owner()
    deaf, other = harness.others(owner)
    asked = ("POST", "/v1/trigger", {"namespace": "test", "name": worker.name}, fresh_key())
    runs = f"/v1/runs?schedule=test/{worker.name}"
    harness.links.mute(owner, deaf)
    with ThreadPoolExecutor(1) as pool:
        pending_reply = pool.submit(harness.ask, *asked, only=deaf)
        (run,) = wait_for("the run", lambda: harness.get(runs, only=other))
        harness.kill(owner)
        status, answer = pending_reply.result()
    assert (status, answer["certainty"]) == (503, "unknown")
    harness.links.heal(owner)
    wait_for("a repetition to be answered", lambda: harness.ask(*asked, only=deaf)[0] == 200)
    _, again = harness.ask(*asked, only=deaf)
    assert (again["again"], again["run_id"]) == (True, run["run_id"])
    assert [each["run_id"] for each in wait_for("its rows", lambda: harness.get(runs, only=other))] == [run["run_id"]]
    worker.start()
    ends_once(worker, run["run_id"])
    harness.start(owner)


def cancel_meets_a_failover(harness: CrashCluster, worker: CrashWorker) -> None:
    """C54 (f): a cancel during failover reports its certainty, and a retry with the same key takes effect once."""
    run_id = worker.start_with_job()
    owner = harness.owner()
    follower = harness.others(owner)[0]
    key = fresh_key()
    harness.kill(owner)
    status, answer = harness.ask("POST", "/v1/cancel", {"run_id": run_id}, key, only=follower)
    assert status == 200 or answer["certainty"] in {"not_done", "unknown"}, answer
    wait_for("done", lambda: harness.ask("POST", "/v1/cancel", {"run_id": run_id}, key, only=follower)[0] == 200)
    shown = worker.until(run_id, "Cancelled")
    assert (count_events(shown, "cancel"), [state for state, _ in attempts(shown)]) == (1, ["Cancelled"])
    assert not worker.job_completed()
    harness.start(owner)


def last_owner_gets_sigterm(harness: CrashCluster, worker: CrashWorker) -> None:
    """An owner with no successor drains: it tracks running jobs and forwards cancellations, but starts no new jobs."""
    run_id, stopped, late = worker.start_with_job(), harness.workers["stopped"], harness.workers["late"]
    to_cancel, waiting = stopped.start_with_job(), late.trigger()
    harness.signal(signal.SIGTERM, *harness.cluster.voters)
    wait_for("the owner to begin shutdown", lambda: '"stopping"' in harness.cluster.log("node1").read_text())
    late.start()
    stopped.cancel(to_cancel)
    stopped.until(to_cancel, "Cancelled")
    polls = wait_for("a poll response for the waiting worker", lambda: late.proxy.exchanges_for("poll"))
    assert not any(each.reply.get("claims") for each in polls)
    worker.release_jobs()
    assert harness.wait_for_exit("node1") == 0
    assert late.effects() == [], "it waited for the next owner"
    harness.start("node1")
    ends_once(worker, run_id)
    ends_once(late, waiting)


def last_owner_gets_sigterm_twice(harness: CrashCluster, worker: CrashWorker) -> None:
    run_id = worker.start_with_job()
    while harness.voters["node1"].poll() is None:
        harness.signal(signal.SIGTERM, "node1")
        with suppress(TimeoutExpired):
            harness.voters["node1"].wait(0.1)
    assert harness.wait_for_exit("node1") == 1, "the first signal alone would have waited for the work"
    harness.start("node1")
    ends_once(worker, run_id)
