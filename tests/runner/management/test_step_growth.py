"""No iteration of the owner's event loop grows with a backlog, whatever its shape, for any route of the contract.

The limits of slices are lowered, so that a few dozen items fill them. Whatever still grows after that has no limit.
"""

from contextlib import contextmanager
from functools import partial
from unittest.mock import patch

import pytest

from fencepost.models.queries import MAX_ROWS
from fencepost.models.rates import Rate
from fencepost.runner.checkpoint.limits import MAX_CHAIN
from fencepost.runner.checkpoint.ops.attempt_ops import LoseOp
from fencepost.runner.checkpoint.tables import slices
from fencepost.runner.checkpoint.tables.recovery import attestable
from fencepost.runner.checkpoint.tables.runs import history, selection
from fencepost.runner.checkpoint.tables.runs.throttles import Throttles
from fencepost.runner.management.api import full_pages
from fencepost.runner.management.api.alerts.condition_monitor import ConditionMonitor
from fencepost.runner.schedule_spec import Throttle
from tests.support import backlogs
from tests.support.large_site import undoing_changes
from tests.support.required import BANK, Site, schedule
from tests.support.route_requests import contract_routes, prepared
from tests.support.step_meter import yielding
from tests.support.step_peaks import counting_work, shrinking

MONITOR = ("", "the condition monitor")
SMALL, LARGE = 12, 28
SLICE = 4
LIMITS = {
    *("SLICE_ROWS", "INDEX_SLICE_ROWS", "ROWS_PER_SLICE", "ROWS_PER_STEP", "JOBS_PER_STEP", "SLICE_ATTEMPTS"),
    *("FORMS_PER_SLICE", "NAMESPACES_PER_SLICE", "STEPS_PER_SLICE", "OPS_PER_COMMAND", "MEMBERS_PER_OP", "BATCH_SIZE"),
    *("MAX_EXAMINED", "MIN_EXAMINED", "MAX_SORTED", "FIRST_COUNTED", "MAX_COUNT", "MAX_COUNTED", "DURATION_SAMPLE"),
    *("MAX_LISTED", "MAX_ITEMS", "MAX_GROUPS", "MAX_NOTES", "_NEWEST_FAILURES", "RECHECKED", "MAX_PASSING"),
    *("WORK_PER_READ", "READS_PER_ROUND", "SLICES_PER_ROUND", "_WORKS_PER_SLICE", "_SUCCESS_SAMPLE"),
    "FIRST_TESTED",
}
MAX_GROWTH = 3
"""Units of work for each further item: enough to collect the results of earlier steps, but not to read a row."""
OTHER_GROWTH = {
    # These requests list the backlog. One step derives the keys of all their items, which are at most 200.
    **dict.fromkeys(("/v1/rerun/batch", "/v1/resolve/batch", "/v1/cancel/batch"), 50),
    # With dependants, it has 5. The exhaustive test checks its steps with the longest chains.
    MONITOR[1]: 6,
}
MAX_UNITS = 75_000
"""Of one step with the real limits: about 0.15 s on a slow host."""


@contextmanager
def small_slices():
    few = history.Limits(SLICE, history.RUN_LIMITS.total)
    with (
        shrinking(LIMITS, SLICE),
        patch.object(slices.batches, "__defaults__", (SLICE,)),
        patch.object(slices.NameScan.__init__, "__defaults__", (("", ""), SLICE)),
        patch.multiple(history, RUN_LIMITS=few, SKIP_LIMITS=few),
    ):
        yield


async def check_conditions(site):
    monitor = ConditionMonitor(site.voter.management, site.live.epoch)
    for _ in range(2):
        await monitor.check()


async def measure(site, routes):
    """Return the peaks of each request to these routes."""
    found, calls = {}, backlogs.backlog_requests(site)
    with yielding(site), counting_work(site.db) as peaks_of:
        for method, path in set(routes) - {MONITOR}:
            for n, call in enumerate(calls[method, path]):
                # A search that examines few rows would hide a step that describes all that it finds.
                is_full_page = call.query.get("limit") == str(MAX_ROWS) or call.query.get("action") == "rerun"
                examined = max(selection.MAX_EXAMINED, is_full_page * MAX_ROWS)
                async with prepared(site, method, path, call) as send:
                    with patch.object(selection, "MAX_EXAMINED", examined):
                        found[path, f"{method} {n}"] = await peaks_of(send())
        if MONITOR in routes:
            with undoing_changes(site):
                found[MONITOR[::-1]] = await peaks_of(check_conditions(site))
    return found


async def find_growth(shape, routes):
    """Return, for each request that has a growing step, the work of each growing function for each further item."""
    site, measured, found = await backlogs.small_site(), [], {}
    for numbers in (range(SMALL), range(SMALL, LARGE)):
        await shape(site, numbers)
        with small_slices():
            measured.append(await measure(site, routes))
    small, large = measured
    for label, peaks in large.items():
        added = (peaks.by_function() - small[label].by_function()).most_common()
        growth = {name: per_item for name, units in added if (per_item := units // (LARGE - SMALL))}
        if sum(growth.values()) > OTHER_GROWTH.get(label[0], MAX_GROWTH):
            found[label] = growth
    return found


@pytest.mark.parametrize("shape", backlogs.SHAPES)
async def test_no_step_grows_with_a_backlog(shape):
    assert await find_growth(shape, [*contract_routes(), MONITOR]) == {}


@pytest.mark.parametrize(
    ("limit", "module", "shape", "path"),
    [
        ("ROWS_PER_STEP", full_pages, backlogs.one_task, "/v1/jobs"),
        ("NAMESPACES_PER_SLICE", selection, backlogs.many_namespaces, "/v1/jobs"),
    ],
    ids=["rows", "namespaces"],
)
async def test_a_step_without_its_limit_is_found(monkeypatch, limit, module, shape, path):
    monkeypatch.setitem(globals(), "LIMITS", LIMITS - {limit})
    monkeypatch.setattr(module, limit, 1_000_000)
    assert await find_growth(shape, [("GET", path)])


async def count_on_host(site):
    assert attestable.count_on_host(site.db, "host1") == 0


async def count_claims(site):
    throttles = Throttles(site.db, {"default": Throttle(rate=Rate(5, 60_000))}, site.clock.now_ms, None)
    assert throttles.of_pool("default").free == 5


ATTEMPT_SEARCHES = {
    "claims": count_claims,
    "credentials": lambda site: site.get("/v1/credentials"),
    "drain": lambda site: site.post("/v1/drain", {"worker": "wanda"}),
    "unknown": lambda site: site.get("/v1/unknown", host="nobody"),
}
RANGE_SEARCHES = {"deliveries": lambda site: site.get("/v1/deliveries", endpoint="demo/bank", limit="1")}


@pytest.mark.parametrize(
    ("shape", "searches"),
    [
        (backlogs.unknown_jobs, ATTEMPT_SEARCHES),
        (backlogs.restored_jobs, ATTEMPT_SEARCHES | {"host": count_on_host}),
        (backlogs.many_skipped_ranges, RANGE_SEARCHES),
    ],
    ids=["unknown", "restored", "skipped"],
)
async def test_no_step_passes_over_a_backlog(shape, searches):
    """SQLite rejects a row in less work than `MAX_GROWTH` allows."""
    site, peaks = Site(), []
    await site.post("/v1/drain", {"worker": "wanda"})
    for numbers in (range(SMALL), range(SMALL, LARGE)):
        await shape(site, numbers)
        with small_slices(), yielding(site), counting_work(site.db) as peaks_of:
            peaks.append({name: (await peaks_of(search(site))).by_function() for name, search in searches.items()})
    small, large = peaks
    growth = {(name, function): units for name in searches for function, units in (large[name] - small[name]).items()}
    assert {where: units for where, units in growth.items() if units >= SLICE} == {}


async def test_a_filter_finds_unknown_attempts_across_slices():
    site = Site()
    run_ids = await backlogs.submit(site, ({"id": f"j{n}"} for n in range(SMALL)))
    hosts = dict(zip(sorted(run_ids), "abbbbbbbbbaa", strict=True))
    for run_id, host in hosts.items():
        site.live.commit(LoseOp(site.launch(run_id, host=host), 1, "worker_out_of_contact"))
    with small_slices():
        found = await site.get("/v1/unknown", host="a")
    assert [each["run_id"] for each in found] == [run_id for run_id, host in hosts.items() if host == "a"]


async def test_each_missed_range_is_listed_once_across_slices():
    site = Site()
    await backlogs.many_skipped_ranges(site, range(SMALL))
    with shrinking({"SLICE_ROWS"}, 3):
        found = await site.get("/v1/deliveries", endpoint="demo/bank")
    assert [each["scheduled_for"] for each in found] == [site.at(minute) for minute in range(SMALL - 1, 0, -2)]


async def waiting_for_a_failing_endpoint(site, numbers):
    """Deliveries wait for the endpoint, and so do the notifications of a rule."""
    if not numbers[0]:
        rule = {"namespace": "demo", "name": "pages", "on": ["failed"], "endpoint": "down"}
        await site.post("/v1/apply", {"endpoints": [BANK | {"name": "down"}], "notify": [rule]})
        site.db.execute("UPDATE endpoints SET failures = 9 WHERE name = 'down'")
        site.voter.machine.clear_caches()
    await backlogs.submit(site, ({"id": f"j{n}", "call": None, "webhook": {"endpoint": "down"}} for n in numbers))
    for _ in numbers:
        await site.named("/v1/trigger", "pages")


async def test_waiting_deliveries_and_notifications_are_counted_exactly_in_slices():
    site, peaks = Site(), []
    for numbers in (range(SMALL), range(SMALL, LARGE)):
        await waiting_for_a_failing_endpoint(site, numbers)
        with small_slices(), yielding(site):
            (endpoint,), (rule,) = await site.get("/v1/endpoints"), await site.get("/v1/notify")
            (held_up,) = (await site.get("/v1/status"))["held_up"]
            with counting_work(site.db) as peaks_of:
                peaks.append(
                    [(await peaks_of(site.get(path))).largest_step for path in ("/v1/endpoints", "/v1/notify")]
                )
        size = numbers.stop
        assert (endpoint["waiting"], held_up["waiting"], rule["waiting"]) == (2 * size, 2 * size, size)
    assert all(large - small < SLICE for small, large in zip(*peaks, strict=True)), peaks


async def test_a_redelivery_of_many_missed_ranges_takes_them_a_step_at_a_time():
    site, peaks = Site(), []
    await site.post("/v1/apply", {"endpoints": [BANK]})
    for numbers in (range(SMALL), range(SMALL, LARGE)):
        await site.apply(*(schedule(f"s{n}", webhook={"endpoint": "bank"}) for n in numbers))
        minute = (site.clock.now_ms - site.start_ms) // 60_000
        for n in numbers:
            site.skip(minute + 1, minute + 3, name=f"s{n}")
        request = site.post("/v1/redeliver", {"endpoint": "demo/bank", "since": site.at(0), "dry_run": True})
        with shrinking({"SLICE_ROWS", "MAX_WAITING"}, SLICE), yielding(site), counting_work(site.db) as peaks_of:
            peaks.append((await peaks_of(request)).largest_step)
    assert peaks[1] - peaks[0] <= MAX_GROWTH * (LARGE - SMALL), peaks


async def test_outstanding_jobs_are_described_in_steps_of_their_own():
    site, peaks = Site(), []
    for numbers in (range(2), range(2, SMALL)):
        await backlogs.one_task(site, numbers)
        with yielding(site), counting_work(site.db) as peaks_of:
            peaks.append(
                [(await peaks_of(site.get(path))).by_function()["decide"] for path in ("/v1/jobs", "/v1/runs")]
            )
    assert all(peaks[0])
    assert peaks[0] == peaks[1]


async def test_a_redelivery_selects_and_counts_across_slices():
    site = await backlogs.small_site()
    await site.post("/v1/apply", {"endpoints": [BANK | {"name": "sliced"}]})
    job = {"call": None, "webhook": {"endpoint": "sliced"}, "retry": {"attempts": 1}}
    run_ids = sorted(await backlogs.submit(site, (job | {"id": f"j{n}"} for n in range(4))))
    for run_id in run_ids:
        site.fail(run_id)
    resolved = {run_ids[0], run_ids[3]}
    for run_id in resolved:
        await site.post("/v1/resolve", {"run_id": run_id, "outcome": "done"})
    with shrinking({"INDEX_SLICE_ROWS"}, 2):
        reply = await site.post("/v1/redeliver", {"endpoint": "demo/sliced", "since": site.at(0)})
    assert (sorted(reply["runs"]), reply["resolved"]) == (sorted({*run_ids} - resolved), len(resolved))


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("shape", "size"),
    [
        *((shape, 2_000) for shape in backlogs.SHAPES),
        pytest.param(partial(backlogs.deep_dependants, depth=MAX_CHAIN), 8 * MAX_CHAIN, id="longest_chains"),
    ],
)
async def test_no_step_is_large_with_the_real_limits(shape, size):
    site = await backlogs.small_site()
    await shape(site, range(size))
    steps = {label: peaks.largest_step for label, peaks in (await measure(site, [*contract_routes(), MONITOR])).items()}
    assert {label: units for label, units in steps.items() if units > MAX_UNITS} == {}
