"""A payment moves to another namespace, and a later apply changes its time. The command's launches are the oracle."""

import pytest

from tests.support.deployments import Site, hourly

OPTIONS = "--set c --prune --yes --strict --namespace c1 --namespace c2"


def payment(namespace, hour, **settings):
    return hourly("pay", "pay", idempotent=False, cron=f"0 {hour} * * *", **settings) | {"namespace": namespace}


@pytest.fixture
def site(tmp_path):
    site = Site(tmp_path)
    site.deploy(file=[payment("c1", 1)], options=OPTIONS)
    assert payments_until(site, 1, 2) == 1
    return site


def payments_until(site, *hours):
    site.advance(*hours, work=True)
    return site.commands.count("pay")


def test_a_later_time_pays_each_day_once(site):
    site.deploy(file=[payment("c2", 1)], options=OPTIONS)
    site.deploy(file=[payment("c2", 5)], options=OPTIONS)
    assert (payments_until(site, 5), payments_until(site, 25, 29)) == (1, 2)


def test_another_tenant_with_the_same_command_may_change_its_time(site):
    for hour in (1, 5):
        site.deploy(file=[payment("c2", hour)], options="--set other --strict")
    assert payments_until(site, 5) == 2
