"""Live and triggered runs that meet a rerun or backfill. Times are hours after the schedule's creation."""

import asyncio

import pytest

from fencepost.cli.shell import Shell
from fencepost.commands import parser
from fencepost.errors import Failure
from fencepost.runner.checkpoint.apply.runs.admission import binding_of
from fencepost.runner.checkpoint.ops.attempt_ops import AdmitOp, ClaimOp, LoseOp
from fencepost.runner.checkpoint.tables import queries
from tests.fencepost.console.dialogs.test_bulk_actions import hidden_fields, submit
from tests.runner.management.rerun.test_queued_reruns import fail
from tests.support import incident
from tests.support.console import console
from tests.support.live_management import NAME
from tests.support.management import RECOVERY, decoded
from tests.support.occurrences import HOURLY, ScheduleDriver, at, hour_of

STATEMENT = {"attester": "olga", "statement": "stopped", "evidence": "rebooted"}
OPTIONS = "--attester olga --statement stopped --evidence rebooted"


@pytest.fixture
def site():
    return ScheduleDriver()


def cli(site, line, *, has_key=True):
    key = ["--key", site.key()] if has_key else []  # the cluster's clock is in the past
    return incident.cli_output(site.owner, [*line.split(), *key])


async def start_rerun(site, **settings):
    """Fail hour 1, and start its rerun."""
    await site.apply(HOURLY | settings)
    (run_id,) = fail(site, 1)
    await site.post("rerun", {"run_id": run_id})
    return site.start()


def lose(site, attempt):
    assert site.live.commit(LoseOp(*attempt, "worker_out_of_contact")).kind == "recorded"
    assert queries.run(site.db, attempt[0]).state.value == "Unknown"


async def attest(site, attempt):
    revision = queries.attempts(site.db, attempt[0])[-1].revision
    body = {"run_id": attempt[0], "attempt": attempt[1], "row_revision": revision, "despite_evidence": "off"}
    return await site.post("attest", body | STATEMENT, principal=RECOVERY)


async def unknown_rerun_with_queue(site):
    """Return an Unknown rerun, and the IDs of hour 2 and of a triggered run, which queued while it was healthy."""
    rerun = await start_rerun(site)
    site.advance(2, 2.5)
    triggered = await site.post("trigger")
    lose(site, rerun)
    site.advance(3)
    live = queries.run_or_skip_at(site.db, queries.run(site.db, rerun[0]).schedule_id, site.clock.now_ms - 3_600_000)
    return rerun, [live.run_id, triggered["run_id"]]


@pytest.mark.parametrize(
    ("overlap", "launched"),
    [("skip", [1]), ("queue_one", [1, 2]), ("queue_all", [1, 2, 3, 4]), ("cancel_previous", [1, 4])],
)
async def test_the_overlap_policy_applies_behind_an_unknown_rerun(site, overlap, launched):
    rerun = await start_rerun(site, overlap=overlap, catch_up={"policy": "all", "window_s": 86_400})
    lose(site, rerun)
    site.advance(2, 3, 4, 4.5)
    reply = await attest(site, rerun)
    assert [hour_of(run["due"]) for each in reply.get("queued", ()) for run in each["runs"]] == launched[1:]
    assert site.drain() == launched


async def test_the_overlap_policy_applies_behind_a_cancelling_rerun(site):
    rerun = await start_rerun(site)
    assert (await site.post("cancel", {"run_id": rerun[0]}))["state"] == "Cancelling"
    site.advance(2)
    assert (await site.post("trigger"))["state"] == "Skipped"
    site.finish(rerun)
    assert site.drain() == [1]


async def test_a_run_that_queues_behind_an_unknown_rerun_expires(site):
    rerun = await start_rerun(site, overlap="queue_one", catch_up={"policy": "all", "window_s": 60})
    lose(site, rerun)
    site.advance(2, 2.5)
    await attest(site, rerun)
    assert site.drain() == [1]


async def test_the_attestation_of_a_rerun_lists_only_the_skips_since_it_started(site):
    await site.apply(HOURLY)
    (failed,) = fail(site, 1)
    site.advance(2)
    slow = site.start()
    site.advance(3, 3.5)
    site.finish(slow)
    await site.post("rerun", {"run_id": failed})
    lose(site, rerun := site.start())
    site.advance(4, 5)
    reply = await attest(site, rerun)
    (skipped,) = reply["skipped"]
    assert skipped.pop("action")["reasons"][0]["kind"] == "overlapping"
    assert skipped == {"schedule": "demo/tick", "from": at(4), "to": at(5), "count": 2}


async def test_runs_that_queued_earlier_keep_their_turn_and_are_previewed(site):
    rerun, queued = await unknown_rerun_with_queue(site)
    (listed,) = decoded(await site.owner.ask("GET", "/v1/unknown"))
    runs = [(each["run_id"], hour_of(each["due"]), each["origin"]) for each in listed["queued"]["runs"]]
    assert runs == [(queued[0], 2, "scheduled"), (queued[1], 2.5, "triggered")]
    assert (await attest(site, rerun))["queued"] == [listed["queued"]]
    assert site.start()[0] == queued[0]


async def test_a_long_backfill_does_not_hide_a_live_run_from_the_preview(site):
    await site.apply(HOURLY)
    await site.backfill(-20, -1)
    first = site.start()
    site.advance(1)
    lose(site, first)
    queued = decoded(await site.owner.ask("GET", f"/v1/runs/{first[0]}"))["queued"]
    assert (queued["count"], [each["origin"] for each in queued["runs"]]) == (20, ["scheduled", *["backfilled"] * 9])


@pytest.mark.parametrize("command", ["RUN 2", "--worker w1 --incarnation a", "--host web-1"])
def test_attest_names_the_queued_runs_before_it_asks(site, command):
    rerun, queued = asyncio.run(unknown_rerun_with_queue(site))
    questions = []
    shell = Shell(
        connect=lambda: incident.client(site.owner),
        write=print,
        write_error=print,
        warn=print,
        now_ms=lambda: site.clock.now_ms,
        confirm=questions.append,
    )
    arguments = parser().parse_words(f"attest {command.replace('RUN', rerun[0])} {OPTIONS}".split())
    with pytest.raises(Failure, match="nothing was attested"):
        arguments.do(arguments, shell)
    (question,) = questions
    assert "2 queued runs of demo/tick start" in question
    assert all(run_id in question for run_id in queued)


def test_the_runbooks_commands_name_the_queued_runs(site, monkeypatch):
    rerun, queued = asyncio.run(unknown_rerun_with_queue(site))
    revision = queries.attempts(site.db, rerun[0])[-1].revision
    outputs = [cli(site, line, has_key=False) for line in ("unknown", f"show {rerun[0]}")]
    monkeypatch.setattr(incident, "OPERATOR", RECOVERY)
    outputs.append(cli(site, f"attest {rerun[0]} 2 --row-revision {revision} {OPTIONS} --despite-evidence off"))
    assert "2 queued runs of demo/tick can now start" in outputs[-1]
    assert all(run_id in output for run_id in queued for output in outputs)


async def test_the_console_names_the_queued_runs(site):
    rerun, _ = await unknown_rerun_with_queue(site)
    async with console((site.owner, site.follower), now_ms=lambda: site.clock.now_ms) as pages:
        await pages.sign_in()
        for dialog in (f"attest?run_id={rerun[0]}&attempt=2&row_revision=1", "attest-host?host=web-1"):
            assert "Attesting lets 2 queued runs of demo/tick start" in await pages.get(f"act/{dialog}")


async def unknown_run_in_pool(site, limit):
    """Return an Unknown attempt in a pool in which two runs of other schedules are Pending."""
    schedules = [HOURLY | {"name": name, "pool": "bank"} for name in ("tick", "pay", "refund")]
    assert "schedules" in await site.post(
        "apply", {"pools": [{"name": "bank", "limit": limit}], "schedules": schedules}
    )
    run_id = (await site.post("trigger"))["run_id"]
    assert site.live.commit(ClaimOp(run_id, 1, "w1", "a", "l", ("bank",), host="web-1")).kind == "claimed"
    binding = binding_of(queries.head(site.db), queries.run(site.db, run_id), queries.attempts(site.db, run_id)[-1])
    assert site.live.commit(AdmitOp("w1", binding, "permit")).kind == "granted"
    for name in ("pay", "refund"):
        await site.post("trigger", NAME | {"name": name})
    lose(site, (run_id, 1))
    site.clock.now_ms += 120_000  # its permit expires
    return run_id, 1


@pytest.mark.parametrize(("limit", "is_full"), [(1, True), (2, False)])
@pytest.mark.parametrize("target", ["RUN 1 --row-revision REVISION", "--host web-1 --row RUN:1:REVISION"])
def test_attest_counts_the_runs_that_wait_for_its_pool(site, monkeypatch, limit, is_full, target):
    run_id, _ = asyncio.run(unknown_run_in_pool(site, limit))
    for line in ("unknown", f"show {run_id}"):
        assert ("full pool bank, so its 2 Pending runs may start" in cli(site, line, has_key=False)) == is_full
    monkeypatch.setattr(incident, "OPERATOR", RECOVERY)
    target = target.replace("RUN", run_id).replace("REVISION", str(queries.attempts(site.db, run_id)[-1].revision))
    output = cli(site, f"attest {target} {OPTIONS} --despite-evidence off")
    assert ("Pending runs of the full pool bank may now start" in output) == is_full


async def test_the_console_counts_the_runs_that_wait_for_the_pool(site):
    run_id, _ = await unknown_run_in_pool(site, 1)
    async with console((site.owner, site.follower), now_ms=lambda: site.clock.now_ms) as pages:
        await pages.sign_in()
        for dialog in (f"attest?run_id={run_id}&attempt=1&row_revision=1", "attest-host?host=web-1"):
            assert "full pool bank, so its 2 Pending runs may start" in await pages.get(f"act/{dialog}")


def test_trigger_reports_that_it_queues(site):
    rerun = asyncio.run(start_rerun(site))
    assert f"queued_behind: {rerun[0]}" in cli(site, "trigger demo/tick")
    assert "queued" not in cli(site, "trigger demo/tick --overlap allow")


async def test_a_trigger_that_takes_the_slot_is_not_queued(site):
    await site.apply(HOURLY | {"overlap": "queue_one"})
    first, second = await site.post("trigger"), await site.post("trigger")
    assert ("queued_behind" in first, second["queued_behind"]) == (False, first["run_id"])


async def interleave(site):
    """Queue a backfill of hours 3 and 4 around a triggered run, and before the live run of hour 5."""
    await site.apply(HOURLY)
    site.advance(1)
    slow = site.start()
    site.advance(2, 2.5)
    await site.post("backfill", NAME | {"from": at(2), "to": at(2), "include_skipped": True})
    site.finish(slow)
    running = site.start()
    await site.post("disable")
    site.advance(3.5)
    triggered = (await site.post("trigger"))["run_id"]
    site.advance(4.5)
    await site.post("enable")
    await site.post("backfill", NAME | {"from": at(3), "to": at(4), "succeeded": True})  # despite the manual run
    site.advance(5)
    return running, triggered


def pending(site):
    rows = site.db.execute("SELECT occurrence FROM runs WHERE state = 'Pending' ORDER BY run_id")
    return ["triggered" if each.startswith("manual") else hour_of(each) for (each,) in rows]


def test_stopping_a_backfill_leaves_the_live_and_triggered_runs_within_its_range(site):
    asyncio.run(interleave(site))
    assert pending(site) == [3, "triggered", 4, 5]
    assert "not a backfill" not in cli(site, "cancel --schedule demo/tick --backfilled --pending")
    assert pending(site) == ["triggered", 5]


@pytest.mark.parametrize("option", ["--dry-run", ""])
def test_a_wider_cancellation_names_the_runs_that_only_waited(site, option):
    _, triggered = asyncio.run(interleave(site))
    output = cli(site, f"cancel --schedule demo/tick --pending {option}")
    assert f"(demo/tick, due {at(5)}), which is not a backfill or rerun" in output
    assert f"run {triggered} (demo/tick, triggered {at(3.5)})" in output
    assert output.count("not a backfill") == 2
    assert "fencepost rerun" not in output, "nothing has examined whether a rerun is safe"


async def test_the_console_can_cancel_only_the_backfill(site):
    await interleave(site)
    async with console((site.owner, site.follower), now_ms=lambda: site.clock.now_ms) as pages:
        await pages.sign_in()
        dialog = await pages.get("act/cancel-all?state=Pending&namespace=demo")
        assert dialog.count("not a backfill or rerun") == 2
        await submit(pages, "cancel-all", **hidden_fields(dialog), backfilled="true")
    assert pending(site) == ["triggered", 5]
