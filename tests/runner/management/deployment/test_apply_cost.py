"""A small apply costs the same however many schedules its namespace and its set have."""

import pytest

from fencepost.runner.management.deployment.checks import omissions
from tests.support.costs import counting
from tests.support.large_site import large_site, name_of, undoing_changes
from tests.support.required import schedule

SET = {"source": "file", "set": "customers", "force": "true"}
PRUNE = {"source": "file", "set": "shop", "prune": "true"}
MONTHLY = {"cron": "0 0 1 * *", "idempotent": False}
APPLIES = {
    "a new payment in the large set": [(schedule("new", **MONTHLY), SET)],
    "a new dependant": [(schedule("new", after=name_of("late"), idempotent=False), SET)],
    "a deployment that prunes another set": [(schedule("a", **MONTHLY), PRUNE), (schedule("b", **MONTHLY), PRUNE)],
    "an inferred rename": [(schedule("a", **MONTHLY), PRUNE), (schedule("a", **MONTHLY) | {"name": "b"}, PRUNE)],
}


async def costs_among(count):
    site = await large_site(late=count, dependant=count)
    site.db.execute("UPDATE schedules SET source = 'file', set_name = 'customers'")
    site.voter.machine.clear_caches()
    costs = {}
    for name, applies in APPLIES.items():
        with undoing_changes(site), counting(site.db) as cost:
            for definition, query in applies:
                reply = await site.voter.ask("POST", "/v1/apply", {"schedules": [definition]}, key=site.key(), **query)
                assert reply.status == 200, reply.body
        costs[name] = cost.steps
    return costs


async def test_the_cost_of_an_apply_does_not_grow_with_the_stored_schedules(monkeypatch):
    monkeypatch.setattr(omissions, "MAX_ROWS", 5)  # an apply reads no more of the schedules that it omits
    few, many = await costs_among(10), await costs_among(500)
    assert many == pytest.approx(few, rel=0.1)
