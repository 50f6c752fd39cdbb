"""An edit of a required schedule records, or warns of, the occurrences that it leaves out."""

from unittest.mock import patch

import pytest

from fencepost.runner.checkpoint.tables.transaction import Commit
from tests.support.management import decoded
from tests.support.required import Site, operation_for, schedule, site_with

READ_ONLY = Commit.read_only

FREEZE_ADVICE = "with the old `after`, then run `fencepost unfreeze`"


async def test_pruning_a_schedule_warns_that_its_outstanding_work_cannot_run():
    site = Site()
    schedules = [schedule("kept"), schedule(), schedule("healthy")]
    origin = {"set": "shop", "source": "file"}
    await site.post("/v1/apply", {"schedules": schedules}, **origin)
    site.fail(site.due(1))
    site.skip(2, 3)
    (warning,) = (await site.post("/v1/apply", {"schedules": schedules[:1]}, prune="true", **origin))["warnings"]
    assert warning.startswith("demo/payout: its outstanding work (3 in all) cannot run once it is deleted")


async def test_an_edit_of_after_in_a_freeze_is_refused_for_the_occurrences_that_it_leaves_out():
    site = await site_with(schedule("load"), schedule("other"), schedule(after="load", required=True))
    moved = {"schedules": [schedule(after="other", required=True)]}
    await site.post("/v1/freeze", {})
    await site.post("/v1/apply", moved, strict="true", dry_run="true")
    site.clock.now_ms = site.at_ms(2)
    assert FREEZE_ADVICE in decoded(await site.send("/v1/apply", moved))["detail"]
    (warning,) = (await site.post("/v1/apply", moved, force="true"))["warnings"]
    assert warning.startswith(f"demo/payout: it leaves out the occurrences of demo/load from {site.at(1)} on")


@pytest.mark.parametrize("required", [False, True])
async def test_no_waiting_occurrence_beyond_the_limit_of_an_apply_is_dropped_silently(required):
    def dependants(upstream):
        return [schedule(f"d{n:02}", after=upstream, required=required) for n in range(25)]

    site = await site_with(schedule("load", overlap="allow", max_concurrent=50), schedule("other"), *dependants("load"))
    assert all(site.due(minute, "load") for minute in range(1, 51))
    reply = await site.send("/v1/apply", {"schedules": dependants("other")})
    if required:
        assert (reply.status, decoded(reply)["detail"][:17]) == (409, "Refused: demo/d24")
        await site.apply(*dependants("other")[:24])
        await site.apply(*dependants("other"))
    else:
        assert [each[:8] for each in decoded(reply)["warnings"] if "have no record" in each] == ["demo/d24"]
    assert site.db.execute("SELECT COUNT(*) FROM skips").fetchone() == (1_250 if required else 1_200,)


async def test_a_revival_names_the_missed_occurrences_beyond_the_limit_of_an_apply():
    site, origin = Site(), {"set": "shop", "source": "file"}
    schedules = [schedule("load"), schedule(after="load")]
    await site.post("/v1/apply", {"schedules": schedules}, **origin)
    await site.post("/v1/apply", {"schedules": schedules[:1]}, prune="true", **origin)
    for minute in range(1, 5):
        site.succeed(site.due(minute, "load"))
    with patch.object(Commit, "read_only", lambda *args: with_budget(READ_ONLY(*args), 2)):
        unrecorded, missed = (await site.post("/v1/apply", {"schedules": schedules}, **origin))["warnings"]
    assert f"have no record, such as {site.at(4)}" in unrecorded
    assert f"from {site.at(1)} to {site.at(4)}" in missed


def with_budget(commit, budget):
    commit.displace_budget = budget
    return commit


async def test_a_freeze_refuses_to_move_required_work_away_from_unplanned_occurrences():
    moved = {"schedules": [schedule("check", after="load"), schedule(after="check")]}
    site = await site_with(schedule("load"), schedule(after="load"))
    await site.post("/v1/freeze", {})
    assert (await site.send("/v1/apply", moved, dry_run="true")).status == 200
    site.clock.now_ms = site.at_ms(1)
    reply = await site.send("/v1/apply", moved)
    assert (reply.status, FREEZE_ADVICE in decoded(reply)["detail"]) == (409, True)
    await site.post("/v1/unfreeze", {})
    assert (await operation_for(site, "/v1/apply", moved)).affected == (("demo", "load"),)
