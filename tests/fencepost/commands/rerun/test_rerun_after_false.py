"""Jobs pay as idempotent and lose the reply. Their task then declares `False`, and a person reruns them."""

from collections import Counter

import pytest

from fencepost.errors import Exit
from tests.support.required import JOB, schedule, site_with

BULK = "rerun --namespace demo"


class Payouts:
    async def start(self, idempotent=True):
        declared = {} if idempotent is None else {"idempotent": idempotent}
        self.site = await site_with(schedule(retry={"attempts": 1}, **declared))
        self.paid = Counter(self.site.fail(self.site.due(minute)) for minute in (1, 2))
        return self

    async def paste(self, command, **declared):
        """Run a command, and let a worker with this declaration take its reruns. Return the payments of each run."""
        printed = await self.site.cli(command)
        assert printed.code is Exit.DONE, printed
        query = "SELECT run_id FROM runs WHERE state = 'Pending' ORDER BY run_id"
        for (run_id,) in self.site.db.execute(query).fetchall():
            if self.site.request_permit(run_id, **declared) == "granted":
                self.paid[self.site.finish(run_id, succeeded=True)] += 1
        return list(self.paid.values())

    async def offer(self):
        return (await self.site.items())[0]["action"]


@pytest.mark.parametrize("is_bulk", [False, True])
async def test_the_rerun_is_withdrawn_and_the_next_offer_has_a_caution_and_runs(is_bulk):
    payouts = await Payouts().start()
    first = await payouts.offer()
    assert first["caution"] is None
    assert await payouts.paste(BULK if is_bulk else first["command"], idempotent=False) == [1, 1]
    shown = await payouts.site.cli(f"show {first['run_id']}")
    assert "Its rerun was withdrawn: the work is not idempotent" in shown.out
    assert (await payouts.site.cli(first["command"])).code is Exit.REFUSED

    fresh = await payouts.offer()
    assert fresh["caution"]
    assert await payouts.paste(fresh["command"], idempotent=False) == [2, 1]


async def test_a_second_bulk_rerun_needs_its_override():
    payouts = await Payouts().start()
    await payouts.paste(BULK, idempotent=False)
    await payouts.site.cli(BULK)
    assert [each["state"] for each in await payouts.site.items()] == ["Failed", "Failed"]
    assert await payouts.paste(f"{BULK} --may-have-run", idempotent=False) == [2, 2]


async def test_an_edit_of_the_schedule_withdraws_a_queued_rerun_too():
    payouts = await Payouts().start()
    await payouts.site.cli(BULK)
    await payouts.site.apply(schedule(idempotent=False))
    assert [payouts.site.request_permit(each) for each in payouts.paid] == ["denied", "denied"]


async def test_work_that_is_still_idempotent_is_rerun():
    assert await (await Payouts().start()).paste(BULK) == [2, 2]


async def test_undeclared_work_is_rerun_only_with_the_override():
    payouts = await Payouts().start(None)
    assert await payouts.paste(BULK, idempotent=False) == [1, 1]
    assert await payouts.paste(f"{BULK} --may-have-run", idempotent=False) == [2, 2]


async def test_a_run_that_a_person_names_without_a_mark_is_rerun():
    payouts = await Payouts().start()
    assert await payouts.paste(f"rerun {min(payouts.paid)}", idempotent=False) == [2, 1]


async def test_work_that_never_launched_is_rerun():
    payouts = await Payouts().start()
    await payouts.site.post("/v1/cancel", {"run_id": payouts.site.due(3)})
    assert await payouts.paste(f"{BULK} --state Cancelled", idempotent=False) == [1, 1, 1]


@pytest.mark.parametrize("required", [False, True])
@pytest.mark.parametrize("is_job", [False, True])
async def test_status_reports_the_withdrawal_until_the_work_runs_again(is_job, required):
    settings = {"retry": {"attempts": 1}, "idempotent": True, "required": required}
    site = await site_with(schedule(**settings))
    run_id = site.fail((await site.post("/v1/jobs", JOB | settings))["run_id"] if is_job else site.due(1))
    await site.cli(BULK)
    assert site.request_permit(run_id, idempotent=False) == "denied"
    assert "withdrawn" in (await site.cli("status")).out
    await site.cli(f"rerun {run_id}")
    assert site.request_permit(run_id, idempotent=False) == "granted"
    site.finish(run_id, succeeded=False)
    assert "withdrawn" not in (await site.cli("status")).out
