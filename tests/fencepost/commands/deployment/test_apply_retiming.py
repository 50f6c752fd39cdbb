"""Edits of a list of `at` times."""

import pytest

from tests.support.deployments import Site, hourly
from tests.support.occurrences import at


def paydays(*hours):
    return hourly("tick", "pay", at=[at(hour) for hour in hours])


@pytest.fixture
def listed(tmp_path):
    """A job with a list of times two weeks apart, at 10:00 on the day of its first run."""
    site = Site(tmp_path)
    site.deploy(file=[paydays(9, 345, 681)])
    site.advance(9, work=True)
    site.clock.now_ms += 3_600_000
    return site


@pytest.mark.parametrize("first", [14, 9.99, 33], ids=["later today", "just past", "tomorrow"])
def test_a_list_of_times_is_not_moved_into_a_period_that_has_run(listed, first):
    assert "warnings" not in listed.deploy(file=[paydays(first, 350, 686)], options="--strict")
    listed.advance(10, 14, 33, 350, work=True)
    assert listed.launched["tick"] == [9, 350]


@pytest.mark.parametrize(("past", "future"), [((9,), (345, 681)), ((7, 9), (345,)), ((7, 9), ())])
def test_a_time_that_is_added_beside_the_past_ones_runs(tmp_path, past, future):
    site = Site(tmp_path)
    site.deploy(file=[paydays(*past, *future)])
    site.advance(*past, 9.25, work=True)
    site.deploy(file=[paydays(*past, 9.5, *future)], options="--strict")
    site.advance(9.5, work=True)
    assert site.launched["tick"] == [*past, 9.5]


@pytest.mark.parametrize("hours", [(9, 14, 345, 681), (345, 681), (345, 681, 1_017), (9, 350, 686), (9, 681)])
def test_times_can_be_added_to_a_list_and_removed_and_future_ones_moved(listed, hours):
    listed.deploy(file=[paydays(*hours)], options="--strict")


def test_a_single_time_can_be_set_again(tmp_path):
    site = Site(tmp_path)
    site.deploy(file=[paydays(9)])
    site.advance(9, work=True)
    site.deploy(file=[paydays(14)], options="--strict")
