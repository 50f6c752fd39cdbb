"""An apply that changes a schedule's namespace. The command's launches are the oracle."""

import re

import pytest

from tests.support.deployments import Site, advised_keys, hourly

SOURCES = pytest.mark.parametrize(("source", "options"), [("file", ""), ("code", ""), ("file", "--set shop")])


@pytest.fixture
def site(tmp_path):
    return Site(tmp_path)


def payout(namespace, **settings):
    return hourly(f"{namespace}/payout", "pay", cron="0 6 * * *") | settings


def payments_until(site, *hours):
    site.advance(*hours, work=True)
    site.drain()
    return site.commands.count("pay")


@SOURCES
def test_a_changed_namespace_is_refused_and_the_advised_move_pays_each_day_once(site, source, options):
    site.deploy(**{source: [payout("shop")]}, options=options)
    assert payments_until(site, 6, 7) == 1
    moved = {source: [payout("billing")]}
    site.refused(f"{options} --prune --yes", **moved)
    (advised,) = re.findall(r"--prune --namespace \w+", site.refused(options, **moved))
    site.deploy(**moved, options=f"{options} {advised} --yes")
    assert (site.names(), payments_until(site, 30)) == ({"billing/payout"}, 2)


@SOURCES
def test_a_forced_pair_is_left_alone_from_then_on(site, source, options):
    site.deploy(**{source: [payout("a")]}, options=options)
    site.deploy(**{source: [payout("b")]}, options=f"{options} --force")
    for namespace in "ab":
        assert "warning" not in site.deploy(**{source: [payout(namespace, jitter="1s")]}, options=f"{options} --strict")
    assert payments_until(site, 6, 6.1) == 2


@pytest.mark.parametrize(
    ("declared", "options"),
    [
        ([payout("b")], "--set b"),
        ([payout("a"), payout("b")], ""),
        ([payout("b", idempotent=True)], ""),
        ([payout("b", command={"argv": ["pay", "b"]})], ""),
    ],
    ids=["own set", "both declared", "idempotent", "other arguments"],
)
def test_a_second_tenant_is_accepted(site, declared, options):
    site.deploy(file=[payout("a")], options="")
    site.deploy(file=declared, options=options)
    assert payments_until(site, 6) == 2


def test_a_second_tenant_with_its_own_pool_is_accepted(site):
    (site.folder / "pools.toml").write_text('[[pool]]\nname = "b"\nlimit = 1\n')
    site.cli(f"apply -f {site.folder / 'pools.toml'}")
    site.deploy(file=[payout("a")], options="")
    site.deploy(file=[payout("b", pool="b")], options="")
    assert site.names() == {"a/payout", "b/payout"}


def test_a_namesake_with_other_work_does_not_hide_the_moved_schedule(site):
    others = [payout(namespace, command={"argv": ["pay", namespace]}) for namespace in "az"]
    site.deploy(file=[*others, payout("m")], options="--set shop")
    assert "--namespace m;" in site.refused("--set shop", file=[*others[:1], payout("n")])


DAILY_ONCE = {"once": {"id": "payout", "per": "day"}}
MOVE = "--prune --yes --namespace shop"


@pytest.mark.parametrize(
    ("early", "paid"), [("trigger shop/payout", 1), ("resolve shop/payout --period 2026-01-01 --done --because x", 0)]
)
def test_a_move_into_a_held_period_needs_the_advised_start(site, early, paid):
    site.deploy(file=[payout("shop", **DAILY_ONCE)], options="")
    site.cli(early)
    assert payments_until(site, 1) == paid
    keys = advised_keys(site.refused(MOVE, file=[payout("billing", **DAILY_ONCE)]))
    site.deploy(file=[payout("billing", **DAILY_ONCE, **keys)], options=MOVE)
    assert (payments_until(site, 6, 7), payments_until(site, 30)) == (paid, paid + 1)


def test_no_start_is_advised_that_would_lose_an_unpaid_period(site):
    site.deploy(file=[payout("shop", **DAILY_ONCE)], options="")
    site.cli("resolve shop/payout --period 2026-01-02 --done --because x")
    assert "start =" not in site.refused(MOVE, file=[payout("billing", **DAILY_ONCE)])


@pytest.mark.parametrize("settings", [{}, DAILY_ONCE, {"cron": "0 5 * * *"}], ids=["plain", "once", "other time"])
def test_a_backfill_after_a_move_omits_the_day_that_was_paid_before_it(site, settings):
    site.deploy(file=[payout("shop") | (settings if "once" in settings else {})], options="")
    assert payments_until(site, 6, 7) == 1
    site.deploy(file=[payout("billing", **settings)], options=MOVE)
    line = "backfill billing/payout --to 2026-01-01 --from"
    site.cli(f"{line} 2026-01-01", status=1)
    assert payments_until(site, 8) == 1
    site.cli(f"{line} 2025-12-31 --force")
    assert payments_until(site, 9) == 2
    site.cli(f"{line} 2026-01-01 --succeeded")
    assert payments_until(site, 10) == 3


def test_a_trigger_of_a_period_before_the_schedule_advises_no_command(site):
    site.deploy(file=[payout("shop", **DAILY_ONCE)], options="")
    message = site.cli("trigger shop/payout --period 2025-01-01", status=1)
    assert ("fencepost" in message, "2026-01-01" in message, payments_until(site, 1)) == (False, True, 0)
