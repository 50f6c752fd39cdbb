"""The sections of the overview page below its headline."""

import re

from fencepost.console.panels.causes import group_by_cause
from fencepost.models.runs import RangeForm, RunForm
from tests.support import incident, payouts
from tests.support.console import console
from tests.support.jobs import submit
from tests.support.responses import build


def row(name: str, at: str, state: str = "Skipped", **more: object) -> dict[str, object]:
    about = {"namespace": "ops", "schedule": name, "schedule_id": name, "timezone": "UTC", "run_id": None}
    about |= {"scheduled_for": f"2026-12-17T{at}Z", "reason": "overlap", "attempts": []}
    return {**about, "state": state, **more}


def rows(text: str, part: str) -> list[str]:
    inner = text.partition(f'id="{part}"')[2].partition("</section>")[0].partition("<tbody>")[2]
    return [" ".join(re.sub(r"<[^>]+>", " ", each).split()) for each in inner.split("</tr>")[:-1]]


def test_frequent_skips_do_not_hide_a_failed_run() -> None:
    skips = [row("ping", f"03:{n:02}:05", blocked_by=f"r{n}", count=1) for n in range(40)]
    exits = [row("backup", f"0{n}:30:00", "Failed", run_id=f"b{n}", reason="exit") for n in (1, 2)]
    for each, code in zip(exits, (7, 1), strict=True):
        each["attempts"] = [{"exit_code": code}]
    failed, skipped = group_by_cause([*build(list[RangeForm], skips), *build(list[RunForm], exits)])
    assert (failed.schedules, failed.count, failed.why, failed.run_id) == (("ops/backup",), 2, "exit 1", "b2")
    assert (skipped.schedules, skipped.count, skipped.blocked_by) == (("ops/ping",), 40, None)


async def test_active_runs_appear_on_all_relevant_pages() -> None:
    async with console(incident.voters(incident.build_incident().db)) as site:
        await site.sign_in()
        now = await site.get()
        assert rows(now, "running") == ["03:11:30 ops/ping for 1 min 10 s"]
        (ping,) = [each for each in rows(now, "next") if "ops/ping" in each]
        assert ping.endswith("if its run finishes first")
        listed = rows(await site.get("schedules?match=ops/"), "schedules")
        assert "Active for 1 min 10 s" in next(each for each in listed if "ping" in each)
        assert "Open" in next(each for each in listed if "rotate-keys" in each), "it was triggered, and waits"
        (active,) = rows(await site.get("runs?state=Active"), "runs")
        assert active.startswith("03:11:30 Active ops/ping for 1 min 10 s worker1")


async def test_the_now_page_shows_the_last_backup_or_its_absence() -> None:
    for voters, expected in (
        (incident.voters(incident.build_incident().db), "none recorded"),
        (payouts.voters(bad=True), "1 h 42 min ago"),
    ):
        async with console(voters) as site:
            await site.sign_in()
            last_backup = (await site.get()).partition("<dt>Last backup</dt>")[2].partition("</div>")[0]
            assert expected in last_backup


async def test_only_a_later_successful_run_counts_as_having_succeeded_since():
    driver = incident.IncidentDriver()
    driver.run_occurrence("ops/nightly-backup", "16T02:30:00", 5)
    driver.run_occurrence("ops/ping", "17T01:00:00", 5, succeeded=False)
    driver.run_occurrence("ops/ping", "17T01:00:30", 5)
    driver.run_occurrence("ops/nightly-backup", "17T02:30:00", 5, succeeded=False)
    job_run = submit(driver).detail["run_id"]
    driver.finish(job_run, driver.launch(job_run), succeeded=False)
    async with console(incident.voters(driver.db)) as site:
        await site.sign_in()
        causes = (await site.get()).partition('class="rows causes"')[2].partition("</table>")[0].split("<tr>")
    failed = [each for each in causes if "Failed" in each]
    claims = {
        name: ["Has succeeded since" in each for each in failed if name in each]
        for name in ("ping", "backup", "Order-42")
    }
    assert claims == {"ping": [True], "backup": [False], "Order-42": []}
