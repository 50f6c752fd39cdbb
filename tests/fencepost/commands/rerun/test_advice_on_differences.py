"""Advice on a run names what sets it apart: killed processes, a corrected definition or other parameters."""

import pytest

from fencepost.runner.checkpoint.tables import queries
from fencepost.worker.protocol import BACKGROUND, Accept, Interruption, Quiet
from tests.support.required import schedule, site_with

OTHER_PARAMS = "with other parameters"


def upload(script, **settings):
    return schedule(command={"argv": ["sh", "-c", script]}, **settings)


async def killed_upload(**settings):
    site = await site_with(upload("upload &", **settings))
    run_id = site.launch(site.due(1))
    site.report(run_id, Accept, execution_id="x", started_ms=site.clock.now_ms)
    site.report(run_id, Quiet, stop_cause=BACKGROUND, interrupted=Interruption("succeeded", site.clock.now_ms))
    return site, run_id


async def test_killed_processes_are_no_success_and_the_corrected_script_is_offered():
    site, _ = await killed_upload()
    before = (await site.cli("runs --outstanding")).out
    assert ((await site.items())[0]["verdict"], "background work" in before) == ("may_have_run", True)
    assert "--current" not in before
    await site.apply(upload("upload & wait"))
    assert "--current" in (await site.cli("runs --outstanding")).out


@pytest.mark.parametrize(("required", "is_resolved"), [(True, False), (False, False), (True, True)])
async def test_show_offers_the_corrected_script_beside_the_override(required, is_resolved):
    site, run_id = await killed_upload(required=required)
    if is_resolved:
        await site.cli(f"resolve {run_id} --not-needed --because later")
    assert "--current" not in (await site.cli(f"show {run_id}")).out
    await site.apply(upload("upload & wait", required=required))
    shown = (await site.cli(f"show {run_id}")).out
    assert ("--succeeded" in shown, "--current" in shown) == (True, True)
    await site.cli(f"rerun {run_id} --succeeded --current")
    assert queries.run(site.db, run_id).digest == site.row().digest


@pytest.mark.parametrize(("order", "is_other"), [("7", True), ("6", False)])
async def test_the_caution_on_a_skipped_trigger_says_that_the_other_run_has_other_parameters(order, is_other):
    refund = {"namespace": "demo", "name": "refund", "manual": True, "command": {"argv": ["refund"]}}
    site = await site_with(refund | {"params": {"order": {}}})
    first = site.launch((await site.named("/v1/trigger", "refund", params={"order": "6"}))["run_id"])
    site.clock.now_ms += 1_000
    skipped = await site.named("/v1/trigger", "refund", params={"order": order})
    site.clock.now_ms += 1_000
    site.finish(first, succeeded=True)
    for command in ("runs --outstanding", f"show {skipped['run_id']}"):
        printed = (await site.cli(command)).out
        assert (first in printed, OTHER_PARAMS in printed) == (True, is_other)


@pytest.mark.parametrize(("params", "is_other"), [({"account": "7"}, True), ({}, False)])
async def test_an_occurrence_has_the_default_parameters(params, is_other):
    site = await site_with(schedule(params={"account": {"default": "all"}}))
    site.fail(site.due(1))
    site.succeed((await site.named("/v1/trigger", params=params))["run_id"])
    assert (OTHER_PARAMS in (await site.cli("runs --outstanding")).out) is is_other
