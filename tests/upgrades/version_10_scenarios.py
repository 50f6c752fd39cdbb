"""Scenarios whose results differ between cluster versions 9 and 10. As in `scenarios.py`, they assert nothing.

Release 0.9.0 runs them too, so they use only what it had.
"""

from tests.support.checkpoint import spec, webhook_checkpoint


def stored_result_of_a_cancellation():
    driver = webhook_checkpoint(spec())
    driver.cancel(driver.admitted())


def edit_of_a_time_zone():
    driver = webhook_checkpoint(spec())
    driver.now_ms = 5_000
    driver.apply(spec(timezone="Europe/London"))


SCENARIOS = {
    edit_of_a_time_zone: [()],
    stored_result_of_a_cancellation: [()],
}
