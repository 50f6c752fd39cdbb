"""A voter trusts a future time, the clock is corrected and rewound, and real time later passes through the same span.

The checks use only the launches that the worker saw and the times at which the test set the clock.
"""

import asyncio
from collections import Counter
from itertools import count
from random import Random

from fencepost.worker.protocol import PollReply
from fencepost.worker.protocol.task_form import TaskForm
from tests.explore.simulate.loop import Loop, Task
from tests.explore.simulate.operations.cluster import TIMING, Cluster
from tests.explore.simulate.operations.timetable import START_S, seconds, timestamp
from tests.explore.simulate.plan import Plan
from tests.support.runner import FakeWorker

HOUR_S, DAY_S = 3_600, 86_400
STEP_S = 600
WINDOW_S = 1_800


class WrongClock:
    def __init__(self, seed):
        self.random = Random(f"{seed} wrong clock")
        self.seed, self.violations = seed, []
        self.launches = Counter()  # by name and scheduled time
        self.owed_jobs = {}  # the earliest time of each job by the voter's clock, or None
        self.is_working = True

    def run(self):
        Task.serials = count()
        with asyncio.Runner(loop_factory=Loop) as runner:
            runner.get_loop().now_s = 0.0
            runner.run(self._run())
        self.violations += [f"launched twice: {each}" for each, times in self.launches.items() if times > 1]
        return self

    async def _run(self):
        async with asyncio.TaskGroup() as tasks:
            self.cluster = Cluster(Plan(self.seed), tasks, trusts_any_outage=False)
            await self.cluster.start()
            working = tasks.create_task(self._work())
            await self._scenario()
            working.cancel()
            self.cluster.stop()

    async def _scenario(self):
        random, cluster = self.random, self.cluster
        jump_s = random.choice((5 * HOUR_S, 3 * DAY_S, 40 * DAY_S, 400 * DAY_S))
        middle_s = START_S + jump_s // 2 // STEP_S * STEP_S + 60
        await self._apply("before", middle_s)
        await self._submit("finished")
        await self._submit("timed", at_s=middle_s)
        await self._submit("urgent", at_s=middle_s, deadline_s=STEP_S)
        await asyncio.sleep(random.randrange(STEP_S, HOUR_S))

        self.is_working = random.random() < 0.7
        await self._restart_with_clock_moved(jump_s)
        landed_s = cluster.now_s()
        await self._apply("during")
        await asyncio.sleep(random.randrange(60, 2 * HOUR_S))
        if random.random() < 0.5:
            await cluster.start()
        await self._submit("delayed", delay_s=STEP_S)
        left_s = cluster.now_s()

        await self._restart_with_clock_moved(-jump_s)
        self.is_working = True
        await self._submit("immediate")
        await self._submit("later", at_s=cluster.now_s() + HOUR_S)
        await asyncio.sleep(random.randrange(20, STEP_S))
        self._require_jobs("immediate")
        while not (await self._post("clock/rewind", {}))["finished"]:
            if random.random() < 0.3:
                await self._restart_with_clock_moved(0)
        await asyncio.sleep(1)

        skipped = (landed_s - WINDOW_S - 1, left_s + 1)
        await self._expect_occurrences(HOUR_S + STEP_S, skipped)
        self._require_jobs("delayed", "later")
        if jump_s > 7 * DAY_S:
            await self._submit("finished")
        if middle_s > cluster.now_s() + 60:
            await self._restart_with_clock_moved(middle_s - 60 - cluster.now_s())
            await self._expect_occurrences(STEP_S, skipped)
            self._require_jobs("timed", "urgent", "before.once")
        await self._restart_with_clock_moved(max(landed_s - HOUR_S - cluster.now_s(), 0))
        await self._expect_occurrences(left_s + HOUR_S - cluster.now_s(), skipped)

    async def _restart_with_clock_moved(self, by_s):
        cluster = self.cluster
        cluster.stop()
        cluster.clock.step_ms += round(by_s * 1000)
        before = Counter(self.launches)
        await cluster.start()
        for _ in range(3):  # the clocks must be steady for 10 s
            await asyncio.sleep(6)
            cluster.pulse_in(0)
        await asyncio.sleep(1)
        if by_s > 7 * DAY_S:
            if self.launches != before:
                self.violations.append("launched work before a jump of over a week was accepted")
            await self._post("clock/accept", {})
            cluster.pulse_in(0)
            await asyncio.sleep(1)

    async def _apply(self, prefix, once_s=None):
        def definition(name, **keys):
            optional = {"keep": 1, "retention_s": 900}
            return {
                "namespace": "demo",
                "name": f"{prefix}.{name}",
                "command": {"argv": ["work", prefix, name]},
                "overlap": self.random.choice(("skip", "queue_all", "allow")),
                "catch_up": {"policy": self.random.choice(("all", "latest", "none")), "window_s": WINDOW_S},
                **{key: value for key, value in optional.items() if self.random.random() < 0.4},
                **keys,
            }

        schedules = [definition("cron", cron="*/10 * * * *", timezone=self.random.choice(("UTC", "Europe/Berlin")))]
        schedules += [definition("every", every_s=STEP_S)]
        schedules += [definition("once", at=[timestamp(once_s)])] if once_s else []
        await self._post("apply", {"schedules": schedules})

    async def _submit(self, job_id, *, at_s=None, delay_s=None, **settings):
        when = {"at": timestamp(at_s)} if at_s else {"delay_ms": (delay_s or 0) * 1000}
        await self._post("jobs", {"namespace": "demo", "id": job_id, "call": {"task": "work"}, **when, **settings})
        self.owed_jobs[f"job:{job_id}"] = at_s and int(at_s)

    async def _post(self, command, body):
        status, reply = await self.cluster.post(f"/v1/{command}", body)
        assert status < 300, (command, reply)
        return reply

    async def _expect_occurrences(self, duration_s, skipped):
        """Let time pass, and require each occurrence outside the span that was planned under the wrong clock."""
        from_s = self.cluster.now_s() + 30
        await asyncio.sleep(duration_s)
        until_s = self.cluster.now_s() - 30
        for name in ("before.cron", "during.cron", "before.every", "during.every"):
            times_s = [at_s for each, at_s in self.launches if each == name]
            for start_s in range(int(from_s), int(until_s) - STEP_S, STEP_S):
                is_clear = start_s + STEP_S < skipped[0] or start_s > skipped[1]
                if is_clear and not any(start_s <= at_s < start_s + STEP_S for at_s in times_s):
                    self.violations.append(f"{name} did not run in the ten minutes from {timestamp(start_s)}")

    def _require_jobs(self, *names):
        launched = {name.removeprefix("job:") for name, _ in self.launches}
        self.violations += [f"{name} did not run" for name in names if name not in launched]

    async def _work(self):
        worker = FakeWorker(self.cluster, slots=50, serves=["command", "task"], tasks=[TaskForm("work")])
        while True:
            worker.slots = 50 if self.is_working else 0
            reply = await self.cluster.admission.poll(worker.principal, worker.message(min(TIMING.poll_s, 10)))
            if not isinstance(reply, PollReply):
                await asyncio.sleep(0.02)
                continue
            worker.epoch = reply.epoch
            for claim in reply.claims:
                worker.hold(claim)
                if (await worker.permit(claim)).kind == "granted":
                    self._record_launch(claim.schedule, seconds(claim.scheduled_for))
                    await worker.report(worker.finish(claim))
                worker.drop(claim)

    def _record_launch(self, name, scheduled_s):
        is_job = name in self.owed_jobs
        self.launches[name, None if is_job else scheduled_s] += 1
        due_s = self.owed_jobs[name] if is_job else scheduled_s
        if due_s is not None and due_s > self.cluster.now_s() + TIMING.clock_step_s:
            self.violations.append(f"{name} started before its time, {timestamp(due_s)}")
