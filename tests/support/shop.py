"""One-off jobs on the real state machine, through the API and the CLI."""

import asyncio
import json
import shlex
from random import Random

from fencepost.runner.checkpoint.apply.runs.admission import binding_of
from fencepost.runner.checkpoint.ops.attempt_ops import AdmitOp, ClaimOp, ReportOp
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.ids import uuid7
from fencepost.worker.protocol import Finish
from tests.support import incident
from tests.support.live_management import live_cluster
from tests.support.management import decoded
from tests.support.occurrences import HARMLESS


class Shop:
    """A cluster without workers, whose jobs the test runs by hand."""

    def __init__(self):
        self.owner, self.follower, self.live = live_cluster()
        self.owner.clock.now_ms, self.random = incident.NOW_MS, Random(0)

    def post(self, path, body, key=None, **more):
        key = key or uuid7(self.owner.clock.now_ms, self.random)
        return asyncio.run(self.owner.ask("POST", path, body, key=key, **more))

    def submit(self, name, task="charge", delay_ms=0):
        self.owner.clock.now_ms += 1
        namespace, _, job_id = name.partition("/")
        body = {"namespace": namespace, "id": job_id, "call": {"task": task}, "delay_ms": delay_ms}
        body |= HARMLESS
        return decoded(self.post("/v1/jobs", body))["run_id"]

    def start(self, run_id, host="web-1"):
        db = self.owner.db
        n = len(queries.attempts(db, run_id)) + 1
        assert self.live.commit(ClaimOp(run_id, n, "w1", "a4", "l1", ("default",), host=host)).kind == "claimed"
        binding = binding_of(queries.head(db), queries.run(db, run_id), queries.attempts(db, run_id)[-1])
        assert self.live.commit(AdmitOp("w1", binding, f"{run_id}.{n}")).kind == "granted"
        return n

    def run(self, run_id, host="web-1", *, succeeded=False, **result):
        who = {"run_id": run_id, "attempt": self.start(run_id, host), "incarnation": "a4", "ledger": "l1"}
        self.owner.clock.now_ms += 1
        self.live.commit(ReportOp("w1", Finish(**who, succeeded=succeeded, ended_ms=self.owner.clock.now_ms, **result)))
        return run_id

    def cli(self, line):
        return incident.cli_output(self.owner, shlex.split(line.removeprefix("fencepost ")))

    def ids(self, state):
        return [job["id"] for job in json.loads(self.cli(f"jobs --state {state} --json"))]
