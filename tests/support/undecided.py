"""An incident with every kind of work that awaits a decision, and with work beside it that looks alike but does not."""

from typing import NamedTuple

from fencepost.runner.checkpoint.ops.attempt_ops import LoseOp
from fencepost.runner.checkpoint.ops.management_ops import AttestOp, Operation
from fencepost.runner.checkpoint.tables import queries
from fencepost.worker.protocol import Accept
from tests.support.required import JOB, Site, schedule, site_with


class Expected(NamedTuple):
    """An item as the incident's author knows it. `key` is a run's ID, or NAMESPACE/NAME@FIRST for a range."""

    key: str
    cause: str
    count: int = 1


def optional(name, **settings):
    return schedule(name, required=False, **settings)


def lose(site, run_id):
    site.report(site.launch(run_id), Accept, execution_id="x", started_ms=site.clock.now_ms)
    site.live.commit(LoseOp(run_id=run_id, attempt=1, why="worker_out_of_contact"))
    return run_id


def attest(site, run_id):
    revision = queries.attempts(site.db, run_id)[0].revision
    statement = {"attester": "Rita", "statement": "gone", "evidence": "seen", "row_revision": revision}
    result = site.live.commit(AttestOp(Operation("rita", site.key(), "d"), run_id=run_id, attempt=1, **statement))
    assert result.kind == "done", result
    return run_id


async def submit(site, job_id, **settings):
    return (await site.post("/v1/jobs", JOB | {"id": job_id, "retention_s": 7 * 86_400} | settings))["run_id"]


async def resolve(site, run_id, outcome="done"):
    await site.post("/v1/resolve", {"run_id": run_id, "outcome": outcome})
    return run_id


async def resolve_minutes(site, name, first, last, outcome="done"):
    await site.named("/v1/resolve/range", name, **{"from": site.at(first), "to": site.at(last), "outcome": outcome})


def skipped(site, name, first, cause, count=1):
    return Expected(f"demo/{name}@{site.at(first)}", cause, count)


async def build_incident() -> tuple[Site, set[Expected]]:
    """Return a site, and all that awaits a decision in it."""
    site = await site_with(
        schedule("payout"),
        *map(optional, ("report", "healed", "sync", "slow", "stuck", "load", "export", "fetch", "refund", "poll")),
        optional("index", after="load"),
        optional("mail", after="export"),
        schedule("invoice", after="fetch"),
    )
    expected = await _break_jobs(site) | await _break_schedules(site) | await _break_chains(site)
    return site, expected


async def _break_jobs(site):
    await resolve(site, site.fail(await submit(site, "resolved")))
    site.succeed(await submit(site, "paid"))
    await site.post("/v1/cancel", {"run_id": await submit(site, "withdrawn")})
    await site.post("/v1/rerun", {"run_id": site.fail(await submit(site, "being-rerun"))})
    return {
        Expected(site.fail(await submit(site, "declined")), "outstanding"),
        Expected(site.fail(await submit(site, "thumbnail", required=False)), "failed"),
    }


async def _break_schedules(site):
    expected = {Expected(site.fail(site.due(1, "payout")), "outstanding")}
    site.skip(2, 4, name="payout")
    expected.add(skipped(site, "payout", 2, "outstanding", 3))

    expected.add(Expected(site.fail(site.due(1, "report")), "failed"))
    site.skip(2, 3, name="poll")
    expected.add(skipped(site, "poll", 2, "failed", 2))
    site.fail(site.due(1, "healed"))
    site.succeed(site.due(2, "healed"))

    lost = lose(site, site.due(1, "sync"))
    slow = site.launch(site.due(1, "slow"))
    unconfirmed = lose(site, site.due(1, "stuck"))
    for name in ("sync", "slow", "stuck"):
        assert (site.due(2, name), site.due(3, name)) == (None, None)
    site.finish(slow, succeeded=True)
    expected |= {Expected(attest(site, lost), "interrupted"), skipped(site, "sync", 2, "blocked", 2)}
    expected |= {Expected(unconfirmed, "unconfirmed"), skipped(site, "stuck", 2, "blocked", 2)}

    refund = await resolve(site, attest(site, lose(site, site.due(1, "refund"))))
    site.finish(refund, succeeded=False)  # its worker returns, and reports that the work failed
    return expected | {Expected(refund, "contradicted")}


async def _break_chains(site):
    await resolve(site, site.fail(site.due(1, "load")))
    await resolve(site, site.fail(site.due(2, "load")), "not_needed")
    expected = {skipped(site, "index", 1, "upstream_done")}

    site.skip(1, 4, name="export")  # this leaves no record in its dependant
    await resolve_minutes(site, "export", 1, 3)
    await resolve_minutes(site, "export", 4, 4, "not_needed")
    expected.add(skipped(site, "mail", 1, "upstream_done", 3))

    expected |= {Expected(site.fail(site.due(1, "fetch")), "awaited"), skipped(site, "invoice", 1, "outstanding")}
    site.succeed(site.due(2, "fetch"))
    site.succeed(queries.run_or_skip_at(site.db, site.row("invoice").schedule_id, site.at_ms(2)).run_id)
    return expected
