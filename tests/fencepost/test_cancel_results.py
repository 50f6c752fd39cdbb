"""Every interface reports a run as cancelled only if it is Cancelled."""

import msgspec
import pytest

from fencepost.client.bulk import BulkResult
from fencepost.models.bulk import BatchResult
from fencepost.runner.checkpoint.ops.attempt_ops import ReportOp
from fencepost.worker.protocol import Finish
from tests.fencepost.console.dialogs.test_bulk_actions import hidden_fields, serve, states
from tests.fencepost.console.pages.test_schedule_pages import post_action
from tests.support.management import decoded
from tests.support.shop import Shop

OTHERS = "1 run was asked to stop, and may still succeed; 1 run keeps the result of an earlier attempt"


@pytest.fixture
def shop():
    """A job that waits, one that runs, and one that has succeeded and waits for a rerun."""
    shop = Shop()
    shop.runs = {name: shop.submit(f"shop/{name}") for name in ("waiting", "running", "paid")}
    shop.start(shop.runs["running"])
    shop.cli(f"rerun --succeeded {shop.run(shop.runs['paid'], succeeded=True)}")
    return shop


def test_the_cli_does_not_count_runs_that_end_succeeded(shop):
    summary = shop.cli("cancel --namespace shop").splitlines()[-1]
    attempt = {"run_id": shop.runs["running"], "attempt": 1, "incarnation": "a4", "ledger": "l1"}
    shop.live.commit(ReportOp("w1", Finish(**attempt, succeeded=True, ended_ms=shop.owner.clock.now_ms)))
    assert states(shop, shop.runs.values()) == ["Cancelled", "Succeeded", "Succeeded"]
    assert summary == f"cancelled 1 run; {OTHERS}"


def test_the_clients_result_separates_cancelled_from_cancelling(shop):
    result = BulkResult("key", 3)
    reply = shop.post("/v1/cancel/batch", {"run_ids": list(shop.runs.values())})
    result.add(msgspec.convert(decoded(reply), BatchResult).results)
    found = [[each.run_id for each in items] for items in (result.cancelled, result.cancelling, result.changed)]
    assert found == [[shop.runs["waiting"]], [shop.runs["running"]], list(shop.runs.values())]


async def test_the_console_counts_only_cancelled_runs(shop):
    async with serve(shop) as site:
        await site.sign_in()
        dialog = await site.get("act/cancel-all?namespace=shop")
        text = await post_action(site, "cancel-all", **hidden_fields(dialog) | {"because": "wrong rates"})
    assert f"Cancelled 1 of 3; {OTHERS}." in text
    assert "outcome succeeded" not in text


@pytest.mark.parametrize("command", ["cancel", "job cancel"])
def test_a_single_cancellation_in_the_cli_explains_any_other_state(shop, command):
    waiting, running, paid = (shop.cli(f"{command} shop/{name}") for name in shop.runs)
    assert ("may still succeed" in running, "earlier one: Succeeded" in paid) == (True, True)
    assert "succeed" not in waiting.lower()


@pytest.mark.parametrize("action", ["cancel", "cancel-job"])
async def test_a_single_cancellation_in_the_console_matches_the_state(shop, action):
    expected = {
        "waiting": ("Done.", "No attempt is running"),
        "running": ("Stop requested.", "may still succeed"),
        "paid": ("Done.", "earlier one: Succeeded"),
    }
    async with serve(shop) as site:
        await site.sign_in()
        for name, run_id in shop.runs.items():
            dialog = await site.get(f"act/{action}?run_id={run_id}&namespace=shop&id={name}")
            text = await post_action(site, action, **hidden_fields(dialog) | {"because": "wrong rates"})
            assert [part for part in expected[name] if part not in text] == []
