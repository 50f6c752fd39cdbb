"""Applies that repeat a payment which they do not mention: through its upstream, or from another namespace."""

import tomllib
from random import Random

import pytest

from fencepost.runner.ids import uuid7
from tests.support.deployments import Site, hourly
from tests.support.occurrences import at
from tests.support.processes import ROOT

SHOP = "--set shop --prune --yes"
MORE = "demo/pay: is not idempotent, and this change makes it run more often"
KEPT = "billing/payouts: may be a copy of payouts/daily"


@pytest.fixture
def site(tmp_path):
    return Site(tmp_path)


def deploy_chain(site, times, *, idempotent=False):
    site.deploy(file=[hourly("load", **times)], options="--set data")
    site.deploy(
        file=[hourly("check", after="load", idempotent=True), hourly("pay", after="check", idempotent=idempotent)],
        options=SHOP,
    )


def test_only_the_apply_that_makes_an_upstream_hourly_needs_force(site):
    deploy_chain(site, {"cron": "0 1 * * *"})
    assert MORE in site.refused("--set data", file=[hourly("load")])
    assert "apply once without --strict and with --force" in site.refused("--set data --strict", file=[hourly("load")])
    options = f"--set data --force --key {uuid7(site.clock.wall_ms(), Random(1))}"
    outputs = [site.deploy(file=[hourly("load")], options=options) for _ in range(2)]
    assert all(MORE in each for each in outputs)
    assert "warning" not in site.deploy(file=[hourly("load")], options="--set data --strict")
    site.follow(outputs[0], "disable")
    site.advance(1, 2, work=True)
    assert "pay" not in site.commands


@pytest.mark.parametrize(
    ("old", "new", "is_refused"),
    [
        ({"cron": "0 9 * * 1-5"}, {"cron": "0 9 * * *"}, True),
        ({"cron": "0 9 1 * *"}, {"cron": "0 9 1,15 * *"}, True),
        ({"every": "1h"}, {"every": "5m"}, True),
        ({"cron": "0 9 1 * *"}, {"cron": "0 9 28 * *"}, False),
        ({"cron": "0 9 * * 1"}, {"cron": "0 9 * * 5"}, False),
        ({"cron": "0 9 * * *"}, {"cron": "0 21 * * *", "timezone": "America/New_York"}, False),
        ({"cron": "0 9 * * *", "start": at(2_000)}, {"cron": "0 9 * * *"}, False),
        ({"cron": "0 * * * *"}, {"cron": "0 9 * * *"}, False),
        ({"at": [at(5), at(29)]}, {"at": [at(5), at(29), at(53), at(77)]}, False),
    ],
)
def test_only_a_higher_frequency_is_refused(site, old, new, is_refused):
    deploy_chain(site, old)
    assert (MORE in site.deploy(file=[hourly("load", **new)], options="--set data", status=is_refused)) == is_refused


def test_an_idempotent_dependant_may_run_more_often(site):
    deploy_chain(site, {"cron": "0 1 * * *"}, idempotent=True)
    assert MORE not in site.deploy(file=[hourly("load")], options="--set data")


def test_a_new_upstream_in_the_middle_of_the_chain_is_refused(site):
    deploy_chain(site, {"cron": "0 1 * * *"})
    assert MORE in site.refused(file=[hourly("feed"), hourly("check", after="feed")], options="--set shop")


def payout(name, **settings):
    return hourly(name, "pay", **{"idempotent": False, "cron": "0 1 * * *"} | settings)


def test_only_the_apply_that_moves_a_payment_to_another_namespace_and_name_warns(site):
    site.deploy(file=[payout("payouts/daily")], options=SHOP)
    moved = [payout("billing/payouts", command={"argv": ["pay"], "timeout": "5m"})]
    assert KEPT in site.refused(f"{SHOP} --strict", file=moved)
    output = site.deploy(file=moved, options=SHOP)
    assert "warning" not in site.deploy(file=moved, options=f"{SHOP} --strict")
    site.follow(output, "delete")
    site.advance(1, work=True)
    assert site.commands.count("pay") == 1


@pytest.mark.parametrize(
    ("old", "first", "second"),
    [
        ({}, "--set other", SHOP),
        ({}, SHOP, f"{SHOP} --namespace payouts"),
        ({"idempotent": True}, SHOP, SHOP),
        ({"shadow": True}, SHOP, SHOP),
        ({"end": at(1.5)}, SHOP, SHOP),
        ({"command": {"argv": ["pay", "eu"]}}, SHOP, SHOP),
    ],
)
def test_other_work_in_another_namespace_gets_no_warning(site, old, first, second):
    site.deploy(file=[payout("payouts/daily", **old)], options=first)
    site.advance(2, work=True)
    assert "copy" not in site.deploy(file=[payout("billing/payouts")], options=f"{second} --strict")


def test_the_manual_splits_a_payment_without_a_repeat_or_a_gap(site):
    page = (ROOT / "docs/reference/pruning-and-renaming.md").read_text()
    example = page.partition("## Splitting or merging payments")[2].split("```")[1].removeprefix("toml")
    example = example.replace("2031-03-31T23:59:59", at(47.99)).replace("2031-04-01T00:00:00", at(48))
    old, *new = [each | {"namespace": "demo"} for each in tomllib.loads(example)["schedule"]]
    site.deploy(file=[{key: value for key, value in old.items() if key != "end"}], options=SHOP)
    site.advance(6, work=True)
    assert "warning" not in site.deploy(file=[old, *new], options=f"{SHOP} --strict")
    site.advance(14, 30, 38, 54, 62, work=True)
    site.deploy(file=new, options=f"{SHOP} --strict")
    site.advance(78, 86, work=True)
    assert site.launched == {"payout": [6, 30], "payout-eu": [54, 78], "payout-us": [62, 86]}
