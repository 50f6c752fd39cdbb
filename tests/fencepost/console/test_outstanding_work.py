"""Outstanding work is listed oldest first, and the buttons beside it close it."""

import asyncio
import html
import json
import re

import pytest

from fencepost.cluster.errors import NotApplied, NotAppliedReason
from fencepost.runner.checkpoint.apply.recovery.restore import Restore, restore
from tests.fencepost.console.dialogs.test_resolve_actions import act
from tests.support.console import console
from tests.support.incident import cli_output
from tests.support.management import VIEWER
from tests.support.required import Site, schedule


@pytest.fixture
async def work():
    """The payout of minute 1 failed, those of 2 and 3 were missed, and that of 4 succeeded."""
    work = Site()
    await work.apply(schedule())
    work.failed = work.fail(work.due(1))
    work.skip(2, 3)
    work.succeed(work.due(4))
    return work


def serve(work):
    return console((work.voter, work.follower))


def listed(text):
    return re.search(r'<ul class="outstanding">.*?</ul>', text, re.DOTALL)[0]


def buttons(text):
    return [tuple(html.unescape(each).split("?")) for each in re.findall(r'hx-get="[./]*act/([^"]+)"', listed(text))]


async def test_a_later_success_does_not_hide_it_and_its_buttons_close_it(work):
    async with serve(work) as site:
        await site.sign_in()
        text = await site.get()
        assert ("3 runs are outstanding" in text, "Has succeeded since" in text) == (True, False)
        assert [name for name, _ in buttons(text)] == ["rerun", "resolve", "backfill", "resolve-range"]
        for path in ("runs?outstanding=true", "schedules/demo/payout"):
            assert buttons(await site.get(path)) == buttons(text), path
        assert "every occurrence must succeed" in await site.get("schedules/demo/payout")
        assert "It is required, and outstanding" in await site.get(f"runs/{work.failed}")
        _, resolve, backfill, _ = buttons(text)
        await act(site, *resolve, outcome="done")
        await act(site, *backfill)
        assert work.work() == [("payout", 2), ("payout", 3)]
        assert not re.search("are outstanding|is outstanding|Outstanding", await site.get())


async def test_a_missed_range_is_resolved_from_the_overview(work):
    async with serve(work) as site:
        await site.sign_in()
        rerun, _, _, (name, query) = buttons(await site.get())
        await act(site, *rerun)
        await act(site, name, f"{query}&outcome=not_needed")
        assert work.work() == [("payout", 1)]
        assert not re.search("are outstanding|is outstanding|Outstanding", await site.get())


@pytest.mark.parametrize("is_running", [False, True])
async def test_a_followers_status_gets_the_owners_advice(work, is_running):
    work.voter.owner.is_still_running = lambda *_: is_running
    work.follower.owner.is_still_running = lambda *_: None
    work.follower.node.db = work.db
    async with serve(work) as site:
        site.voters.unreachable.add(work.voter.node.name)
        await site.sign_in()
        page = listed(await site.get())
    printed = await asyncio.to_thread(cli_output, work.follower, ["status", "--json"])
    assert json.loads(printed)["role"] == "follower"
    assert ("act/rerun" in page, f"fencepost rerun {work.failed}" in printed) == (not is_running, not is_running)
    assert ("last seen running" in page, "last seen running" in printed) == (is_running, is_running)


async def test_a_followers_status_says_what_it_cannot_know_while_the_owner_does_not_answer(work):
    work.follower.owner.is_still_running = lambda *_: None
    work.follower.node.db = work.db
    work.voter.node.barrier_raises = NotApplied(NotAppliedReason.NOT_LEADER)
    async with serve(work) as site:
        site.voters.unreachable.add(work.voter.node.name)
        await site.sign_in()
        page = await site.get()
    printed = await asyncio.to_thread(cli_output, work.follower, ["status", "--json"])
    assert "act/rerun?" not in page
    assert "fencepost rerun" not in printed
    assert "3 runs are outstanding" in page
    assert f"fencepost show {work.failed}" in printed


async def test_work_that_may_have_run_says_so_and_is_not_offered_a_backfill(work):
    work.clock.now_ms = work.at_ms(5)
    restore(work.db, Restore(2, work.clock.now_ms, "olga", "gone"))
    work.live.machine.clear_caches()
    work.skip(5, 5, "restored")
    async with serve(work) as site:
        await site.sign_in()
        *_, restored = listed(await site.get()).split("<li data-item")
    assert ("It may have run" in restored, "act/backfill" in restored, "act/resolve-range" in restored) == (
        True,
        False,
        True,
    )


async def test_a_viewer_sees_it_without_buttons(work):
    async with serve(work) as site:
        await site.sign_in(VIEWER)
        text = await site.get()
    assert (buttons(text), listed(text).count("An operator can run or resolve it.")) == ([], 2)


async def test_a_bulk_resolution_of_outstanding_work_leaves_other_failures(work):
    await work.apply(schedule("report", required=False))
    other = work.fail(work.due(5, "report"))
    async with serve(work) as site:
        await site.sign_in()
        assert (
            "outstanding=true"
            in re.search(r'act/resolve-all\?[^"]+', await site.get("runs?outstanding=true&state=Failed"))[0]
        )
        assert (
            "Resolved 1 of 1." in (await act(site, "resolve-all", "outstanding=true&state=Failed", outcome="done"))[1]
        )
    assert "resolution" not in await work.get(f"/v1/runs/{other}")
