"""Submits one-off jobs through the management API, on the real state machine."""

from fencepost.runner.checkpoint.ops.management_ops import ForgetOperations, Operation, RewindClock
from tests.support.management import decoded
from tests.support.required import Site

NAME = {"namespace": "demo", "id": "j"}


class Shop(Site):
    """Submits each job alone, or as a batch of one."""

    def __init__(self, *, in_batch):
        super().__init__()
        self.in_batch = in_batch

    async def reply(self, job, key=None, **more):
        """Return the job or the error, which look the same on both routes."""
        path, body = ("/v1/jobs/batch", {"jobs": [job]}) if self.in_batch else ("/v1/jobs", job)
        found = decoded(await self.voter.ask("POST", path, body, key=key or self.key(), **more))
        if "results" in found:
            return found["results"][0]["job"] or found["results"][0]["error"]
        return found

    async def submit(self, job, key=None, **more):
        reply = await self.reply(job, key, **more)
        return reply.get("code") or ("created" if reply["created"] else "found")

    async def is_stored(self, job, key=None):
        """Submit a job whose ID is in use, and return whether that changed any row."""
        before = self.db.total_changes
        assert await self.submit(job, key) in {"found", "job_conflict"}
        return self.db.total_changes != before

    async def cancel(self):
        """Cancel the job under an old key, whose expiry makes no later key too old."""
        key = f"{self.start_ms >> 16:08x}-{self.start_ms & 0xFFFF:04x}{self.key()[13:]}"
        assert (await self.voter.ask("POST", "/v1/jobs/cancel", NAME, key=key)).status == 200

    def wait(self, duration_ms):
        """Let time pass, and remove the jobs and results that have expired."""
        self.prune(duration_ms)
        self.live.commit(ForgetOperations(self.clock.now_ms, 100))

    def rewind(self, duration_ms):
        self.clock.now_ms -= duration_ms
        rewound = self.live.commit(RewindClock(Operation("olga", self.key(), ""), to_ms=self.clock.now_ms))
        assert rewound.detail["finished"]

    def count(self, table):
        return self.db.execute(f"SELECT COUNT(*) FROM {table}").fetchone()[0]
