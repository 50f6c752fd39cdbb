"""Resolving a skipped occurrence as done warns that `max_runs` does not count it."""

import pytest

from fencepost.errors import Exit
from fencepost.runner.checkpoint.ops.attempt_ops import CloseOp
from tests.support.required import DAY_MS, chain, schedule, site_with

WARNING = "warning: demo/{}: a skipped occurrence that is resolved as done does not count toward max_runs = 3"


async def resolve(site, options="--done"):
    printed = await site.cli(f"resolve demo/payout --from {site.at(1)} --to {site.at(1)} --because paid {options}")
    assert printed.code is Exit.DONE
    return printed.out


async def test_the_dry_run_the_resolution_and_its_retry_count_the_runs_to_come():
    site = await site_with(schedule(max_runs=3))
    site.skip(1, 1)
    site.succeed(site.due(2))
    key = f"--key {site.key()}"
    for option in ("--dry-run", key, key):
        assert f"{WARNING.format('payout')}, so 2 more will run" in await resolve(site, f"--done {option}")
    await site.apply(schedule(max_runs=2))
    site.succeed(site.due(3))
    assert site.row().reached_max_runs


async def test_a_schedule_that_has_reached_its_limit_advises_a_check():
    site = await site_with(schedule(max_runs=3))
    site.skip(1, 1)
    for minute in (2, 3, 4):
        site.succeed(site.due(minute))
    assert f"{WARNING.format('payout')}, and all of those runs are already planned" in await resolve(site)


@pytest.mark.parametrize("was_skipped", [True, False])
async def test_a_dependant_warns_of_the_limit_of_an_upstream_that_had_no_run(was_skipped):
    site = await site_with(*chain(max_runs=3))
    if was_skipped:
        site.skip(1, 1, name="load")
    else:
        site.fail(site.due(1, "load"))
    assert (WARNING.format("load") in await resolve(site)) is was_skipped


@pytest.mark.parametrize(("max_runs", "outcome"), [(None, "--done"), (3, "--not-needed")])
async def test_other_resolutions_have_no_warning(max_runs, outcome):
    site = await site_with(schedule(max_runs=max_runs))
    site.skip(1, 1)
    assert "warning" not in await resolve(site, outcome)


async def test_a_run_that_expired_is_counted_and_needs_no_warning():
    site = await site_with(schedule(max_runs=1))
    run_id = site.due(1)
    site.clock.now_ms += DAY_MS
    site.live.commit(CloseOp(run_id))
    resolved = await site.post("/v1/resolve", {"run_id": run_id, "outcome": "done"})
    assert (resolved["state"], site.row().reached_max_runs) == ("Skipped", True)
