"""The `origin` of an interval, in files, `show` and `next`. `test_retimed_payments.py` counts its runs."""

import json

import pytest

from fencepost.errors import InputError
from tests.support.deployments import Site, hourly
from tests.support.occurrences import at, hour_of

PAYROLL = hourly("tick", every="2w", origin="2047-03-22T09:00", timezone="Europe/London")


@pytest.fixture
def site(tmp_path):
    return Site(tmp_path)


@pytest.mark.parametrize("subject", ["demo/tick", "2w --origin 2047-03-22T09:00 --tz Europe/London"])
def test_next_starts_at_the_origin_and_counts_elapsed_time(site, subject):
    site.deploy(file=[PAYROLL])
    rows = json.loads(site.cli(f"next {subject} -n 2 --json"))
    assert [row["local"] for row in rows] == ["2047-03-22T09:00:00+00:00", "2047-04-05T10:00:00+01:00"]


@pytest.mark.parametrize(
    ("arguments", "error"),
    [
        ("2w", "add --origin"),
        ("@daily --origin 2047-03-22T09:00", "needs an interval"),
        ("2w --origin friday", "origin 'friday' is not a valid timestamp"),
        ("1500ms --origin 2047-03-22T09:00", "whole number of seconds"),
        ("0s --origin 2047-03-22T09:00", "needs an interval"),
        ("demo/tick --origin 2047-03-22T09:00", "applies only to an interval"),
    ],
)
def test_next_explains_bad_input(site, arguments, error):
    with pytest.raises(InputError, match=error):
        site.cli(f"next {arguments}")


@pytest.mark.parametrize(
    ("keys", "error"),
    [
        ({"cron": "@daily", "origin": at(1)}, "write it beside every"),
        (
            {"every": "2w", "origin": "2047-03-22"},
            "has no time of day; add a time in the day, such as 2047-03-22T09:00:00",
        ),
        ({"every": "2w", "origin": "2047-03-31T01:30", "timezone": "Europe/London"}, "does not exist"),
    ],
)
def test_a_bad_origin_is_refused(site, keys, error):
    with pytest.raises(InputError, match=error):
        site.deploy(file=[hourly("tick", **keys)])


def test_show_exports_the_origin(site):
    site.deploy(file=[PAYROLL])
    assert "unchanged" in site.follow("`fencepost show demo/tick | fencepost apply -f - --strict`", "show")


def test_each_of_several_intervals_has_its_own_origin(site):
    triggers = [{"every_s": 36_000, "origin": at(hour)} for hour in (2, 5)]
    site.send(hourly("tick", cron=None, triggers=triggers))
    site.advance(*range(1, 16), work=True)
    assert site.launched["tick"] == [2, 5, 12, 15]


@pytest.mark.parametrize("exclude", [[], ["2047-01-01"]])
def test_an_outage_is_counted_from_the_origin(site, exclude):
    site.deploy(file=[hourly("tick", every="10h", origin=at(25), exclude=exclude)])
    site.advance(50)
    (skip,) = json.loads(site.cli("runs --json"))
    assert (hour_of(skip["scheduled_for"]), skip["count"]) == (25, 3)


@pytest.mark.parametrize(
    ("keys", "has_note"),
    [({"start": at(9)}, True), ({"start": at(10)}, False), ({}, False), ({"start": at(9), "origin": at(1)}, False)],
)
def test_a_start_that_is_not_one_of_the_times_gets_a_note(site, keys, has_note):
    output = site.deploy(file=[hourly("tick", every="10h", **keys)], options="--strict")
    assert ("write it as origin" in output) is has_note
