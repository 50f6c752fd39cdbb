"""A person triggers a payout whose upstream is slow, and follows what is printed. Each test counts the launches."""

import html
import re
from collections import Counter

import pytest

from fencepost.errors import Exit
from fencepost.runner.checkpoint.apply.recovery.restore import Restore, restore
from fencepost.runner.checkpoint.ops.attempt_ops import LoseOp
from fencepost.runner.checkpoint.tables import queries
from tests.fencepost.console.dialogs.test_bulk_actions import hidden_fields
from tests.support.console import console
from tests.support.item_commands import command_of
from tests.support.required import DAY_MS, attest, schedule, site_with


class Chain:
    """load, check, payout and receipt, each after the one before. The first load is running."""

    async def start(self, load=None, **payout):
        self.site = await site_with(
            schedule("load", required=False, **load or {}),
            schedule("check", after="load", required=False),
            schedule(after="check", idempotent=False, **payout),
            schedule("receipt", after="payout"),
        )
        self.launches = Counter()
        self.load = self.site.launch(self.site.due(1, "load"))
        return self

    def work(self):
        """Let every run that can start succeed. Return how often the payout and its receipt have launched."""
        while run := next((each for each in self._pending() if each.holds_slot or each.concurrent), None):
            self.launches[run.schedule] += 1
            self.site.succeed(run.run_id)
        return self.launches["payout"], self.launches["receipt"]

    def _pending(self):
        rows = self.site.db.execute("SELECT run_id FROM runs WHERE state = 'Pending' ORDER BY run_id").fetchall()
        return [queries.run(self.site.db, each) for (each,) in rows]

    def finish_load(self, *, succeeded=True):
        self.site.finish(self.load, succeeded=succeeded)
        return self.work()

    async def paste(self, command):
        printed = await self.site.cli(command.replace("TEXT", "checked"))
        assert printed.code is Exit.DONE, printed
        return printed.out

    async def trigger_and_resolve(self):
        (command,) = re.findall("`(fencepost resolve .*?)`", await self.paste("trigger demo/payout"))
        return await self.paste(command)

    async def resolve(self, decision, name="payout"):
        at = self.site.at(1)
        return await self.paste(f"resolve demo/{name} --from {at} --to {at} {decision} --because TEXT")

    async def outstanding(self):
        return {each["schedule"]: each for each in await self.site.items()}


async def test_a_warning_that_is_ignored_pays_twice():
    chain = await Chain().start()
    printed = await chain.paste("trigger demo/payout")
    assert f"waits for run {chain.load} of demo/load" in printed
    assert "now, before the upstream finishes" in printed
    assert "backfill its dependants only once this run has succeeded" in printed
    chain.work()
    assert chain.finish_load() == (2, 1)


@pytest.mark.parametrize("required", [False, True])
@pytest.mark.parametrize("upstream", ["running", "retrying", "rerunning", "unknown", "released", "half done"])
async def test_the_printed_commands_pay_once_and_send_one_receipt(upstream, required):
    settings = {"retrying": {"retry": {"attempts": 2, "backoff_ms": 1_000}}, "released": {"on_unknown": "release"}}
    chain = await Chain().start(settings.get(upstream), required=required)
    site = chain.site
    if upstream in {"unknown", "released"}:
        site.live.commit(LoseOp(run_id=chain.load, attempt=1, why="worker_out_of_contact"))
    elif upstream != "running":
        site.finish(chain.load, succeeded=upstream == "half done")
    if upstream == "rerunning":
        await chain.paste(f"rerun {chain.load}")

    (backfill,) = re.findall("fencepost backfill .*", await chain.trigger_and_resolve())
    site.clock.now_ms += 10_000
    chain.work()
    if upstream in {"running", "unknown", "released"}:
        chain.finish_load()
    assert (chain.work(), chain.launches["check"]) == ((1, 0), 1)
    assert list(await chain.outstanding()) == ["receipt"]
    await chain.paste(backfill)
    assert (chain.work(), await chain.outstanding()) == ((1, 1), {})


@pytest.mark.parametrize("by_hand", ["load", "check"])
async def test_required_work_far_below_a_resolution_is_offered_the_backfill_that_reaches_it(by_hand):
    chain = await Chain().start(required=False)
    if by_hand == "check":
        await chain.resolve("--done", "check")
        chain.finish_load()
    else:
        chain.finish_load(succeeded=False)
        await chain.paste(f"resolve {chain.load} --done --because TEXT")
    receipt = (await chain.outstanding())["receipt"]
    assert "demo/load" not in receipt["note"]
    await chain.paste(receipt["action"]["command"])
    assert (chain.work(), await chain.outstanding()) == ((1, 1), {})


async def test_one_manual_run_resolves_one_of_several_waiting_occurrences():
    chain = await Chain().start({"overlap": "queue_all"}, overlap="queue_all")
    chain.site.due(2, "load")
    printed = await chain.paste("trigger demo/payout")
    (command,) = re.findall("`(fencepost resolve .*?)`", printed)
    assert ("like 1 before it" in printed, chain.site.at(2) in command) == (True, True)
    await chain.paste(command)
    chain.work()
    assert chain.finish_load() == (2, 1)


async def test_outstanding_work_is_counted_beside_a_waiting_occurrence():
    chain = await Chain().start()
    chain.finish_load(succeeded=False)
    chain.site.due(2, "load")
    printed = await chain.paste("trigger demo/payout")
    (command,) = re.findall("`(fencepost resolve .*?)`", printed)
    assert ("outstanding work (1 in all)" in printed, chain.site.at(2) in command) == (True, True)


async def test_a_resolved_occurrence_is_neither_late_nor_warned_of():
    chain = await Chain().start(required=False)
    chain.site.clock.now_ms += 2 * DAY_MS
    assert [each["name"] for each in (await chain.site.get("/v1/status"))["late"]] == ["receipt"]
    await chain.resolve("--not-needed")
    assert not (await chain.site.get("/v1/status")).get("late")
    assert "waits" not in await chain.paste("trigger demo/payout")


async def test_a_manual_run_of_the_upstream_starts_nothing_that_a_trigger_would_wait_for():
    chain = await Chain().start()
    chain.finish_load()
    await chain.paste("trigger demo/load")
    assert "waits" not in await chain.paste("trigger demo/payout")


async def test_a_trigger_with_other_parameters_is_offered_no_resolution():
    chain = await Chain().start(params={"account": {"default": "all"}})
    printed = await chain.paste("trigger demo/payout --param account=7")
    assert ("waits for run" in printed, "fencepost resolve" in printed) == (True, False)


async def test_the_manual_run_is_outstanding_if_it_fails_after_the_resolution():
    chain = await Chain().start()
    await chain.trigger_and_resolve()
    (manual,) = chain.site.run_ids() - {chain.load}
    chain.site.fail(manual)
    assert chain.finish_load() == (0, 0)
    assert (await chain.outstanding())["payout"]["run_id"] == manual


@pytest.mark.parametrize("required", [False, True])
async def test_it_waits_again_after_an_undo(required):
    chain = await Chain().start(required=required)
    await chain.resolve("--done")
    await chain.resolve("--undo")
    assert list(await chain.outstanding()) == ["receipt"]
    assert f"It waits for run {chain.load}" in (await chain.outstanding())["receipt"]["note"]
    assert "waits for demo/load" in await chain.paste("why demo/payout")
    assert (chain.finish_load(), await chain.outstanding()) == ((1, 1), {})


@pytest.mark.parametrize("succeeded", [False, True])
async def test_it_is_outstanding_after_an_undo_once_the_upstream_has_finished(succeeded):
    chain = await Chain().start()
    await chain.resolve("--done")
    chain.finish_load(succeeded=succeeded)
    await chain.resolve("--undo")
    items = await chain.outstanding()
    assert (chain.work(), set(items)) == ((0, 0), {"payout", "receipt"})
    (command,) = (each["action"]["command"] for each in items.values() if command_of(each))
    await chain.paste(command)
    assert (chain.work(), await chain.outstanding()) == ((1, 1), {})


async def test_an_undo_does_not_clear_work_that_was_outstanding_before():
    chain = await Chain().start()
    chain.finish_load(succeeded=False)
    await chain.paste(f"rerun {chain.load}")
    await chain.resolve("--done")
    await chain.resolve("--undo")
    assert "payout" in await chain.outstanding()
    assert chain.work() == (1, 1)


async def test_an_undo_after_an_edit_of_the_chain_leaves_it_outstanding():
    chain = await Chain().start()
    await chain.resolve("--done")
    await chain.site.apply(schedule(after="load"))
    await chain.resolve("--undo")
    assert chain.finish_load() == (0, 0)
    assert "payout" in await chain.outstanding()


async def test_an_undo_does_not_hide_that_a_restore_may_have_lost_its_run():
    chain = await Chain().start()
    restore(chain.site.db, Restore(2, chain.site.clock.now_ms, "olga", "gone"))
    chain.site.live.machine.clear_caches()
    chain.site.clock.now_ms += 3_600_000
    await chain.resolve("--done")
    attest(chain.site, chain.load)
    await chain.resolve("--undo")
    item = (await chain.outstanding())["payout"]
    assert (item["may_have_run"], command_of(item)) == (True, None)


async def test_an_upstream_that_outlasts_the_resolutions_retention_starts_no_payment():
    chain = await Chain().start(retention_s=DAY_MS // 1_000)
    await chain.resolve("--done")
    await chain.resolve("--done", "receipt")
    chain.site.prune(40 * DAY_MS)
    assert chain.finish_load() == (0, 0)


async def test_the_console_warns_before_the_trigger_and_resolves_the_occurrence():
    chain = await Chain().start()
    async with console((chain.site.voter, chain.site.follower)) as browser:
        await browser.sign_in()
        dialog = await browser.get("act/trigger?schedule=demo/payout")
        assert ("a run of demo/load" in dialog, "before the upstream finishes" in dialog) == (True, True)
        await browser.post("act/trigger", **hidden_fields(dialog))
        (link,) = re.findall(r'act/resolve-range[^"]*from=[^"]*', await browser.get("schedules/demo/payout"))
        dialog = await browser.get(f"{html.unescape(link)}&outcome=done")
        await browser.post("act/resolve-range", **hidden_fields(dialog) | {"because": "triggered"})
    chain.work()
    assert chain.finish_load() == (1, 0)


@pytest.mark.parametrize("succeeds", [False, True])
async def test_the_backfill_of_the_receipt_has_a_caution_until_the_manual_payout_has_succeeded(succeeds):
    chain = await Chain().start()
    manual = (await chain.site.named("/v1/trigger"))["run_id"]
    assert f"{manual} of its upstream is Pending" in await chain.resolve("--done")
    chain.site.launch(manual)
    assert f"{manual} of its upstream is Active" in (await chain.outstanding())["receipt"]["note"]
    chain.site.clock.now_ms += 1_000
    chain.site.finish(manual, succeeded=succeeds)
    assert ((await chain.outstanding())["receipt"]["action"]["caution"] is None) == succeeds


@pytest.mark.parametrize("undone", ["waiting", "outstanding", "failed"])
async def test_a_second_trigger_names_the_manual_run_that_paid_and_can_be_withdrawn(undone):
    chain = await Chain().start(required=undone == "outstanding")
    if undone != "waiting":
        chain.site.finish(chain.load, succeeded=True)
        chain.site.succeed(chain.site.row("check").slot_run_id)
        chain.site.fail(chain.site.row().slot_run_id)
    first = await chain.site.named("/v1/trigger")
    assert "fencepost cancel" not in str(first)
    chain.work()
    printed = await chain.paste("trigger demo/payout")
    assert f"manual run {first['run_id']}" in printed
    for command in re.findall("`(fencepost (?:cancel|resolve) .*?)`", printed):
        await chain.paste(command)
    assert (chain.finish_load() if undone == "waiting" else chain.work()) == (1, 0)


async def test_a_manual_run_for_an_earlier_period_is_not_named():
    site = await site_with()
    site.succeed((await site.named("/v1/trigger"))["run_id"])
    site.fail(site.due(1))
    assert "fencepost cancel" not in str(await site.named("/v1/trigger"))
