"""A person who rules out one reason for caution must have been told of the others."""

import re

import pytest

from fencepost.errors import Exit
from tests.support.required import schedule, site_with


async def run_manually(site, name):
    site.succeed((await site.named("/v1/trigger", name))["run_id"])


async def caution_of(site):
    (item,) = await site.items()
    return " ".join(each["text"] for each in item["reasons"])


async def test_other_runs_do_not_hide_that_the_work_was_cut_off():
    site = await site_with(schedule())
    site.report(site.launch(site.due(1)), succeeded=False, reason="timeout", ended_ms=site.clock.now_ms)
    await run_manually(site, "payout")
    (item,) = await site.items()
    assert [each["code"] for each in item["reasons"]] == ["other_run", "attempt"]


async def test_a_failed_upstream_names_each_dependant_that_was_run_manually():
    dependants = [schedule(name, after="payout", required=False) for name in ("bonus", "mail", "wages")]
    site = await site_with(schedule(), *dependants)
    site.fail(site.due(1))
    await run_manually(site, "bonus")
    await run_manually(site, "wages")
    caution = await caution_of(site)
    assert "Attempt 1" in caution
    assert sorted(re.findall(r"demo/(\w+)", caution)) == ["bonus", "wages"]


@pytest.mark.parametrize("edited", [("bonus", "wages"), ("payout", "wages")])
async def test_one_edit_does_not_hide_another(edited):
    chain = [schedule(), *(schedule(name, after="payout", required=False) for name in ("bonus", "wages"))]
    site = await site_with(*chain)
    site.skip(1, 1)
    await site.apply(*(each | {"command": {"argv": [each["name"], "2"]}} for each in chain if each["name"] in edited))
    assert set(re.findall(r"demo/(\w+)", await caution_of(site))) == set(edited) - {"payout"}


async def test_a_bulk_preview_says_which_definition_each_command_runs():
    site = await site_with(schedule(idempotent=False))
    site.fail(site.due(1))
    await site.apply(schedule(idempotent=False, command={"argv": ["payout", "batch-2"]}))
    preview = await site.cli("rerun --schedule demo/payout --dry-run")
    (old,) = re.findall(r"uses the old definition, and --current the new one.* `(.+?)`", preview.err)
    assert "--current" not in old

    rerun = await site.cli(old)
    assert rerun.code is Exit.DONE
    # Letting it finish and then running the other definition would do the work twice.
    assert "cancel the rerun with --pending, and only if that succeeds, rerun with --current" in rerun.out
