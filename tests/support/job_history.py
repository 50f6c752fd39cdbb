"""One-off jobs with chosen outcomes in the minutes before `incident.NOW_MS`, on the real state machine."""

from fencepost.models.definitions import RetryBody
from fencepost.runner.checkpoint.ops.job_ops import RescheduleJob, StartJobs
from fencepost.runner.checkpoint.tables import queries
from fencepost.worker.protocol import TaskTarget
from tests.support import incident
from tests.support.checkpoint import owned_checkpoint
from tests.support.jobs import submission, submit

MINUTE_MS = 60_000
PAYOUT = TaskTarget("payout")


class JobHistory:
    """Jobs of the task `payout`, named OUTCOME-N. Add the oldest first."""

    def __init__(self, namespace="demo"):
        self.namespace = namespace
        self.driver = owned_checkpoint()
        self.db = self.driver.db

    def voters(self):
        return incident.voters(self.db)

    def add(self, outcome, count=1, *, minutes_ago=0, **settings):
        """Add jobs that are succeeded, failed, retrying, recovered, unknown or waiting; return the last run's ID."""
        driver = self.driver
        self._advance(minutes_ago)
        retry = RetryBody(attempts=3 if outcome in {"retrying", "recovered", "waiting"} else 1, backoff_ms=1_000)
        for _ in range(count):
            run_id = submit(
                driver, f"{outcome}-{driver.keys}", namespace=self.namespace, call=PAYOUT, retry=retry, **settings
            ).detail["run_id"]
            if outcome == "waiting":
                continue
            self._start(run_id, 1)
            if outcome == "unknown":
                driver.lose(run_id)
                continue
            driver.finish(run_id, succeeded=outcome == "succeeded")
            if outcome == "recovered":
                driver.now_ms = queries.run(self.db, run_id).not_before_ms
                self._start(run_id, 2)
                driver.finish(run_id, 2)
        return run_id

    def conclude(self, run_id, *outcomes, minutes_ago=0):
        """Give a waiting job further attempts, which are succeeded, failed, unknown or lost (and then attested)."""
        driver = self.driver
        self._advance(minutes_ago)
        for outcome in outcomes:
            driver.now_ms = max(driver.now_ms, queries.run(self.db, run_id).not_before_ms)
            n = len(queries.attempts(self.db, run_id)) + 1
            self._start(run_id, n)
            if outcome in {"succeeded", "failed"}:
                driver.finish(run_id, n, succeeded=outcome == "succeeded")
            else:
                driver.lose(run_id, n)
            if outcome == "lost":
                driver.attest(run_id, n)

    def add_many(self, outcome, count, *, minutes_ago=0):
        """Add one job and copy its rows, which is much faster."""
        run = queries.run(self.db, self.add(outcome, minutes_ago=minutes_ago))
        changed = {
            "run_id": "substr(run_id, 1, 28) || printf('%08x', copy)",
            "schedule_id": "substr(schedule_id, 1, 28) || printf('%08x', copy)",
            "name": "name || '-' || copy",
            "spec": "CAST(json_set(CAST(spec AS TEXT), '$.name', name || '-' || copy) AS BLOB)",
            "schedule": "schedule || '-' || copy",
        }
        for table, key in (("schedules", "schedule_id"), ("runs", "run_id"), ("attempts", "run_id")):
            columns = ", ".join(changed.get(row[1], row[1]) for row in self.db.execute(f"PRAGMA table_info({table})"))
            self.driver.execute_sql(
                f"WITH RECURSIVE copies(copy) AS (SELECT 1 UNION ALL SELECT copy + 1 FROM copies LIMIT {count - 1})"
                f" INSERT INTO {table} SELECT {columns} FROM {table} CROSS JOIN copies"
                f" WHERE {key} = '{getattr(run, key)}'"
            )

    def add_postponed(self, from_minutes_ago, to_minutes_ago):
        driver = self.driver
        self._advance(from_minutes_ago + 1)
        op = submission(driver, "postponed", MINUTE_MS, namespace=self.namespace, call=PAYOUT)
        driver.do(op)
        due_ms = incident.NOW_MS - to_minutes_ago * MINUTE_MS
        driver.do(RescheduleJob(driver.operation(), self.namespace, "job:postponed", due_ms))
        self._advance(to_minutes_ago)
        driver.do(StartJobs((op.spec.schedule_id,)))

    def _advance(self, minutes_ago):
        self.driver.now_ms = max(self.driver.now_ms, incident.NOW_MS - minutes_ago * MINUTE_MS)

    def _start(self, run_id, n):
        assert self.driver.claim(run_id, n).kind == "claimed"
        assert self.driver.admit(run_id, n, f"{run_id}.{n}").kind == "granted"
