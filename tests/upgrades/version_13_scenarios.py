"""Scenarios whose results differ between cluster versions 12 and 13. As in `scenarios.py`, they assert nothing.

Release 0.12.0 runs them too, so they use only what it had.
"""

from fencepost.worker.protocol import WebhookTarget
from tests.support.checkpoint import spec, webhook_checkpoint
from tests.support.jobs import submit
from tests.upgrades.scenario_steps import launch


def unsent_webhook_job_is_submitted_again():
    driver = webhook_checkpoint(spec())
    job = {"call": None, "webhook": WebhookTarget("ledger", "{}")}
    run_id = submit(driver, **job).detail["run_id"]
    driver.finish(run_id, launch(driver, run_id), succeeded=False, reason="no_connection")
    submit(driver, **job)


SCENARIOS = {
    unsent_webhook_job_is_submitted_again: [()],
}
"""Each scenario, with the arguments of each of its logs: `{scenario: [(), ...]}`."""
