"""The recovery phase: clears all faults and checks that the cluster settles within a bounded time."""

import asyncio
from collections.abc import Callable, Iterable
from functools import cache
from typing import TYPE_CHECKING

from fencepost.cluster.storage.disk_space import unlimited_space
from fencepost.worker.admission.reports import pending_reports
from fencepost.worker.ledger.row import LedgerRow
from tests.explore.simulate.actions import ActionRunner
from tests.explore.simulate.adoption.oracle import outstanding_elsewhere
from tests.explore.simulate.conditions import LEFT_BY_WORK
from tests.explore.simulate.idle_slots import HealedSlots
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
LASTING_S = 12.0  # most jobs exit by themselves within this time
SETTLE_S = 150.0
PROGRESS_S = 20.0


class Healing:
    """Checks liveness after the fault phase."""

    def __init__(self, world: World, acting: ActionRunner) -> None:
        self._world, self._acting = world, acting
        self._slots = HealedSlots(world)

    async def run(self) -> None:
        """Clear the faults; require an owner, a settled cluster and a fresh run; then run the final checks."""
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
            # A late event's notification may be rate-limited for 30 s.
            await self._settle("rest at the end")
            await self._acting.spawn_client(world.checker.views.compare(self._acting.operators.read))
            await self._until(lambda: world.loop.now_s > world.refusals.reported_until_s, SETTLE_S, None)
            await self._acting.spawn_client(world.conditions.expect_health(LEFT_BY_WORK))
            await self._settle("rest after questions")
            world.checker.check_final_state()

    async def _settle(self, what: str) -> bool:
        """Cancel long jobs and return whether the cluster settles; if not, report a violation that names `what`.

        Every call must cancel: a worker may discover a lost job's exit at any time, which lets a queued run start.
        """
        await self._cancel_long_jobs()
        await self._drain_backlog()
        return await self._until(self._is_settled, SETTLE_S, what)

    async def _cancel_long_jobs(self) -> None:
        """Cancel active runs every `LASTING_S` until the cluster settles, at most `STOPS` times."""
        for _ in range(STOPS):
            if await self._until(self._is_settled, LASTING_S, None):
                return
            await self._acting.spawn_client(self._acting.operators.cancel_active_runs())

    async def _drain_backlog(self) -> None:
        """Wait for as long as the outstanding work shrinks. A clock step can leave thousands of webhooks to send."""
        left = len(self._outstanding())
        while not await self._until(self._is_settled, PROGRESS_S, None):
            before, left = left, len(self._outstanding())
            self._world.note("backlog", left=left)
            if left >= before:
                return

    def _clear_faults(self) -> None:
        """Repair the network, disks, clocks and receivers, kill cloned workers, and disarm pending faults."""
        world = self._world
        world.note("healed")
        self._acting.faults.end()
        world.receivers.healthy, world.disks_stall = True, False
        world.network.heal()
        world.refusals.end()
        for name in [each for each in world.live_workers if each.endswith("b")]:
            world.kill(name, power=False)
        for process in (*world.live_voters.values(), *world.live_workers.values()):
            process.lifetime.step_countdown = process.fuse.crash_countdown = process.fuse.disk_error_countdown = None
        for name in world.voters:
            world.free[name] = unlimited_space()
        world.synchronize_clocks()
        world.state_triggers.clear()

    def _start_all(self) -> None:
        for name in (*self._world.voters, *self._world.workers):
            self._world.start(name)

    async def _until(self, condition: Callable[[], bool], within_s: float, what: str | None) -> bool:
        """Return whether the condition holds in time, restarting stopped processes while waiting.

        Any violation aborts the wait. A timeout is itself reported as one if `what` names the condition.
        """
        world = self._world
        end_s = world.loop.now_s + within_s
        while world.loop.now_s < end_s and not world.checker.violations:
            self._start_all()  # a graceful stop may have just completed
            self._slots.sample()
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
        """Make followers apply their backlog, and return whether no work is outstanding."""
        for voter in self._world.live_voters.values():
            voter.node._replica.catch_up()  # followers apply lazily unless read
            voter.node._wake.set()
        return not self._outstanding()

    def _outstanding(self) -> list[str]:
        """Describe each run, job, ledger row and voter that has yet to settle."""
        world, rows = self._world, self._world.checker.rows
        is_full = cache(self._is_full)  # a catch-up can leave thousands of runs Pending
        found = [
            f"run {run_id} is {row['state']} {row['reason']}, attempts {rows.attempts_of(run_id)}"
            for run_id, row in rows.runs.items()
            if row["state"] not in ENDED_RUN and not self._may_stay_unfinished(row, is_full)
        ]
        found += [f"work {work.key} is alive" for work in world.running_jobs() if not self._may_keep_running(work.key)]
        found += outstanding_elsewhere(world)
        for host, process in world.live_workers.items():
            found += [
                f"{host} has still to say: {row}" for row in process.ledger.unanswered() if self._is_outstanding(row)
            ]
        return found + [each for name in world.voters if (each := self._lag(name)) is not None]

    def _lag(self, name: str) -> str | None:
        """Describe how a voter is behind, or return None if it is up to date."""
        voter, newest = self._world.live_voters.get(name), self._world.checker.newest_index
        if voter is None:
            return f"{name} is down"
        applied, tried = voter.checkpoint.applied_index, voter.checkpoint.entries_in_trial
        if applied == newest and not tried:
            return None
        trouble = voter.node._replica.not_ready_reason or "it knows of no trouble"
        return f"{name} has applied {applied} of {newest} entries, {tried} more on trial; {trouble}"

    def _is_outstanding(self, row: LedgerRow) -> bool:
        """Return whether a ledger row has pending reports or a job that must still finish."""
        return bool(pending_reports(row)) or not self._may_keep_running((row.binding.run_id, row.binding.attempt))

    def _may_stay_unfinished(self, row: Row, is_full: Callable[[str, str, bool], bool]) -> bool:
        """Return whether a run may wait indefinitely: for manual recovery, or for a slot held by a run that does."""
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
                return self._may_stay_unfinished(rows.runs[slot], is_full)
            lasting = sum(
                self._may_stay_unfinished(each, is_full) for each in rows.overlaps.concurrent_runs(row["schedule_id"])
            )
            if lasting >= limit_of(schedule["spec"]):
                return True
        return is_full(row["pool"], row["namespace"], row["endpoint"] is not None)

    def _is_full(self, pool: str, namespace: str, is_delivery: bool) -> bool:
        """Return whether work that may last indefinitely leaves a namespace no slot, in the pool or on its workers."""
        return self._pool_is_full(pool, namespace) or self._workers_are_full(SlotDemand(is_delivery, pool), namespace)

    def _may_keep_running(self, key: Key) -> bool:
        """Return whether a job may run indefinitely: its attempt is Unknown, unresolved, attested or lost in a restore.

        An attested job of a cancelled run must still stop if a worker can reach it and it obeys stop requests.
        """
        if key not in self._world.checker.rows.attempts:
            return True  # lost in a restore
        row, work = self._world.checker.rows.attempts[key], self._world.work_of(key)
        if row["state"] != "Quiesced" or work is None:
            return row["state"] == "Unknown" or bool(row["unresolved"])
        stops = (work.watched or work.behaviour.addressable) and work.behaviour.stop_delay_s is not None
        return not (stops and self._world.checker.rows.runs[key[0]]["cancelled"])

    def _pool_is_full(self, pool: str, namespace: str) -> bool:
        """Return whether attempts that await manual recovery leave a namespace no slot in the pool."""
        rows = self._world.checker.rows
        held = [row for row in rows.attempts.values() if row["authority"] == pool and not row["released"]]
        waiting = [row for row in held if row["state"] == "Unknown" or row["unresolved"]]
        left = rows.pools.get(pool, 64) - len(waiting)
        return self._has_no_slot(left, namespace, (row["run_id"] for row in waiting))

    def _has_no_slot(self, left: int, namespace: str, runs: Iterable[str]) -> bool:
        """Return whether a namespace can use none of the `left` free slots.

        The last slot is reserved for other namespaces if this one owns any of `runs`, ignoring those lost in a restore.
        """
        rows = self._world.checker.rows.runs
        shared = len({row["namespace"] for row in self._world.checker.rows.schedules.values()}) > 1
        return left <= 0 or (
            left == 1 and shared and any(rows[each]["namespace"] == namespace for each in runs if each in rows)
        )

    def _workers_are_full(self, wanted: SlotDemand, namespace: str) -> bool:
        """Return whether jobs that may run indefinitely hold every worker slot that a namespace could use for `wanted`."""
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
        """Return whether the fresh run succeeded or is legitimately waiting for a slot."""
        runs = [run for run in self._world.checker.rows.runs.values() if run["schedule"] == FRESH]
        return any(
            run["state"] == "Succeeded" or (run["state"] == "Pending" and self._may_stay_unfinished(run, self._is_full))
            for run in runs
        )
