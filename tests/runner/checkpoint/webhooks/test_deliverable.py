"""Scans for deliveries return only served pools and namespaces, and eventually reach every delivery."""

import pytest

from fencepost.runner.checkpoint.ops.schedule_ops import Trigger
from fencepost.runner.checkpoint.tables.runs.claimable import ServedScopes
from fencepost.runner.checkpoint.tables.webhooks import deliverable as looks
from fencepost.runner.schedule_spec import PoolSpec
from tests.support.checkpoint import CheckpointDriver, webhook_checkpoint, webhook_spec
from tests.support.rows import endpoint
from tests.support.scans import ready_deliveries

POOLS = ("a", "b", "c")
ROOM = dict.fromkeys(POOLS, 100)


def waiting() -> CheckpointDriver:
    """Return a book with one delivery of each of two namespaces in each of three pools."""
    driver = CheckpointDriver()
    driver.acquire()
    namespaces = ("x", "y")
    schedules = [
        webhook_spec(f"{pool}{namespace}", schedule_id=f"{pool}{namespace}", pool=pool, namespace=namespace)
        for pool in POOLS
        for namespace in namespaces
    ]
    ends = tuple(endpoint(namespace=namespace) for namespace in namespaces)
    assert driver.apply(*schedules, pools=tuple(PoolSpec(name, 9) for name in POOLS), endpoints=ends).kind == "done"
    for one in schedules:
        assert driver.do(Trigger(driver.operation(), one.namespace, one.name)).kind == "done"
    return driver


def seen(driver: CheckpointDriver, served: ServedScopes) -> list[str]:
    found, after = ready_deliveries(driver.db, served, driver.now_ms, None, ROOM)
    while after is not None:
        more, after = ready_deliveries(driver.db, served, driver.now_ms, after, ROOM)
        if more[0] in found:
            break  # all the way round
        found += more
    return [one.pool + one.namespace for one in found]


@pytest.mark.parametrize("most", [1, 200])
def test_bounded_scans_eventually_find_every_served_delivery(most: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(looks, "MAX_ENDPOINTS", most)
    driver = waiting()
    assert seen(driver, dict.fromkeys(POOLS)) == ["ax", "ay", "bx", "by", "cx", "cy"]
    assert seen(driver, {"a": None, "c": frozenset({"y"})}) == ["ax", "ay", "cy"]
    assert seen(driver, {"b": frozenset({"x"})}) == ["bx"]
    assert seen(driver, {}) == []


def test_an_empty_scan_is_one_statement_per_pool() -> None:
    driver = waiting()
    driver.execute_sql("UPDATE runs SET state = 'Succeeded'")
    ran: list[str] = []
    driver.db.set_trace_callback(ran.append)
    assert ready_deliveries(driver.db, dict.fromkeys(POOLS), driver.now_ms, None, ROOM) == ([], None)
    assert len(ran) == len(POOLS)


def test_scan_cost_does_not_depend_on_the_backlog() -> None:
    def steps(waiting: int) -> int:
        driver, counted = webhook_checkpoint(), [0]
        driver.now_ms = waiting * 1_000
        driver.materialise(*range(1_000, driver.now_ms + 1, 1_000))

        def count() -> None:
            counted[0] += 1

        driver.db.set_progress_handler(count, 10)
        found, _ = ready_deliveries(driver.db, {"default": None}, driver.now_ms, None, {"default": 2})
        driver.db.set_progress_handler(None, 0)
        assert len(found) == 1
        return counted[0]

    assert steps(500) <= steps(5) + 2


def test_a_scan_without_free_slots_keeps_its_position():
    driver, position = waiting(), ("b", "x", "hook")
    assert ready_deliveries(driver.db, {}, driver.now_ms, position, {}) == ([], position)
