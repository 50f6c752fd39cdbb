"""A dependant whose target another schedule had: what it runs, and what commands warn of. Times are hours."""

import asyncio
import re

import pytest

from tests.support.deployments import Site, hourly
from tests.support.management import decoded
from tests.support.occurrences import at

PAST = f"--from {at(1)} --to {at(3)}"
APPLY_WARNING = "{}: another schedule had its target, so this dependant will not run for times before it was created"
HELD = "the dependant {} was created or revived after 3 of the occurrences, and will not run for them"


@pytest.fixture
def site(tmp_path):
    return Site(tmp_path)


def chain(namespace, **settings):
    return [hourly(f"{namespace}/load", f"load-{namespace}"), hourly(f"{namespace}/report", after="load", **settings)]


def deploy(site, entries, set_name):
    return site.deploy(file=entries, options=f"--set {set_name} --prune --yes --strict")


def run_three_hours(site, entries, set_name):
    deploy(site, entries, set_name)
    site.advance(1, 2, 3, 3.5, work=True)
    assert site.commands.count("report") == 3


def backfill(site, name, options=""):
    """Backfill the first three hours; return the output and how many reports that wrote."""
    before = site.commands.count("report")
    output = site.cli(f"backfill {name} {PAST} {options}")
    site.drain()
    return output, site.commands.count("report") - before


def replace_cron_schedule(site, *entries):
    run_three_hours(site, [hourly("shop/timed", "report")], "shop")
    site.cli("delete shop/timed")
    return deploy(site, entries, "shop")


def test_only_the_apply_that_finds_the_predecessor_warns(site):
    assert APPLY_WARNING.format("shop/report") in replace_cron_schedule(site, *chain("shop"))
    for settings in ({}, {"overlap": "queue_all"}):
        assert "had its target" not in deploy(site, chain("shop", **settings), "shop")


def test_a_backfill_names_an_indirect_dependant_and_counts_only_the_times_that_are_held_back(site):
    entries = [hourly("shop/load"), hourly("shop/check", after="load"), hourly("shop/report", after="check")]
    replace_cron_schedule(site, *entries)
    site.cli("disable shop/load")
    site.advance(30.5)
    site.cli("enable shop/load")
    output = site.cli(f"backfill shop/load --from {at(-20)} --to {at(30)}")
    assert "shop/report was created or revived after 24 of the occurrences" in output
    assert "shop/check" not in output
    site.drain()
    assert site.launched["report"] == list(range(4, 31))


def test_a_retry_gets_the_same_warnings(site):
    run_three_hours(site, [hourly("shop/timed", "report")], "shop")
    requests = [("apply", {"schedules": chain("shop")})] + [
        ("backfill", {"namespace": "shop", "name": name, "from": at(1), "to": at(3)}) for name in ("load", "report")
    ]
    for path, body in requests:
        key, warnings = site.key(), []
        for _ in range(2):
            reply = decoded(asyncio.run(site.owner.ask("POST", f"/v1/{path}", body, key=key)))
            warnings.append([each for each in reply["warnings"] if "had its target" in each])
            site.drain()
        assert reply["again"]
        assert warnings[0] == warnings[1] != []


def test_each_tenant_gets_its_reports(site):
    run_three_hours(site, chain("acme"), "acme")
    for tenant in ("globex", "initech"):
        assert "had its target" not in deploy(site, chain(tenant), tenant)
        output, reports = backfill(site, f"{tenant}/load")
        assert ("had its target" in output, reports) == (False, 3)
        site.clock.now_ms += 1_000


@pytest.mark.parametrize("version", [6, None], ids=["from 0.6.0", "new"])
def test_tenants_can_get_a_new_command_one_after_the_other(site, version):
    site.live.old_rules = version
    run_three_hours(site, chain("acme"), "acme")
    deploy(site, chain("globex"), "globex")
    site.live.old_rules = None
    for tenant in ("acme", "globex"):
        assert "had its target" not in deploy(site, chain(tenant, command={"argv": ["report", "-v2"]}), tenant)
    assert backfill(site, "globex/load")[1] == 3


def test_a_revived_tenant_gets_the_reports_of_its_absence(site):
    for tenant in ("acme", "globex"):
        deploy(site, chain(tenant), tenant)
        site.clock.now_ms += 1_000
    deploy(site, [hourly("globex/other")], "globex")
    site.advance(1, 2, 3, 3.5, work=True)
    deploy(site, chain("globex"), "globex")
    assert backfill(site, "globex/load")[1] == 3


def test_a_tenant_that_is_paused_holds_back_only_until_it_is_enabled(site):
    run_three_hours(site, chain("acme"), "acme")
    deploy(site, chain("globex"), "globex")
    site.cli("disable acme/report")
    output, reports = backfill(site, "globex/load")
    assert (HELD.format("globex/report") in output, reports) == (True, 0)
    site.cli("enable acme/report")
    assert backfill(site, "globex/report")[1] == 3


def moved(namespace):
    return [hourly(f"{namespace}/load", idempotent=True), hourly(f"{namespace}/report", after="load")]


def delete_and_create(site):
    site.cli("delete old/report")
    site.cli("delete old/load")
    deploy(site, [hourly("old/load2", "load"), hourly("old/report2", "report", after="load2")], "old")
    return "old/load2"


def move_in_one_apply(site):
    site.deploy(file=[*moved("new"), hourly("old/other")], options="--set old --prune --yes")
    return "new/load"


def delete_and_then_move(site):
    site.cli("delete old/report")
    deploy(site, moved("new"), "new")
    return "new/load"


def move_and_then_delete(site):
    deploy(site, moved("new"), "new")
    site.cli("delete old/report")
    return "new/load"


def retarget_and_then_move(site):
    deploy(site, [hourly("old/load"), hourly("old/report", "other", after="load")], "old")
    deploy(site, moved("new"), "new")
    return "new/load"


@pytest.mark.parametrize("has_tenant", [False, True])
@pytest.mark.parametrize(
    "change", [delete_and_create, move_in_one_apply, delete_and_then_move, move_and_then_delete, retarget_and_then_move]
)
def test_work_that_has_moved_is_not_repeated(site, change, has_tenant):
    run_three_hours(site, moved("old"), "old")
    if has_tenant:
        deploy(site, chain("acme"), "acme")
        site.advance(3.6)
    output, reports = backfill(site, change(site))
    assert ("after 3 of the occurrences, and will not run for them" in output, reports) == (True, 0), output
    site.advance(4, work=True)
    assert site.commands.count("report") == 4 + has_tenant


@pytest.mark.parametrize("how", ["renamed", "revived"])
def test_a_dependant_that_keeps_its_history_repeats_nothing_beside_a_tenant(site, how):
    deploy(site, chain("acme"), "acme")
    site.advance(0.5)
    deploy(site, chain("shop"), "shop")
    site.advance(1, 2, 3, 3.5, work=True)
    load, report = chain("shop")
    if how == "renamed":
        report |= {"name": "summary", "renamed_from": "report"}
    else:
        site.cli("delete shop/report")
    deploy(site, [load, report], "shop")
    site.cli("rerun --schedule shop/load --state Succeeded --succeeded --may-have-run")
    site.drain()
    assert (site.commands.count("load-shop"), site.commands.count("report")) == (6, 6)


def outstanding(site):
    rows = decoded(asyncio.run(site.owner.ask("GET", "/v1/runs", outstanding="true")))
    return sorted((each["schedule"], each["scheduled_for"]) for each in rows)


@pytest.mark.parametrize("required", ["report", "mail", "archive"])
def test_required_work_that_is_held_back_is_outstanding_until_it_runs(site, required):
    entries = [*chain("shop"), hourly("shop/mail", after="report"), hourly("shop/archive", after="mail")]
    replace_cron_schedule(site, *(each | {"required": each["name"] == required} for each in entries))
    assert backfill(site, "shop/load")[1] == 0
    assert outstanding(site) == [(required, at(hour)) for hour in (1, 2, 3)]
    assert backfill(site, "shop/report", "--include-skipped")[1] == 0
    assert backfill(site, "shop/report", "--force")[1] == 3
    assert (site.launched["archive"], outstanding(site)) == ([1, 2, 3], [])


def test_other_work_that_a_backfill_holds_back_leaves_no_skip(site):
    replace_cron_schedule(site, *chain("shop"))
    backfill(site, "shop/load")
    assert decoded(asyncio.run(site.owner.ask("GET", "/v1/runs", schedule="shop/report"))) == []


def test_the_commands_for_a_pruned_dependant_force_no_time_between_the_backfilled_ones(site):
    deploy(site, [hourly("load"), hourly("tick", after="load", retention="1m")], "shop")
    site.cli(f"disable demo/load --until {at(1.5)}")
    site.advance(1.5, 2, 2.5, work=True)
    site.cli(f"disable demo/load --until {at(6.5)}")
    site.advance(6.5, 7, 7.5, work=True)
    site.prune(7.5)
    output = site.cli(f"backfill demo/load --from {at(1)} --to {at(7)} --include-skipped")
    assert re.findall(r"backfill demo/tick --from (\S+) --to \1 --force", output) == [at(1), at(3), at(4)]
    assert output.count("Check its effects first") == 3
    assert f"and likewise for the others up to {at(6)}" in output
