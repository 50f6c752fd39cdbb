"""An application submits a million jobs a day, with the default quota, rate limit and retention.

The management API, owner, admission API and state machine are real, and the tables are a file. Time is virtual, and
there is no Raft, so this shows no speed. A week of such jobs would take 27 GB; the test stores the first six hours,
which exceed the quota of a small disk, and continues a week later, when they expire as fast as new ones arrive.
"""

import asyncio
import sqlite3
from collections import Counter
from contextlib import closing
from dataclasses import asdict
from random import Random

import msgspec
import pytest

from fencepost.cluster.http.listener import Request
from fencepost.runner.checkpoint.ops.job_ops import FIXED_QUOTA
from fencepost.runner.checkpoint.tables.jobs import job_rows
from fencepost.runner.ids import uuid7
from fencepost.runner.job_quotas import JobQuotas
from fencepost.runner.management.api.ports import JoinConfig
from fencepost.runner.management.api.routes import management_routes
from fencepost.runner.management.api.service import Management
from fencepost.runner.settings import Timing
from fencepost.worker.protocol import PermitRequest, Reports
from fencepost.worker.protocol.task_form import Parameter, TaskForm
from tests.support.clock import simulate
from tests.support.fake_node import FakeLog
from tests.support.management import BEARERS, TENANT, TOKENS, decoded
from tests.support.runner import URLS, VERSION, FakeWorker, running, voter

pytestmark = [pytest.mark.exhaustive, pytest.mark.timeout(3_600)]

JOBS_PER_S, BURST_S = 12, 4
FILLING_S, STEADY_S = 6 * 3_600, 5_400
WEEK_S = 7 * 86_400
DISK_BYTES = 75 * 10**9
"""What the sizing table asks for."""


class Application:
    """Submits jobs to one voter with a namespace's credential, and runs them on one worker."""

    def __init__(self, one):
        self.one, self.random, self.submitted, self.launches = one, Random(1), 0, Counter()
        self.worker = FakeWorker(one, slots=JOBS_PER_S * BURST_S, tasks=[TaskForm("charge", (Parameter("order"),))])
        management = Management(
            name="node1",
            node=one.node,
            memory=one.log.machine,
            owner=one.runner,
            relay=None,
            clock=one.clock,
            randomness=Random(2),
            timing=asdict(Timing()),
            bearers=BEARERS,
            join_config=JoinConfig(URLS),
            job_quotas=JobQuotas(disk_bytes=lambda: DISK_BYTES),
        )
        (self.route,) = (
            each for each in management_routes(management) if (each.method, each.path) == ("POST", "/v1/jobs")
        )

    async def submit(self, n):
        """Submit a job, and return whether it is new. A refusal raises."""
        key = uuid7(self.one.clock.wall_ms(), self.random)
        headers = {"authorization": f"Bearer {TOKENS[TENANT].decode()}", "idempotency-key": key}
        body = msgspec.json.encode(
            {"namespace": "demo", "id": str(n), "call": {"task": "charge", "args": {"order": n}}}
        )
        request = Request("POST", "/v1/jobs", {}, {}, headers, body, "application/json", TENANT, "/v1/jobs")
        return decoded(await self.route.handler(request))["created"]

    async def work_for(self, seconds):
        """Submit and run `JOBS_PER_S` jobs a second, in bursts that each finish before the next."""
        now_s, worker, admission = asyncio.get_running_loop().time, self.worker, self.one.admission
        began_s = now_s()
        for burst in range(1, seconds // BURST_S + 1):
            first, self.submitted = self.submitted, self.submitted + JOBS_PER_S * BURST_S
            assert all(await asyncio.gather(*map(self.submit, range(first, self.submitted))))
            while len(self.launches) < self.submitted:
                claims = (await worker.poll(1.0)).claims
                permits = worker.permits(*(PermitRequest(each.binding, "x1") for each in claims))
                answers = await admission.permits(worker.principal, permits)
                assert all(each.kind == "granted" for each in answers.items)
                self.launches.update(each.target.args["order"] for each in claims)
                reports = Reports(VERSION, worker.next_number(), [worker.finish(each) for each in claims])
                await admission.reports(worker.principal, reports)
                assert now_s() < began_s + burst * BURST_S
            await asyncio.sleep(began_s + burst * BURST_S - now_s())
            self.one.log.commands.clear()
            self.one.log.results.clear()


def test_a_million_jobs_a_day_are_accepted_run_once_and_pruned_at_the_same_rate(tmp_path):
    assert JOBS_PER_S * 86_400 > 1_000_000
    assert FIXED_QUOTA.jobs < JOBS_PER_S * FILLING_S

    def count(table):
        return db.execute(f"SELECT COUNT(*) FROM {table}").fetchone()[0]

    async def scenario():
        one = voter(FakeLog(db=db))
        application = Application(one)
        async with running(one):
            await application.work_for(FILLING_S)
            retained, (pages,) = application.submitted, db.execute("PRAGMA page_count").fetchone()
            assert job_rows.usage(db, "demo")[0] == retained
            one.clock.suspended_s += WEEK_S - FILLING_S - 60
            assert not await application.submit(0), "it is still deduplicated"
            await application.work_for(STEADY_S)
            for table in ("schedules", "runs", "attempts", "job_payloads"):
                assert count(table) == pytest.approx(retained, abs=JOBS_PER_S * 180), table
            assert count("operations") < retained + JOBS_PER_S * 3_700, "they are pruned hourly"
            assert db.execute("PRAGMA page_count").fetchone()[0] < 1.08 * pages
        assert application.launches == Counter(range(application.submitted))

    with closing(sqlite3.connect(tmp_path / "checkpoint.db", isolation_level=None)) as db:
        db.executescript("PRAGMA journal_mode = OFF; PRAGMA synchronous = OFF; PRAGMA locking_mode = EXCLUSIVE")
        db.execute("PRAGMA cache_size = -200000")
        simulate(scenario)
