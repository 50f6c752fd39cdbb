"""Refunds are manual runs of one schedule, each for its own order. The tests follow the advice and count refunds."""

import re
from collections import Counter

import pytest

from tests.support.console import console
from tests.support.management import VIEWER
from tests.support.required import schedule, site_with

REFUND = {
    "namespace": "demo",
    "name": "refund",
    "manual": True,
    "required": True,
    "idempotent": False,
    "retry": {"attempts": 1, "on_exit_codes": [1]},
    "params": {"order": {"type": "string"}},
    "command": {"argv": ["refund"]},
}
BULK = "fencepost rerun --schedule .*"


class Shop:
    async def start(self, refused, **settings):
        """Trigger a refund for each of these orders, which the bank refuses."""
        self.site, self.orders, self.refunds = await site_with(REFUND | settings), {}, Counter()
        for order in refused:
            self.site.fail((await self.trigger(order))["run_id"])
        return self

    async def trigger(self, order):
        self.site.clock.now_ms += 1_234
        reply = await self.site.named("/v1/trigger", "refund", params={"order": order})
        self.orders[reply["run_id"]] = order
        return reply

    async def paste(self, command):
        await self.site.cli(command.replace("TEXT", "checked"))
        query = "SELECT run_id FROM runs WHERE state = 'Pending' ORDER BY run_id"
        for (run_id,) in self.site.db.execute(query).fetchall():
            self.refunds[self.orders[self.site.succeed(run_id)]] += 1
        return self.refunds

    async def listing(self):
        return (await self.site.cli("runs --outstanding")).out


def commands_in(reply, verb):
    return re.findall(f"`(fencepost {verb} .*?)`", " ".join(reply["warnings"]))


async def test_the_bulk_rerun_refunds_each_order_once():
    shop = await Shop().start("abc")
    printed = await shop.listing()
    assert re.findall('parameters: order="(.)"', printed) == ["a", "b", "c"]
    (command,) = re.findall(BULK, printed)
    for _ in range(2):
        assert await shop.paste(command) == Counter("abc")


async def test_the_advice_names_the_override_that_the_bulk_rerun_needs_after_ordinary_failures():
    shop = await Shop().start("abc", retry={"attempts": 1})
    printed = await shop.listing()
    (command,) = re.findall(BULK, printed)
    assert await shop.paste(command) == Counter()
    (override,) = re.findall(r"add (--[a-z-]+)", printed)
    assert await shop.paste(f"{command} {override}") == Counter("abc")


@pytest.mark.parametrize("settings", [{}, {"idempotent": True}], ids=["listed exit code", "idempotent"])
async def test_no_override_is_named_if_a_repeat_is_safe(settings):
    assert "--may-have-run" not in await (await Shop().start("abc", **settings)).listing()


async def test_the_bulk_rerun_covers_only_the_runs_that_were_shown():
    shop = await Shop().start("abcdefg")
    (command,) = re.findall(BULK, (await shop.site.cli("runs --outstanding --limit 5")).out)
    assert await shop.paste(command) == Counter("abcde")


async def test_a_later_trigger_outdates_the_bulk_rerun():
    shop = await Shop().start("ab")
    (command,) = re.findall(BULK, await shop.listing())
    await shop.trigger("a")
    assert await shop.paste(command) == Counter("a")


@pytest.mark.parametrize("orders", ["a", "aba"])
async def test_no_bulk_rerun_is_offered_for_one_run_or_for_the_same_order_twice(orders):
    assert re.findall(BULK, await (await Shop().start(orders)).listing()) == []


@pytest.mark.parametrize("refused", ["a", "abc"])
async def test_a_trigger_beside_failures_leads_to_recover_and_resolves_none(refused):
    reply = await (await Shop().start(refused)).trigger("b")
    assert (commands_in(reply, "recover"), commands_in(reply, "resolve")) == (["fencepost recover demo/refund"], [])


@pytest.mark.parametrize(("order", "offers"), [("b", 1), ("d", 0)])
async def test_a_trigger_is_cancelled_only_after_a_success_for_its_own_order(order, offers):
    shop = await Shop().start("abc")
    shop.site.succeed((await shop.trigger(order))["run_id"])
    assert len(commands_in(await shop.trigger(order), "cancel")) == offers


@pytest.mark.parametrize(("order", "offers"), [("a", 1), ("b", 0)])
async def test_a_trigger_is_cancelled_only_for_the_retry_of_its_own_order(order, offers):
    retry = {"attempts": 2, "on_exit_codes": [1], "backoff_ms": 60_000}
    reply = await (await Shop().start("a", retry=retry, overlap="queue_all")).trigger(order)
    assert ("waits for a retry" in reply["warnings"][0], len(commands_in(reply, "cancel"))) == (True, offers)


@pytest.mark.parametrize(("default", "given", "verdict"), [(7, 7, "succeeded"), (7, 30, "may_have_run")])
async def test_a_manual_run_has_done_a_failures_work_only_with_its_parameters(default, given, verdict):
    site = await site_with(schedule(params={"days": {"default": default}}))
    site.fail(site.due(1))
    site.succeed((await site.named("/v1/trigger", params={"days": given}))["run_id"])
    assert [each["verdict"] for each in await site.items()] == [verdict]


@pytest.mark.parametrize("is_viewer", [False, True])
async def test_the_console_shows_the_values_as_text_and_not_to_viewers(is_viewer):
    site = (await Shop().start(["<order-7>"])).site
    async with console((site.voter, site.follower)) as browser:
        await (browser.sign_in(VIEWER) if is_viewer else browser.sign_in())
        for path in ("", "schedules/demo/refund"):
            page = await browser.get(path)
            assert ("demo/refund" in page, "&lt;order-7&gt;" in page) == (True, not is_viewer)
    assert "order-7" not in str((await site.get("/v1/status"))["conditions"])
