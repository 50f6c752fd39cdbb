"""A button or dialog that runs past work does nothing once that work has changed."""

import pytest

from fencepost.runner.checkpoint.ops.attempt_ops import LoseOp
from tests.fencepost.commands.rerun.test_marks import pending, trigger
from tests.fencepost.console.dialogs.test_resolve_actions import act, hidden_fields
from tests.fencepost.console.dialogs.test_review import confirmations, form_of, send
from tests.fencepost.console.test_outstanding_work import buttons, serve
from tests.support.management import RECOVERY
from tests.support.occurrences import HARMLESS
from tests.support.required import DAY_MS, schedule, site_with


@pytest.mark.parametrize(
    ("name", "query"),
    [
        ("rerun", "run_id={run}"),
        ("rerun-all", "schedule=demo/payout"),
        ("backfill", "schedule=demo/payout&from={at}&to={at}&include_skipped=true"),
    ],
)
async def test_a_dialog_that_was_open_during_a_manual_run_starts_nothing(name, query):
    work = await site_with(schedule(**HARMLESS))
    query = query.format(run=work.fail(work.due(1)), at=work.at(2))
    work.skip(2, 2)
    async with serve(work) as site:
        await site.sign_in()
        fields = hidden_fields(await site.get(f"act/{name}?{query}"))
        work.succeed(await trigger(work))
        outcome = await (await site.post(f"act/{name}", **fields, because="paged")).text()
        assert ("out of date: a manual run" in outcome, pending(work)) == (True, [])
        await act(site, name, query)
    assert len(pending(work)) == 1


async def test_the_button_of_an_old_tab_reruns_once():
    work = await site_with()
    run_id = work.fail(work.due(1))
    async with serve(work) as site:
        await site.sign_in()
        rerun, _ = buttons(await site.get())
        await act(site, *rerun)
        work.fail(run_id)
        _, outcome = await act(site, *rerun)
    assert ("reload the page" in outcome, "Try again" in outcome, pending(work)) == (True, False, [])


async def test_the_answers_of_one_review_are_outdated_by_a_trigger_but_not_by_each_other():
    work, run_ids = await site_with(schedule(params={"n": {"type": "integer", "default": 9}})), []
    for n in range(3):
        run_ids.append(work.launch((await work.named("/v1/trigger", params={"n": n}))["run_id"]))
        work.live.commit(LoseOp(run_ids[-1], 1, "worker_out_of_contact"))
        work.clock.now_ms += DAY_MS // 24
        (row,) = await work.get("/v1/unknown")
        body = {name: row[name] for name in ("run_id", "attempt", "row_revision")}
        statement = dict.fromkeys(("attester", "statement", "evidence"), "checked")
        await work.post("/v1/attest", body | statement, principal=RECOVERY)
    done, *not_done = run_ids
    async with serve(work) as site:
        await site.sign_in()
        text = await site.get("review")
        form = form_of(text) | confirmations(text) | {f"answer.{each}": "not_done" for each in not_done}
        work.succeed(await trigger(work))
        refused = await send(site, form)
        assert (refused.count("out of date"), "succeeded at" in refused, pending(work)) == (2, True, [])
        assert not form_of(refused).keys() & confirmations(refused).keys(), "a new caution needs a new confirmation"
        form = form_of(refused) | confirmations(refused) | {f"answer.{done}": "done"}
        assert "3 of 3 runs settled" in await send(site, form)
    assert pending(work) == not_done
