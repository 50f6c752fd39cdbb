"""Job plans: fixed seeds pass, and invariant 21 detects the false outcomes of release 0.2.0."""

from collections import Counter
from itertools import pairwise, product

import pytest

from fencepost.worker.engine import outcome_table
from fencepost.worker.engine.outcome_table import Ending, StopCause, Verdict
from tests.explore.simulate.jobs.deployment import TIMING
from tests.explore.simulate.jobs.oracle import OUTCOMES
from tests.explore.simulate.jobs.plans import WORKERS, claims_then_freeze, draw_jobs, sweep_then_removal
from tests.explore.simulate.jobs.work import TASKS
from tests.explore.simulate.old_rules import run_with_old_rules
from tests.explore.simulate.plan import Action, Plan
from tests.explore.simulate.quiet import logs_silenced
from tests.explore.simulate.scenario import run_plan
from tests.explore.simulate.simulate import saved_plan


def test_fixed_seeds():
    counts = Counter()
    for seed in range(10):
        with logs_silenced():
            result = run_plan(draw_jobs(seed))
        assert not result.violations, result.plan.to_json()
        counts += result.oracle.counts
    assert counts.keys() >= {
        *("duplicate", "job_conflict", "job_outcome_unknown", "cancelled", "pruned", "retries"),
        *("unfinished and due at a restore", "runs with an attempt that did not start"),
        *("rescheduled", "rescheduling refused: job_already_due", "rescheduling refused: job_due_later"),
        *("reruns with --succeeded", "reruns of Quiesced", "rerun refused: has_succeeded"),
        *("bulk rerun", "bulk rerun: not repeated", "bulk rerun: refused", "bulk cancel"),
        *("retry now", "retry now refused: not_pending", "postponements without a retry policy"),
        *("unconfirmed timeouts", "scheduled launches", "results"),
    }


@pytest.mark.parametrize("cause", ["cancellation", "timeout", "shutdown"])
def test_every_behaviour_gets_its_documented_outcome(cause):
    (submit,) = saved_plan("task_gives_up_at_its_timeout").actions
    settings = submit.args[1] | {"timeout_s": 12 if cause == "timeout" else None}
    jobs = {
        f"{kind} {behaviour}": settings | {"token": token, "kind": kind, "script": [behaviour, "quick"]}
        for token, (kind, behaviour) in enumerate(product(("blocking", "async"), TASKS))
    }
    stops = {
        "cancellation": [Action(7, "cancel", (name, False)) for name in jobs],
        "shutdown": [Action(9, "drain", (worker,)) for worker in WORKERS],
    }
    submits = [Action(1, "submit", (name, job, False)) for name, job in jobs.items()]
    reruns = [Action(60, "rerun", (name, False)) for name in jobs]
    with logs_silenced():
        result = run_plan(Plan(0, "jobs", actions=(*submits, *stops.get(cause, ()), *reruns)))
    assert result.violations == []
    possible = OUTCOMES.keys() - ({"ended by its worker"} if cause != "shutdown" else set())
    assert result.oracle.counts.keys() >= {f"{cause}: {how}" for how in possible}


@pytest.mark.parametrize("kind", ["blocking", "webhook"])
@pytest.mark.parametrize(("delay_s", "moved_s"), [(400, 30), (20, 40)])
def test_a_restore_that_loses_a_rescheduling_repeats_no_task_and_changes_no_key(kind, delay_s, moved_s):
    (submit,) = saved_plan("task_gives_up_at_its_timeout").actions
    job = submit.args[1] | {"kind": kind, "script": ["quick"], "delay_s": 10, "timeout_s": None}
    actions = (
        Action(1, "submit", ("a", job, False)),
        Action(2, "reschedule", ("a", delay_s, False)),
        Action(3, "backup", ()),
        Action(5, "reschedule", ("a", moved_s, False)),
        Action(100, "restore", (False,)),
    )
    with logs_silenced():
        result = run_plan(Plan(0, "jobs", actions=actions))
    assert result.violations == []
    assert len(result.oracle.launches()) == (2 if kind == "webhook" and moved_s > delay_s else 1)


@pytest.mark.parametrize("kind", ["async", "webhook"])
def test_a_claim_does_not_outlast_its_deadline(kind):
    (submit,) = saved_plan("task_gives_up_at_its_timeout").actions
    job = submit.args[1] | {"kind": kind, "script": ["quick"], "deadline_s": 60}
    actions = tuple(Action(at_s, name, tuple(args)) for at_s, name, *args in claims_then_freeze(job, kind, 35))
    with logs_silenced():
        current = run_plan(Plan(0, "jobs", actions=actions))
    released = run_with_old_rules(Plan(0, "jobs", actions=actions), 3)
    assert current.violations == []
    late = ["once-1000", *(["Late"] if kind == "webhook" else [])]
    assert sorted(released.violations) == sorted(f"{name} launched out of time" for name in late)


@pytest.mark.parametrize("kind", ["async", "webhook"])
@pytest.mark.parametrize("fault", ["none", "failover", "freeze", "restore"])
def test_a_retry_now_survives_a_failover_waits_for_an_unfreeze_and_is_lost_with_a_restore(kind, fault):
    (submit,) = saved_plan("task_gives_up_at_its_timeout").actions
    failure = "unavailable" if kind == "webhook" else "retries later"
    job = submit.args[1] | {"kind": kind, "script": [failure] * 3 + ["quick"], "attempts": 3, "timeout_s": None}
    faults = {
        "failover": [Action(at_s, "failover", ()) for at_s in (12, 22)],
        "freeze": [Action(5, "freeze", ()), Action(70, "unfreeze", ())],
        "restore": [Action(5, "backup", ()), Action(30, "restore", (False,))],
    }
    requests = [Action(at_s, "retry_now", ("a", at_s % 4 == 0)) for at_s in range(2, 80, 2)]
    actions = [Action(1, "submit", ("a", job, False)), *requests, *faults.get(fault, ())]
    with logs_silenced():
        result = run_plan(Plan(0, "jobs", actions=tuple(sorted(actions, key=lambda each: each.at_s))))
    assert result.violations == []
    assert result.oracle.counts["retry now"]
    if kind == "async" and fault == "none":
        launches = result.oracle.launches()
        assert len(launches) == 3
        assert all(retry.started_s - failed.ended_s < 3 for failed, retry in pairwise(launches))


@pytest.mark.parametrize("kind", ["async", "webhook"])
def test_a_key_that_found_a_job_does_not_create_it_after_its_removal(kind):
    (submit,) = saved_plan("task_gives_up_at_its_timeout").actions
    job = submit.args[1] | {"kind": kind, "script": ["quick"], "delay_s": 33, "timeout_s": None}
    steps = sweep_then_removal(job, loses_reply=False)
    with logs_silenced():
        result = run_plan(
            Plan(0, "jobs", actions=tuple(Action(at_s, name, tuple(args)) for at_s, name, *args in steps))
        )
    assert result.violations == []
    assert (result.oracle.counts["duplicate"], result.oracle.counts["job_outcome_unknown"]) == (2, 1)
    assert len(result.oracle.launches()) == 1


@pytest.mark.parametrize("kind", ["async", "webhook"])
@pytest.mark.parametrize(("retention_s", "launches"), [(7 * 86_400, 1), (150, 2)])
def test_the_id_of_a_removed_job_runs_again_only_with_a_short_retention(kind, retention_s, launches):
    (submit,) = saved_plan("task_gives_up_at_its_timeout").actions
    job = submit.args[1] | {"kind": kind, "script": ["quick"], "delay_s": 33, "timeout_s": None}
    reuse = job | {"token": job["token"] + 1, "retention_s": retention_s}
    steps = [*sweep_then_removal(job, loses_reply=False), (260, "submit", "Swept", reuse, False)]
    with logs_silenced():
        result = run_plan(
            Plan(0, "jobs", actions=tuple(Action(at_s, name, tuple(args)) for at_s, name, *args in steps))
        )
    assert result.violations == []
    assert len(result.oracle.launches()) == launches


def test_a_delivery_that_a_restore_interrupts_is_retried_after_a_minute_and_its_timeout():
    (submit,) = saved_plan("task_gives_up_at_its_timeout").actions
    job = submit.args[1] | {"kind": "webhook", "script": ["accepts", "quick"]}
    actions = (Action(1, "submit", ("a", job, False)), Action(2, "backup", ()), Action(31, "restore", (False,)))
    with logs_silenced():
        result = run_plan(Plan(0, "jobs", actions=actions))
    first, retry = result.oracle.launches()
    timeout_s, backoff_s, pulses_s = 15, 4, 2 * TIMING.pulse_s
    assert result.violations == []
    assert 0 <= retry.started_s - (first.started_s + 30) - (60 + timeout_s) <= backoff_s + pulses_s + 1


# test_product.py requires the same plans to pass under the current rules.
@pytest.mark.parametrize(
    ("name", "violation"),
    [
        ("task_gives_up_at_shutdown", "Succeeded, but the work did not complete: purge"),
        ("task_gives_up_at_its_timeout", "Succeeded, but the work did not complete: purge"),
    ],
)
def test_invariant_21_fails_under_the_rules_of_release_0_2(monkeypatch, name, violation):
    """That release took any return for a success, unless the run was cancelled."""
    released = {
        ("task", ending, cause): Verdict.CANCELLED if cause is StopCause.CANCEL else Verdict.SUCCEEDED
        for ending in (Ending.COMPLETED, Ending.SUCCESS_AFTER_STOP)
        for cause in StopCause
    }
    monkeypatch.setattr(outcome_table, "VERDICTS", {**outcome_table.VERDICTS, **released})
    assert f"invariant 21: {violation}" in run_with_old_rules(saved_plan(name), 2).violations


def test_oracle_detects_a_task_that_outlasts_its_timeout(monkeypatch):
    (submit,) = saved_plan("task_gives_up_at_its_timeout").actions
    job = submit.args[1] | {"kind": "async", "script": ["hangs"], "timeout_s": 12, "attempts": 3}
    plan = Plan(0, "jobs", actions=(Action(1, "submit", ("a", job, False)), Action(60, "attest", ())))
    with logs_silenced():
        assert run_plan(plan).violations == []
        monkeypatch.setattr("fencepost.worker.engine.python_tasks.tasks.STOP_DEADLINE_S", 10**7)
        assert "outlasts its timeout, but is Accepted" in "\n".join(run_plan(plan).violations)


def test_oracle_detects_a_refusal_by_one_release_that_is_taken_as_final(monkeypatch):
    monkeypatch.setattr("fencepost.runner.workers.attempt_history.AttemptHistory._rejecting_version", lambda *_: None)
    with logs_silenced():
        violations = run_plan(saved_plan("one_release_rejects_the_arguments")).violations
    assert "was refused although a worker accepts its arguments" in "\n".join(violations)


def test_a_plan_with_task_threads_replays_exactly():
    with logs_silenced():
        assert run_plan(draw_jobs(3)).transcript == run_plan(draw_jobs(3)).transcript
