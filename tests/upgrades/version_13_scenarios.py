"""Scenarios whose results differ between cluster versions 12 and 13. As in `scenarios.py`, they assert nothing.

Release 0.12.0 runs them too, so they use only what it had.
"""

from fencepost.worker.protocol import TaskTarget, WebhookTarget
from tests.support.checkpoint import spec, webhook_checkpoint
from tests.support.jobs import submit
from tests.upgrades.scenario_steps import launch, switch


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


SCENARIOS = {
    cancelled_job_is_submitted_again: [()],
    pause_is_given_an_end: [()],
    unsorted_arguments_are_stored: [()],
    unsent_webhook_job_is_submitted_again: [()],
}
"""Each scenario, with the arguments of each of its logs: `{scenario: [(), ...]}`."""
