"""Scenarios whose results differ between cluster versions 12 and 13. As in `scenarios.py`, they assert nothing.

Release 0.12.0 runs them too, so they use only what it had.
"""

from datetime import date

from fencepost.runner.checkpoint.ops.management_ops import RewindClock
from fencepost.runner.checkpoint.ops.resolution_ops import ResolvePeriod
from fencepost.runner.checkpoint.ops.schedule_ops import Apply, Omitted, Review, SkipReplaced
from fencepost.runner.schedule_spec import Every, Missed, Omission
from fencepost.worker.protocol import Accept, TaskTarget, WebhookTarget
from tests.support.checkpoint import owned_checkpoint, spec, webhook_checkpoint
from tests.support.jobs import submit
from tests.support.once import Payout, at
from tests.upgrades.scenario_steps import launch, pending_run, switch


def unsent_webhook_job_is_submitted_again():
    driver = webhook_checkpoint(spec())
    job = {"call": None, "webhook": WebhookTarget("ledger", "{}")}
    run_id = submit(driver, **job).detail["run_id"]
    driver.finish(run_id, launch(driver, run_id), succeeded=False, reason="no_connection")
    submit(driver, **job)


def unsorted_arguments_are_stored():
    first, second = (TaskTarget("export", {"row": row}) for row in ({"to": 1, "from": 2}, {"from": 2, "to": 1}))
    driver = webhook_checkpoint(spec(target=first))
    driver.apply(spec(target=second))
    submit(driver, call=first)


def pause_is_given_an_end():
    driver = webhook_checkpoint(spec())
    switch(driver)
    switch(driver, until_ms=4_000_000_000_000)


def cancelled_job_is_submitted_again():
    driver = webhook_checkpoint(spec())
    driver.cancel(submit(driver).detail["run_id"])
    submit(driver)


def outstanding_skip_meets_max_runs():
    driver = owned_checkpoint(spec(max_runs=1, required=True))
    driver.now_ms = 2_000
    driver.materialise(2_000, missed=(Missed(1_000, 1_000, 1, "missed_window"),))


def task_returns_before_its_thread_ends():
    driver, run_id = pending_run("task")
    launch(driver, run_id)
    driver.report(Accept, run_id, execution_id="process 1", started_ms=driver.now_ms)
    driver.report(Accept, run_id, execution_id="leftover work", started_ms=0, evidence="the function returned")


def job_is_submitted_under_a_quota():
    submit(webhook_checkpoint(spec()), bounded=True)


def times_change_after_an_outdated_review():
    driver = webhook_checkpoint(spec())
    driver.do(Apply(driver.operation(), (), (spec(trigger=Every(77)),), review=Review(0)))


def clock_is_rewound_twice():
    driver = webhook_checkpoint(spec())
    run_id = driver.create_run(200_000)
    driver.finish(run_id, launch(driver, run_id))
    driver.do(RewindClock(driver.operation(), 5_000))
    driver.now_ms = 300_000
    driver.materialise(missed=(Missed(6_000, 300_000, 2, "missed_window"),))
    driver.do(RewindClock(driver.operation(), 5_000))


def clock_is_rewound_behind_an_omission():
    driver = webhook_checkpoint(spec())
    omitted = Omitted("demo/tick", Omission(100_000, 0, "day", has_no_skip=True), is_kept=True)
    edited = spec(required=True, start_ms=150_000)
    driver.do(Apply(driver.operation(), (), (edited,), review=Review(1_000, omitted=(omitted,))))
    driver.now_ms = 300_000
    driver.materialise(missed=(Missed(200_000, 300_000, 2, "missed_window"),))
    driver.do(RewindClock(driver.operation(), 5_000))


def zone_changes_after_a_coming_day_is_resolved():
    payout, due_ms = Payout.declared(), at(2, 6)
    payout.now_ms = at(1, 12)
    period = {"day": date(2026, 1, 2), "coming_ms": due_ms, "replaces_ms": due_ms}
    revision = payout.row.definition_revision
    payout.do(ResolvePeriod(payout.operation(), "demo", "tick", "done", due_ms, due_ms, revision, **period))
    payout.now_ms = at(1, 13)
    payout.edit(timezone="Pacific/Honolulu")
    switch(payout)
    payout.now_ms = at(5)
    payout.do(SkipReplaced(1))


SCENARIOS = {
    zone_changes_after_a_coming_day_is_resolved: [()],
    clock_is_rewound_behind_an_omission: [()],
    clock_is_rewound_twice: [()],
    task_returns_before_its_thread_ends: [()],
    job_is_submitted_under_a_quota: [()],
    outstanding_skip_meets_max_runs: [()],
    cancelled_job_is_submitted_again: [()],
    pause_is_given_an_end: [()],
    times_change_after_an_outdated_review: [()],
    unsorted_arguments_are_stored: [()],
    unsent_webhook_job_is_submitted_again: [()],
}
"""Each scenario, with the arguments of each of its logs: `{scenario: [(), ...]}`."""
