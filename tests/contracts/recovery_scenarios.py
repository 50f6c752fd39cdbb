"""Scenarios for the responses that the shared incident cannot provoke.

Each builds its own state, and returns the `Rig` that checked and recorded its responses.
"""

from unittest.mock import patch

import msgspec
import pytest

from contracts.generator.management_examples import STATEMENT
from fencepost.cluster.errors import NotApplied, NotAppliedReason
from fencepost.models.definitions import Caution
from fencepost.models.queries import LIST_MATCHES
from fencepost.runner.checkpoint.ops.attempt_ops import LoseOp
from fencepost.runner.checkpoint.ops.management_ops import Operation, RewindClock
from fencepost.runner.checkpoint.ops.resolution_ops import Resolve, ResolveRange
from fencepost.runner.checkpoint.ops.schedule_ops import Finding
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.workers.fleet import Fleet
from tests.contracts.management_rig import (
    Rig,
    serving,
)
from tests.support import occurrences, payroll
from tests.support.deployments import hourly
from tests.support.occurrences import FIXED, HOURLY, ScheduleDriver
from tests.support.required import JOB, schedule, site_with
from tests.support.version_gate import HELD, pretend_new


async def replays(attestation):
    """Attest a run that caused skips and holds up a backfill, change the trigger, backfill and pause; return the rig."""
    site, name = occurrences.ScheduleDriver(), {"namespace": "demo", "name": "tick"}
    await site.apply(occurrences.HOURLY)
    run_id, _ = site.block(5)
    await site.backfill(-3, -3)
    site.live.commit(LoseOp(run_id, 1, "worker_out_of_contact"))
    await site.apply(occurrences.HOURLY | {"cron": "30 * * * *"})
    await site.post("apply", {"pools": [{"name": "default", "limit": 1}]})
    row = {"run_id": run_id, "attempt": 1, "row_revision": queries.attempts(site.db, run_id)[0].revision}
    statement = dict.fromkeys(("attester", "statement", "evidence"), "checked")
    covered = {
        "attest": row,
        "attest/incarnation": {"worker": "w1", "incarnation": "a", "attempts": [row]},
        "attest/host": {"host": "web-1", "attempts": [row]},
    }
    span = {"from": occurrences.at(-2), "to": occurrences.at(5), "include_skipped": True}
    async with serving(site.owner) as at:
        for path, body in (
            (attestation, statement | covered[attestation]),
            ("backfill", name | span),
            ("backfill", name | span | {"force": True}),
            ("disable", name | {"until": occurrences.at(9), "hold": True}),
        ):
            await at.ask(200, f"POST /v1/{path}", body, key=site.key())
        await at.ask(200, "GET /v1/schedules")
    return at


async def held_period():
    """Let a test run hold a day under `once`, and then leave days without a run; return the rig."""
    site = ScheduleDriver()
    daily = occurrences.JOB | {"cron": "0 12 * * *", "once": {"id": "pay", "per": "day"}}
    daily |= {"params": {"dry_run": {"default": False}}}
    await site.apply(daily)
    async with serving(site.owner) as at:
        test = occurrences.NAME | {"params": {"dry_run": True}}
        await at.ask(409, "POST /v1/trigger", test, key=site.key())
        await at.ask(200, "POST /v1/trigger", test | {"period": "2026-01-01"}, key=site.key())
        site.drain()
        site.advance(12)
        await at.ask(200, "GET /v1/runs?outstanding=true")
        await at.ask(200, "GET /v1/schedules?schedule=demo/tick")
        site.advance(24)
        await at.ask(200, "POST /v1/trigger?because=test", occurrences.NAME | {"force": True}, key=site.key())
        await at.ask(200, "POST /v1/apply", {"schedules": [daily | {"start": occurrences.at(96)}]}, key=site.key())
    return at


async def shifted_payday():
    """Read a payday before and after `shift` has moved its run; return the rig."""
    site = await payroll.Payroll.declared(payroll.PREVIOUS, payroll.PAYSLIPS)
    site.live.contacts = None
    async with serving(site.owner) as at:
        site.live_until("01-23 08:30")
        for path in ("next?namespace=demo&name=tick", "next?namespace=demo&name=tick&explain=true", "schedules"):
            await at.ask(200, f"GET /v1/{path}")
        site.live.soonest = [(payroll.ms("01-23"), site.row().schedule_id)]
        await at.ask(200, "GET /v1/upcoming")
        site.live_until("01-23 12:00")
        await at.ask(200, "GET /v1/why?namespace=demo&name=tick&to=2026-01-23T12:00:00Z")
        await at.ask(200, "GET /v1/runs")
        await at.ask(200, f"GET /v1/runs/{site.record('01-25').run_id}")
        await site.edit(shift={"to": "next", "days": 1})
        await at.ask(200, "GET /v1/schedules/demo/tick")
        await site.edit(once={"id": "payroll", "per": "month"})
        for dry_run in (True, False):
            early = occurrences.NAME | {"period": "2026-02", "dry_run": dry_run}
            await at.ask(200, "POST /v1/trigger", early, key=site.key())
    return at


async def refused_reruns():
    """Attest two runs of a deleted schedule, which cannot be rerun; return the rig."""
    site = ScheduleDriver()
    await site.apply(HOURLY | {"overlap": "allow", "max_concurrent": 2})
    rows = []
    for hour in (1, 2):
        site.advance(hour)
        run_id, _ = site.start()
        site.live.commit(LoseOp(run_id, 1, "worker_out_of_contact"))
        rows.append({"run_id": run_id, "attempt": 1, "row_revision": queries.attempts(site.db, run_id)[0].revision})
    site.advance(2.5)
    await site.post("delete", {"namespace": "demo", "name": "tick"})
    async with serving(site.owner) as at:
        await at.ask(200, "POST /v1/attest", STATEMENT | rows[0], key=site.key())
        await at.ask(200, "POST /v1/attest/host", STATEMENT | {"host": "web-1", "attempts": rows[1:]}, key=site.key())
    return at


async def wait_after_restore():
    """Rerun a restored run while workers may still report; return the rig."""
    site = occurrences.ScheduleDriver()
    await site.apply(occurrences.HOURLY)
    run_id, _ = site.block(1)
    site.restore(2)
    site.owner.management.owner.fleet = lambda _drained=(): Fleet((), complete=False, polls_due_in_s=12.5)
    async with serving(site.owner) as at:
        assert (await at.ask(409, "POST /v1/rerun", {"run_id": run_id}, key=site.key()))["retry_after_s"] == 13
    return at


async def cautions():
    """Apply definitions that provoke every field of a caution; return the rig."""
    site = occurrences.ScheduleDriver()
    before = [hourly("later"), hourly("earlier", cron="59 * * * *"), hourly("old", "pay")]
    after = [hourly("later", cron="45 * * * *", idempotent=False), hourly("earlier"), hourly("new", "pay")]
    await site.apply(*before, source="file", set="shop")
    await site.apply(hourly("theirs"), source="file", set="other")
    site.advance(1.5)
    deploy = "POST /v1/apply?source=file&set=shop&prune=true"
    async with serving(site.owner) as at:
        for status, query in ((409, "&strict=true"), (200, "&dry_run=true"), (200, "")):
            await at.ask(status, deploy + query, {"schedules": after}, key=site.key())
        for query in ("&dry_run=true", ""):
            edit = {"schedules": [hourly("theirs", "ours")]}
            await at.ask(200, f"POST /v1/apply?source=client{query}", edit, key=site.key())
    return at


async def redefined_dependant() -> Rig:
    """Give a dependant a time of its own while it waits for its upstream, and then end its pause at another time."""
    site, report = ScheduleDriver(), {"namespace": "demo", "name": "report"}
    await site.apply(HOURLY, occurrences.REPORT)
    site.block(1)
    async with serving(site.owner) as at:
        edit = {"schedules": [hourly("report", group="acme")]}
        (caution,) = (await at.ask(200, "POST /v1/apply", edit, key=site.key()))["cautions"]
        assert (caution["first_missed"], caution["last_missed"]) == (occurrences.at(1), occurrences.at(1))
        await at.ask(200, "GET /v1/schedules")
        for hour in (5, 9):
            paused = await at.ask(200, "POST /v1/disable", report | {"until": occurrences.at(hour)}, key=site.key())
        assert paused["replaced_until"] == occurrences.at(5)
    return at


async def caution_of_an_earlier_release() -> Rig:
    """Retry an apply whose stored result has the fields of a caution that only an owner of 0.12.0 or before set."""
    site = ScheduleDriver()
    stored = {"needs_force": True, "skipped": ("demo/tick",), "last_skipped": occurrences.at(1)}
    findings = (Finding(Caution("repeated_period", "demo/tick", old_time=occurrences.at(0), **stored)),)
    request = "POST /v1/apply", {"schedules": [HOURLY]}
    key, submit = site.key(), site.live.submit

    def submit_as_0_12(op):
        return submit(msgspec.structs.replace(op, review=msgspec.structs.replace(op.review, findings=findings)))

    async with serving(site.owner) as first:
        with patch.object(site.live, "submit", submit_as_0_12):
            await first.ask(200, *request, key=key)
    async with serving(site.owner) as at:
        await at.ask(200, *request, key=key)
    return at


async def forgotten_times() -> Rig:
    """Backfill skips whose calendar was replaced before the upgrade, and force one of the new times among them."""
    site = ScheduleDriver()
    await site.apply(HOURLY)
    site.finish(site.block(5))
    with patch.object(site.owner.node, "cluster_version", 12):  # a cutover would keep the former times
        await site.apply(HOURLY | {"cron": "30 * * * *"}, immediately="true")
    span = occurrences.NAME | {"from": occurrences.at(2), "to": occurrences.at(5), "include_skipped": True}
    async with serving(site.owner) as at:
        reply = await at.ask(200, "POST /v1/backfill", span, key=site.key())
        assert [each["count"] for each in reply["unresolved"]] == [2]  # only the ends of the four are known
        forced = span | {"from": occurrences.at(2.5), "to": occurrences.at(2.5), "force": True}
        assert (await at.ask(200, "POST /v1/backfill", forced, key=site.key()))["may_have_run"] == 1
    return at


async def skipped_repeat() -> Rig:
    """Move a file's payment to later in a day that it has paid, with other work, so that the skip is outstanding."""
    site, deploy = ScheduleDriver(), "POST /v1/apply?source=file"
    sources = [{"kind": "file", "name": "payments.toml"}]
    async with serving(site.owner) as at:
        body = {"schedules": [hourly("pay", cron="0 1 * * *")], "sources": sources}
        await at.ask(200, deploy, body, key=site.key())
        site.advance(1, 2, work=True)
        body = {"schedules": [hourly("pay", "transfer", cron="0 3 * * *")], "sources": sources}
        await at.ask(200, deploy, body, key=site.key())
        await at.ask(200, "GET /v1/schedules")
    return at


async def outdated_rerun() -> Rig:
    """Rerun runs whose schedule has since been edited and has a dependant, and end a pause of that dependant."""
    site, report = ScheduleDriver(), {"namespace": "demo", "name": "report"}
    await site.apply(HOURLY)
    run_ids = []
    for hour in (1, 2):
        site.advance(hour)
        attempt = site.start()
        site.finish(attempt, succeeded=False)
        run_ids.append(attempt[0])
    await site.apply(HOURLY | FIXED, occurrences.REPORT)
    await site.post("disable", report)
    site.advance(3, work=True)
    async with serving(site.owner) as at:
        await at.ask(200, "POST /v1/enable", report, key=site.key())
        await at.ask(200, "POST /v1/rerun/batch", {"run_ids": run_ids[:1], "may_have_run": True}, key=site.key())
        await at.ask(200, "POST /v1/rerun", {"run_id": run_ids[1]}, key=site.key())
    return at


async def waiting_retry() -> Rig:
    """Fail a run that has attempts left, and end its wait."""
    site = ScheduleDriver()
    await site.apply(HOURLY | {"retry": {"attempts": 2, "backoff": "1m"}})
    site.advance(1)
    attempt = site.start()
    site.finish(attempt, succeeded=False)
    run, runs = {"run_id": attempt[0]}, {"run_ids": [attempt[0]]}
    async with serving(site.owner) as at:
        with patch.object(at.voter.owner, "submit", side_effect=NotApplied(NotAppliedReason.STORE_LOW)):
            await at.ask(409, "POST /v1/retry-now/batch", runs, key=site.key())
        for status, path, body in (
            (409, "rerun", run),
            (200, "retry-now", run),
            (409, "retry-now", run),
            (404, "retry-now", {"run_id": "none"}),
            (200, "retry-now/batch", runs),
            (404, "retry-now/batch", {"run_ids": [], "schedule": "no/such"}),
        ):
            await at.ask(status, f"POST /v1/{path}", body, key=site.key())
    return at


async def required_work() -> Rig:
    """Fail a required run, list it, and ask to make an existing job required."""
    site = ScheduleDriver()
    await site.apply(HOURLY | {"required": True, "required_within_s": 600, "idempotent": False})
    interval = {"every_s": 3_600, "origin": "2047-01-01T00:00:00Z"}
    await site.apply(
        hourly("one", cron=None, **interval), hourly("two", cron=None, triggers=[interval, {"cron": "@daily"}])
    )
    site.finish(site.block(2), succeeded=False)
    job = {"namespace": "demo", "id": "j", "call": {"task": "pay"}}
    async with serving(site.owner) as at:
        for path in ("schedules", "status", "runs?outstanding=true"):
            await at.ask(200, f"GET /v1/{path}")
        for body in (job | {"id": "k"}, job | {"required": False}, job | {"required": True, "idempotent": False}):
            await at.ask(200, "POST /v1/jobs", body, key=site.key())
        await at.ask(200, "POST /v1/trigger", {name: HOURLY[name] for name in ("namespace", "name")}, key=site.key())
    return at


async def stopped_payouts() -> Rig:
    """Stop required work by a pause, a deletion, a prune and a rewind."""
    site = await site_with(schedule(), schedule("fees"))
    true_ms, fees = site.clock.now_ms, {"namespace": "demo", "name": "fees"}
    site.due(30)
    site.work()
    async with serving(site.voter) as at:
        await at.ask(200, "POST /v1/disable", fees, key=site.key())
        await at.ask(200, "POST /v1/delete", fees, key=site.key())
        for names in (("rent", "tax"), ("rent",)):
            body = {"schedules": [schedule(each) for each in names]}
            await at.ask(200, "POST /v1/apply?source=file&set=rent&prune=true", body, key=site.key())

        async def rewind(op):
            return site.live.commit(msgspec.structs.replace(op, to_ms=true_ms))

        with patch.object(site.live, "submit", rewind):
            await at.ask(200, "POST /v1/clock/rewind", {}, key=site.key())
    return at


async def reasons_for_caution() -> Rig:
    """Fail a payout, and then give it and its dependant reasons with every kind of fact."""
    site = await site_with(schedule(idempotent=False), schedule("mail", after="payout", **occurrences.HARMLESS))
    failed = site.launch(site.due(1))
    async with serving(site.voter) as at:
        await at.ask(200, "GET /v1/schedules?schedule=demo/mail")
        site.finish(failed, succeeded=False)
        for _ in range(6):
            manual = site.fail((await site.named("/v1/trigger", "mail"))["run_id"])
            await site.post("/v1/resolve", {"run_id": manual, "outcome": "done"})
        site.clock.now_ms = site.at_ms(60)
        await site.apply(schedule(idempotent=False, cron="0 9 * * *", command={"argv": ["payout", "2"]}))
        site.clock.now_ms = site.at_ms(2)
        site.live.commit(RewindClock(Operation("rita", site.key(), "d"), site.clock.now_ms))
        await at.ask(200, "GET /v1/runs?outstanding=true")
        await at.ask(200, "GET /v1/matches?action=rerun&schedule=demo/payout")
    return at


async def attested_charges() -> Rig:
    """Attest two jobs that are not idempotent, which a bulk rerun would pass over."""
    site, rows = await site_with(), []
    for job_id in ("a", "b"):
        run_id = (await site.post("/v1/jobs", JOB | {"id": job_id, "idempotent": False}))["run_id"]
        site.live.commit(LoseOp(site.launch(run_id, host="web-1"), 1, "worker_out_of_contact"))
        rows.append({"run_id": run_id, "attempt": 1, "row_revision": queries.attempts(site.db, run_id)[0].revision})
    site.clock.now_ms += 120_000
    async with serving(site.voter) as at:
        await at.ask(200, "POST /v1/attest", STATEMENT | rows[0], key=site.key())
        await at.ask(200, "POST /v1/attest/host", STATEMENT | {"host": "web-1", "attempts": rows[1:]}, key=site.key())
    return at


async def recovering_schedule() -> Rig:
    """List a schedule whose lost run awaits its retry."""
    site = await site_with(schedule(idempotent=True, retry={"attempts": 2}))
    run_id = site.launch(site.due(1))
    site.live.commit(LoseOp(run_id, 1, "worker_out_of_contact"))
    site.clock.now_ms += 120_000
    row = {"run_id": run_id, "attempt": 1, "row_revision": queries.attempts(site.db, run_id)[0].revision}
    async with serving(site.voter) as at:
        await at.ask(200, "POST /v1/attest", STATEMENT | row, key=site.key())
        await at.ask(200, "GET /v1/schedules")
    return at


async def resolved_instalment() -> Rig:
    """Resolve a skipped instalment, which outdates the backfill that was offered for it."""
    site = await site_with(schedule(max_runs=3))
    site.skip(1, 1)
    span = {"namespace": "demo", "name": schedule()["name"], "from": site.at(1), "to": site.at(1)}
    backfill = span | {"include_skipped": True}
    async with serving(site.voter) as at:
        offer = await at.ask(200, "POST /v1/backfill", backfill | {"dry_run": True}, key=site.key())
        await at.ask(200, "POST /v1/resolve/range?because=paid", span | {"outcome": "done"}, key=site.key())
        await at.ask(409, "POST /v1/backfill", backfill | {"mark": offer["mark"]}, key=site.key())
        await site.apply(schedule("rent", cron="0 9 * * *", once={"id": "rent", "per": "day"}, max_runs=3))
        minute = 24 * 60 + (9 * 3_600_000 - site.start_ms % 86_400_000) // 60_000
        site.skip(minute, minute, name="rent")
        period = {"namespace": "demo", "name": "rent", "period": site.at(minute)[:10], "outcome": "done"}
        await at.ask(200, "POST /v1/resolve/period?because=paid", period, key=site.key())
        await at.ask(200, "POST /v1/resolve/period?because=bounced", period | {"outcome": "undo"}, key=site.key())
        site.succeed(site.due(minute + 24 * 60, "rent"))
        paid = period | {"period": site.at(minute + 24 * 60)[:10]}
        await at.ask(200, "POST /v1/resolve/period?because=paid", paid, key=site.key())
    return at


async def resolved_webhooks(site: ScheduleDriver) -> None:
    """Miss the webhooks of hours 4 and 5, and resolve the first."""
    name = {"namespace": "demo", "name": "hook"}
    hook = name | {"cron": "0 * * * *", "webhook": {"endpoint": "hook"}, "deadline_s": 60}
    endpoint = name | {"url": "https://example.org/hook", "sign_with": []}
    await site.post("apply", {"endpoints": [endpoint], "schedules": [hook]})
    site.advance(5.5)
    first = {"from": occurrences.at(4), "to": occurrences.at(4), "outcome": "done"}
    await site.post("resolve/range", name | first, because="checked")


async def resolutions() -> Rig:
    """Resolve a failed run that has a dependant, and a range of skipped occurrences."""
    site = ScheduleDriver()
    await site.apply(HOURLY, occurrences.REPORT)
    attempt = site.block(3)
    site.finish(attempt, succeeded=False)
    run, runs = {"run_id": attempt[0], "outcome": "done"}, {"run_ids": [attempt[0]], "outcome": "done"}
    span = {"namespace": "demo", "name": "tick", "from": occurrences.at(1), "to": occurrences.at(3), "outcome": "done"}
    rent = {"namespace": "demo", "name": "rent"}
    await site.apply(
        rent | {"cron": "0 9 1 * *", "once": {"id": "rent", "per": "month"}, "command": {"argv": ["true"]}}
    )
    period = rent | {"period": occurrences.at(1)[:7], "outcome": "done"}
    async with serving(site.owner) as at:
        for status, path, body in (
            (409, "resolve", run | {"outcome": "undo"}),
            (404, "resolve", run | {"run_id": "none"}),
            (200, "resolve/range", span | {"dry_run": True}),
            (200, "resolve/range", span),
            (404, "resolve/range", span | {"name": "none"}),
            (422, "resolve/range", span | {"to": occurrences.at(9)}),
            (409, "resolve/period", period | {"outcome": "undo"}),
            (200, "resolve/period", period),
            (404, "resolve/period", period | {"name": "none"}),
            (422, "resolve/period", period | {"period": "May"}),
            (200, "resolve/batch", runs),
            (200, "resolve", run),
        ):
            await at.ask(status, f"POST /v1/{path}?because=checked", body, key=site.key())
        await resolved_webhooks(site)
        for dry_run in (True, False):
            since = {"endpoint": "demo/hook", "since": occurrences.at(3), "dry_run": dry_run}
            await at.ask(200, "POST /v1/redeliver", since, key=site.key())
        site.live.version = HELD
        with pytest.MonkeyPatch.context() as monkeypatch:
            pretend_new(monkeypatch, Resolve)
            pretend_new(monkeypatch, ResolveRange)
            for path, body in (("batch", runs | {"outcome": "undo"}), ("range", span)):
                await at.ask(409, f"POST /v1/resolve/{path}?because=checked", body, key=site.key())
    return at


async def unfinished_manual_run() -> Rig:
    """Trigger a schedule that has a skip, and a run whose attempts failed in two ways."""
    site = await site_with(schedule())
    run_id = site.launch(site.due(1))
    site.report(run_id, succeeded=False, reason="exit", exit_code=2, ended_ms=site.clock.now_ms)
    await site.post("/v1/rerun", {"run_id": run_id})
    site.fail(run_id)
    site.skip(2, 2)
    await site.post("/v1/cancel", {"run_id": (await site.named("/v1/trigger", overlap="allow"))["run_id"]})
    await site.named("/v1/trigger")
    span = {"namespace": "demo", "name": "payout", "from": site.at(2), "to": site.at(2), "include_skipped": True}
    async with serving(site.voter) as at:
        await at.ask(200, f"GET /v1/runs/{run_id}")
        await at.ask(200, f"GET {LIST_MATCHES.path}?action=rerun&state=Failed,Cancelled")
        await at.ask(200, "POST /v1/backfill", span | {"dry_run": True})
    return at
