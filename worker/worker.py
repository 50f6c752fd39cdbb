"""Runs a worker's polling, permit requests, reporting and attempts in one task group."""

import asyncio
from collections.abc import Callable, Collection, KeysView, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import cached_property, partial
from typing import Final, Protocol

from fencepost.backoff import Backoff
from fencepost.log import get_logger
from fencepost.worker.admission.adopter import Adopter
from fencepost.worker.admission.client import Admission
from fencepost.worker.admission.output_sender import OutputSender
from fencepost.worker.admission.permit_requests import PermitRequests
from fencepost.worker.admission.pod_reconciler import PodReconciler
from fencepost.worker.admission.poller import Abilities, Poller
from fencepost.worker.admission.pruning import LedgerPruner
from fencepost.worker.admission.reporter import Reporter
from fencepost.worker.engine.base import HostEngine, Locator
from fencepost.worker.engine.pods.engine import PodEngine
from fencepost.worker.errors import LedgerBroken
from fencepost.worker.invocation import Invocation, InvocationContext
from fencepost.worker.ledger import recovery
from fencepost.worker.ledger.incarnation import Incarnation
from fencepost.worker.ledger.ledger import Key, Ledger
from fencepost.worker.ledger.lineage import Host, Lineage
from fencepost.worker.ledger.row import Denied, LedgerRow, RecordStop, RowState
from fencepost.worker.lost_work import LostWorkMonitor, ProofSource
from fencepost.worker.observation import ActiveAttempt, ResumedAttempt
from fencepost.worker.output.output_log import OutputLog
from fencepost.worker.output.output_retention import OutputRetention
from fencepost.worker.ports import Clock, Randomness
from fencepost.worker.protocol import Claim, OutputWanted, Stop
from fencepost.worker.protocol.declarations import Declarations
from fencepost.worker.protocol.kinds import TARGET_KINDS, Kind
from fencepost.worker.protocol.left_out import BlockedLoop, LeftOut
from fencepost.worker.protocol.slots import MAX_SLOTS, NOTIFICATION_RESERVE, Occupancy, Places
from fencepost.worker.protocol.task_form import TaskForm
from fencepost.worker.protocol.worker_pod import WorkerPod
from fencepost.worker.reserved_offers import ReservedOffers
from fencepost.worker.shutdown_plan import DEFAULT_GRACE_S, Stopping, plan_shutdown
from fencepost.worker.timing import Timing
from fencepost.worker.unused_instances import UnusedInstances

_log = get_logger("worker.service")
_STOPPING: Final = "the worker is stopping"
_MAX_LISTED: Final = 20
_RUNS_ON_HOST: Final = frozenset(kind for kind, row in TARGET_KINDS.items() if row.runs_on_host)
_CLOSE_TIMEOUT_S: Final = 1.0  # a lost shutdown notification only delays an attempt by one claim deadline
_SETTLED_CHECK_S: Final = 0.5


class Siblings(ProofSource, Protocol):
    """Reports for the other instances on a worker's volume that have exited."""

    async def run(self, worker: Worker) -> None:
        """Call `run_adopted` for their ledgers, and return once `worker` is draining and those calls have returned."""
        ...


class Worker:
    """Launches each permitted attempt at most once and reports its outcome.

    Attributes:
        incarnation: the ID of this incarnation.
        plan: the steps of its shutdown.
    """

    _group: asyncio.TaskGroup | None = None  # set by `run`
    _adopted_by: Worker | None = None  # set by `run_adopted`
    _stopping = Stopping.PROCESS  # set by `drain`
    _signal_age_s = 0.0
    _reserving = 0  # claims that will take a slot once their reservations are durable

    def __init__(
        self,
        *,
        slots: Places,
        ledger: Ledger,
        engine: HostEngine,
        admission: Admission,
        clock: Clock,
        randomness: Randomness,
        timing: Timing,
        pools: Collection[str] | None = None,
        serves: Collection[Kind] | None = None,
        tasks: Collection[TaskForm] = (),
        isolated_tasks: Collection[str] = (),
        users: Collection[str] = (),
        code_version: str = "",
        host_id: str | None = None,
        own_pod: WorkerPod | None = None,
        left_out: LeftOut | None = None,
        declared: Declarations | None = None,
        no_pipefail: bool = False,
        hands_over: bool = False,
        host: Host | None = None,
        output_log: OutputLog | None = None,
        output_retention: OutputRetention | None = None,
        pods: PodEngine | None = None,
        unused: UnusedInstances | None = None,
        siblings: Siblings | None = None,
    ) -> None:
        """Create the worker for an open ledger, which the caller closes after `run`.

        It fills its `slots` (1 to `MAX_SLOTS`, or ValueError) with work from `pools` of the kinds in `serves`
        (None: all). At shutdown it waits for work, or with `hands_over` leaves what outlives it to its successor.
        """
        _check_slot_count(slots.total)
        me = _new_incarnation(ledger, randomness)
        self.incarnation, self._ledger, self._engine, self._timing, self._host = me.id, ledger, engine, timing, host
        self._live, self._occupied, self._in_reserve = dict[Key, ActiveAttempt](), Occupancy(slots), set[Key]()
        self._attempt_finished, self._drain_requested = asyncio.Event(), asyncio.Event()
        self.plan, self._siblings = plan_shutdown(timing, Stopping.PROCESS, hands_over=hands_over), siblings
        self._hands_over, self._output_log, self._output_retention = hands_over, output_log, output_retention
        backoff = partial(Backoff, randomness.random, first_s=timing.backoff_first_s, max_s=timing.backoff_most_s)
        self._tasks, self._permits = set[asyncio.Task[object]](), PermitRequests(admission, me, backoff())
        self._pruner = LedgerPruner(ledger, admission, me, clock=clock, timing=timing, delete_files=self._delete_files)
        self._outputs = OutputSender(ledger, engine, admission, me, pods.refresh_log if pods else None)
        self._adopter = Adopter(engine, ledger) if isinstance(engine, Locator) else None
        self._pods = PodReconciler(pods, ledger, admission, me, clock, timing, self._adopter) if pods else None
        offer = Abilities(pools, serves, tasks, users, code_version, host_id, left_out, own_pod, declared, no_pipefail)
        self._poller = Poller(
            occupied=self._occupied,
            abilities=offer,
            ledger=ledger,
            admission=admission,
            incarnation=me,
            backoff=backoff(),
            clock=clock,
            timing=timing,
            handler=self,
            adopter=self._adopter,
        )
        self._context = InvocationContext(
            me, ledger, engine, self._permits, clock, randomness, timing, self._wake_reporter, host, isolated_tasks
        )
        self._reporter = self._create_reporter(admission, backoff())
        self._lost_work, self._unused = LostWorkMonitor(ledger, engine, host, self._reporter.wake, siblings), unused

    @cached_property
    def _offers(self) -> ReservedOffers:
        slots = self._occupied.slot_limits.total
        return ReservedOffers(self._context, slots, start_if_fits=self._start_offer, on_granted=self._on_offer_granted)

    def _create_reporter(self, admission: Admission, backoff: Backoff) -> Reporter:
        return Reporter(
            self._ledger,
            admission,
            self._context.incarnation,
            self._poller,
            self._permits,
            self._offers,
            backoff=backoff,
            clock=self._context.clock,
            timing=self._timing,
        )

    def _wake_reporter(self) -> None:
        self._reporter.wake()

    @property
    def live(self) -> KeysView[Key]:
        """The attempts that this incarnation is handling."""
        return self._live.keys()

    @property
    def free_reserve(self) -> int:
        return NOTIFICATION_RESERVE - len(self._in_reserve)

    @property
    def is_draining(self) -> bool:
        return self._drain_requested.is_set()

    @property
    def is_ready(self) -> bool:
        """Whether the cluster has accepted this worker, and it is not shutting down. Any thread may read it."""
        return self._poller.is_accepted and not self.is_draining

    async def wait_draining(self) -> None:
        await self._drain_requested.wait()

    async def run(self) -> None:
        """Recover earlier attempts, then work until drained. Cancellation leaves jobs running and rows unchanged.

        Raises:
            LedgerBroken: a ledger write failed, and the process must exit.
        """
        reattached, commands = recovery.recover_rows(
            self._ledger.unanswered(), self._engine, self.incarnation, self._host
        )
        await self._ledger.steps(commands)
        for row, work in reattached:
            resumed = ResumedAttempt(row, work, self._ledger, self._reporter.wake)
            self._occupy_slot(resumed)  # before the first poll, which lists it as observable
        if self._output_log is not None:
            self._output_log.start(self.live)
        try:
            async with asyncio.TaskGroup() as group:
                self._group = group
                self._start_parts(group)
                await self._drain_requested.wait()
                await self._shut_down(group)
                for task in self._tasks:
                    task.cancel()
        except BaseExceptionGroup as faults:
            broken = _find_ledger_failure(faults)
            if broken is None:
                raise
            raise broken from None
        finally:
            if self._output_log is not None:
                await self._output_log.close()

    def _start_parts(self, group: asyncio.TaskGroup) -> None:
        loops = [self._run_and_free_slot(active) for active in self._live.values()]
        loops += [self._poll(), self._permits.run(), self._reporter.run()]
        if self._adopted_by is None:
            loops += [self._pruner.run(), self._lost_work.run()]
        else:  # `UnusedInstances` prunes it later, by a rule that keeps the evidence of a rollback
            loops += [self._lost_work.run_on_host(), self._drain_when_settled(), self._adopted_by.forward_drain(self)]
        optional = (self._pods, self._adopter, self._output_retention, self._unused)
        for loop in (*loops, *(part.run() for part in optional if part is not None), self._ledger.watch()):
            self._track_task(group.create_task(loop))
        if self._siblings is not None:
            group.create_task(self._siblings.run(self))  # not cancelled at shutdown: it drains by the same plan

    async def _poll(self) -> None:
        """Poll, once the reattached work that has already ended is stored as such.

        Its observers start before this, and find that out without waiting. A poll that listed such work as running
        would contradict the resolution of a person who saw it stop, and page them.
        """
        if self._live:
            await self._ledger.sync()
        await self._poller.run()

    async def run_adopted(self, adopter: Worker) -> None:
        """Like `run`, for the ledger of an exited instance: launch nothing, and return once all is reported.

        Its running work takes slots of `adopter`, the worker of this process, and shares that worker's shutdown.
        """
        self._adopted_by = adopter
        self._poller.stop_accepting_claims()
        await self._lost_work.check_on_host()
        try:
            await self.run()
        finally:
            for active in self._live.values():  # cancelled before their tasks could start
                adopter.count_adopted(active, -1)

    async def _drain_when_settled(self) -> None:
        """Drain once nothing is running or unreported, and one more poll has fetched the owner's stop requests."""
        while not self.is_draining:
            while self._live or self._ledger.unanswered_count:  # noqa: ASYNC110 - the ledger has no notifications
                await asyncio.sleep(_SETTLED_CHECK_S)
            await self._poller.announce_exit()
            if not self._live:
                self.drain()

    async def forward_drain(self, adopted: Worker) -> None:
        """Wait until this worker drains, then drain the worker of an adopted ledger in the same way."""
        await self.wait_draining()
        adopted.drain(self._stopping, elapsed_s=self._signal_age_s, hands_over=self._hands_over)

    def count_adopted(self, active: ActiveAttempt, count: int) -> None:
        """Occupy (1) or free (-1) a slot for the work of an adopted ledger, even if none is free."""
        self._occupied.add(active.kind, active.pool, count)
        self._poller.on_slots_lent()

    def drain(self, stopping: Stopping = Stopping.PROCESS, *, elapsed_s: float = 0.0, hands_over: bool = False) -> None:
        """Request graceful shutdown without blocking; `run` then fences unlaunched attempts and drains the rest.

        Args:
            elapsed_s: the time since the stop signal, which the shutdown no longer has.
            hands_over: as for the constructor.
        """
        if not self._drain_requested.is_set():
            self._hands_over |= hands_over
            self.plan = plan_shutdown(self._timing, stopping, hands_over=self._hands_over)
            self._stopping, self._signal_age_s = stopping, elapsed_s
            if self.plan.stops_jobs and self._adopted_by is None:
                _log.info("host_shutdown", stopping=stopping.value, within_s=self.plan.drain_s)
        self._poller.stop_accepting_claims()
        self._drain_requested.set()

    async def drain_when_idle(self) -> None:
        """Accept no more work, and hand over once nothing would be interrupted. `drain` can still set a deadline."""
        self._poller.stop_accepting_claims()
        await self._wait_until_empty(
            lambda: [key for key, each in self._live.items() if not each.outlives_worker], None
        )
        self.drain(hands_over=True)

    async def start_claims(self, claims: Sequence[Claim]) -> bool:
        """Reserve claims in one commit and start the new ones; return whether any was started.

        Each takes a slot, and its output is logged if that is enabled.
        During shutdown and on an adopted ledger they are fenced, so that their runs need not wait for the claim deadline.
        """
        assert self._group is not None, "claims arrive only while the worker runs"
        invocations = [Invocation(claim, self._context) for claim in claims]
        discards = self._offers.give_up(claim.binding.run_id for claim in claims)
        self._reserving = len(invocations)
        decisions = await self._ledger.steps([*discards, *(each.reservation for each in invocations)])
        self._reserving = 0
        del decisions[: len(discards)]
        fresh = [
            each for each, decision in zip(invocations, decisions, strict=True) if not isinstance(decision, Denied)
        ]
        if self._drain_requested.is_set() or self._adopted_by is not None:
            await asyncio.gather(*(each.fence_if_unlaunched(_STOPPING) for each in fresh))
            return False
        for each in fresh:
            self._occupy_slot(each)
            self._poller.window.on_claimed(each.key)
            if self._output_log is not None:
                self._output_log.follow(each.claim)
            self._track_task(self._group.create_task(self._run_and_free_slot(each)))
        return bool(fresh)

    def _start_offer(self, offer: Invocation) -> bool:
        """Give a reserved offer a slot and let it request its permit; return False if no slot is free for it."""
        assert self._group is not None, "offers arrive only while the worker runs"
        if self._occupied.free(offer.kind, offer.pool) <= self._reserving:
            return False
        self._occupy_slot(offer)
        self._poller.on_offer_started(offer.key)
        self._track_task(self._group.create_task(self._run_and_free_slot(offer)))
        return True

    def _on_offer_granted(self, offer: Invocation) -> None:
        self._poller.window.on_offer_granted(offer.key)
        if self._output_log is not None:
            self._output_log.follow(offer.claim)

    async def wait_offers_answered(self) -> None:
        await self._offers.wait_answered()

    def stop(self, stop: Stop) -> None:
        """Start stopping an attempt of any incarnation in the background, or report what is known of it.

        A missing row is reported as unknown, a lost remote job is reattached and stopped, and a proof of stop is
        resent. For any other inactive attempt, the request goes only to the ledger.
        """
        assert self._group is not None, "stop requests arrive only while the worker runs"
        key = (stop.run_id, stop.attempt)
        active, row = self._live.get(key), self._ledger.row(*key)
        if active is not None:
            self._track_task(self._group.create_task(active.stop()))
        elif row is None:
            self._reporter.report_missing_row(key)
        elif row.claim is not None and row.state is RowState.LOST and row.answer is not None:
            if (resumed := self._resume(row)) is not None:
                self._track_task(self._group.create_task(resumed.stop()))
        elif row.quiet:  # the proof predates the cancellation; repeating it confirms the stop
            self._track_task(self._group.create_task(self._lost_work.repeat_stop_proof(row)))
        else:  # affects only a fenced row or a lost pod; other rows are reported unchanged
            self._track_task(self._group.create_task(self._ledger.step(*key, RecordStop())))

    def resume_adopted(self, rows: Sequence[LedgerRow]) -> None:
        """Follow the work of newly adopted attempts. It is running already, so it takes slots even if none is free."""
        for row in rows:
            self._resume(row)
        self._reporter.wake()

    def _resume(self, row: LedgerRow) -> ResumedAttempt | None:
        """If a row's work can be reattached, follow it in the background, occupying a slot."""
        assert self._group is not None, "replies arrive only while the worker runs"
        work = self._engine.reattach(recovery.work_ref(row))
        if work is None:
            return None
        resumed = ResumedAttempt(row, work, self._ledger, self._reporter.wake)
        self._occupy_slot(resumed)
        self._track_task(self._group.create_task(self._run_and_free_slot(resumed)))
        return resumed

    def is_unverified(self, key: Key) -> bool:
        """Return whether an attempt was reattached, and its work has not been seen running since."""
        active = self._live.get(key)
        return isinstance(active, ResumedAttempt) and active.is_unverified

    def report_leftovers(self, key: Key, evidence: str) -> None:
        """Tell the cluster that a task's function has finished, and what its attempt still waits for."""
        self._reporter.report_leftovers(key, evidence)

    def explain_lost_contact(self, find_cause: Callable[[], str | None]) -> None:
        """When contact is lost, ask `find_cause` for a problem of this process to log as the cause."""
        self._poller.find_local_problem = find_cause

    def withhold_tasks(self, loop: BlockedLoop | None) -> None:
        """Stop asking for runs of a blocked loop's tasks, and ask again for all others."""
        self._poller.withhold_tasks(loop)

    def has_disk_space(self) -> bool:
        """Return whether the engine has enough free disk space for more work."""
        return self._engine.has_disk_space()

    def send_output(self, wanted: Sequence[OutputWanted]) -> None:
        """Send the requested job output in the background."""
        assert self._group is not None, "output requests arrive only while the worker runs"
        self._track_task(self._group.create_task(self._outputs.send(wanted, self.live)))

    async def adopt_lineage(self, lineage: Lineage) -> None:
        """Store the cluster ID and restore generation; abandon and report older generations' unlaunched attempts."""
        why = f"the checkpoint was restored (generation {lineage.generation}): earlier permits are invalid"
        fenced = self._ledger.adopt_lineage(lineage, why)
        for key in fenced:
            self._permits.withdraw(key)
        await self._ledger.sync()
        log = _log.info if fenced else _log.debug  # routine unless an attempt was fenced
        log("lineage", cluster_id=lineage.cluster_id, generation=lineage.generation, fenced=len(fenced))
        self._reporter.wake()

    def retire(self) -> None:
        """Stop launching and exit once running work finishes, because an operator attested this process as stopped."""
        if not self._drain_requested.is_set():
            _log.error("retired", incarnation=self.incarnation, why="this incarnation was attested as stopped")
            self._hands_over = False
            self.drain()
            self.plan = replace(self.plan, drain_s=None)

    def _delete_files(self, run_id: str, attempt: int) -> None:
        self._engine.delete_files(run_id, attempt)
        if self._output_retention is not None:
            self._output_retention.forget((run_id, attempt))

    def _occupy_slot(self, active: ActiveAttempt) -> None:
        """Register an attempt as live and count it against the notification reserve or the slots of its kind and pool."""
        self._live[active.key] = active
        if self._adopted_by is not None:
            self._adopted_by.count_adopted(active, 1)
        row = self._ledger.row(*active.key)
        if row is not None and row.binding.is_notification and self.free_reserve > 0:
            self._in_reserve.add(active.key)
        else:
            self._occupied.add(active.kind, active.pool)

    async def _run_and_free_slot(self, active: ActiveAttempt) -> None:
        """Run an attempt and finish its output log, then free its slot and notify the poller and any waiters."""
        try:
            await active.run()
            if self._output_log is not None:
                self._output_log.finish(active.key)
        finally:
            del self._live[active.key]
            if self._adopted_by is not None:
                self._adopted_by.count_adopted(active, -1)
            if active.key in self._in_reserve:
                self._in_reserve.remove(active.key)
            else:
                self._occupied.add(active.kind, active.pool, -1)
            row = self._ledger.row(*active.key)
            self._offers.on_finished(active.key)
            if row is None:
                self._poller.on_offer_discarded(active.key)
            else:
                self._poller.window.on_finished(active.key, row)
            if row is not None and row.state is RowState.LOST:
                self._poller.on_attempt_lost()
            self._attempt_finished.set()
            self._poller.on_slot_freed()
            self._reporter.wake()

    async def _drain_work(self, signalled_s: float) -> None:
        """Wait for work that is not handed over, then stop the work that would die with us, and kill what remains."""
        plan, now_s = self.plan, asyncio.get_running_loop().time
        if awaited := self._attempts_to_await():
            names = [f"{run_id}.{attempt}" for run_id, attempt in awaited]
            _log.info("waiting_for_work", within_s=plan.drain_s, running=len(names), attempts=names[:_MAX_LISTED])
        await self._wait_for_work(signalled_s, plan.idempotent_drain_s)
        for key in self._doomed_attempts():
            if self._live[key].is_idempotent:
                self._live[key].interrupt()
        await self._wait_for_work(signalled_s, plan.drain_s)
        for key in self._doomed_attempts():
            self._live[key].announce_shutdown()
        await self._wait_until_empty(self._doomed_attempts, plan.reprieve_s)
        for key in self._doomed_attempts():
            self._live[key].interrupt()
        await self._wait_until_empty(self._doomed_attempts, plan.stop_s - plan.reprieve_s)
        killed = {key for key in self._doomed_attempts() if self._live[key].kill()}
        await self._wait_until_empty(lambda: killed & self.live, plan.flush_s / 2)
        await self._wait_until_empty(self._attempts_to_await, signalled_s + plan.linger_s - now_s())

    async def _wait_for_work(self, signalled_s: float, drain_s: float | None) -> None:
        left_s = None if drain_s is None else signalled_s + drain_s - asyncio.get_running_loop().time()
        await self._wait_until_empty(self._attempts_to_await, left_s)

    def _survives(self, active: ActiveAttempt) -> bool:
        """Return whether the attempt's work can keep running after this shutdown."""
        return active.outlives_worker and not (self.plan.stops_jobs and active.kind in _RUNS_ON_HOST)

    def _attempts_to_await(self) -> list[Key]:
        """Return the attempts that shutdown waits for: all except those that are handed over."""
        return [key for key, active in self._live.items() if not (self._hands_over and self._survives(active))]

    def _doomed_attempts(self) -> list[Key]:
        """Return the attempts that would not survive this shutdown."""
        return [key for key, active in self._live.items() if not self._survives(active)]

    async def _wait_until_empty(self, remaining: Callable[[], Collection[Key]], within_s: float | None) -> None:
        """Wait until `remaining()` is empty, rechecking as attempts finish; return silently on timeout."""
        with suppress(TimeoutError):
            async with asyncio.timeout(within_s):
                while remaining():
                    self._attempt_finished.clear()
                    await self._attempt_finished.wait()

    async def _shut_down(self, group: asyncio.TaskGroup) -> None:
        """Fence unlaunched attempts, drain or hand over work, flush reports and delete finished pods, with timeouts."""
        now_s = asyncio.get_running_loop().time
        signalled_s = now_s() - self._signal_age_s
        fencing = [group.create_task(active.fence_if_unlaunched(_STOPPING)) for active in list(self._live.values())]
        for task in (*fencing, group.create_task(self._offers.close())):
            self._track_task(task)
        if self._hands_over and fencing:
            await asyncio.wait(fencing, timeout=self.plan.flush_s)
        await self._drain_work(signalled_s)
        if self._hands_over:
            self._reporter.hand_over(key for key, active in self._live.items() if self._survives(active))
        with suppress(TimeoutError):
            async with asyncio.timeout(_CLOSE_TIMEOUT_S):
                await self._poller.wait_close_acknowledged()
        flush_s = self.plan.flush_s
        if self.plan.stops_jobs:  # the disk may be discarded, so outlast an election if there is time
            flush_s = max(flush_s / 2, min(signalled_s + self.plan.total_s - now_s(), DEFAULT_GRACE_S))
        flush_until_s = now_s() + flush_s
        with suppress(TimeoutError):
            async with asyncio.timeout_at(flush_until_s):
                await self._poller.wait_reply_handled()
                self._reporter.wake()
                await self._reporter.wait_flushed()
                await self._ledger.sync()  # which releases the last keepers
                if self._pods is not None:
                    await self._pods.clean_up()
        with suppress(TimeoutError):
            async with asyncio.timeout_at(min(flush_until_s, now_s() + self.plan.flush_s)):
                await self._poller.wait_exit_acknowledged()
        if self._adopted_by is None:
            _log.info("drained", left_running=len(self._live))

    def _track_task(self, task: asyncio.Task[object]) -> None:
        """Keep a reference to the task until it finishes, so that shutdown can cancel it."""
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)


def _check_slot_count(count: int) -> None:
    """Raise ValueError unless `count` is between 1 and `MAX_SLOTS`."""
    if not 1 <= count <= MAX_SLOTS:
        raise ValueError(f"invalid slot count {count}: use a number between 1 and {MAX_SLOTS}")


def _new_incarnation(ledger: Ledger, randomness: Randomness) -> Incarnation:
    """Return an incarnation of the ledger's worker with a new random ID."""
    return Incarnation(
        worker=ledger.worker,
        ledger=ledger.id,
        start_count=ledger.start_count,
        lineage=ledger.lineage,
        randomness=randomness,
    )


def _find_ledger_failure(faults: BaseExceptionGroup[BaseException]) -> BaseException | None:
    """Return the first LedgerBroken in a nested exception group, if any."""
    for fault in faults.exceptions:
        found = _find_ledger_failure(fault) if isinstance(fault, BaseExceptionGroup) else fault
        if isinstance(found, LedgerBroken):
            return found
    return None
