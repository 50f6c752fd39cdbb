"""No iteration of the owner's event loop grows with a backlog, whatever its shape, for any route of the contract.

The limits of slices are lowered, so that a few dozen items fill them. Whatever still grows after that has no limit.
"""

from contextlib import contextmanager
from functools import partial
from unittest.mock import patch

import pytest

from fencepost.models.queries import MAX_ROWS
from fencepost.runner.checkpoint.limits import MAX_CHAIN
from fencepost.runner.checkpoint.tables import slices
from fencepost.runner.checkpoint.tables.runs import history, selection
from fencepost.runner.management.api import full_pages
from fencepost.runner.management.api.alerts.condition_monitor import ConditionMonitor
from tests.support import backlogs
from tests.support.large_site import undoing_changes
from tests.support.required import BANK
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
}
MAX_GROWTH = 4
"""Units of work for each further item: enough to collect the results of earlier steps, but not to read a row."""
OTHER_GROWTH = {
    # These requests list the backlog. One step derives the keys of all their items, which are at most 200.
    **dict.fromkeys(("/v1/rerun/batch", "/v1/resolve/batch", "/v1/cancel/batch"), 50),
    # A step fills a sample or a round up to its cap, which these sizes do not reach, or lists the problems of one page.
    **dict.fromkeys(("/v1/status", "/metrics"), 7),
    MONITOR[1]: 14,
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
