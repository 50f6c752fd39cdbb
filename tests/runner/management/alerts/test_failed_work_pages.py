"""Everything that paged about work in 0.12.0 still pages, and its open alert survives an upgrade."""

from dataclasses import replace
from unittest.mock import patch

import pytest

from fencepost.runner.checkpoint.ops.schedule_ops import ConditionChanged, Overdue
from fencepost.runner.management.api.alerts.condition_monitor import ConditionMonitor
from fencepost.worker.protocol import Accept
from tests.support.idempotent import Payouts, payout
from tests.support.required import DAY_MS, MINUTE_MS

DAILY = {"cron": "1 0 * * *", "retry": {"attempts": 1}}
OPTIONAL = {"required": False}


class PagedSite(Payouts):
    """A site with a rule for conditions, whose owner checks them when the test asks."""

    async def subscribe(self, scope="*"):
        rule = {"namespace": scope, "name": "on-call", "on": ["condition"], "command": {"argv": ["page"]}}
        await self.post("/v1/apply", {"notify": [rule | ({"run_in": "demo"} if scope == "*" else {})]})
        return self

    async def pages(self, cluster_version, checks=8):
        """Let a new owner check, and return the key and the severity or ending of what it sends about work."""
        management, sent = self.voter.management, []
        status, submit_all = management.node.status(), management.owner.submit_all

        async def recording(ops):
            sent.extend(each for each in ops if isinstance(each, ConditionChanged) and each.rule_id)
            return await submit_all(ops)

        monitor = ConditionMonitor(management, self.live.epoch)
        with (
            patch.object(management.node, "status", lambda: replace(status, cluster_version=cluster_version)),
            patch.object(management.owner, "submit_all", recording),
        ):
            for _ in range(checks):
                await monitor.check()
        self.texts = [op.text for op in sent]
        return [
            (f"{op.name}/{op.namespace}/{op.subject}", op.update.ending if op.is_over else op.severity)
            for op in sent
            if op.text or op.is_over
        ]

    async def run(self, **settings):
        await self.define(payout(False, **DAILY | settings))
        self.run_id = self.due(1)
        self.start()
        return self

    async def job(self, n=0, **settings):
        body = {"namespace": "demo", "id": f"j{n}", "call": {"task": "pay"}, **settings}
        self.run_id = (await self.post("/v1/jobs", body))["run_id"]
        self.start()
        return self


async def a_required_run_fails(site):
    (await site.run()).fails()


async def a_required_run_is_missed(site):
    await site.define(payout(False, **DAILY))
    site.skip(1, 1)


async def a_job_fails(site):
    (await site.job()).fails()


async def a_required_run_hangs(site):
    await site.run(required_within_s=60)
    site.clock.now_ms += 2 * MINUTE_MS


async def a_worker_is_lost(site):
    (await site.run()).lose()


async def an_optional_run_fails(site):
    (await site.run(**OPTIONAL)).fails()


async def an_optional_run_is_interrupted(site):
    (await site.run(**OPTIONAL)).is_cut_off()


async def an_optional_run_is_missed(site):
    await site.define(payout(False, **DAILY | OPTIONAL))
    site.skip(1, 1)


async def an_optional_run_blocks_the_next(site):
    await site.run(cron="* * * * *", **OPTIONAL)
    for minute in range(2, 20):
        site.due(minute)


async def a_success_is_overdue(site):
    await site.define(payout(False, expect="2d", **DAILY | OPTIONAL))
    site.clock.now_ms += 3 * DAY_MS
    site.live.commit(Overdue(site.row().schedule_id))


async def an_optional_job_is_interrupted(site):
    (await site.job(**OPTIONAL)).is_cut_off()


async def ten_optional_jobs_fail(site):
    for n in range(10):
        (await site.job(n, **OPTIONAL)).fails()


async def ten_jobs_keep_failing(site):
    for n in range(10):
        (await site.job(n, idempotent=True)).fails()
    site.clock.now_ms += 6 * MINUTE_MS


async def a_resolution_is_contradicted(site):
    (await site.job(**OPTIONAL)).lose()
    await site.attest()
    await site.post("/v1/resolve", {"run_id": site.run_id, "outcome": "not_needed"})
    site.report(site.run_id, Accept, execution_id="x", started_ms=site.clock.now_ms)
    site.finish(site.run_id, succeeded=True)


PAGES = [
    # The incident, the scope of the rule, the condition in 0.12.0 and now, and the rest of the key and the severity.
    (a_worker_is_lost, "*", "unresolved", "unresolved", "/h1", "critical"),
    (a_worker_is_lost, "demo", "unresolved", "unresolved", "demo/payout", "critical"),
    (a_required_run_fails, "demo", "outstanding", "outstanding", "demo/payout", "critical"),
    (a_required_run_is_missed, "demo", "outstanding", "outstanding", "demo/payout", "critical"),
    (a_job_fails, "demo", "outstanding", "outstanding", "demo/pay", "critical"),
    (an_optional_job_is_interrupted, "demo", "jobs_interrupted", "outstanding", "demo/pay", "critical"),
    (a_resolution_is_contradicted, "demo", "resolution_contradicted", "outstanding", "demo/{run_id}", "critical"),
    (a_required_run_hangs, "demo", "late", "late", "demo/payout", "critical"),
    (an_optional_run_fails, "demo", "unhealthy_schedules", "failing", "demo/pay", "warning"),
    (an_optional_run_is_interrupted, "demo", "unhealthy_schedules", "failing", "demo/pay", "warning"),
    (an_optional_run_is_missed, "demo", "unhealthy_schedules", "failing", "demo/pay", "warning"),
    (an_optional_run_blocks_the_next, "demo", "unhealthy_schedules", "failing", "demo/pay", "warning"),
    (a_success_is_overdue, "demo", "unhealthy_schedules", "failing", "demo/pay", "warning"),
    (ten_optional_jobs_fail, "demo", "task_failing", "failing", "demo/pay", "critical"),
    (ten_jobs_keep_failing, "demo", "retries_failing", "failing", "demo/pay", "warning"),
]


@pytest.mark.parametrize("cluster_version", [12, 13])
@pytest.mark.parametrize(("incident", "scope", "former", "name", "rest", "severity"), PAGES)
async def test_it_pages_once_and_under_its_former_key_while_a_rollback_is_possible(
    cluster_version, incident, scope, former, name, rest, severity
):
    site = await PagedSite().subscribe(scope)
    await incident(site)
    key = f"{former if cluster_version == 12 else name}/{rest.format(run_id=site.run_id)}"
    assert await site.pages(cluster_version) == [(key, severity)]
    assert "job:" not in site.texts[0], "a job's ID may be private"
    assert await site.pages(13) == []


async def test_an_alert_from_before_the_upgrade_ends_under_its_key():
    site = await PagedSite().subscribe()
    await an_optional_job_is_interrupted(site)
    ((key, _),) = await site.pages(12)
    await site.post("/v1/resolve", {"run_id": site.run_id, "outcome": "done"})
    assert await site.pages(13) == [(key, "resolved")]


@pytest.mark.parametrize("first", [{}, {"required": True}], ids=["by default", "declared"])
async def test_a_restarted_owner_neither_advances_nor_adds_the_daily_wait(first):
    site = await PagedSite().subscribe()
    (await site.job(**first)).fails()
    page = await site.pages(13)
    await site.post("/v1/resolve", {"run_id": site.run_id, "outcome": "done"})
    assert await site.pages(13) == [("outstanding/demo/pay", "resolved")]
    assert ("until 2026-01-02T" in site.texts[0]) == (not first)
    (await site.job(1)).fails()
    assert await site.pages(13) == (page if first else [])
    site.clock.now_ms += DAY_MS
    await site.post("/v1/jobs", {"namespace": "demo", "id": "other", "call": {"task": "mail"}, "required": False})
    assert await site.pages(13) == ([] if first else page)
    stored = site.db.execute("SELECT seen_ms FROM alert_members WHERE kind = 'daily_page'").fetchall()
    assert stored == [(site.clock.now_ms - (DAY_MS if first else 0),)], "a page deletes those of the day before"


@pytest.mark.parametrize(("task", "settings"), [("mail", {}), ("pay", {"required": True})])
async def test_the_daily_wait_delays_neither_another_task_nor_declared_jobs(task, settings):
    site = await PagedSite().subscribe()
    (await site.job()).fails()
    await site.pages(13)
    await site.post("/v1/resolve", {"run_id": site.run_id, "outcome": "done"})
    assert await site.pages(13) == [("outstanding/demo/pay", "resolved")]
    (await site.job(1, call={"task": task}, **settings)).fails()
    assert await site.pages(13) == [(f"outstanding/demo/{task}", "critical")]


async def test_two_problems_of_one_task_that_begin_together_have_an_alert_each():
    site = await PagedSite().subscribe()
    await an_optional_run_fails(site)
    await ten_optional_jobs_fail(site)
    assert dict(await site.pages(13)) == {"failing/demo/pay": "critical", "failing/demo/pay#2": "warning"}


async def test_a_required_job_does_not_end_the_alert_of_an_interrupted_one():
    site = await PagedSite().subscribe()
    await an_optional_job_is_interrupted(site)
    assert await site.pages(13) == [("outstanding/demo/pay", "critical")]
    site.clock.now_ms += 1_000
    (await site.job(1)).is_cut_off()
    assert await site.pages(13) == [("outstanding/demo/pay#2", "critical")]


@pytest.mark.parametrize("scope", ["*", "demo"])
@pytest.mark.parametrize(("on_unknown", "limit"), [("hold", 1), ("release", 1), ("hold", 2)])
@pytest.mark.parametrize(("group", "words"), [("org-7", "group org-7"), ("ann@example.org", "1 group")])
async def test_status_and_the_first_page_say_that_a_lost_job_blocks_its_group(scope, on_unknown, limit, group, words):
    site = await PagedSite().subscribe(scope)
    await site.post("/v1/apply", {"pools": [{"name": "default", "limit": 9, "per_group": {"limit": limit}}]})
    (await site.job(group=group, on_unknown=on_unknown)).lose()
    await site.pages(13)
    for text in (site.texts[0], (await site.cli("status")).out):
        assert (f"blocks {words}" in text, "ann@" in text) == (limit == 1, False)
