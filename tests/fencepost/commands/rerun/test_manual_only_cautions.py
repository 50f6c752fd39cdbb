"""A manual-only schedule has no periods, so an open failure shows which of its runs may be the same work."""

import pytest

from tests.support.required import site_with

PAYOUT = {"namespace": "demo", "name": "payout", "manual": True, "idempotent": False, "command": {"argv": ["pay"]}}


async def trigger(site, finish):
    site.clock.now_ms += 1_000
    run_id = (await site.named("/v1/trigger"))["run_id"]
    finish(run_id)
    site.clock.now_ms += 1_000
    return run_id


@pytest.mark.parametrize(("resolved", "is_named"), [("never", True), ("afterwards", True), ("before", False)])
async def test_a_second_failure_names_the_run_that_made_up_for_the_first(resolved, is_named):
    site = await site_with(PAYOUT)
    unrelated = await trigger(site, site.succeed)
    first = await trigger(site, site.fail)
    paid = await trigger(site, site.succeed)
    resolve = f"resolve {first} --done --because paid"
    if resolved == "before":
        assert (await site.cli(resolve)).code == 0
    second = await trigger(site, site.fail)
    if resolved == "afterwards":
        assert (await site.cli(resolve)).code == 0
    shown = (await site.cli(f"show {second}")).out
    assert (paid in shown) is is_named
    assert unrelated not in shown
