"""Job plans: submissions, retries and cancellations under failovers, lost replies, outages and restores."""

import asyncio
from datetime import datetime
from random import Random

from fencepost.worker.protocol.task_form import Parameter, TaskForm
from tests.explore.simulate.jobs.oracle import Oracle
from tests.explore.simulate.operations.cluster import TIMING, Cluster, Worker
from tests.explore.simulate.operations.scenario import NAMESPACE, Scenario
from tests.explore.simulate.plan import Action, Plan

WEIGHTS = {"submit": 10, "retry": 6, "cancel": 3, "failover": 1, "outage": 1, "backup": 1, "restore": 1}
LONGEST_DELAY_S = 403


def draw_jobs(seed):
    """Return a seed's plan. It uses few IDs, so that they collide."""
    random, actions = Random(f"{seed} jobs"), []
    for n, kind in enumerate(random.choices(list(WEIGHTS), WEIGHTS.values(), k=60)):
        job_id, loses_reply = f"Order-{random.randrange(10)}", random.random() < 0.15
        timing = [random.choice(each) for each in ((0, 33, LONGEST_DELAY_S), (None, None, 20), (1, 150, 10**7))]
        args = {
            "submit": (job_id, n, *timing, loses_reply),
            "retry": (random.randrange(100),),
            "cancel": (job_id, loses_reply),
            "outage": (random.choice((100, 500, 8 * 86_400)),),
        }
        actions.append(Action(20.0 * (n + 1), kind, args.get(kind, ())))
    return Plan(seed, "jobs", actions=tuple(actions))


class JobWorker(Worker):
    """Runs each task for 25 seconds, and loses track of every fifth."""

    def __init__(self, cluster, oracle, note):
        super().__init__(cluster, oracle, note)
        self._client.serves = ["task"]
        self._client.tasks = [TaskForm("charge", (Parameter("token", required=True),))]

    async def _execute(self, claim):
        """Request the claim's permit and, if granted, report a launch to the oracle and its outcome to the owner."""
        client, token = self._client, claim.target.args["token"]
        if (await self._retried(client.permit, claim)).kind == "granted":
            async with self._cluster.acting:
                self._note(f"launch {claim.schedule} token {token}")
                job = self._oracle.launched(claim.schedule.removeprefix("job:"), token)
            await asyncio.sleep(25)
            job.ended_s = self._cluster.now_s() if token % 5 else None
            await self._retried(client.report, client.finish(claim) if token % 5 else client.cannot_tell(claim))
        client.drop(claim)
        await self._cluster.admission.poll(client.principal, client.message())


class JobScenario(Scenario):
    """Reuses the failovers, backups and restores of operations plans."""

    async def _run(self):
        """Perform the plan, wait until every job is due, and check the final states."""
        async with asyncio.TaskGroup() as self._tasks:
            self.cluster, self._requests = Cluster(self.plan, self._tasks), []
            self.oracle = Oracle(self.cluster.now_s, self._report)
            await self._start()
            for action in self.plan.actions:
                await asyncio.sleep(action.at_s - self.cluster.clock.mono_s())
                self._note(f"action {action.kind} {action.args}")
                async with self.cluster.acting:
                    if (pending := getattr(self, f"do_{action.kind}")(*action.args)) is not None:
                        await pending
            await asyncio.sleep(LONGEST_DELAY_S + TIMING.pulse_s)
            for job_id in self.oracle.jobs:
                _, reply = await self.cluster.get("/v1/job", namespace=NAMESPACE, id=job_id)
                self.oracle.check_final_state(job_id, reply.get("state"))
            self._working.cancel()
            self.cluster.stop()

    async def _start(self):
        """Start an owner and a worker."""
        await self.cluster.start()
        self._working = self._tasks.create_task(JobWorker(self.cluster, self.oracle, self._note).run())

    async def do_submit(self, job_id, token, delay_s, deadline_s, retention_s, loses_reply):
        """Submit under a new key. Half of the submissions for a retained ID repeat its arguments."""
        known = self.oracle.jobs.get(job_id)
        if known is not None and token % 2 and not known.may_be_pruned(self.cluster.now_s() + 1):
            token = known.token
        body = {"namespace": NAMESPACE, "id": job_id, "call": {"task": "charge", "args": {"token": token}}}
        body |= {"delay_ms": delay_s * 1000, "deadline_s": deadline_s, "retention_s": retention_s}
        self._requests.append((body, self.cluster.new_key(), self.cluster.now_s()))
        self.cluster.loses_reply = loses_reply
        await self._send(*self._requests[-1], is_retry=False)

    async def do_retry(self, n):
        """Repeat an earlier submission under its key."""
        if self._requests:
            await self._send(*self._requests[n % len(self._requests)], is_retry=True)

    async def _send(self, body, key, first_try_s, *, is_retry):
        """Post a submission, and pass its reply to the oracle unless that has seen it already."""
        _, reply = await self.cluster.post("/v1/jobs", body, key)
        self._note(f"reply {reply}")
        if not (is_retry and reply["again"]):
            due_s = datetime.fromisoformat(reply["at"]).timestamp() if "at" in reply else None
            self.oracle.submitted(body, first_try_s, reply, due_s)

    async def do_cancel(self, job_id, loses_reply):
        """Cancel a job, and notify the oracle if that prevented its launch."""
        self.cluster.loses_reply = loses_reply
        _, reply = await self.cluster.post("/v1/jobs/cancel", {"namespace": NAMESPACE, "id": job_id})
        if reply.get("state") == "Cancelled":
            self.oracle.cancelled(job_id)

    async def do_outage(self, duration_s):
        """Advance the wall clock while there is no owner."""
        self.cluster.stop()
        self.cluster.clock.step_ms += duration_s * 1000
        await self.cluster.start()
