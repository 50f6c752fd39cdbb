"""A typed rerun or backfill names the run with which it may pay a chain's payout twice."""

import pytest

from tests.support.once_shop import OnceShop
from tests.support.required import Site, schedule


async def load_and_payout(*, has_link_between=False):
    work, settings = Site(), {"required": False, "idempotent": False}
    between = [schedule("check", after="load", required=False)] * has_link_between
    payout = schedule(after="check" if between else "load", idempotent=False)
    await work.apply(schedule("load", **settings), *between, payout)
    return work


async def trigger_payout(work):
    return (await work.named("/v1/trigger"))["run_id"]


async def printed(work, line):
    result = await work.cli(line)
    return result.out + result.err


@pytest.mark.parametrize(
    "line", ["show {}", "rerun {} --succeeded", "rerun --schedule demo/load --may-have-run --dry-run"]
)
async def test_the_rerun_of_an_upstream_names_the_manual_run_that_paid_its_dependant(line):
    work = await load_and_payout()
    load = work.fail(work.due(1, "load"))
    manual = await trigger_payout(work)
    work.succeed(manual)
    assert f"demo/payout: Manual run {manual} succeeded" in await printed(work, line.format(load))


async def test_the_backfill_of_an_upstream_names_the_manual_run_that_paid_its_dependant():
    work = await load_and_payout()
    work.skip(1, 1, name="load")
    manual = await trigger_payout(work)
    work.succeed(manual)
    line = f"backfill demo/load --from {work.at(1)} --to {work.at(1)} --include-skipped --dry-run"
    assert f"demo/payout: Manual run {manual} succeeded" in await printed(work, line)


@pytest.mark.parametrize("has_link_between", [False, True])
@pytest.mark.parametrize("line", ["show {}", "rerun {}", "rerun --schedule demo/payout --may-have-run --dry-run"])
async def test_the_rerun_of_a_manual_run_names_the_upstream_run_that_is_about_to_pay(line, has_link_between):
    work = await load_and_payout(has_link_between=has_link_between)
    load = work.fail(work.due(1, "load"))
    manual = work.fail(await trigger_payout(work))
    assert load not in await printed(work, f"show {manual}")
    await work.post("/v1/rerun", {"run_id": load})
    assert f"Upstream run {load} is Pending" in await printed(work, line.format(manual))


async def test_a_manual_run_has_no_caution_about_an_upstream_run_that_will_not_start_its_schedule():
    work = await load_and_payout()
    load = work.launch(work.due(1, "load"))
    manual = work.fail(await trigger_payout(work))
    (item,) = await work.get("/v1/runs", outstanding="true")
    assert load in {each.get("run_id") for each in item["outstanding"]["action"]["reasons"]}
    await work.cli(f"resolve demo/payout --from {work.at(1)} --to {work.at(1)} --not-needed --because replaced")
    assert load not in await printed(work, f"show {manual}")


def test_the_python_client_returns_both_cautions():
    shop = OnceShop(once=None)
    shop.add_dependant(idempotent=False)
    shop.failing |= {"pay", "report"}
    manual = shop.client.trigger("shop/report").run_id
    shop.go_to(0, 12)
    (load,) = shop.client.runs(schedule="shop/pay")
    assert manual in " ".join(shop.client.rerun(load.run_id).warnings)
    assert load.run_id in " ".join(shop.client.rerun(manual).warnings)
