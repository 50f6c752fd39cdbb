"""The Changes page: who changed what, when and why."""

import re
import sys

import pytest
from msgspec.structs import replace

from fencepost.console.panels.changes import group_changes
from fencepost.models.runs import EventForm
from fencepost.runner.checkpoint.ops.management_ops import SetFrozen
from fencepost.runner.checkpoint.ops.schedule_ops import Apply, SetEnabled
from fencepost.runner.schedule_spec import Every, PoolSpec
from tests.support import payouts
from tests.support.console import console
from tests.support.management import OPERATOR, VIEWER
from tests.support.required import schedule, site_with
from tests.support.responses import build
from tests.support.rows import endpoint


@pytest.fixture
def scenario() -> payouts.PayoutsDriver:
    return payouts.build_payouts(bad=True)


def rows(text: str) -> list[str]:
    body = text.partition("<tbody>")[2].partition("</tbody>")[0]
    return [" ".join(re.sub(r"<[^>]+>", " ", row).split()) for row in body.split("</tr>")[:-1]]


async def test_each_change_is_one_line_with_who_when_and_why(scenario: payouts.PayoutsDriver) -> None:
    async with console(payouts.voters(bad=True, driver=scenario)) as site:
        await site.sign_in()
        text = await site.get("changes")
        first, applied, acquired = rows(text)
        assert first == "03:03:57 jonas cancelled search/reindex, run of 02:15 “blocks the shop&#39;s search”"
        assert applied.startswith("Tue 15 Dec 00:00 alice applied 14 schedules ops/heartbeat, payouts/fx-rates,")
        assert acquired == "Tue 15 Dec 00:00 node1 took over"
        assert "jonas made the latest change" in text


def test_endpoints_are_counted_separately_from_schedules() -> None:
    kinds = {"a/x": "schedule", "a/y": "schedule", "endpoint a/z": "endpoint"}
    rows = [build(EventForm, {"op": "apply", "why": why, "fact": {"code": kind}}) for why, kind in kinds.items()]
    assert group_changes([replace(row, fact=None) for row in rows])[0].what == "3 definitions", "an older server"
    assert [each.what for each in group_changes(rows)] == ["2 schedules and 1 endpoint"]
    assert [each.what for each in group_changes(rows[1:])] == ["1 schedule and 1 endpoint"]
    assert [each.what for each in group_changes(rows[2:])] == ["endpoint a/z"]


def test_resolutions_that_share_a_revision_keep_their_own_outcomes() -> None:
    facts = [{"reason": each} for each in ("not_needed", "done", "not_needed", "done", "done")]
    facts += [{"reason": "done", "namespace": "a", "name": "x", "count": count} for count in (4, 7)]
    rows = [build(EventForm, {"op": "resolve", "fact": {"code": "resolved", **fact}}) for fact in facts]
    assert [each.what for each in group_changes(rows)] == [
        "2 runs as not needed",
        "3 runs as done",
        "4 occurrences of a/x as done",
        "7 occurrences of a/x as done",
    ]


async def test_a_viewer_sees_the_same_changes_without_reasons(scenario: payouts.PayoutsDriver) -> None:
    pools, sent_to = (PoolSpec("gpu", 2), PoolSpec("web", 8)), (endpoint("pager", namespace="ops"),)
    jobs = [scenario.define_schedule(f"ops/new-{n}", Every(600)) for n in range(3)]
    scenario.do(Apply(replace(scenario.operation(), because="more room"), pools, tuple(jobs), sent_to))
    found = []
    async with console(payouts.voters(bad=True, driver=scenario)) as site:
        for who in (OPERATOR, VIEWER):
            await site.sign_in(who)
            found.append(rows(await site.get("changes")))
    operator, viewer = found
    assert "applied 3 schedules, 1 endpoint and pools" in operator[0]
    assert operator[0].endswith("“more room”")
    assert [each.partition(" “")[0] for each in operator] == viewer


async def test_the_schedule_filter_lists_the_changes_of_its_definition_and_its_runs(
    scenario: payouts.PayoutsDriver,
) -> None:
    async with console(payouts.voters(bad=True, driver=scenario)) as site:
        await site.sign_in()
        cancelled, applied = rows(await site.get("changes?schedule=search/reindex"))
        assert "jonas cancelled search/reindex" in cancelled
        assert applied == "Tue 15 Dec 00:00 alice applied search/reindex"
        assert "No changes recorded." in await site.get("changes?schedule=search/nothing")


async def test_the_list_is_paged_by_the_voters(
    scenario: payouts.PayoutsDriver, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sys.modules["fencepost.console.pages.changes"], "ROWS", "1")
    async with console(payouts.voters(bad=True, driver=scenario)) as site:
        await site.sign_in()
        found, text = list[str](), await site.get("changes")
        while older := re.search(r'href="\./(changes\?[^"]*before=[^"]*)"', text):
            found += rows(text)
            text = await site.get(older[1].replace("&amp;", "&"))
        assert [re.search(r":\d\d (\w+)", each)[1] for each in found + rows(text)] == ["jonas", "alice", "node1"]


async def test_newer_changes_are_offered_without_shifting_the_list(scenario: payouts.PayoutsDriver) -> None:
    async with console(payouts.voters(bad=True, driver=scenario)) as site:
        await site.sign_in()
        text = await site.get("changes")
        (top,) = re.findall(r"live=1&(?:amp;)?top=(\d+)", text)
        before = rows(text)
        scenario.do(SetEnabled(scenario.operation(), "search", "refresh", enabled=False))
        scenario.do(SetFrozen(scenario.operation(), frozen=True))
        text = await site.get(f"changes?top={top}")
        assert rows(text) == before
        assert re.search(r'id="newer"><a href="[^"]+">2 newer</a>', text)
        assert rows(await site.get("changes"))[0].endswith("froze the cluster")


async def test_an_unavailable_audit_log_is_not_shown_as_empty(scenario: payouts.PayoutsDriver) -> None:
    async with console(payouts.voters(bad=True, driver=scenario)) as site:
        await site.sign_in()
        site.voters.unreachable.update({"node1", "node2"})
        text = await site.get("changes")
        assert "The audit log is unavailable" in text
        assert "No changes recorded" not in text


async def test_a_schedules_old_triggers_backfills_and_resolutions_are_listed_under_its_name() -> None:
    work = await site_with(schedule(), schedule("other"))
    work.skip(1, 3)
    await work.named("/v1/backfill", include_skipped=True, **{"from": work.at(1), "to": work.at(2)})
    await work.named("/v1/resolve/range", outcome="done", **{"from": work.at(3), "to": work.at(3)})
    await work.named("/v1/trigger")
    for path in ("/v1/disable", "/v1/enable") * 60:
        await work.named(path, "other")
    async with console((work.voter, work.follower)) as site:
        await site.sign_in()
        panel = (await site.get("schedules/demo/payout")).partition('id="edits"')[2]
        for found in (rows(panel), rows(await site.get("changes?schedule=demo/payout"))):
            assert len(found) == 4
            for text in ("triggered demo/payout", "backfilled 2 runs of demo/payout", "1 occurrence of demo/payout"):
                assert sum(text in each for each in found) == 1, text
    assert [each["op"] for each in await work.get("/v1/events", schedule="demo/payout")] == ["apply"]
