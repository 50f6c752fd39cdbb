"""A scripted worker that takes every launch to the bank. It has no ledger that could hide a repeat."""

import asyncio
from datetime import datetime

from fencepost.cluster.errors import NotApplied, OutcomeUnknown
from fencepost.cluster.http.problem import Problem
from fencepost.worker.protocol import Accept, PollReply
from tests.explore.simulate.careless.bank import Launch
from tests.explore.simulate.dates.scenario import local_time_of
from tests.support.runner import FakeWorker

SLOTS = 50
SLOW_S = 30 * 3_600
RETRY_S = 0.02
NO_ANSWER = (AssertionError, Problem, NotApplied, OutcomeUnknown)
"""The scripted client asserts that it reached the owner."""


class Worker:
    """Its requests wait for the end of an outage.

    Attributes:
        outcomes: by account, what its next run does if not succeed at once: "failed", "lost" or "slow".
        loses_permit: the owner crashes once it has committed the next permit.
    """

    duration_s = 1

    def __init__(self, cluster, bank, note, poll_s):
        self._cluster, self._bank, self._note, self._poll_s = cluster, bank, note, poll_s
        self._client = FakeWorker(cluster, slots=SLOTS)
        self._is_occupied = False
        self.outcomes, self.loses_permit = {}, False

    async def run(self):
        client = self._client
        async with asyncio.TaskGroup() as jobs:
            while True:
                reply = await self._poll(self._poll_s)
                if not isinstance(reply, PollReply):
                    await asyncio.sleep(RETRY_S)
                    continue
                client.epoch = reply.epoch
                for claim in reply.claims:
                    if (claim.binding.run_id, claim.binding.attempt) not in client.held:
                        client.hold(claim, "accepted")
                        jobs.create_task(self._execute(claim))

    async def set_occupied(self, *, is_occupied):
        """Offer no free slot, so that runs wait, or offer them again."""
        self._is_occupied = is_occupied
        await self._poll(0)

    async def _poll(self, wait_s):
        await self._cluster.is_up.wait()
        self._client.slots = 0 if self._is_occupied else SLOTS - len(self._client.held)
        try:
            return await self._cluster.admission.poll(self._client.principal, self._client.message(wait_s))
        except NotApplied, OutcomeUnknown:
            return None

    async def _execute(self, claim):
        if self.loses_permit:
            self.loses_permit = False
            await self._cluster.crash_after(self._client.permit(claim))
        answer = await self._retried(self._client.permit, claim)
        if answer.kind == "granted":
            await self._work(claim)
        else:
            self._note(f"no permit for {claim.schedule} at {claim.scheduled_for}: {answer}")
        self._client.drop(claim)
        await self._poll(0)  # replaces the poll that lists it

    def _launch(self, claim):
        """Take a launch to the bank, and return it."""
        run_id, account = claim.binding.run_id, claim.target.argv[1]
        is_test = claim.target.env["PARAM_DRY_RUN"] == "true"
        day = local_time_of(claim).date()
        launch = Launch(account, run_id, day, is_test, self._cluster.now_s(), self._bank.triggers.get(run_id))
        if is_test:
            self._note("  as a test")
        at = datetime.fromisoformat(claim.scheduled_for)
        if launch.is_manual:  # the run of a named period has the time of its occurrence
            self._bank.next_runs.requested.add(at)
        self._bank.next_runs.launched(at)
        self._bank.launched(claim.schedule, launch)
        return launch

    async def _work(self, claim):
        client, run_id = self._client, claim.binding.run_id
        outcome = self.outcomes.pop(claim.target.argv[1], "succeeded")
        self._note(f"launch {claim.schedule} for {local_time_of(claim).isoformat()}, {run_id}: {outcome}")
        launch = self._launch(claim)
        attempt = client._of(run_id, claim.binding.attempt)
        await self._retried(
            client.report, Accept(**attempt, execution_id="job", started_ms=int(self._cluster.now_s() * 1e3))
        )
        await asyncio.sleep(SLOW_S if outcome == "slow" else self.duration_s)
        launch.has_succeeded = outcome in {"succeeded", "slow"}
        report = (
            client.cannot_tell(claim) if outcome == "lost" else client.finish(claim, succeeded=launch.has_succeeded)
        )
        await self._retried(client.report, report)

    async def _retried(self, send, message):
        for _ in range(20):
            await self._cluster.is_up.wait()
            try:
                return await send(message)
            except NO_ANSWER:
                await asyncio.sleep(RETRY_S)
        return await send(message)
