"""Drives required work through the management API on the real state machine, and follows the printed commands."""

import asyncio
import shlex
from itertools import count
from typing import NamedTuple
from unittest.mock import patch

from fencepost.cli.shell import Shell
from fencepost.commands import parser
from fencepost.errors import Exit, Failure
from fencepost.runner.checkpoint.apply.runs.admission import binding_of
from fencepost.runner.checkpoint.ops.attempt_ops import AdmitOp, ClaimOp, ReportOp
from fencepost.runner.checkpoint.ops.job_ops import PruneJobs
from fencepost.runner.checkpoint.ops.management_ops import AttestOp, Operation
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.ops.schedule_ops import Materialise, Prune
from fencepost.runner.checkpoint.states.attempt_numbers import next_attempt_number
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.ids import format_timestamp
from fencepost.runner.schedule_spec import Missed
from fencepost.worker.protocol import Accept, Finish
from tests.support import incident
from tests.support.live_management import live_cluster
from tests.support.management import decoded

MINUTE_MS = 60_000
DAY_MS = 86_400_000
COMMAND = {"command": {"argv": ["true"]}}
BANK = {"namespace": "demo", "name": "bank", "url": "https://bank.example/pay", "sign_with": ["key"]}
JOB = {"namespace": "demo", "id": "j", "call": {"task": "pay"}, "required": True, "retention_s": 3_600}


def schedule(name="payout", **settings):
    """Return a required schedule in `demo` that is due every minute, unless it runs `after` another."""
    trigger = {} if "after" in settings else {"cron": "* * * * *"}
    target = {} if "webhook" in settings else {"command": {"argv": [name]}}
    return {"namespace": "demo", "name": name, "required": True, **trigger, **target, **settings}


class Printed(NamedTuple):
    code: Exit
    out: str
    err: str


class Site:
    """A cluster whose planner and worker the test plays. Minute `n` is the `n`th occurrence after its creation."""

    def __init__(self):
        self.voter, self.follower, self.live = live_cluster()
        self.db, self.clock = self.voter.db, self.voter.clock
        self.start_ms = self.clock.now_ms // MINUTE_MS * MINUTE_MS
        self._keys = count(1)

    def at_ms(self, minute):
        return self.start_ms + minute * MINUTE_MS

    def at(self, minute):
        return format_timestamp(self.at_ms(minute))

    def key(self):
        stamp = f"{self.clock.now_ms:012x}"
        return f"{stamp[:8]}-{stamp[8:]}-7000-8000-{next(self._keys):012x}"

    async def send(self, path, body, **query):
        return await self.voter.ask("POST", path, body, key=self.key(), because="test", **query)

    async def post(self, path, body, **query):
        reply = await self.send(path, body, **query)
        assert reply.status == 200, reply.body
        return decoded(reply)

    async def get(self, path, **query):
        reply = await self.voter.ask("GET", path, **query)
        assert reply.status == 200, reply.body
        return decoded(reply)

    async def apply(self, *schedules, **more):
        return await self.post("/v1/apply", {"schedules": schedules, **more})

    async def named(self, path, name="payout", **fields):
        return await self.post(path, {"namespace": "demo", "name": name, **fields})

    def row(self, name="payout"):
        return queries.schedule_named(self.db, "demo", name)

    def _plan(self, name, last, missed=(), due=()):
        self.clock.now_ms = max(self.clock.now_ms, self.at_ms(last))
        row = self.row(name)
        plan = Materialise(row.schedule_id, row.definition_revision, row.watermark_ms, self.at_ms(last), missed, due)
        result = self.live.commit(plan)
        assert result.kind == "done", result
        return result.detail["runs"]

    def due(self, minute, name="payout"):
        """Plan an occurrence, and return its run's ID; None if it was skipped."""
        return next(iter(self._plan(name, minute, due=(self.at_ms(minute),))), None)

    def skip(self, first, last, reason="missed_window", name="payout", every=1):
        count = (last - first) // every + 1
        self._plan(name, last, missed=(Missed(self.at_ms(first), self.at_ms(last), count, reason),))

    def launch(self, run_id, host=None):
        assert self.request_permit(run_id, host) == "granted"
        return run_id

    def request_permit(self, run_id, host=None, **declared):
        head, run = queries.head(self.db), queries.run(self.db, run_id)
        n = next_attempt_number(head, run, queries.attempts(self.db, run_id))
        assert (
            self.live.commit(ClaimOp(run_id, n, "w1", "a", "l1", ("default",), **({"host": host} if host else {}))).kind
            == "claimed"
        )
        binding = binding_of(head, run, queries.attempts(self.db, run_id)[-1])
        return self.live.commit(AdmitOp("w1", binding, f"{run_id}.{n}", **declared)).kind

    def report(self, run_id, kind=Finish, **fields):
        n = queries.attempts(self.db, run_id)[-1].n
        return self.live.commit(ReportOp("w1", kind(run_id=run_id, attempt=n, incarnation="a", ledger="l1", **fields)))

    def finish(self, run_id, *, succeeded):
        reason = None if succeeded else "exit"
        self.report(
            run_id, succeeded=succeeded, reason=reason, exit_code=int(not succeeded), ended_ms=self.clock.now_ms
        )
        return run_id

    def fail(self, run_id):
        return self.finish(self.launch(run_id), succeeded=False)

    def succeed(self, run_id):
        """Report an acceptance first, as a worker does, so that the success can take the short path."""
        self.report(self.launch(run_id), Accept, execution_id="x", started_ms=self.clock.now_ms)
        return self.finish(run_id, succeeded=True)

    def work(self):
        """Let every waiting run succeed, also those that this starts. Return the schedule and minute of each."""
        done = []
        query = "SELECT run_id FROM runs WHERE state = 'Pending' ORDER BY run_id, created_revision"
        while found := [queries.run(self.db, each) for (each,) in self.db.execute(query).fetchall()]:
            run = next(each for each in found if each.holds_slot or each.concurrent)
            self.succeed(run.run_id)
            done.append((run.schedule, (run.scheduled_for_ms - self.start_ms) // MINUTE_MS))
        return done

    def prune(self, after_ms=0):
        """Let time pass, and then apply retention to everything."""
        self.clock.now_ms += after_ms
        for (schedule_id,) in self.db.execute("SELECT schedule_id FROM schedules WHERE listens = 0").fetchall():
            while self.live.commit(Prune(schedule_id, self.clock.now_ms, 100)).detail["more"]:
                pass
        self.live.commit(PruneJobs(self.clock.now_ms, 100))

    def run_ids(self):
        return {each for (each,) in self.db.execute("SELECT run_id FROM runs")}

    async def items(self):
        """Return the outstanding work, after checking that the list, the status and the marks agree."""
        listed = [row["outstanding"] for row in await self.get("/v1/runs", outstanding="true", limit="1000")]
        status = await self.get("/v1/status")
        marked = "WHERE outstanding_revision IS NOT NULL AND resolution IS NULL"
        query = f"SELECT (SELECT COUNT(*) FROM runs {marked}) + (SELECT TOTAL(count) FROM skips {marked})"
        total = sum(each["count"] for each in listed)
        assert sum(status["outstanding_counts"].values()) == total == self.db.execute(query).fetchone()[0]
        assert status["outstanding"] == listed[:20]
        return listed

    async def summary(self):
        """Return the schedule or job ID, first minute, count and reason or state of each item."""
        minutes = {self.at(n): n for n in range(2_000)}
        return [
            (
                each["schedule"] or each["job_id"],
                minutes.get(each["at"]),
                each["count"],
                each["reason"] or each["state"],
            )
            for each in await self.items()
        ]

    async def cli(self, line):
        """Run a command line as an operator would, with the cluster's clock."""
        out, err = [], []
        shell = Shell(
            connect=lambda: incident.client(self.voter),
            write=lambda text, _: out.append(text),
            write_error=err.append,
            warn=err.append,
            now_ms=lambda: self.clock.now_ms,
        )
        arguments = parser().parse_words(shlex.split(line.removeprefix("fencepost ")))
        try:
            code = await asyncio.to_thread(arguments.do, arguments, shell)
        except Failure as error:
            code, err = Exit.REFUSED, [*err, str(error)]
        return Printed(code, "\n".join(out), "\n".join(err))

    async def follow(self, command):
        """Send the request that a printed command stands for."""
        command, _, mark = command.partition(" --as-of ")
        marked = {"mark": mark} if mark else {}
        match shlex.split(command):
            case ["fencepost", "rerun" | "redeliver" as action, run_id]:
                return await self.post(f"/v1/{action}", {"run_id": run_id, **marked})
            case ["fencepost", "resolve", run_id, "--done", "--because", "TEXT"]:
                return await self.post("/v1/resolve", {"run_id": run_id, "outcome": "done"})
            case ["fencepost", "resolve", name, "--from", first, "--to", last, "--done", "--because", "TEXT"]:
                fields = {"from": first, "to": last, "outcome": "done"}
                return await self.named("/v1/resolve/range", name.removeprefix("demo/"), **fields)
            case ["fencepost", "backfill", name, "--from", first, "--to", last, "--include-skipped"]:
                fields = {"from": first, "to": last, "include_skipped": True, **marked}
                return await self.named("/v1/backfill", name.removeprefix("demo/"), **fields)
        raise AssertionError(f"unexpected command: {command}")


async def site_with(*schedules, **more):
    site = Site()
    await site.apply(*(schedules or [schedule()]), **more)
    return site


def attest(site, run_id):
    revision = queries.attempts(site.db, run_id)[0].revision
    statement = {"attester": "Rita", "statement": "gone", "evidence": "seen", "row_revision": revision}
    return site.live.commit(AttestOp(operation=Operation("rita", "k", "d"), run_id=run_id, attempt=1, **statement))


def chain(**load):
    return (
        schedule("load", **{"required": False} | load),
        schedule("check", after="load", required=False),
        schedule(after="check"),
    )


async def operation_for(site, path, body):
    """Return the operation that a request proposes, without committing it."""
    with patch.object(site.live, "submit", return_value=OpResult("refused", "clock_not_behind")) as submit:
        await site.send(path, body)
    return submit.call_args.args[0]
