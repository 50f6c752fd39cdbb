"""During a freeze, pages show the waiting runs and the runs that unfreezing will start."""

import re

import pytest

from fencepost.console.panels.causes import group_by_cause
from fencepost.console.panels.run_rows import run_rows
from fencepost.models.runs import RangeForm
from fencepost.runner.checkpoint.ops.management_ops import SetFrozen
from fencepost.runner.checkpoint.ops.results import OpResult
from tests.support import payouts
from tests.support.console import console
from tests.support.management import Voter
from tests.support.responses import build


def frozen_for(minutes: int) -> tuple[Voter, Voter]:
    """Return the voters of a good night that was frozen at 03:12:40, that many minutes later."""
    scenario = payouts.build_payouts(bad=False)
    scenario.do(SetFrozen(scenario.operation(), frozen=True))
    voters = payouts.voters(bad=False, driver=scenario)
    for voter in voters:
        voter.clock.now_ms += minutes * 60_000
    return voters


def text(page: str, part: str = "") -> str:
    inner = page.partition(f'id="{part}"')[2].partition("</section>")[0] if part else page
    return " ".join(re.sub(r"<[^>]+>", " ", inner).split())


async def test_occurrences_waiting_for_unfreeze_are_not_shown_as_skipped() -> None:
    async with console(frozen_for(21)) as site:
        await site.sign_in()
        soon = text(await site.get(), "next")
        assert "03:30 ops/backup-verify waits for the unfreeze" in soon, "it was due three minutes ago"
        assert "risk/sanctions-list waits for the unfreeze" in soon
        assert "will not run" not in soon
        page = await site.get("schedules/ops/backup-verify")
        assert "Waiting" in text(page, "ledger")
        assert "waits for the unfreeze; then the latest one runs, up to 1 h late" in text(page, "ledger")
        assert "Will be skipped" not in page


async def test_the_unfreeze_confirmation_lists_what_will_start() -> None:
    async with console(frozen_for(21)) as site:
        await site.sign_in()
        question = text(await site.get("act/unfreeze"))
        assert "ops/backup-verify of 03:30" in question
        assert "Do not also trigger them manually." in question
        assert "sanctions-list" not in question, "it is due at 03:45"
    voters = frozen_for(0)
    voters[0].owner.soonest = []
    async with console(voters) as site:
        await site.sign_in()
        assert "No missed occurrence will be caught up." in text(await site.get("act/unfreeze"))


@pytest.mark.parametrize(("act", "more"), [("trigger", ""), ("backfill", "&from=2026-12-16T00:00&to=2026-12-17T00:00")])
async def test_no_confirmation_promises_a_run_during_a_freeze(act: str, more: str) -> None:
    async with console(frozen_for(1)) as site:
        await site.sign_in()
        question = await site.get(f"act/{act}?schedule=ops/heartbeat{more}")
        assert "nothing: the cluster is frozen since 03:12:40" in text(question)
        assert 'class="btn first"' not in question


async def test_a_refusal_is_shown_without_cli_advice():
    voters = frozen_for(0)
    voters[0].owner.answer = OpResult("rejected", "frozen")
    async with console(voters) as site:
        await site.sign_in()
        page = await (await site.post("act/trigger", schedule="ops/heartbeat", key=site.site.keys.issue())).text()
    assert "frozen" in page
    assert not re.search("fencepost unfreeze|HTTP 409", page)


async def test_a_trigger_that_is_skipped_is_reported_as_not_run() -> None:
    voters = payouts.voters(bad=False)
    voters[0].owner.answer = OpResult("done", detail={"run_id": "r1", "state": "Skipped", "reason": "overlap"})
    async with console(voters) as site:
        await site.sign_in()
        answer = await site.post(
            "act/trigger", schedule="ops/heartbeat", key=str(site.site.keys.issue()), because="now"
        )
        page_text = text(await answer.text())
        assert page_text.startswith("Not run. Skipped")


def test_a_missed_occurrence_is_described_as_not_caught_up() -> None:
    row = {"namespace": "ops", "schedule": "ping", "schedule_id": "s", "timezone": "UTC", "run_id": None, "count": 1}
    row |= {"scheduled_for": "2026-12-17T02:59:00Z", "reason": "missed_window", "attempts": [], "state": "Skipped"}
    row = build(RangeForm, row)
    (line,), (cause,) = run_rows([row]), group_by_cause([row])
    assert line.why == cause.why == "it could not start in time, and was not caught up"
