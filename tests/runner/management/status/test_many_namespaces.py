"""One unsuccessful job in each of 2,000 namespaces: every step is bounded, and totals and pages cover every job."""

import re

import pytest

from fencepost.models.common import MAX_LISTED
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.management.api.alerts.condition_monitor import ConditionMonitor
from tests.runner.management.alerts.test_failed_work_pages import PagedSite
from tests.support.step_meter import metering

NAMESPACES = 2_000


def copy_job(site):
    """Give the site's job a copy in further namespaces. Running them all would take ten times as long."""
    run = queries.run(site.db, site.run_id)

    def copied(value, n):
        if not isinstance(value, str | bytes):
            return value
        text = value if isinstance(value, str) else value.decode()
        text = text.replace("demo", f"n{n}")
        for each in (run.run_id, run.schedule_id):
            text = text.replace(each, f"{each[:-8]}{n:08x}")
        return text if isinstance(value, str) else text.encode()

    site.db.execute("BEGIN")
    for table in ("stored", "schedules", "runs", "attempts", "outstanding", "outstanding_totals", "job_deadlines"):
        columns = ", ".join(f'"{name}"' for _, name, *_ in site.db.execute(f"PRAGMA table_info({table})"))
        for row in site.db.execute(f"SELECT {columns} FROM {table}").fetchall():
            copies = ([copied(value, n) for value in row] for n in range(1, NAMESPACES))
            site.db.executemany(f"INSERT INTO {table} ({columns}) VALUES ({', '.join('?' * len(row))})", copies)
    site.db.execute("COMMIT")
    site.voter.machine.clear_caches()


@pytest.mark.parametrize("settings", [{}, {"required": False}], ids=["failed", "optional and interrupted"])
async def test_status_metrics_and_pages_stay_within_the_budget_and_count_every_job(settings):
    site = await PagedSite().job(**settings)
    (site.is_cut_off if settings else site.fails)()
    copy_job(site)
    await site.subscribe()
    monitor = ConditionMonitor(site.voter.management, site.live.epoch)
    members = "SELECT COUNT(*) FROM alert_members WHERE kind != 'condition:' AND of = 'outstanding//*'"
    with metering(site) as meter:
        status = await site.get("/v1/status")
        metrics = (await site.voter.ask("GET", "/metrics")).body.decode()
        for _ in range(4):
            await monitor.check()
    meter.assert_within_budget()

    assert site.db.execute(members).fetchone() == (NAMESPACES,)
    assert max(len(status[each]) for each in ("outstanding_groups", "unsuccessful_jobs")) == MAX_LISTED
    assert sum(status["outstanding_counts"].values()) == (0 if settings else NAMESPACES)
    counts = re.findall(r'fencepost_condition\{condition="(?:outstanding|failing)".*\} (\S+)', metrics)
    assert (sum(map(float, counts)), len(counts)) == (NAMESPACES, MAX_LISTED + 1)


@pytest.mark.exhaustive
@pytest.mark.parametrize("waited_s", [0, 120], ids=["in time", "late"])
async def test_a_waiting_required_job_in_each_namespace_stays_within_the_budget(waited_s):
    site = PagedSite()
    job = {"namespace": "demo", "id": "j", "call": {"task": "pay"}, "required": True, "required_within_s": 60}
    site.run_id = (await site.post("/v1/jobs", job))["run_id"]
    copy_job(site)
    site.clock.now_ms += waited_s * 1_000
    with metering(site) as meter:
        status = await site.get("/v1/status")
        await ConditionMonitor(site.voter.management, site.live.epoch).check()
    meter.assert_within_budget()
    assert len(status["late"]) == (MAX_LISTED if waited_s else 0)
