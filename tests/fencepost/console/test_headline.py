"""The headline states the most severe current problem, and never stale information."""

import asyncio
import re
import sys

import pytest

from fencepost.runner.checkpoint.ops.management_ops import SetFrozen
from fencepost.runner.schedule_spec import Cron, PoolSpec
from fencepost.runner.workers.registry import WorkerContact
from fencepost.worker.protocol.slots import Places
from tests.support import payouts
from tests.support.console import Console, console


def words(text: str) -> str:
    return " ".join(re.sub(r"<[^>]+>", " ", text).split())


async def verdict(site: Console, path: str = "") -> tuple[str, str]:
    """Return what stands at the head of a page: its mark, and its words."""
    text = (await site.get(path)).partition('id="verdict">')[2].partition("</header>")[0]
    mark = re.search(r'class="mark (\w+)"', text)
    assert mark is not None
    return mark[1], words(text)


def fails(scenario: payouts.PayoutsDriver, name: str, at: str) -> None:
    """Have a run of an instant fail until it has no attempt left."""
    run_id = scenario.plan(name, at)
    for n in (1, 2, 3):
        scenario.launch(run_id)
        scenario.now_ms += 4_000
        scenario.finish(run_id, n, succeeded=False, exit_code=1, tail="disk full")
        scenario.now_ms += 10_000


async def test_a_failed_schedule_is_not_hidden_by_a_frequent_healthy_one() -> None:
    scenario = payouts.build_payouts(bad=False)
    async with console(payouts.voters(bad=False, driver=scenario), now_ms=lambda: scenario.now_ms) as site:
        await site.sign_in()
        assert (await verdict(site))[1].startswith("No action needed")
        fails(scenario, "ops/backup-verify", "17T03:30:00")
        scenario.run_until("17T03:41:00")
        mark, headline = await verdict(site)
        assert mark == "failed"
        assert headline.startswith("ops/backup-verify failed ")
        fails(scenario, "risk/sanctions-list", "17T03:45:00")
        assert " and 1 more schedule is unhealthy" in (await verdict(site))[1]


async def test_a_silent_worker_is_not_counted_as_ready() -> None:
    voters = payouts.voters(bad=True)
    async with console(voters) as site:
        await site.sign_in()
        assert "4 of 5 ready" in words(await site.get())
        voters[0].owner.workers = lambda: [WorkerContact("w1", "a4c1e7", 55.0, slot_limits=Places(8))]  # type: ignore[method-assign]  # what this owner has heard
        mark, headline = await verdict(site)
        assert mark == "human"
        assert headline.startswith("No worker is ready")
        assert "w1: out of contact" in headline
        assert "3 problems need attention" in headline or "2 runs have an unknown outcome" in headline, (
            "what is less bad comes after it"
        )
        assert "0 of 5 ready" in words(await site.get())


async def test_runs_without_a_worker_are_reported_on_all_relevant_pages() -> None:
    scenario = payouts.build_payouts(bad=False)
    fails(scenario, "billing/invoice-mail", "17T03:20:00")
    scenario.apply(scenario.define_schedule("shop/train", Cron("25 3 * * *"), pool="gpu"), pools=(PoolSpec("gpu", 1),))
    run_id = scenario.plan("shop/train", "17T03:25:00")
    voters = payouts.voters(bad=False, driver=scenario)
    contact = WorkerContact("w1", "a4c1e7", 0.8, slot_limits=Places(8), pools=frozenset({"default"}))
    voters[0].owner.workers = lambda: [contact]  # type: ignore[method-assign]  # what this owner has heard
    async with console(voters, now_ms=lambda: scenario.now_ms) as site:
        await site.sign_in()
        mark, headline = await verdict(site)
        assert mark == "human"
        assert headline.startswith("2 problems need attention")
        needs = (await site.get()).partition('id="needs">')[2].partition("</section>")[0]
        assert re.search(r"no worker serves pool gpu\..* Waiting: shop/train \.", words(needs))
        assert 'href="./schedules/shop/train"' in needs
        assert "Not running: no worker serves pool gpu." in words(await site.get("schedules/shop/train"))
        for path in ("schedules/shop/train", "runs?state=Pending"):
            row = (await site.get(path)).partition(f'id="r-{run_id}"')[2].partition("</tr>")[0]
            assert words(row).endswith("no worker serves pool gpu"), path
        run = words(await site.get(f"runs/{run_id}"))
        assert "It has not launched yet: no worker serves pool gpu." in run
        assert "Waiting for a worker: no worker serves pool gpu" in run


async def test_a_frozen_cluster_is_not_shown_as_healthy() -> None:
    scenario = payouts.build_payouts(bad=False)
    async with console(payouts.voters(bad=False, driver=scenario)) as site:
        await site.sign_in()
        scenario.do(SetFrozen(scenario.operation(), frozen=True))
        mark, headline = await verdict(site)
        assert mark == "cancelled"
        assert headline.startswith("The cluster is frozen No new runs start")


@pytest.mark.parametrize("path", ["", "cluster", "unknown"])
async def test_stale_data_is_never_shown_as_healthy(path: str) -> None:
    now = [payouts.incident.NOW_MS]
    async with console(payouts.voters(bad=False), now_ms=lambda: now[0]) as site:
        await site.sign_in()
        assert (await verdict(site, path))[0] == "succeeded"
        site.voters.unreachable.update({"node1", "node2"})
        now[0] += 48_000
        mark, headline = await verdict(site, path)
        assert mark == "unknown"
        assert headline.startswith("No voter has responded since 03:12:40")
        text = words(await site.get(path))
        assert "The cluster has a quorum" not in text
        assert "New runs start." not in text
        assert "Starts new runs yes" not in text


async def test_stale_voters_and_workers_have_no_healthy_mark() -> None:
    now = [payouts.incident.NOW_MS]
    async with console(payouts.voters(bad=False), now_ms=lambda: now[0]) as site:
        await site.sign_in()
        states = re.compile(r'class="state succeeded"')
        assert states.search(await site.get("cluster"))
        site.voters.unreachable.update({"node1", "node2"})
        now[0] += 48_000
        text = await site.get("cluster")
        assert not states.search(text)
        assert re.search("as node[12] saw them at 03:12:40", words(text))


def hurry(monkeypatch: pytest.MonkeyPatch) -> None:
    """From now on, let nobody wait long for voters that hang."""
    monkeypatch.setattr("fencepost.console.account.PAGE_WAIT_S", 0.5)
    monkeypatch.setattr("fencepost.console.account.VOTER_TIMEOUT_S", 1.0)
    monkeypatch.setattr("fencepost.console.access.sign_in.VOTER_TIMEOUT_S", 1.0)
    monkeypatch.setattr(sys.modules["fencepost.console.pages.runs"], "PAGE_WAIT_S", 1.0)


async def test_pages_load_and_report_it_when_all_voters_hang(monkeypatch: pytest.MonkeyPatch) -> None:
    now = [payouts.incident.NOW_MS]
    async with console(payouts.voters(bad=False), now_ms=lambda: now[0]) as site:
        await site.sign_in()
        await site.get()
        site.voters.hanging.update({"node1", "node2"})
        now[0] += 48_000
        hurry(monkeypatch)
        async with asyncio.timeout(30):
            assert (await verdict(site))[1].startswith("No voter has responded since 03:12:40")
            assert "the voter may be hung" in await site.get("runs")


async def test_one_hung_voter_does_not_block_pages(monkeypatch: pytest.MonkeyPatch) -> None:
    async with console(payouts.voters(bad=False)) as site:
        site.voters.hanging.add("node2")
        hurry(monkeypatch)
        await site.sign_in()
        assert "Signed in as" in await site.get("runs")
        asked = len(site.voters.requests)
        assert "ops/heartbeat" in await site.get("runs")
        assert site.voters.requests[asked].voter == "node1", "who did not answer is asked last"
