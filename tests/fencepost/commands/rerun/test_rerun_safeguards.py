"""No rerun repeats work that reported success, or that was not asked for, whichever release stored or selects it."""

import asyncio

import pytest

from fencepost.errors import InputError
from fencepost.runner.checkpoint.ops import VERSION
from fencepost.runner.checkpoint.ops.attempt_ops import ReportOp
from fencepost.runner.checkpoint.tables import queries
from fencepost.worker.protocol import Finish, Interruption, Quiet
from tests.fencepost.console.dialogs.test_bulk_actions import hidden_fields, submit
from tests.support.console import console
from tests.support.management import decoded
from tests.support.shop import Shop


@pytest.fixture
def shop():
    return Shop()


def interrupt(shop, name, result):
    run_id = shop.submit(name)
    who = {"run_id": run_id, "attempt": shop.start(run_id), "incarnation": "a4", "ledger": "l1"}
    shop.live.commit(ReportOp("w1", Quiet(**who, interrupted=Interruption(result, shop.owner.clock.now_ms))))
    return run_id


def get(shop, path, **query):
    return decoded(asyncio.run(shop.owner.ask("GET", path, **query)))


@pytest.mark.parametrize("stored_under", [4, VERSION])
def test_work_that_succeeded_after_its_timeout_needs_succeeded(shop, stored_under):
    shop.live.old_rules = stored_under
    paid = interrupt(shop, "shop/paid", "succeeded")
    shop.run(shop.submit("shop/failed"))
    shop.live.old_rules = None
    output = shop.cli("rerun --namespace shop --ended-since 24h")
    assert f"left run {paid}: Quiesced work may be complete" in output
    assert shop.ids("Pending") == ["failed"]
    for command in ("rerun --namespace shop --state Quiesced", f"rerun {paid}", f"show {paid}"):
        assert "--succeeded" in shop.cli(command)
    assert shop.ids("Quiesced") == ["paid"]
    assert shop.cli("rerun --namespace shop --state Quiesced --succeeded").endswith("queued 1 rerun")


def test_selecting_quiesced_runs_overrides_only_an_unknown_result(shop):
    interrupt(shop, "shop/paid", "succeeded")
    interrupt(shop, "shop/stuck", "unknown")
    assert {job["id"]: job["reported_result"] for job in get(shop, "/v1/jobs")} == {"paid": "succeeded", "stuck": None}
    assert shop.cli("rerun --namespace shop").endswith("nothing was rerun: all 2 matches were left")
    shop.cli("rerun --namespace shop --state Quiesced")
    assert (shop.ids("Pending"), shop.ids("Quiesced")) == (["stuck"], ["paid"])


def test_an_older_client_that_posts_every_match_gets_no_quiesced_run(shop):
    stuck, failed = interrupt(shop, "shop/stuck", "unknown"), shop.run(shop.submit("shop/failed"))
    page = get(shop, "/v1/matches", action="rerun", namespace="shop")
    assert [each["run"]["run_id"] for each in page["matches"]] == [failed]
    assert [(each["run"]["run_id"], each["refusal"]["code"]) for each in page["unselected"]] == [
        (stuck, "not_selected")
    ]


def test_the_console_counts_quiesced_runs_and_asks_before_it_repeats_a_success(shop):
    paid = interrupt(shop, "shop/paid", "succeeded")
    interrupt(shop, "shop/paid-too", "succeeded")
    shop.run(shop.submit("shop/failed"))

    async def dialogs():
        async with console((shop.owner, shop.follower)) as site:
            await site.sign_in()
            return await site.get("act/rerun-all?namespace=shop"), await site.get(f"act/rerun?run_id={paid}")

    many, one = asyncio.run(dialogs())
    assert "Rerun 1 matching run" in many
    assert "Leaves 2 runs, each because Quiesced work may be complete" in many
    assert 'name="succeeded"' in one


@pytest.mark.parametrize(("version", "rerun"), [(VERSION, ["bug"]), (4, [])])
def test_a_failure_that_retry_on_excluded_is_rerun_and_a_permanent_error_is_not(shop, version, rerun):
    shop.live.old_rules = version
    shop.run(shop.submit("shop/closed"), reason="raised", permanent=True)
    bug = shop.submit("shop/bug")
    shop.run(bug, reason="raised", permanent=True, **({"retry_excluded": True} if version == VERSION else {}))
    shop.live.old_rules = None
    assert queries.run(shop.owner.db, bug).reason == "permanent"
    assert get(shop, f"/v1/runs/{bug}")["attempts"][0].get("retry_excluded", False) is bool(rerun)
    output = shop.cli("rerun --namespace shop")
    assert shop.ids("Pending") == rerun
    assert output.endswith("queued 1 rerun" if rerun else "nothing was rerun: all 2 matches were left")


def test_only_the_latest_failure_decides_whether_it_is_permanent(shop):
    run_id = shop.run(shop.submit("shop/a"), reason="raised", permanent=True, retry_excluded=True)
    shop.cli("rerun --namespace shop")
    shop.run(run_id, reason="raised", permanent=True)
    assert "--permanent" in shop.cli("rerun --namespace shop")
    assert shop.ids("Failed") == ["a"]


def test_show_and_the_console_explain_a_withdrawn_rerun(shop):
    run_id = interrupt(shop, "shop/a", "unknown")
    shop.cli(f"rerun {run_id}")
    late = Finish(run_id=run_id, attempt=1, incarnation="a4", ledger="l1", succeeded=True, ended_ms=1)
    shop.live.commit(ReportOp("w1", late))

    async def page():
        async with console((shop.owner, shop.follower)) as site:
            await site.sign_in()
            return await site.get(f"runs/{run_id}")

    for text in (shop.cli(f"show {run_id}"), asyncio.run(page())):
        assert "Its rerun was withdrawn: the work of an earlier attempt reported success." in text
    shop.cli(f"rerun {run_id} --succeeded")
    assert "Its rerun was withdrawn" not in shop.cli(f"show {run_id}")


def test_every_form_of_rerun_sets_a_timeout(shop):
    runs = [shop.run(shop.submit(f"{namespace}/a")) for namespace in ("one", "many", "web-one", "web-many")]
    shop.cli(f"rerun {runs[0]} --run-timeout 1m")
    shop.cli("rerun --namespace many --run-timeout 1m")

    async def confirm(action, query):
        async with console((shop.owner, shop.follower)) as site:
            await site.sign_in()
            dialog = await site.get(f"act/{action}?{query}")
            assert 'name="run_timeout"' in dialog
            await submit(site, action, **hidden_fields(dialog), because="slow", run_timeout="1m")

    asyncio.run(confirm("rerun", f"run_id={runs[2]}"))
    asyncio.run(confirm("rerun-all", "namespace=web-many"))
    assert [queries.run(shop.owner.db, each).timeout_ms for each in runs] == [60_000] * 4


@pytest.mark.parametrize("text", ["soon", "0s", "30d"])
def test_an_invalid_timeout_is_refused(shop, text):
    with pytest.raises(InputError, match="--run-timeout"):
        shop.cli(f"rerun --namespace shop --run-timeout {text}")
