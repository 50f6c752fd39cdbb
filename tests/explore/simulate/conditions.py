"""Checks that `status` reports stalled work and the true fault tolerance, and nothing in a healthy cluster.

The truth comes from the simulated hosts and the checker's rows. A status is read only while that truth is bad, because
a read changes a voter's timing.
"""

import asyncio
import re
from collections import deque

import msgspec

from fencepost.conditions.health import quorum
from fencepost.models.status.cluster import StatusForm
from tests import promises
from tests.explore.simulate.network import Call

SAMPLE_S = 0.5
STALLED_S = 8.0
GRACE_S = 6.0
EXPLAIN_A_STALL = frozenset(
    {
        *("no_owner", "not_ready", "frozen", "rollback", "rollback_reported", "clock_stepped", "clock_behind"),
        *("disk_low", "disk_full", "no_workers", "pool_stalled", "stranded", "long_wait"),
    }
)
POD_REMOVAL_S = 90.0  # for a worker to ask and release the pod, and for the owner to stop listing it
LEFT_BY_WORK = frozenset(
    {
        *("unresolved", "failing schedule", "long_wait", "endpoint", "notification"),
        *("worker_failing", "backup_old"),
    }
)
"""Conditions that healing does not undo: it neither attests nor reruns everything, nor takes back a clock leap."""


def _name_of(condition):
    is_of_schedule = (condition.name, condition.severity) == ("failing", "warning") and "keep" not in condition.cause
    return "failing schedule" if is_of_schedule else condition.name


class ConditionChecker:
    """Samples the world (invariant 25).

    Attributes:
        seen: the conditions that explained a stall, and "tolerance" once a voter was rightly not counted.
    """

    def __init__(self, world):
        self._world, self.seen = world, set()
        self._unchanged_since_s = {}
        self._wrong_since_s = {}
        self._committed = deque(maxlen=round(STALLED_S / SAMPLE_S))
        self._reading = None
        world.loop.after(SAMPLE_S, None, self._sample)

    def _sample(self):
        world = self._world
        world.loop.after(SAMPLE_S, None, self._sample)
        stalled, usable = self._stalled_work(), self._usable_voters()
        voter = self._voter_to_ask()
        if voter is None or (stalled is None and usable == len(world.voters)):
            self._wrong_since_s.clear()
        elif self._reading is None or self._reading[0] is not voter or self._reading[1].done():
            self._reading = voter, world.loop.spawn(voter.lifetime, self._compare(voter, stalled, usable))

    def _voter_to_ask(self):
        voters = self._world.live_voters.values()
        return max(voters, key=lambda each: (each.runner.is_owner, each.runner.epoch or 0), default=None)

    def _stalled_work(self):
        """Describe a schedule or a due run that has not moved for `STALLED_S`, if there is one."""
        rows, now_s = self._world.checker.rows, self._world.loop.now_s
        waiting = [
            f"schedule {row['name']} at {row['watermark_ms']}"
            for row in rows.schedules.values()
            if row["enabled"] and row["deleted_ms"] is None and row["spec"]["trigger"].get("interval_s", 9) <= 3
        ]
        for run_id, run in rows.runs.items():
            is_due = run["state"] == "Pending" and run["not_before_ms"] <= rows.head["now_ms"]
            if is_due and run["endpoint"] is None and self.has_turn(run):
                waiting.append(f"run {run_id} at revision {run['revision']}")
        self._unchanged_since_s = {each: self._unchanged_since_s.get(each, now_s) for each in waiting}
        return next((each for each, since_s in self._unchanged_since_s.items() if now_s - since_s > STALLED_S), None)

    def has_turn(self, run):
        """Return whether no other run of its schedule holds a Pending run back."""
        rows = self._world.checker.rows
        has_slot = rows.schedules[run["schedule_id"]]["slot_run_id"] == run["run_id"]
        return run["beside"] or (has_slot and not list(rows.overlaps.concurrent_runs(run["schedule_id"])))

    def _usable_voters(self):
        """Count the voters whose log has everything that was committed `STALLED_S` ago."""
        world = self._world
        if self._committed and world.checker.newest_index < self._committed[-1]:  # a restore
            self._committed.clear()
        self._committed.append(world.checker.newest_index)
        if len(self._committed) < self._committed.maxlen:
            return len(world.voters)
        return sum(each.log.last_index >= self._committed[0] for each in world.live_voters.values())

    async def _compare(self, voter, stalled, usable):
        status = await self._status(voter)
        if status is None:
            return
        explaining = EXPLAIN_A_STALL.intersection(each.name for each in status.conditions)
        if any(re.search("blocks.* pool |Pool .* is full", each.cause) for each in status.conditions):
            explaining |= {"pool_blocked"}
        tolerated = max(0, usable - len(self._world.voters) // 2 - 1)
        stated = quorum(status).failures_tolerated if status.owner == status.node else 0
        self.seen |= explaining if stalled else set()
        self.seen |= {"tolerance"} if usable < len(self._world.voters) and status.owner == status.node else set()
        self._report_if_lasting("stall", promises.check_stall_is_reported(stalled, explaining))
        self._report_if_lasting("tolerance", promises.check_tolerance(stated, tolerated))

    def _report_if_lasting(self, what, violations):
        now_s, violations = self._world.loop.now_s, list(violations)
        if not violations:
            self._wrong_since_s.pop(what, None)
        elif now_s - self._wrong_since_s.setdefault(what, now_s) > GRACE_S:
            self._world.checker.report(violations[0])

    async def _status(self, voter):
        headers = {"authorization": f"Bearer {self._world.tokens['operator'].decode()}"}
        reply = await voter.serve(Call("desk", "management", "GET", "/v1/status", headers, b""))
        return msgspec.json.decode(reply.body, type=StatusForm) if reply.status == 200 else None

    def _is_true_retry(self, condition):
        """Return whether it reports a retry that the rows show. One may wait indefinitely behind an Unknown run."""
        rows = self._world.checker.rows
        return (condition.name, condition.severity) == ("failing", "info") and any(
            attempt["state"] == "Failed"
            for run_id, run in rows.runs.items()
            if run_id in condition.next_step and run["state"] in {"Pending", "Active"}
            for attempt in rows.attempts_of(run_id)
        )

    async def expect_health(self, allowed=frozenset()):
        """Require that every voter reports no other conditions, at the latest after `GRACE_S`.

        The operator deletes each untracked pod, as `status` advises. Its condition must then clear too.
        """
        world = self._world
        samples_left = round(GRACE_S / SAMPLE_S)
        while samples_left:
            samples_left -= 1
            found = set()
            for voter in list(world.live_voters.values()):
                status = await world.loop.spawn(voter.lifetime, self._status(voter))
                for pod in (status and status.untracked_pods) or ():
                    if world.kubernetes.delete_untracked(pod.name):
                        samples_left = round(POD_REMOVAL_S / SAMPLE_S)
                found |= (
                    {"no status"}
                    if status is None
                    else {_name_of(each) for each in status.conditions if not self._is_true_retry(each)}
                    - allowed
                    - {"upgrading"}
                )
            if not found:
                return
            await asyncio.sleep(SAMPLE_S)
        world.checker.report(next(promises.check_no_conditions(found)))
