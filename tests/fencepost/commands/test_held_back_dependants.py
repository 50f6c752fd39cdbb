"""A dependant whose target another schedule had: what it runs, and what commands warn of. Times are hours."""

import asyncio

import pytest

from fencepost.errors import Exit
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


def test_at_version_7_each_response_names_a_tenants_dependant(site):
    site.live.version = 7
    run_three_hours(site, chain("acme"), "acme")
    warning = APPLY_WARNING.format("globex/report")
    assert warning in site.deploy(file=chain("globex"), options="--set globex --strict --dry-run", status=Exit.CHANGES)
    assert warning in deploy(site, chain("globex"), "globex")
    for name, options in (("globex/load", "--dry-run"), ("globex/load", ""), ("globex/report", "")):
        output, reports = backfill(site, name, options)
        assert (HELD.format("globex/report") in output, reports) == (True, 0), output
    assert HELD.format("globex/report") in site.cli("rerun --schedule globex/load --state Succeeded --succeeded")
    site.drain()
    assert backfill(site, "globex/report", "--force")[1] == 3


def test_version_6_holds_nothing_back_and_warns_of_nothing(site):
    site.live.version = 6
    assert "had its target" not in replace_cron_schedule(site, *chain("shop"))
    output, reports = backfill(site, "shop/load")
    assert ("had its target" in output, reports) == (False, 3)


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
