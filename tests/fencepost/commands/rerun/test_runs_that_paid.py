"""If another run paid for some work, every view that offers to run that work names the run or counts it.

The oracle is a bank, which knows who paid. The views are read as text.
"""

import html
import json
import random
import re

import pytest
from msgspec import convert

from fencepost.cli.output import plain
from fencepost.cli.text.change_text import format_outcome
from fencepost.client.results import Result
from fencepost.models.recovery.attestations import HostAttested
from fencepost.models.rerun.verdicts import Assessment
from fencepost.runner.checkpoint.ops.attempt_ops import LoseOp
from fencepost.runner.checkpoint.tables.rerun.nearby_runs import MAX_SUMMARIES
from fencepost.worker.protocol import Interruption, Quiet
from tests.support.console import console
from tests.support.management import RECOVERY
from tests.support.occurrences import HARMLESS
from tests.support.required import DAY_MS, JOB, schedule, site_with

DUE = 6 * 60


def daily(hour=6, **settings):
    return schedule(cron=f"0 {hour} * * *", **settings)


class Bank:
    """Records the manual runs that paid for the day."""

    def __init__(self, site):
        self.site = site
        self.confirmed, self.unconfirmed = set(), set()

    async def run_manually(self, result, name="payout"):
        self.site.clock.now_ms += 60_000
        run_id = (await self.site.named("/v1/trigger", name))["run_id"]
        if result == "succeeds":
            self.confirmed.add(self.site.succeed(run_id))
            return run_id
        self.site.fail(run_id)
        if result == "is confirmed by a person":
            await self.site.post("/v1/resolve", {"run_id": run_id, "outcome": "done"})
            self.confirmed.add(run_id)
            return run_id
        # The day's own work remains the only item, so no other can supply the names that a view lacks.
        await self.site.post("/v1/resolve", {"run_id": run_id, "outcome": "not_needed"})
        if result == "pays and fails":
            self.unconfirmed.add(run_id)
        return run_id

    def check(self, view, text):
        unnamed = {each for each in self.confirmed if each not in text}
        successes = re.findall(r"(\d+) (?:runs? that )?succeeded", text)
        assert sum(map(int, successes)) >= len(unnamed), (view, text)
        if any(each not in text for each in self.unconfirmed):
            assert re.search(r"\d+ more runs? may|Not shown: \d+", text), (view, text)


async def views_of(site, item):
    """Return the text that precedes the offered command, by view."""
    command, run_id = item["action"]["command"], item["run_id"]
    why = f"why demo/payout --from {site.at(DUE)} --to {site.at(DUE)}"
    texts = {}
    for line in ("runs --outstanding", f"show {run_id}" if run_id else why):
        texts[line] = (await site.cli(line)).out
    assert [view for view, text in texts.items() if command not in text] == []
    views = {view: text.partition(command)[0] for view, text in texts.items()}
    async with console((site.voter, site.follower)) as browser:
        await browser.sign_in()
        views["console"] = await browser.get("runs?outstanding=true")
        if run_id:
            (button,) = re.findall(r'hx-get="[./]*(act/rerun\?[^"]+)"', views["console"])
            views["dialog"] = await browser.get(html.unescape(button))
    fields = {"caution": item["action"]["caution"], "note": item["note"], "reasons": json.dumps(item["reasons"])}
    return views | fields


@pytest.mark.parametrize("seed", [*range(6), *(pytest.param(n, marks=pytest.mark.exhaustive) for n in range(6, 40))])
async def test_every_view_names_or_counts_each_run_that_paid(seed):
    rng = random.Random(seed)
    settings = rng.choice([{}, {"idempotent": True, "retry": {"attempts": 1}}, {"idempotent": False}, {}])
    site = await site_with(daily(**settings), schedule("bonus", after="payout", required=False))
    bank = Bank(site)
    if rng.random() < 0.7:
        site.fail(site.due(DUE))
    else:
        site.skip(DUE, DUE)
    results = ["succeeds", "is confirmed by a person", "pays and fails", "fails"]
    weights = [rng.random() ** 2 for _ in results]
    history = ["succeeds", *rng.choices(results, weights, k=rng.choice([1, 4, 8, 20]))]
    rng.shuffle(history)
    # On the day itself, a manual run would leave no command to offer.
    site.clock.now_ms = max(site.clock.now_ms, site.start_ms + DAY_MS)
    for result in history:
        await bank.run_manually(result, rng.choice(["payout", "payout", "bonus"]))
    if rng.random() < 0.3:
        await site.apply(daily(hour=5, **settings))
    (item,) = await site.items()
    for view, text in (await views_of(site, item)).items():
        bank.check(view, text)


@pytest.mark.parametrize("failures", [1, 15])
async def test_later_failures_do_not_hide_the_run_that_paid(failures):
    site = await site_with(daily())
    site.fail(site.due(DUE))
    bank = Bank(site)
    paid = await bank.run_manually("succeeds")
    for _ in range(failures):
        await bank.run_manually("fails")
    queued = (await site.named("/v1/trigger"))["run_id"]
    (item,) = await site.items()
    first, second, *_ = item["reasons"]
    assert (first["run_id"], first["state"], first["at"]) == (paid, "Succeeded", site.at(DUE + 1))
    assert (second["run_id"], second["state"]) == (queued, "Pending")
    runs = [each.get("count", 1) for each in item["reasons"] if each["code"] == "other_run"]
    assert sum(runs) == failures + 2


async def test_a_search_that_stops_early_says_so():
    site = await site_with(daily())
    site.fail(site.due(DUE))
    for _ in range(MAX_SUMMARIES + 1):
        await Bank(site).run_manually("succeeds")
    (item,) = await site.items()
    assert ("other_run", "manual", None) in {
        (each["code"], each.get("kind"), each.get("run_id")) for each in item["reasons"]
    }


async def test_a_failed_manual_run_does_not_hide_a_retiming():
    site = await site_with(daily())
    site.fail(site.due(DUE))
    await Bank(site).run_manually("fails")
    await site.apply(daily(hour=9) | {"idempotent": True})
    site.succeed(site.due(33 * 60))
    (item,) = await site.items()
    assert {"other_run", "unrecorded", "attempt_failed"} <= {each["code"] for each in item["reasons"]}


@pytest.mark.parametrize("required", [False, True])
async def test_a_reported_success_does_not_hide_the_run_that_paid(required):
    site = await site_with(daily(required=required))
    run_id = site.launch(site.due(DUE))
    site.report(run_id, Quiet, interrupted=Interruption("succeeded", site.clock.now_ms))
    paid = await Bank(site).run_manually("succeeds")
    shown = (await site.cli(f"show {run_id}")).out
    assert "--succeeded" in shown
    assert paid in shown


@pytest.mark.parametrize("jobs", [1, 21])
async def test_the_attestation_of_a_host_names_the_run_that_paid_before_its_bulk_rerun(jobs):
    site = await site_with(daily(**HARMLESS))
    paid = await Bank(site).run_manually("succeeds")
    lost = [site.due(DUE + 24 * 60)] + [
        (await site.post("/v1/jobs", JOB | HARMLESS | {"id": f"j{n}"}))["run_id"] for n in range(jobs)
    ]
    for run_id in lost:
        site.live.commit(LoseOp(site.launch(run_id, host="web-1"), 1, "worker_out_of_contact"))
    site.clock.now_ms += DAY_MS
    rows = [{key: row[key] for key in ("run_id", "attempt", "row_revision")} for row in await site.get("/v1/unknown")]
    body = {"host": "web-1", "attempts": rows} | dict.fromkeys(("attester", "statement", "evidence"), "checked")
    printed = plain(format_outcome(Result(await site.post("/v1/attest/host", body, principal=RECOVERY), HostAttested)))
    assert printed.index(paid) < printed.index("fencepost rerun --host web-1")


def test_the_evidence_of_a_newer_voter_keeps_its_words_and_its_verdict_counts_as_doubt():
    reason = {"code": "from_the_future", "text": "It may be done.", "new_fact": 1}
    found = convert({"verdict": "from_the_future", "reasons": [reason]}, Assessment)
    assert found.caution == f"{Assessment().describe()} It may be done."
