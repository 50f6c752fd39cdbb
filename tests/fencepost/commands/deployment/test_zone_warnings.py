"""A change of time zone that keeps the instant of a run, and changes only its local date."""

import pytest

from tests.fencepost.commands.deployment.test_retimed_dates import BERLIN, NEW_YORK, Bank, edit, payment


@pytest.mark.parametrize(
    ("old", "time", "new", "instant"),
    [
        (payment("0 23 * * *"), "01-02T12:00", payment("0 0 * * *", BERLIN), "2026-01-02T23:00:00Z"),
        (payment("0 21 * * *", NEW_YORK), "01-03T01:00", payment("0 2 * * *"), "2026-01-03T02:00:00Z"),
    ],
    ids=["made up by a manual run", "no command"],
)
def test_a_run_is_not_said_to_be_replaced_by_one_at_the_same_time(tmp_path, old, time, new, instant):
    bank = Bank(tmp_path)
    optional = {"required": False}  # a required day becomes outstanding instead
    warning = edit(bank, old | optional, time, new | optional)
    assert (f"the run at {instant} keeps its time" in warning, warning.count(instant)) == (True, 1)
    assert ("fencepost trigger" in warning) == ("Do so now" in warning)
