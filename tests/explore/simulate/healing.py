"""After the faults: everything is put right, and then everything must come to rest within bounded time."""

import asyncio
from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING

from fencepost.cluster.storage.disk_space import unlimited_space
from fencepost.worker.admission.reports import pending_reports
from fencepost.worker.ledger.row import LedgerRow
from tests.explore.simulate.actions import ActionRunner
from tests.explore.simulate.operators import FRESH
from tests.explore.simulate.overlaps import limit_of
from tests.explore.simulate.rows import Key, Row
from tests.explore.simulate.slots import SlotDemand, free_slots
from tests.promises import ENDED_RUN

if TYPE_CHECKING:
    from tests.explore.simulate.world import World

OWNER_S = 20.0
CLIENTS_S = 60.0
STOPS = 10
LASTING_S = 12.0  # most work ends by itself before that
SETTLE_S = 150.0
PROGRESS_S = 20.0


class Healing:
    """Puts right, and waits."""

    def __init__(self, world: "World", acting: ActionRunner) -> None:
        self._world, self._acting = world, acting

    async def run(self) -> None:
        """End all faults; then everything that is due must be launched, answered and ended, or say why not."""
        world = self._world
        self._clear_faults()
        if not await self._until(self._has_owner, OWNER_S, "owner after healing"):
            return
        if not await self._until(
            lambda: all(each.done() for each in self._acting.client_tasks), CLIENTS_S, "end of asking"
        ):
            return
        await self._acting.spawn_client(self._acting.operators.settle())
        if world.plan.tenants:
            await self._acting.spawn_client(self._acting.neighbours.settle())
        if not await self._settle("rest after healing"):
            for what in self._outstanding()[:5]:
                world.note(f"not at rest: {what}")
            return
        await self._acting.spawn_client(self._acting.operators.trigger_fresh_run())
        if await self._until(self._made_progress, PROGRESS_S, "fresh run after healing"):
            # News of what comes to light only now may wait for 30 s: a rule tells so often at most.
            await self._settle("rest at the end")
            await self._acting.spawn_client(world.checker.views.compare(self._acting.operators.read))
            await self._settle("rest after questions")
            world.checker.check_final_state()

    async def _settle(self, what: str) -> bool:
        """Wait until nothing is left to do, while people stop what lasts.

        Each rest needs them: a worker may find the end of lost work at any time, and that lets a waiting run begin.
        """
        await self._cancel_long_jobs()
        return await self._until(self._is_settled, SETTLE_S, what)

    async def _cancel_long_jobs(self) -> None:
        """Let people stop work that does not end by itself, until all is at rest or they give up."""
        for _ in range(STOPS):
            if await self._until(self._is_settled, LASTING_S, None):
                return
            await self._acting.spawn_client(self._acting.operators.cancel_active_runs())

    def _clear_faults(self) -> None:
        world = self._world
        world.note("healed")
        self._acting.faults.end()
        world.receivers.healthy = True
        world.network.heal()
        for name in [each for each in world.live_workers if each.endswith("b")]:
            world.kill(name, power=False)
        for process in (*world.live_voters.values(), *world.live_workers.values()):
            process.life.step_countdown = process.fuse.crash_countdown = process.fuse.disk_error_countdown = None
        for name in world.voters:
            world.free[name] = unlimited_space()
        world.synchronize_clocks()
        world.state_triggers.clear()

    def _start_all(self) -> None:
        for name in (*self._world.voters, *self._world.workers):
            self._world.start(name)

    async def _until(self, condition: Callable[[], bool], within_s: float, what: str | None) -> bool:
        """Wait for something; where it has a name, it is a finding that it does not come."""
        world = self._world
        end_s = world.loop.now_s + within_s
        while world.loop.now_s < end_s and not world.checker.violations:
            self._start_all()  # one that was asked to stop ends now
            if condition():
                return True
            await asyncio.sleep(0.1)
        if what is not None and not world.checker.violations:
            outstanding = "; ".join(self._outstanding()[:3]) or "all else is at rest"
            world.checker.report(f"within {within_s:g} s there is no {what}: {outstanding}")
        return False

    def _has_owner(self) -> bool:
        return any(voter.runner.is_owner for voter in self._world.live_voters.values())

    def _is_settled(self) -> bool:
        for voter in self._world.live_voters.values():
            voter.node._replica.catch_up()  # a follower that nobody reads takes its time
            voter.node._wake.set()
        return not self._outstanding()

    def _outstanding(self) -> list[str]:
        """Return what has still to happen."""
        world, rows = self._world, self._world.checker.rows
        found = [
            f"run {run_id} is {row['state']} {row['reason']}, attempts {rows.attempts_of(run_id)}"
            for run_id, row in rows.runs.items()
            if row["state"] not in ENDED_RUN and not self._may_stay_unfinished(row)
        ]
        found += [f"work {work.key} is alive" for work in world.running_jobs() if not self._may_keep_running(work.key)]
        for host, process in world.live_workers.items():
            found += [
                f"{host} has still to say: {row}" for row in process.ledger.unanswered() if self._is_outstanding(row)
            ]
        return found + [each for name in world.voters if (each := self._lag(name)) is not None]

    def _lag(self, name: str) -> str | None:
        """Return what a voter has still to do; None if it has applied all that anybody has."""
        voter, newest = self._world.live_voters.get(name), self._world.checker.newest_index
        if voter is None:
            return f"{name} is down"
        applied, tried = voter.checkpoint.applied_index, voter.checkpoint.entries_in_trial
        if applied == newest and not tried:
            return None
        trouble = voter.node._replica.not_ready_reason or "it knows of no trouble"
        return f"{name} has applied {applied} of {newest} entries, {tried} more on trial; {trouble}"

    def _is_outstanding(self, row: LedgerRow) -> bool:
        """Whether an answer, or the end of its work, is to come; work that nobody ended may last, and so its row."""
        return bool(pending_reports(row)) or not self._may_keep_running((row.binding.run_id, row.binding.attempt))

    def _may_stay_unfinished(self, row: Row) -> bool:
        """Whether a run that has not ended may wait for ever: for people, or behind one that does."""
        rows = self._world.checker.rows
        if row["state"] == "Unknown":
            return True
        if row["state"] == "Cancelling":
            return any(each["unresolved"] for each in rows.attempts_of(row["run_id"]))
        if row["state"] != "Pending":
            return False
        schedule = rows.schedules[row["schedule_id"]]
        slot = schedule["slot_run_id"]
        if not row["beside"]:
            if slot not in {None, row["run_id"]}:
                return self._may_stay_unfinished(rows.runs[slot])
            lasting = sum(self._may_stay_unfinished(each) for each in rows.overlaps.concurrent_runs(row["schedule_id"]))
            if lasting >= limit_of(schedule["spec"]):
                return True
        return self._pool_is_full(row["pool"], row["namespace"]) or self._workers_are_full(
            SlotDemand(row["endpoint"] is not None, row["pool"]), row["namespace"]
        )

    def _may_keep_running(self, key: Key) -> bool:
        """Whether work that nothing ends may go on: if nobody says that it has ended, or only a human does.

        What was cancelled is stopped all the same, if anybody sees it and it obeys.
        """
        if key not in self._world.checker.rows.attempts:
            return True  # a restore has forgotten it
        row, work = self._world.checker.rows.attempts[key], self._world.work_of(key)
        if row["state"] != "Quiesced" or work is None:
            return row["state"] == "Unknown" or bool(row["unresolved"])
        stops = (work.watched or work.behaviour.addressable) and work.behaviour.stop_delay_s is not None
        return not (stops and self._world.checker.rows.runs[key[0]]["cancelled"])

    def _pool_is_full(self, pool: str, namespace: str) -> bool:
        rows = self._world.checker.rows
        held = [row for row in rows.attempts.values() if row["authority"] == pool and not row["released"]]
        waiting = [row for row in held if row["state"] == "Unknown" or row["unresolved"]]
        left = rows.pools.get(pool, 64) - len(waiting)
        return self._has_no_slot(left, namespace, (row["run_id"] for row in waiting))

    def _has_no_slot(self, left: int, namespace: str, runs: Iterable[str]) -> bool:
        """Whether no place is left for a namespace: the last one is kept for another, if it has work among these runs.

        A restore may have forgotten some of them.
        """
        rows = self._world.checker.rows.runs
        shared = len({row["namespace"] for row in self._world.checker.rows.schedules.values()}) > 1
        return left <= 0 or (
            left == 1 and shared and any(rows[each]["namespace"] == namespace for each in runs if each in rows)
        )

    def _workers_are_full(self, wanted: SlotDemand, namespace: str) -> bool:
        """Whether all room of every worker of a tenant for such work is taken by what nothing ends and may go on."""
        world = self._world
        lasting = [work for work in world.running_jobs() if self._may_keep_running(work.key)]
        serving: dict[frozenset[str] | None, list[str]] = {}
        for host in world.live_workers:
            scope = world.scope_of(host.removesuffix("b"))
            if scope is None or namespace in scope:
                serving.setdefault(scope, []).append(host)
        return all(
            self._has_no_slot(
                sum(
                    free_slots(world.plan, (work.task for work in lasting if work.host == host), wanted)
                    for host in hosts
                ),
                namespace,
                (work.key[0] for work in lasting if work.host in hosts),
            )
            for hosts in serving.values()
        )

    def _made_progress(self) -> bool:
        """Whether the fresh run has ended well, or waits as it may: for capacity or room that people hold."""
        runs = [run for run in self._world.checker.rows.runs.values() if run["schedule"] == FRESH]
        return any(
            run["state"] == "Succeeded" or (run["state"] == "Pending" and self._may_stay_unfinished(run))
            for run in runs
        )
