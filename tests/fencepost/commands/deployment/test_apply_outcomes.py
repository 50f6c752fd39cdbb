"""The outcome of a finding depends on its work, and each refusal's fix is accepted. Launches are the oracle."""

import pytest

from tests.support.deployments import Site, hourly
from tests.support.occurrences import at

PLAIN = "--set shop --prune --yes"
STRICT = f"{PLAIN} --strict"
ONCE = {"once": {"id": "payday", "per": "day"}}
HARMLESS = {"idempotent": True, "required": False}


@pytest.fixture
def site(tmp_path):
    return Site(tmp_path)


def daily(hour, name="tick", **settings):
    return hourly(name, "pay", **{"cron": f"0 {hour} * * *"} | settings)


def listed(*hours, **settings):
    return hourly("tick", "pay", at=[at(each) for each in hours], **settings)


def begin(site, *file, until):
    site.deploy(file=file, options=PLAIN)
    site.advance(*range(1, until + 1), work=True)


def payments(site, first, last):
    site.advance(*range(first, last + 1), work=True)
    return site.commands.count("pay")


@pytest.mark.parametrize(("old", "new"), [(18, 7), (7, 18)], ids=["gap", "repeat"])
def test_moving_harmless_work_gets_a_note_even_under_strict(site, old, new):
    begin(site, daily(old, **HARMLESS), until=12)
    output = site.deploy(file=[daily(new, **HARMLESS)], options=STRICT)
    assert ("note: demo/tick: " in output, "warnings" in output) == (True, False)


@pytest.mark.parametrize("dependant", [{"required": False}, {"idempotent": True, "required": True}])
def test_a_harmless_upstream_keeps_the_run_that_its_dependant_needs(site, dependant):
    report = hourly("report", after="tick", **dependant)
    begin(site, daily(18, **HARMLESS), report, until=12)
    assert f"{at(18)} (former time)" in site.deploy(file=[daily(7, **HARMLESS), report], options=STRICT)


@pytest.mark.parametrize(
    ("fixed", "options", "paid"),
    [(listed(7, 31), "", 2), (listed(6, 7, 31), "", 3), (listed(7, 31), "--immediately", 3)],
    ids=["move it", "add it", "immediately"],
)
def test_a_listed_time_repeats_a_day_only_on_request(site, fixed, options, paid):
    begin(site, listed(6, 30), until=6)
    for _ in range(2):
        site.deploy(file=[fixed], options=f"{PLAIN} {options}")
    assert payments(site, 7, 32) == paid


def test_a_new_zone_of_an_idempotent_upstream_does_not_repeat_the_payment_that_follows_it(site):
    load = {"idempotent": True, "command": {"argv": ["load"]}}
    payout = hourly("payout", "pay", after="tick")
    begin(site, daily(2, **load), payout, until=12)
    moved = daily(21, timezone="America/New_York", **load)
    site.deploy(file=[moved, payout], options=PLAIN)
    assert payments(site, 13, 50) == 2


@pytest.mark.parametrize("has_failed", [False, True])
def test_a_repeat_that_once_skips_is_not_refused(site, has_failed):
    site.deploy(file=[listed(6, 30, **ONCE)], options=PLAIN)
    site.advance(6)
    site.finish(site.start(), succeeded=not has_failed)
    site.deploy(file=[listed(7, 31, **ONCE)], options=PLAIN)
    assert payments(site, 7, 32) == 2


@pytest.mark.parametrize("fix", [{"idempotent": True}, {"after": "nightly"}])
def test_each_fix_for_more_runs_is_accepted(site, fix):
    payout = hourly("payout", "pay", after="load")
    begin(site, hourly("load", cron="0 6 * * *"), payout, until=3)
    assert "run more often" in site.refused(PLAIN, file=[hourly("load"), payout])
    site.deploy(file=[hourly("load"), hourly("nightly", cron="0 6 * * *"), payout | fix], options=PLAIN)
    assert payments(site, 4, 7) == (4 if "idempotent" in fix else 1)


def test_the_same_task_with_other_arguments_is_another_tenants(site):
    for tenant in ("eu", "us"):
        schedule = {
            "namespace": "demo",
            "name": tenant,
            "cron": "@daily",
            "call": {"task": "pay", "args": {"t": tenant}},
        }
        assert "same work" not in str(site.send(schedule, source="client"))
    assert site.names() == {"eu", "us"}


@pytest.mark.parametrize("edit", [{}, {"cron": "0 18 * * *"}, {"command": {"argv": ["pay", "--v2"]}}])
def test_an_unchanged_once_id_proves_a_rename_and_its_rollback(site, edit):
    begin(site, daily(6, "payday", **ONCE), until=12)
    schedule_id = site.row("payday").schedule_id
    output = site.deploy(file=[daily(6, "weekly", **ONCE | edit)], options=STRICT)
    assert ("renamed from demo/payday" in output, "warnings" in output) == (True, False)
    assert (site.row("weekly").schedule_id, payments(site, 13, 20)) == (schedule_id, 1)
    site.deploy(file=[daily(6, "payday", **ONCE)], options=STRICT)
    assert (site.row("payday").schedule_id, site.names(), payments(site, 21, 47)) == (schedule_id, {"payday"}, 2)


def test_a_rename_that_the_once_id_proves_keeps_the_pause(site):
    begin(site, daily(6, "payday", **ONCE), until=1)
    site.cli("disable demo/payday")
    site.deploy(file=[daily(7, "weekly", **ONCE)], options=PLAIN)
    assert (site.names(), payments(site, 2, 32)) == ({"weekly"}, 0)


@pytest.mark.parametrize("options", ["--set shop", "--set other --prune --yes"])
def test_a_once_id_proves_nothing_unless_the_old_name_is_pruned(site, options):
    begin(site, daily(6, "payday", **ONCE), until=1)
    site.refused(options, file=[daily(7, "weekly", **ONCE)])


def test_a_once_id_does_not_continue_a_schedule_that_has_no_run_left(site):
    begin(site, daily(6, "payday", max_runs=1, **ONCE), until=12)
    site.deploy(file=[daily(6, "weekly", max_runs=1, command={"argv": ["pay", "2"]}, **ONCE)], options=PLAIN)
    assert payments(site, 13, 31) == 2
