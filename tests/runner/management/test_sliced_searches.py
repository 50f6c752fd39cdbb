"""Searches that read in slices give the results of a single read, also while the state changes."""

import pytest

from fencepost.runner.checkpoint.tables import slices
from fencepost.runner.checkpoint.tables.schedules.schedule_lists import ALL_BY_NAME
from fencepost.runner.management.api.status.run_totals import scan_pending
from tests.support.large_site import large_site, name_of
from tests.support.management import decoded
from tests.support.required import DAY_MS, MINUTE_MS, schedule, site_with

YEARLY = {"cron": "0 0 1 12 *"}


@pytest.mark.parametrize("namespaces", [None, {"b"}, {"a", "c"}, {"ab"}, set()])
async def test_a_name_scan_reads_each_row_once_in_order(namespaces):
    names = [(namespace, name) for namespace in "abc" for name in "wxyz"]
    site = await site_with(*(schedule(name) | {"namespace": namespace} for namespace, name in names))
    for rows in (1, 3, 4, 12, 13):
        for after in [("", ""), *names]:
            search = slices.NameScan(ALL_BY_NAME, namespaces, after, rows).first(99, "namespace, name")
            expected = [each for each in names if each > after and (namespaces is None or each[0] in namespaces)]
            assert slices.complete(site.db, search) == expected


async def test_lists_that_span_several_slices_have_the_first_names():
    site = await large_site(healthy=300, paused=600, late=600, dependant=50)
    status = await site.get("/v1/status")
    first = {kind: [name_of(kind, n) for n in range(100)] for kind in ("paused", "late", "dependant")}
    assert [each["stops"] for each in status["paused"]] == [[f"demo/{name}"] for name in first["paused"]]
    # The search for late work stops once its list is full, so that has any hundred of them.
    late = [each["name"] for each in status["late"]]
    assert late == sorted(set(late))
    assert len(late) == 100
    assert set(late) <= {name_of("late", n) for n in range(600)} | set(first["dependant"][:50])
    assert {"paused", "late"} <= set(status["truncated"])
    assert await site.get("/v1/schedules/count") == {"schedules": 1_550, "disabled": 600, "troubled": 0}
    assert await site.get("/v1/schedules/count", match="-0005") == {"schedules": 200, "disabled": 100, "troubled": 0}


async def test_a_page_stays_full_if_a_schedule_stops_matching_while_it_is_read():
    site = await large_site(paused=130)
    read, reads = site.voter.node.read, []

    async def read_after_a_change(query):
        reads.append(query)
        if len(reads) == 4:  # the page is chosen, and its first rows are described
            site.db.execute("UPDATE schedules SET enabled = 1 WHERE name = ?", (name_of("paused", 70),))
        return await read(query)

    site.voter.node.read = read_after_a_change
    reply = await site.voter.ask("GET", "/v1/schedules", only="disabled", limit="100")
    assert [each["name"] for each in decoded(reply)] == [name_of("paused", n) for n in range(101) if n != 70]
    assert f"demo/{name_of('paused', 100)}" in reply.headers.values()


@pytest.mark.parametrize("namespaces", [None, {"demo", "other"}])
async def test_pending_runs_are_counted_by_pool_across_slices(namespaces):
    site = await large_site(late=2_100)
    assert slices.complete(site.db, scan_pending(namespaces)) == {"default": 2_100}
    await site.post("/v1/apply", {"pools": [{"name": "slow", "limit": 1}]})
    site.db.execute("UPDATE runs SET pool = 'slow' WHERE schedule GLOB '*7'")
    assert slices.complete(site.db, scan_pending(namespaces)) == {"default": 1_890, "slow": 210}


async def late_names(site):
    return [each["name"] for each in (await site.get("/v1/status"))["late"]]


@pytest.mark.parametrize(
    ("edit", "late"),
    [
        (schedule("new", required_within="1h"), ["new"]),
        (schedule("load", required=False), ["payout"]),
        (schedule("report", required_within="1h"), ["report"]),
    ],
    ids=["new schedule", "retimed upstream", "newly required"],
)
async def test_an_edit_during_a_freeze_brings_a_deadline_forward(edit, late):
    load, payout = schedule("load", required=False, **YEARLY), schedule(after="load", required_within="1h")
    site = await site_with(load, payout, schedule("report", required=False))
    await site.post("/v1/freeze", {})
    site.clock.now_ms += 120 * MINUTE_MS
    assert await late_names(site) == []
    await site.post("/v1/apply", {"schedules": [edit]}, force="true")
    site.clock.now_ms += 120 * MINUTE_MS
    assert await late_names(site) == late


async def test_each_freeze_has_its_own_deadlines():
    site = await site_with(schedule(cron="0 0 * * *", required_within="1h"))
    await site.post("/v1/freeze", {})
    site.clock.now_ms += DAY_MS + 59 * MINUTE_MS
    assert await late_names(site) == []
    site.clock.now_ms += MINUTE_MS
    assert await late_names(site) == ["payout"]
    await site.post("/v1/unfreeze", {})
    await site.post("/v1/freeze", {})
    site.clock.now_ms += 59 * MINUTE_MS
    assert await late_names(site) == []
    site.clock.now_ms += MINUTE_MS
    assert await late_names(site) == ["payout"]
