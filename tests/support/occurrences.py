"""Drives one schedule hour by hour through the management API."""

from datetime import datetime

from fencepost.runner.checkpoint.apply.recovery.restore import Restore, restore
from fencepost.runner.checkpoint.apply.runs.admission import binding_of
from fencepost.runner.checkpoint.ops.attempt_ops import AdmitOp, ClaimOp, CloseOp, ReportOp
from fencepost.runner.checkpoint.ops.schedule_ops import Prune
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.schedules import coverage
from fencepost.runner.ids import format_timestamp
from fencepost.runner.owner.moved_edits import end_of_pause
from fencepost.runner.planning.due_schedules import plan_before_edit
from fencepost.runner.schedule_spec import After
from fencepost.worker.protocol import Finish
from tests.support.live_management import NAME, live_cluster
from tests.support.management import NOW_MS, decoded
from tests.support.scans import ready_runs

HOUR_MS = 3_600_000
JOB = NAME | {"command": {"argv": ["pay"]}}
HARMLESS = {"idempotent": True, "retry": {"attempts": 1}, "on_unknown": "hold"}
"""The settings of work that may be repeated on request, but is never retried."""
HOURLY = JOB | {"cron": "0 * * * *"}
FIXED = {"command": {"argv": ["fixed"]}}
REPORT = NAME | {"name": "report", "after": "tick", "command": {"argv": ["report"]}}


def at(hour):
    """Return the timestamp `hour` hours after `NOW_MS`."""
    return format_timestamp(NOW_MS + round(hour * HOUR_MS))


def hour_of(text):
    """Convert a timestamp to hours after `NOW_MS`."""
    return (datetime.fromisoformat(text).timestamp() * 1000 - NOW_MS) / HOUR_MS


def omitted_hours(reply):
    """Return the reason for each occurrence that a backfill left out, by hour."""
    return {hour_of(each["scheduled_for"]): each["why"] for each in reply["left"]}


class ScheduleDriver:
    """The management API, planner and state machine, with a worker that records every permit it gets."""

    def __init__(self):
        self.owner, self.follower, self.live = live_cluster()
        self.db, self.clock = self.owner.db, self.owner.clock
        self.keys, self.permits, self.launched, self.commands = 0, set(), {}, []

    def key(self):
        """Return a new idempotency key dated at the current time."""
        self.keys += 1
        stamp = f"{self.clock.now_ms:012x}"
        return f"{stamp[:8]}-{stamp[8:]}-7000-8000-{self.keys:012x}"

    async def post(self, path, body=NAME, **more):
        """POST to `/v1/PATH` with a new idempotency key and return the parsed response, even an error."""
        return decoded(await self.owner.ask("POST", f"/v1/{path}", body, key=self.key(), **more))

    async def apply(self, *schedules, **more):
        """Apply schedules, assert success and return the response."""
        reply = await self.post("apply", {"schedules": schedules}, **more)
        assert "schedules" in reply, reply
        return reply

    async def backfill(self, first, last, **options):
        """Backfill `tick` between two hours, assert that a dry run predicted the result, and return the response."""
        body = NAME | {"from": at(first), "to": at(last)} | options
        preview, reply = await self.post("backfill", body | {"dry_run": True}), await self.post("backfill", body)
        assert [queries.run(self.db, each).occurrence for each in reply["runs"]] == preview["creates"]
        assert all(reply.get(key) == preview.get(key) for key in ("left", "unresolved", "warnings"))
        return reply

    async def why(self, first, last, name="tick"):
        """Return the `/v1/why` response for a schedule between two hours."""
        return decoded(
            await self.owner.ask("GET", "/v1/why", **NAME | {"name": name, "from": at(first), "to": at(last)})
        )

    def advance(self, *hours, work=False):
        """Move the clock to each hour, expire runs and pauses, and plan. With `work`, also `drain` each time."""
        for hour in hours:
            now_ms = self.clock.now_ms = NOW_MS + round(hour * HOUR_MS)
            for run_id in queries.expired_pending_run_ids(self.db, now_ms, 100):
                self.live.commit(CloseOp(run_id))
            for schedule_id in coverage.expired_pauses(self.db, now_ms, 100):
                self.live.commit(end_of_pause(queries.schedule(self.db, schedule_id), queries.head(self.db)))
            for row in (row for row in queries.schedules(self.db) if not isinstance(row.spec.trigger, After)):
                for op in plan_before_edit(row, queries.head(self.db), now_ms)[0]:
                    assert self.live.commit(op).kind == "done"
            if work:
                self.drain()

    def start(self):
        """Claim, admit and record the next claimable attempt; return (run ID, attempt number), or None."""
        found, _ = ready_runs(self.db, {"default": None}, self.clock.now_ms)
        if not found:
            return None
        run_id, n = found[0].run_id, found[0].attempt
        assert self.live.commit(ClaimOp(run_id, n, "w1", "a", "l", ("default",), host="web-1")).kind == "claimed"
        run, attempt = queries.run(self.db, run_id), queries.attempts(self.db, run_id)[-1]
        assert self.live.commit(AdmitOp("w1", binding_of(queries.head(self.db), run, attempt), "x")).kind == "granted"
        assert (run_id, n) not in self.permits, "a worker's ledger would refuse it"
        self.permits.add((run_id, n))
        due_ms = run.triggered_ms if run.scheduled_for_ms is None else run.scheduled_for_ms
        self.launched.setdefault(run.schedule, []).append(hour_of(format_timestamp(due_ms)))
        self.commands.append(queries.target(self.db, run.digest).argv[0])
        return run_id, n

    def finish(self, attempt, *, succeeded=True, tail=""):
        """Report the exit of an attempt that `start` returned."""
        result = {"succeeded": succeeded, "reason": None if succeeded else "exit", "exit_code": int(not succeeded)}
        result["tail"] = tail
        report = Finish(
            run_id=attempt[0], attempt=attempt[1], incarnation="a", ledger="l", ended_ms=self.clock.now_ms, **result
        )
        assert self.live.commit(ReportOp("w1", report)).kind == "recorded"

    def drain(self):
        """Run all claimable attempts successfully; return the scheduled hour of every launch of `tick` so far."""
        while attempt := self.start():
            self.finish(attempt)
        return self.launched.get("tick", [])

    def block(self, until):
        """Start the run of hour 1, advance to the hour `until` without finishing it, and return its attempt."""
        self.advance(1)
        attempt = self.start()
        self.advance(*range(2, until + 1))
        return attempt

    def restore(self, hour):
        """Restore the current tables as the next generation at `hour`, and plan just after it."""
        generation = queries.head(self.db).generation + 1
        restore(self.db, Restore(generation, NOW_MS + round(hour * HOUR_MS), "olga", "the voters are gone"))
        self.live.machine.clear_caches()
        self.advance(hour + 0.01)

    def prune(self, hour):
        """Move the clock to `hour` and prune one batch of the history of `tick`."""
        self.clock.now_ms = NOW_MS + round(hour * HOUR_MS)
        self.live.commit(Prune(queries.schedule_named(self.db, "demo", "tick").schedule_id, self.clock.now_ms, 100))
