"""Lists and totals give a true answer to "is billing complete?"."""

import json
import re

from fencepost.conditions import TYPES
from fencepost.conditions.titles import TITLES
from fencepost.runner.checkpoint.ops.attempt_ops import LoseOp
from fencepost.runner.checkpoint.tables.runs import selection
from fencepost.runner.management.api.outstanding import unfinished_routes
from tests.support.console import console
from tests.support.management import TENANT, decoded
from tests.support.required import JOB, site_with


async def submit(site, job_id, **settings):
    site.clock.now_ms += 1
    return (await site.post("/v1/jobs", JOB | {"id": job_id} | settings))["run_id"]


async def night():
    """Three required charges are Unknown and one waits. So do a required payout, and a job that is not required."""
    site = await site_with()
    for n in range(3):
        site.live.commit(
            LoseOp(run_id=site.launch(await submit(site, f"c{n}")), attempt=1, why="worker_out_of_contact")
        )
    await submit(site, "waits")
    await submit(site, "optional", required=False)
    site.succeed(await submit(site, "paid"))
    site.due(1)
    return site


async def test_an_empty_list_of_outstanding_work_counts_what_has_no_result_yet():
    site = await night()
    for line, expected in {
        "jobs --outstanding": "4 other required runs are unfinished, 3 of them Unknown; run `fencepost recover`",
        "jobs --outstanding --json --state Failed --ended-since 1h": "4 other required runs are unfinished, 3 of",
        "jobs --outstanding --prefix w": "1 other required run is unfinished",
        "jobs --outstanding --task mail": "0 other required runs are unfinished",
        "runs --outstanding": "5 other required runs are unfinished, 3 of them Unknown",
        "runs --outstanding --schedule demo/payout": "1 other required run is unfinished",
    }.items():
        assert (await site.cli(line)).err.startswith(expected), line
    assert json.loads((await site.cli("jobs --outstanding --json")).out) == []
    async with console((site.voter, site.follower)) as browser:
        await browser.sign_in()
        assert "4 other required runs are unfinished, 3 of" in await browser.get("jobs?outstanding=true")
        assert "5 other required runs are unfinished, 3 of" in await browser.get("runs?outstanding=true")


async def test_work_that_is_listed_is_not_counted_again():
    site = await night()
    await site.post("/v1/rerun", {"run_id": site.fail(await submit(site, "declined"))})
    assert json.loads((await site.cli("status --json")).out)["unfinished"]["count"] == 5
    async with console((site.voter, site.follower)) as browser:
        await browser.sign_in()
        assert "5 other required runs are unfinished" in await browser.get("runs?outstanding=true")


async def test_a_credential_counts_only_its_own_namespaces():
    site = await night()
    await submit(site, "theirs", namespace="other")
    assert decoded(await site.voter.ask("GET", "/v1/unfinished", principal=TENANT))["count"] == 5
    assert (await site.get("/v1/unfinished"))["count"] == 6


async def test_a_backlog_caps_the_count_and_hides_no_unknown_run(monkeypatch):
    site = await night()
    for n in range(20):
        await submit(site, f"later {n}")
    for module in (selection, unfinished_routes):
        monkeypatch.setattr(module, "MAX_EXAMINED", 2)
    assert (await site.cli("jobs --outstanding")).err.startswith("at least 15 other required runs are unfinished, 3 of")


async def test_the_totals_of_a_settled_night_add_up():
    site = await site_with()
    site.succeed(await submit(site, "paid"))
    for job_id, outcome in (("by hand", "done"), ("waived", "not_needed")):
        await site.post("/v1/resolve", {"run_id": site.fail(await submit(site, job_id)), "outcome": outcome})
    headings, row = (re.split(" {2,}", line) for line in (await site.cli("tasks")).out.splitlines())
    released = "TASK,SUCCEEDED,FAILED,INTERRUPTED,EXPIRED,UNKNOWN,WAITING,RUNNING,MEDIAN,LATEST ERROR"
    assert headings == [*released.split(","), "RESOLVED"], "scripts read the columns of 0.7.0 by position"
    assert {name: n for name, n in zip(headings, row, strict=True) if n.isdigit() and n != "0"} == {
        "SUCCEEDED": "1",
        "RESOLVED": "2",
    }
    async with console((site.voter, site.follower)) as browser:
        await browser.sign_in()
        assert "2 resolved" in await browser.get("jobs")


def test_every_condition_has_words_for_its_all_clear():
    assert TITLES.keys() == TYPES.keys()
