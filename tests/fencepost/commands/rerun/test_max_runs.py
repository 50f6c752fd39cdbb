"""Three instalments stay three, whatever is skipped, backfilled or resolved."""

from datetime import UTC, date, datetime, timedelta
from functools import partial

import pytest

import fencepost
import fencepost.testing
from fencepost.errors import Exit
from tests.support.item_commands import command_of
from tests.support.required import schedule, site_with


async def resolve(site, minute, outcome):
    span = f"--from {site.at(minute)} --to {site.at(minute)}"
    assert (await site.cli(f"resolve demo/payout {span} --{outcome} --because checked")).code is Exit.DONE


async def backfill(site, first, last, options=""):
    return await site.cli(
        f"backfill demo/payout --from {site.at(first)} --to {site.at(last)} --include-skipped {options}"
    )


async def paste_advice(site):
    for command in dict.fromkeys(filter(None, map(command_of, await site.items()))):
        await site.cli(command)
    return site.work()


async def test_a_skip_counts_once_while_it_is_outstanding_done_or_backfilled():
    site = await site_with(schedule(max_runs=9))
    site.skip(1, 3)
    counts = [site.row().planned_runs]
    for outcome in ("done", "not-needed", "undo"):
        await resolve(site, 2, outcome)
        counts.append(site.row().planned_runs)
    await backfill(site, 1, 2)
    assert [*counts, site.row().planned_runs] == [3, 3, 2, 3, 3]


async def test_overlap_skips_stop_at_the_limit():
    site = await site_with(schedule(max_runs=3))
    running = site.launch(site.due(1))
    site._plan("payout", 5, due=tuple(map(site.at_ms, range(2, 6))))
    site.finish(running, succeeded=True)
    assert await paste_advice(site) == [("payout", 2), ("payout", 3)]
    assert await site.items() == []


async def test_a_backfill_beyond_the_limit_needs_force():
    site = await site_with(schedule(max_runs=3, required=False))
    site.skip(1, 3)
    site.succeed(site.due(4))
    assert f"omitted: {site.at(3)} (beyond" in (await backfill(site, 1, 3)).out
    assert site.work() == [("payout", 1), ("payout", 2)]
    assert (site.due(5), (await backfill(site, 3, 3)).code, site.work()) == (None, Exit.REFUSED, [])
    await backfill(site, 3, 3, "--force")
    assert site.work() == [("payout", 3)]


@pytest.mark.parametrize("upstream", ["fails", "is skipped for longer"])
async def test_a_dependant_gets_its_last_instalment_and_no_more(upstream):
    site = await site_with(schedule("load"), schedule(after="load", max_runs=2))
    site.due(1, "load")
    site.work()
    site.fail(site.due(2, "load")) if upstream == "fails" else site.skip(2, 4, name="load")
    assert site.row().reached_max_runs
    assert [minute for name, minute in await paste_advice(site) if name == "payout"] == [2]


async def test_a_skip_from_before_the_upgrade_counts_only_once_it_is_backfilled():
    site = await site_with(schedule(max_runs=3))
    site.live.version = 12
    site.skip(1, 1)
    site.succeed(site.due(2))
    site.skip(3, 3)
    site.live.version = 13
    await resolve(site, 1, "not-needed")
    assert site.row().planned_runs == 1
    await backfill(site, 3, 3)
    assert site.row().planned_runs == 2


async def test_a_skip_from_before_a_deletion_does_not_lower_the_new_count():
    site = await site_with(schedule(max_runs=3))
    site.skip(1, 1)
    await site.named("/v1/delete")
    await site.apply(schedule(max_runs=3))
    site.succeed(site.due(2))
    await resolve(site, 1, "not-needed")
    assert site.row().planned_runs == 1


@pytest.mark.parametrize("once", [None, {"id": "collect", "per": "month"}])
@pytest.mark.parametrize(("march", "months"), [("backfill", [1, 2, 3]), ("done", [1, 2]), ("not_needed", [1, 2, 8])])
def test_the_planner_ends_a_long_outage_at_the_limit(monkeypatch, once, march, months):
    monkeypatch.setattr("fencepost.worker.task._tasks", {})
    monkeypatch.setattr("fencepost.worker.task_policy._policies", {})
    paid = []

    @fencepost.task("collect")
    def collect(run: fencepost.Run):
        paid.append(run.local_time.month)

    client = fencepost.testing.Client(now=datetime(2027, 1, 1, tzinfo=UTC))
    client.put_schedule(
        "shop/collect", task="collect", cron="0 6 2 * *", max_runs=3, **({"once": once} if once else {})
    )
    client.advance(timedelta(days=10))
    client.pause("shop/collect")
    client.advance(timedelta(days=130))
    client.resume("shop/collect", catch_up=True)
    client.advance(timedelta(days=50))
    assert sum(each.outstanding.count for each in client.runs(outstanding=True)) == 2
    last = date(2027, 3 if march == "backfill" else 2, 2)
    client.backfill("shop/collect", since=date(2027, 2, 2), until=last, include_skipped=True)
    if march != "backfill":
        client.resolve_range("shop/collect", march, since=date(2027, 3, 2), until=date(2027, 3, 2), because="checked")
    client.advance(timedelta(days=120))
    assert (paid, list(client.runs(outstanding=True))) == (months, [])


@pytest.mark.parametrize("shift", [{}, {"shift": {"to": "previous"}, "exclude": ["sun"]}], ids=["plain", "shift"])
def test_a_day_after_the_last_instalment_needs_force_and_is_collected_once(monkeypatch, shift):
    monkeypatch.setattr("fencepost.worker.task._tasks", {})
    monkeypatch.setattr("fencepost.worker.task_policy._policies", {})
    paid = []

    @fencepost.task("collect")
    def collect(run: fencepost.Run):
        paid.append(run.local_time.day)

    client = fencepost.testing.Client(now=datetime(2027, 3, 1, tzinfo=UTC))
    put = partial(client.put_schedule, "shop/collect", task="collect", cron="0 6 * * 1-5", **shift)
    put(max_runs=3)
    client.advance("5d")
    backfill = partial(client.backfill, "shop/collect", since=date(2027, 3, 4), until=date(2027, 3, 4))
    with pytest.raises(fencepost.Refused) as refusal:
        backfill()
    assert refusal.value.code == "max_runs"
    for _ in range(2):
        backfill(force=True)
        client.advance("1m")
    put(max_runs=5)
    client.advance("7d")
    assert paid == [1, 2, 3, 4, 8]
