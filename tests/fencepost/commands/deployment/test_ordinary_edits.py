"""Ordinary edits of a daily schedule that declares nothing, at three times of day. Launches are the oracle.

The job is due at 10:00, and is edited on its second day. The user begins with a plain apply, and follows any refusal.
"""

import json
from typing import NamedTuple

import pytest

from tests.support.deployments import Site, advised_keys, hourly

DAY = 24
EDIT_HOURS = (7, 13, 20)
PRUNE = "--prune --yes"
UNRELATED = hourly("yearly", cron="0 0 1 6 *")


def job(hour=10, name="pay", program="pay", **settings):
    return hourly(name, program, **{"cron": f"0 {hour} * * *"} | settings)


class Edit(NamedTuple):
    """The schedules after an edit.

    Attributes:
        remedy: the advice to follow, if a plain apply is refused.
        waits: the hour at which it is refused, because it would have to wait.
    """

    schedules: list[dict]
    remedy: str | None = None
    waits: int | None = None


EDITS = {
    "later": Edit([job(16)]),
    "earlier": Edit([job(4)]),
    "other command": Edit([job(program="fixed")]),
    "other command, later": Edit([job(16, program="fixed")]),
    "timeout, later": Edit([job(16, command={"argv": ["pay"], "timeout": "1h"})]),
    "western zone": Edit([job(timezone="America/New_York")]),
    "eastern zone": Edit([job(timezone="Asia/Tokyo")]),
    "interval": Edit([hourly("pay", every="1d")]),
    "upstream": Edit([job(16, "load", "load"), hourly("pay", after="load")], waits=13),
    "rename": Edit([job(name="new")], "renamed_from"),
    "rename, other command": Edit([job(name="new", program="fixed")], "renamed_from"),
    "rename by pruning": Edit([job(name="new")], "--prune"),
    "rename by pruning, later": Edit([job(16, "new")], "--prune"),
    "rename by pruning, earlier": Edit([job(4, "new")], "--prune"),
    "namespace, later": Edit([job(16, "billing/pay")], "--prune"),
    "namespace, earlier": Edit([job(4, "billing/pay")], "--prune"),
}


@pytest.fixture
def site(tmp_path):
    return Site(tmp_path)


def begin(site, schedules, hour):
    site.deploy(file=[*schedules, UNRELATED], options="")
    site.advance(*(each for each in (10, DAY + 10) if each < DAY + hour), DAY + hour, work=True)


def deploy(site, edit):
    """Deploy an edit and then repeat that deployment, which must be accepted. Return what the first one printed."""
    file, options = [*edit.schedules, UNRELATED], ""
    if edit.remedy:
        refusal = site.deploy(file=file, options="", status=1)
        assert edit.remedy in refusal
        if edit.remedy == "--prune":
            options = PRUNE
        else:
            file[0] = file[0] | advised_keys(refusal)
    printed = site.deploy(file=file, options=options)
    assert "warnings" not in site.deploy(file=file, options="")
    return printed


def finish_third_day(site, hour):
    site.advance(*range(DAY + hour + 1, 3 * DAY), work=True)


def payments_per_day(site):
    days = [hour // DAY for name, hours in site.launched.items() if name != "load" for hour in hours]
    return [days.count(day) for day in range(3)]


def outstanding(site):
    return [row["reason"] for row in json.loads(site.cli("runs --outstanding --json"))]


@pytest.mark.parametrize("hour", EDIT_HOURS)
@pytest.mark.parametrize("edit", EDITS.values(), ids=EDITS)
def test_each_day_runs_once_and_nothing_pages(site, edit, hour):
    begin(site, [job()], hour)
    if hour == edit.waits:
        assert "2026-01-02T16:00:00Z" in site.refused(file=[*edit.schedules, UNRELATED], options="--force")
        site.advance(DAY + (hour := 16))
    deploy(site, edit)
    finish_third_day(site, hour)
    assert (payments_per_day(site), outstanding(site)) == ([1, 1, 1], [])


@pytest.mark.parametrize("is_required", [True, False])
def test_a_dependant_follows_the_former_time_of_a_replaced_upstream(site, is_required):
    begin(site, [job(10, "old", "load", required=is_required), hourly("pay", after="old")], 7)
    schedules = [job(4, "load", "load", required=is_required), hourly("pay", after="load")]
    deploy(site, Edit(schedules, "--prune"))
    finish_third_day(site, 7)
    assert (site.launched["pay"], outstanding(site)) == ([10, DAY + 10, 2 * DAY + 4], [])


def test_rolling_back_a_replacement_reports_no_gap_on_a_day_that_has_run(site):
    begin(site, [job()], 13)
    deploy(site, Edit([job(16, "new")], "--prune"))
    assert "warnings" not in deploy(site, Edit([job()], "--prune"))
    finish_third_day(site, 13)
    assert (payments_per_day(site), outstanding(site)) == ([1, 1, 1], [])


def test_the_outstanding_work_of_a_replaced_schedule_runs_without_a_second_payment(site):
    begin(site, [job()], 7)
    site.advance(DAY + 13, work=True)  # an outage: today's 10:00 is missed
    assert "in place of any schedule that has replaced it" in deploy(site, Edit([job(4, "new")], "--prune"))
    deploy(site, Edit([job()], "--prune"))
    (item,) = json.loads(site.cli("runs --outstanding --json"))
    site.cli(item["outstanding"]["action"]["command"].removeprefix("fencepost "))
    finish_third_day(site, 13)
    assert (payments_per_day(site), outstanding(site)) == ([1, 1, 1], [])


@pytest.mark.parametrize(
    ("replacement", "is_refused"),
    [(job(16, "new"), True), (job(16, "new", "other"), False), (job(16, "new", idempotent=True), True)],
)
def test_a_payment_that_returns_beside_its_replacement_is_refused(site, replacement, is_refused):
    begin(site, [job()], 13)
    site.deploy(file=[replacement, UNRELATED])
    site.deploy(file=[job(), replacement, UNRELATED], options="", status=is_refused)
    assert ("pay" in site.names()) != is_refused


def test_one_of_two_daily_times_returns_without_a_warning(site):
    both = [job(), job(16, "evening"), UNRELATED]
    begin(site, both[:2], 13)
    site.deploy(file=both[1:])
    assert "warnings" not in site.deploy(file=both, options="")


@pytest.mark.parametrize(
    "edit",
    [{"cron": "0 10 15,L * *", "exclude": ["2026-01-31"]}, {"cron": "0 10 1,15 * *", "exclude": ["2026-01-01"]}],
    ids=["other days", "the paid day is excluded"],
)
def test_a_new_hour_keeps_the_second_payday_of_a_month_with_an_excluded_date(site, edit):
    begin(site, [job(cron="0 10 1,15 * *")], 13)
    deploy(site, Edit([job(**edit)]))
    site.advance(5 * DAY)
    printed = deploy(site, Edit([job(**edit | {"cron": edit["cron"].replace("10", "16")})]))
    site.advance(14 * DAY + 10, 14 * DAY + 16, 31 * DAY, work=True)
    assert ([hour // DAY for hour in site.launched["pay"]], outstanding(site)) == ([0, 14], [])
    assert "warnings" not in printed


def test_the_advice_on_several_omissions_names_the_schedule_that_it_renames(site):
    site.deploy(file=[job(), UNRELATED])
    refusal = site.deploy(file=[job(name="new", program="other")], options="", status=1)
    assert 'if you renamed demo/pay, add renamed_from = "pay"' in refusal
