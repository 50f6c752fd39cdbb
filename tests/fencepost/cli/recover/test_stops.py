"""`fencepost recover` asks whether work has stopped, once for each place and kind of check."""

import re
from unittest.mock import patch

import pytest

from fencepost.cli.recover.prompts import Kind
from fencepost.cli.terminal import count_rows
from fencepost.commands import parser
from fencepost.runner.checkpoint.ops.attempt_ops import ReportOp
from fencepost.runner.checkpoint.ops.management_ops import CancelOp, Operation
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.settings import Timing
from fencepost.runner.workers.liveness import _describe_awaited_poll
from fencepost.runner.workers.registry import WorkerContact
from fencepost.worker.protocol import Accept, CannotTell, Finish, PodTarget, Quiet, TaskTarget
from tests.support.checkpoint import owned_checkpoint, spec
from tests.support.lost_hosts import lost_host, lost_pods, quiesced, served
from tests.support.management import RECOVERY, VIEWER
from tests.support.recovering import ATTEST, ATTEST_AGAIN, DONE, Person, before_first_change, render

TASK = {"target": TaskTarget("pay")}


def report(kind, run_id, **fields):
    return ReportOp("fleet", kind(run_id=run_id, attempt=1, incarnation="a", ledger="l1", **fields))


def lost_worker(**definitions):
    """Return a driver and the Unknown run of each schedule. One worker process on `web-1` ran them all."""
    driver, runs = owned_checkpoint(), {}
    driver.apply(*(spec(name, schedule_id=name, **definition) for name, definition in definitions.items()))
    driver.now_ms = 1_000
    for name, definition in definitions.items():
        (runs[name],) = driver.materialise(1_000, name=name).detail["runs"]
        driver.claim(runs[name], worker="fleet/a", host="web-1", ledger="l1")
        driver.admit(runs[name], worker="fleet")
        execution_id = "process 4711" if "target" in definition else "x"
        driver.do(report(Accept, runs[name], execution_id=execution_id, started_ms=1_000))
        driver.lose(runs[name])
    driver.now_ms = 80_000
    return driver, runs


def serve(lost, *contacts):
    driver, runs = lost
    return served(driver, *contacts)[0], runs


def retired(owner):
    return {worker for (worker,) in owner.db.execute("SELECT worker FROM retired")}


def test_the_check_of_a_dead_worker_does_not_cover_the_command_that_outlives_it():
    owner, runs = serve(lost_worker(export={}, pay=TASK, refund=TASK))
    person = Person(owner, "n", "n", *ATTEST, "q")
    of_command, of_tasks = person.screen.partition("gone? [")[2].split("Left for later.")
    assert of_command.index("first start worker fleet") < of_command.index("Warning:") < of_command.index("grep")
    assert f"FENCEPOST_RUN_ID={runs['export']}" in of_command
    assert "ps -fp 4711" in of_tasks
    assert ("settles this" in of_tasks, "start worker fleet again" in of_tasks) == (False, True)
    assert (quiesced(owner, runs), retired(owner), person.code) == ({"pay", "refund"}, set(), 1)


def test_a_lost_host_takes_one_attestation_that_covers_no_pod_remote_job_or_other_host():
    owner, runs = serve(lost_host())
    screens = Person(owner, *[""] * 5).screen.split("Left for later.")[:-1]
    groups = [{name for name, run_id in runs.items() if run_id in screen} for screen in screens]
    on_host = {"close", "report", "sync"}
    assert sorted(map(len, groups)) == [1, 1, 1, 1, 3]
    assert "first start workers fleet, spare" in screens[groups.index(on_host)]
    assert "kubectl delete pods" in screens[groups.index({"pod-here"})]
    assert "the service that received the job" in screens[groups.index({"remote"})]
    assert not quiesced(owner, runs)
    Person(owner, *[""] * groups.index(on_host), *ATTEST, "q")
    assert (quiesced(owner, runs), retired(owner)) == (on_host, {"fleet", "spare"})


def test_each_pod_of_a_node_has_its_own_check():
    owner, runs = serve(lost_pods(close="fleet/a", report="fleet/a", sync="spare/b"))
    person = Person(owner, *ATTEST, "q")
    assert "kubectl describe pod -n apps shop-a" in person.commands
    assert (quiesced(owner, runs), retired(owner)) == ({"close", "report"}, {"fleet"})


def test_some_of_a_group_are_attested_attempt_by_attempt():
    owner, runs = serve(lost_worker(a={}, b={}, c={}))
    Person(owner, "s", "1,4", "1 3", *ATTEST, "q")
    assert (quiesced(owner, runs), retired(owner)) == ({"a", "c"}, set())


def test_a_worker_that_is_in_contact_is_not_retired():
    owner, runs = serve(lost_worker(a={}, b={}), WorkerContact("fleet", "a", 0.5))
    Person(owner, *ATTEST, "q")
    assert (quiesced(owner, runs), retired(owner)) == ({"a", "b"}, set())


def test_a_scope_leaves_the_other_work_of_the_worker_alone():
    owner, runs = serve(lost_worker(a={}, b={}))
    assert Person(owner, *ATTEST, *DONE, scope="demo/a").code == 0
    assert (quiesced(owner, runs), retired(owner)) == ({"a"}, set())


@pytest.mark.parametrize("typed", range(len(ATTEST)))
@pytest.mark.parametrize("ending", ["", "later", "q", None])
def test_an_unfinished_answer_attests_nothing(typed, ending):
    owner, runs = serve(lost_worker(a={}))
    assert Person(owner, *ATTEST[:typed], ending).code == 1
    assert not quiesced(owner, runs)


def test_the_evidence_is_only_what_the_person_typed():
    owner, _ = serve(lost_worker(a={}))
    sent = []

    def intercept(request, send):
        sent.append(request.body)
        return send(request)

    Person(
        owner, "y", "NAME", "Ada", "yes", "a\x1b[Ab", "x" * 501, "power is off", "y", "yes", "q", intercept=intercept
    )
    (body,) = filter(None, sent)
    assert b'"attester":"Ada"' in body
    assert b'"evidence":"power is off"' in body


@pytest.mark.parametrize("is_last_moment", [False, True])
def test_a_new_report_is_shown_and_needs_a_new_answer(is_last_moment):
    owner, runs = serve(lost_worker(a={}))

    def worker_returns():
        owner.owner.commit(report(CannotTell, runs["a"], evidence="the keeper died"))

    if is_last_moment:
        person = Person(owner, *ATTEST, "", intercept=before_first_change(worker_returns))
    else:
        person = Person(owner, worker_returns, *ATTEST, "")
    assert "the keeper died" in person.screen.partition("changed while you were answering")[2]
    assert not quiesced(owner, runs)


def test_checking_again_finds_the_result_that_a_restarted_worker_reported():
    owner, runs = serve(lost_worker(a={}))
    success = report(Finish, runs["a"], succeeded=True, reason=None, exit_code=0, ended_ms=2_000)
    person = Person(owner, lambda: owner.owner.commit(success), "c")
    assert "is now Succeeded" in person.screen
    assert person.code == 0


def test_a_job_that_is_reported_alive_gets_the_override_as_a_command():
    owner, runs = serve(lost_worker(a={}))
    owner.owner.commit(report(CannotTell, runs["a"], evidence="alive now: 77", alive=True))
    person = Person(owner, *ATTEST, "t", "")
    assert person.commands[-1].endswith("--despite-evidence TEXT")
    assert "attestation-rejected" in person.summary
    assert not quiesced(owner, runs)


def test_a_proof_covers_only_its_own_attempt():
    owner, runs = serve(lost_worker(a={}, b={}))
    owner.owner.commit(report(Quiet, runs["a"], evidence="the host has rebooted"))
    screen = Person(owner, "n", *ATTEST, *ATTEST_AGAIN, "q").screen.partition("gone? [")[2]
    unproved, _, proved = screen.partition("Confirmed as stopped")
    assert "Proved:" not in unproved
    assert runs["a"] not in unproved
    assert "Proved:" in proved


def test_the_runs_that_an_attestation_starts_are_listed_first():
    driver, runs = lost_worker(a={"overlap": "queue_all"})
    (queued,) = driver.materialise(2_000, name="a").detail["runs"]
    assert queued in Person(serve((driver, runs))[0], "").screen.partition("Has it stopped? [")[0]


@pytest.mark.parametrize("roles", [{}, {"own": VIEWER}])
def test_without_a_recovery_credential_a_colleague_gets_the_command(roles):
    owner, _ = serve(lost_worker(a={}))
    person = Person(owner, recovery=None, scope="demo", **roles)
    assert (person.code, person.commands) == (1, ["fencepost recover demo --config DIR/recovery.toml"])


def test_recovery_staff_attest_and_resolve_but_cannot_rerun():
    owner, runs = serve(lost_worker(a={}, b={}))
    person = Person(owner, *ATTEST, *DONE, "r", "", own=RECOVERY)
    assert "Only an operator" in person.summary
    assert "Recorded as done" in person.summary
    assert quiesced(owner, runs) == {"a", "b"}


def test_after_a_restore_it_prints_the_next_command_and_the_guide():
    driver, runs = lost_worker(a={})
    driver.restore()
    person = Person(serve((driver, runs))[0])
    assert person.commands[-1].startswith("fencepost attest --restored --config recovery.toml")
    assert "disaster-recovery" in person.summary
    assert person.code == 1


def test_a_second_question_on_a_host_says_why_and_each_prompt_names_its_work():
    owner, _ = serve(lost_worker(export={}, refund=TASK, pay=TASK))
    first, second = Person(owner, "n", *ATTEST, "q").screen.split("Type yes")
    assert "Unless the host is gone" in first
    assert "pid,lstart,args" in first
    assert "You have confirmed" not in first
    assert "You have confirmed the stop of other work on host web-1" in second
    on_small_terminal = Person(owner, "q", rows=10).screen
    assert "2 Python tasks on host web-1: demo/pay, demo/refund.\nHave all 2 stopped?" in on_small_terminal


@pytest.mark.parametrize("code", ["in_contact", "still_alive"])
def test_a_refusal_after_a_failover_asks_only_for_a_wait(code):
    owner, _ = serve(lost_worker(a={}, b={}))
    heard = _describe_awaited_poll("fleet/a", Timing().contact_s - 12, Timing())
    with patch.object(owner.owner, "submit", return_value=OpResult("refused", code, detail={"heard": heard})):
        reply = Person(owner, *ATTEST, "").screen.partition("Type yes")[2]
    assert "within 12 s" in reply
    assert "even one whose host is gone" in reply
    assert "fencepost attest" not in reply, "no override is offered"


def test_one_statement_that_a_host_is_gone_covers_its_commands_and_tasks_but_not_its_pods():
    owner, runs = serve(lost_worker(export={}, pay=TASK, refund=TASK, pod={"target": PodTarget(image="report")}))
    person = Person(owner, *ATTEST, "q")
    assert [each.kind for each in (person.prompts[0], person.prompts[-1])] == [Kind.HOST_GONE, Kind.STOPPED]
    assert "Unreachable is not enough" in person.screen.partition("gone? [")[0]
    assert (quiesced(owner, runs), retired(owner)) == ({"export", "pay", "refund"}, {"fleet"})


def test_a_host_from_which_a_worker_is_in_contact_is_not_asked_about():
    owner, _ = serve(lost_worker(export={}, pay=TASK), WorkerContact("fleet", "b", 0.5, host="web-1"))
    assert Person(owner, "q").prompts[0].kind is Kind.STOPPED


def stuck_cancellation():
    """The worker is in contact, cannot stop `pay`, and still runs two refunds."""
    driver, runs = owned_checkpoint(), {}
    names = ("pay", "refund-1", "refund-2")
    driver.apply(*(spec(name, schedule_id=name, **TASK) for name in names))
    driver.now_ms = 1_000
    for name in names:
        (runs[name],) = driver.materialise(1_000, name=name).detail["runs"]
        driver.claim(runs[name], worker="fleet/a", host="web-1", ledger="l1")
        driver.admit(runs[name], worker="fleet")
        driver.do(report(Accept, runs[name], execution_id="process 4711", started_ms=1_000))
    driver.do(CancelOp(Operation("olga", "k", "d"), runs["pay"]))
    driver.lose(runs["pay"])
    return serve((driver, runs), WorkerContact("fleet", "a", 0.5, host="web-1"))


def test_a_stuck_cancellation_lists_the_healthy_jobs_of_its_worker_and_advises_a_drain():
    screen = Person(stuck_cancellation()[0], "q", rows=24).screen
    assert "2 healthy jobs: demo/refund-" in screen
    advised = [command.split() for command in re.findall("`fencepost ([^`]+)`", screen)]
    assert ["drain", "fleet", "--wait"] in advised
    for words in advised:
        parser(words[0]).parse_words(words)


ONE_RUN = {
    "command": lambda: serve(lost_worker(a={})),
    "task": lambda: serve(lost_worker(a=TASK)),
    "pod": lambda: serve(lost_worker(a={"target": PodTarget(image="report")})),
    "worker's pod": lambda: serve(lost_pods(close="fleet/a")),
    "stuck cancellation": stuck_cancellation,
}


@pytest.mark.parametrize("kind", ONE_RUN)
def test_the_question_for_one_attempt_fits_80_by_24(kind):
    (question,) = Person(ONE_RUN[kind]()[0], "q", rows=24).questions
    assert count_rows(render(question).lstrip("\n"), 80) <= 24


def test_the_commands_of_a_check_are_behind_a_key_but_its_warning_is_not():
    short, full = map(render, Person(ONE_RUN["command"]()[0], "i", "q", rows=24).questions)
    assert ("FENCEPOST_RUN_ID" in short, "FENCEPOST_RUN_ID" in full) == (False, True)
    assert "Warning:" in short
    assert "Answer yes only if" in short
