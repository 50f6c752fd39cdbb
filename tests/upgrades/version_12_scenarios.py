"""Scenarios whose results differ between cluster versions 11 and 12. As in `scenarios.py`, they assert nothing.

Release 0.11.0 runs them too, so they use only what it had.
"""

from fencepost.worker.protocol import Interruption, Quiet
from tests.upgrades.scenario_steps import launch, pending_run


def interrupt_idempotent_work(stop_cause):
    driver, run_id = pending_run("command", idempotent=True)
    launch(driver, run_id)
    driver.report(Quiet, run_id, interrupted=Interruption("succeeded", 1_000), stop_cause=stop_cause)
    launch(driver, run_id)


SCENARIOS = {
    interrupt_idempotent_work: [("background",), ("hook",)],
}
"""Each scenario, with the arguments of each of its logs: `{scenario: [(), ...]}`."""
