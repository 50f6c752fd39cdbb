"""Checks invariant 27 in the calm stretches of any plan, from the replicated tables.

Backlog plans check it more strictly, from launches alone.
"""

import asyncio
from collections import Counter

from tests import promises
from tests.explore.simulate.slots import SlotDemand, free_slots

SAMPLE_S = 5
CLAIMED_WITHIN_S = 0.5
CALM_AFTER_S = 15
"""A new owner waits up to 10 s for workers before it places a retry, and as long for the clocks after a step."""

_READY = """
SELECT r.run_id, r.revision FROM runs r JOIN schedules s USING (schedule_id)
LEFT JOIN endpoints e ON (e.namespace, e.name) = (r.namespace, r.endpoint)
WHERE r.state = 'Pending' AND r.not_before_ms <= :now AND coalesce(r.closing_ms > :now + 5000, TRUE)
    AND s.held_ms IS NULL AND NOT (SELECT frozen FROM head)
    AND (r.beside OR (s.slot_run_id = r.run_id AND NOT EXISTS (
        SELECT 1 FROM runs WHERE schedule_id = r.schedule_id AND beside AND ended_ms IS NULL)))
    AND (r.endpoint IS NULL OR (NOT e.off AND e.rests_until_ms IS NULL))
"""
_DUE_JOBS = "SELECT schedule_id, job_due_ms FROM schedules WHERE job_due_ms <= :now AND NOT (SELECT frozen FROM head)"

_COLUMNS = ("run_id", "n", "worker", "state", "reason", "ended_ms")
_AFTER_LOSSES = """
SELECT run_id, n, worker, state, reason, ended_ms FROM attempts
WHERE run_id IN (SELECT run_id FROM attempts WHERE state = 'Quiesced')
"""


def _suspects(attempts):
    """Return the runs that were lost twice in a row, and the workers that have one. The others may have to wait."""
    losses, occupied = Counter(), set()
    for row in sorted(attempts, key=lambda row: row["n"]):
        if row["ended_ms"] is None:
            if losses[row["run_id"]] >= 2:
                occupied.add(row["worker"])
        elif row["state"] == "Quiesced" and row["reason"] not in {"interrupted", "restored"}:
            losses[row["run_id"]] += 1
        elif row["state"] != "NotLaunched" and row["reason"] not in {"not_started", "not_consumed"}:
            losses[row["run_id"]] = 0
    return {run_id for run_id, count in losses.items() if count >= 2}, occupied


async def watch_idle_slots(cluster, calm_slots, counts, report):
    """Report ready work that outlasts an owner's turn beside a free slot. Runs until it is cancelled.

    Args:
        calm_slots: returns the slots of all workers, or 0 unless they have been calm for `CALM_AFTER_S`.
    """

    def waiting():
        db, now_ms = cluster.log.db, cluster.clock.wall_ms()
        if cluster.clock.mono_s() < cluster.started_s + CALM_AFTER_S or cluster.acting.locked():
            return set()
        cluster.log.machine.flush(db)
        found = {tuple(row) for sql in (_READY, _DUE_JOBS) for row in db.execute(sql, {"now": now_ms})}
        if found:
            attempts = [dict(zip(_COLUMNS, row, strict=True)) for row in db.execute(_AFTER_LOSSES)]
            suspects, occupied = _suspects(attempts)
            found = {each for each in found if not (occupied and each[0] in suspects)}
        (taken,) = db.execute("SELECT count(*) FROM attempts WHERE ended_ms IS NULL").fetchone() if found else (0,)
        return found if found and calm_slots() > taken else set()

    while True:
        await asyncio.sleep(SAMPLE_S)
        if first := waiting():
            counts["ready runs seen beside a free slot"] += len(first)
            cluster.pulse_in(0)
            await asyncio.sleep(2 * CLAIMED_WITHIN_S)
            for each in sorted(first & waiting(), key=str):
                for violation in promises.check_idle_slot(2 * CLAIMED_WITHIN_S, CLAIMED_WITHIN_S):
                    report(f"{violation}: {each[0]}")


class HealedSlots:
    """The same check for a fault plan, once its faults have ended. It leaves out webhooks."""

    LIMIT_S = 4.0  # a restarted worker's name is taken for `contact_s`, and a retry waits for another worker

    def __init__(self, world):
        self._world, self._since_s = world, {}

    def sample(self):
        world, rows, now_s = self._world, self._world.checker.rows, self._world.loop.now_s
        is_calm = len(world.live_voters) == len(world.voters) and not rows.head["frozen"]
        waiting = [(run_id, run["revision"]) for run_id, run in rows.runs.items() if is_calm and self._waits_idly(run)]
        self._since_s = {each: self._since_s.get(each, now_s) for each in waiting}
        for (run_id, _), since_s in self._since_s.items():
            world.checker.report_all(run_id, promises.check_idle_slot(now_s - since_s, self.LIMIT_S))

    def _waits_idly(self, run):
        world, rows = self._world, self._world.checker.rows
        if run["state"] != "Pending" or run["endpoint"] is not None or not world.conditions.has_turn(run):
            return False
        if run["not_before_ms"] > min(clock.wall_ms() for clock in world.clocks.values()):
            return False
        reserved = len({row["namespace"] for row in rows.schedules.values()}) > 1
        unfinished = {key: row for key, row in rows.attempts.items() if row["ended_ms"] is None}
        in_pool = sum(row["authority"] == run["pool"] and not row["released"] for row in unfinished.values())
        return rows.pools.get(run["pool"], 64) - in_pool > reserved and any(
            self._free_slots(host, run, unfinished) > reserved for host in world.live_workers
        )

    def _free_slots(self, host, run, unfinished):
        """Count the slots for a run on a host, as if all its other work used slots of the same kind."""
        world, process = self._world, self._world.live_workers[host]
        scope, wanted = world.scope_of(process.name), SlotDemand(delivers=False, pool=run["pool"])
        if process.stop_requested or (scope is not None and run["namespace"] not in scope):
            return 0
        # A stall can outlast the faults, and its worker cannot poll.
        if process.lifetime.stalled_until_s > world.loop.now_s:
            return 0
        suspects, occupied = _suspects(world.checker.rows.attempts.values())
        if run["run_id"] in suspects and process.name in occupied:
            return 0
        held = {key for key, row in unfinished.items() if row["worker"] == process.name}
        held |= {work.key for work in world.running_jobs() if work.host == host}
        return free_slots(world.plan, [wanted] * len(held), wanted)
