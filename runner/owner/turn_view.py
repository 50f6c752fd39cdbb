"""Reads the data for one turn of the owner from the checkpoint."""

import sqlite3
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from functools import cache, partial
from typing import Final

from msgspec import Struct, field
from msgspec.structs import replace

from fencepost.runner.checkpoint.apply.runs.write_run import history_of
from fencepost.runner.checkpoint.ops import LOWEST_RUNNING_VERSION
from fencepost.runner.checkpoint.ops.attempt_ops import FollowEdit, ForgetPermits, ReportOp, RouteRun
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.ops.job_ops import PruneJobs, StartJobs, SubmitJob
from fencepost.runner.checkpoint.ops.schedule_ops import RequireByTask
from fencepost.runner.checkpoint.records import Attempt, AttemptState, Head, Pool, Run, Schedule
from fencepost.runner.checkpoint.states.run import expiry_ms
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.alerts.notifications import Draft
from fencepost.runner.checkpoint.tables.jobs import job_rows
from fencepost.runner.checkpoint.tables.once import period_records
from fencepost.runner.checkpoint.tables.runs.claimable import (
    ONLY_NOTIFICATIONS,
    Claimable,
    Demand,
    Scan,
    ScanCursor,
    find_claimable,
    has_pending_notifications,
)
from fencepost.runner.checkpoint.tables.runs.open_attempts import AttemptsByWorker, all_attempts
from fencepost.runner.checkpoint.tables.runs.set_aside import SetAside
from fencepost.runner.checkpoint.tables.runs.throttles import Room, Throttles
from fencepost.runner.checkpoint.tables.schedules import coverage, schedule_lists
from fencepost.runner.checkpoint.tables.schedules.planned import KnownScopes
from fencepost.runner.checkpoint.tables.schema import Lane
from fencepost.runner.checkpoint.tables.webhooks.deliverable import EndpointKey, find_deliverable
from fencepost.runner.owner.excused_waits import Waits, WaitSweep, shortened_deadlines_ms
from fencepost.runner.owner.group_queues import GroupQueues
from fencepost.runner.owner.group_scan import GroupScan
from fencepost.runner.owner.local_times import with_offset
from fencepost.runner.owner.notification_drafts import read_drafts
from fencepost.runner.owner.pacing import DueByNeed, FreeSlots
from fencepost.runner.owner.rate_clock import RateClock
from fencepost.runner.owner.retention import ScanResult, scan_expired
from fencepost.runner.owner.run_router import RunRouter
from fencepost.runner.owner.stranded import StrandedWatch
from fencepost.runner.owner.task_settings import newly_required, runs_under
from fencepost.runner.planning.late_starts import for_planning
from fencepost.runner.ports import CheckpointCache
from fencepost.runner.schedule_spec import Throttle
from fencepost.runner.workers.assignment import (
    WorkerCapacity,
    predict_job_runs,
    predict_submitted_runs,
    worker_capacity,
)
from fencepost.runner.workers.attempt_history import AttemptHistory
from fencepost.runner.workers.capacity_sample import CapacitySample
from fencepost.runner.workers.claim_filters import (
    ClaimFilter,
    delivery_filter,
    group_filters,
    notification_filters,
    run_filters,
)
from fencepost.runner.workers.contact import AttemptKey, Contact
from fencepost.runner.workers.finishing import finishing_attempts, pools_without
from fencepost.runner.workers.fleet import Fleet
from fencepost.runner.workers.reported_settings import REQUIRED, IsReported, PoolOf, ReportedSettings
from fencepost.runner.workers.sharing import NO_COMPETITION, SlotDemand, representative_attempts, slot_demand
from fencepost.runner.workers.target_support import Reservations, TargetSupport
from fencepost.runner.workers.task_versions import TaskVersions
from fencepost.runner.workers.worker_groups import WorkerGroup
from fencepost.worker.protocol.kinds import Kind
from fencepost.worker.task_policy import NOT_IDEMPOTENT

NotificationCursors = tuple[ScanCursor, EndpointKey | None]

_WORK: Final = (Lane.SCHEDULE, Lane.JOB)
_NO_WORKERS: Final = CapacitySample((), lambda _: None)
MAX_OWNER_OPS: Final = 500
"""The largest budget for the owner's own operations."""
MAX_LISTED: Final = 5_000
"""Schedule IDs that a new owner reads per turn. Reading 100,000 at once can outlast the election timeout."""
MAX_CLOSING: Final = 200
MAX_STARTED: Final = 100
MAX_PRUNED: Final = 50
"""Jobs per turn: about 10 ms on each voter."""


class TurnQuery(Struct, frozen=True):
    """Specifies the data that a turn reads.

    Attributes:
        edited: namespace and name of the schedules that queued operations edit.
        enabled: whether to list the IDs of the next `MAX_LISTED` enabled schedules after `enabled_after`.
        schedules: IDs of the schedules to load.
        paced: by namespace, the due ones among them that are loaded only as far as slots are free (`pacing`).
        due_by_need: finds further due schedules for workers that can run none of them.
        available_workers: the groups that may have free slots or reserve. Without any, no claimable runs are read.
        poll_s: the workers' poll interval.
        scan_cursors: cursors of the scans for claimable runs.
        delivery_cursor: cursor of the scan for claimable webhook deliveries.
        notification_cursors: cursors of the run scan and the delivery scan, for notifications only.
        retention_after: the retention scan's cursor; None to skip it.
        ended_ms: runs that finished later are not pruned.
        attested_runs: runs that queued operations attest or rerun, or whose rerun they may permit.
        budget: the limit on the owner's own operations, and so on the claimable runs worth reading.
        quarantined_claims: how many of those runs may be unusable.
        lookahead: how many further runs to read, for offers.
        connected: latest polls of all workers in contact.
        awaits_workers: others may not have polled this owner yet.
        retry_overdue_ms: retries that were due by then no longer wait for another worker.
        refusals: queued reports of refused attempts.
        successes: queued reports of success. They precede the turn's claims, which can use their pools' slots.
        results: the attempts with a queued result, by worker. The turn's claims can use their workers' slots.
        submitted: queued submissions of jobs that can be claimed in the same command.
        clocks_ms: the median clock, if it is behind `now_ms`. Runs that are due later are not claimed.
        survey: set if its next slice is due, which the read then counts.
        set_aside: the work that cannot start, which the read updates. Likewise `groups`, `rate_clock`, `scopes`, `waits`
            and `router`.
        contact_of: returns a worker's latest poll.
        permits: the runs of queued permit requests, unless no worker has reported a setting.
    """

    now_ms: int
    edited: frozenset[tuple[str, str]]
    enabled: bool
    schedules: tuple[str, ...]
    available_workers: Sequence[WorkerGroup]
    served_s: float
    poll_s: float
    scan_cursors: Mapping[Kind, ScanCursor]
    delivery_cursor: EndpointKey | None = None
    retention_after: str | None = None
    ended_ms: int = 0
    attested_runs: frozenset[str] = frozenset()
    cluster_version: int = LOWEST_RUNNING_VERSION
    budget: int = MAX_OWNER_OPS
    quarantined_claims: int = 0
    lookahead: int = 0
    enabled_after: str = ""
    notification_cursors: NotificationCursors = (ScanCursor(), None)
    connected: Collection[Contact] = ()
    awaits_workers: bool = False
    retry_overdue_ms: int = 0
    refusals: tuple[ReportOp, ...] = ()
    successes: tuple[ReportOp, ...] = ()
    results: Mapping[str, Collection[AttemptKey]] = field(default_factory=dict)
    submitted: tuple[SubmitJob, ...] = ()
    clocks_ms: int | None = None
    survey: StrandedWatch | None = None
    paced: Mapping[str, Sequence[str]] = field(default_factory=dict)
    due_by_need: DueByNeed = lambda _: ()
    set_aside: SetAside = field(default_factory=SetAside)
    groups: GroupQueues = field(default_factory=GroupQueues)
    rate_clock: RateClock = field(default_factory=RateClock)
    scopes: KnownScopes = field(default_factory=KnownScopes)
    waits: WaitSweep = field(default_factory=WaitSweep)
    contact_of: Callable[[str], Contact | None] = lambda _: None
    permits: tuple[str, ...] = ()
    reported: ReportedSettings = field(default_factory=ReportedSettings)
    router: RunRouter = field(default_factory=RunRouter)

    @property
    def is_reported(self) -> IsReported:
        return self.reported.at(self.served_s)

    @property
    def pool_of(self) -> PoolOf:
        return self.reported.pools_at(self.served_s)


class DueJobs(Struct, frozen=True):
    """A turn's work on jobs.

    Attributes:
        next_ms: the earliest due time of a Scheduled job.
        claimable: the runs that `start` will create, as far as the same command can claim them.
    """

    start: StartJobs | None = None
    prune: PruneJobs | None = None
    next_ms: int | None = None
    claimable: Sequence[Claimable] = ()

    def ops(self, *, may_start: bool, may_prune: bool) -> Iterator[StartJobs | PruneJobs]:
        """Yield the prepared operations to start due one-off jobs and to prune expired ones, each only if allowed."""
        if may_start and self.start is not None:
            yield self.start
        if may_prune and self.prune is not None:
            yield self.prune


class TurnView(Struct, frozen=True):
    """A turn's data, all from one revision. Parts that were not requested are empty.

    Attributes:
        pools: their occupied slots exclude the attempts whose success this turn records.
        demand: excludes the same attempts, and is computed on first use.
        submitted: the runs that this turn's submissions will create.
        expired_claims: after a takeover, the claims that an outage has made too late.
        has_replaced: an occurrence that a manual run has replaced may need its skip.
        following: frees the stranded runs that the survey found, and applies the settings that workers report.
        not_idempotent: the runs among `TurnQuery.permits` whose task some worker has reported as `idempotent=False`.
        deadlines_ms: by run ID, the new start deadlines from `owner.excused_waits`.
        planning_rows: by ID, those of `schedules` and `edited` that `for_planning` replaces.
        capacities: enough of the available workers for this turn's claims.
        passing: the IDs of the `schedules` that pass a burst, because a worker is idle for them.
        throttles: of the pools that have one.
        rate_opens_ms: when the first pool whose rate is used up allows another claim, by the rate clock.
    """

    head: Head
    edited: dict[tuple[str, str], Schedule]
    attested_runs: dict[str, list[Attempt]]
    enabled: Mapping[str, str]
    schedules: tuple[Schedule, ...]
    by_worker: AttemptsByWorker
    claimable: tuple[Claimable, ...]
    demand: Callable[[], SlotDemand]
    scan_cursors: Mapping[Kind, ScanCursor]
    delivery_cursor: EndpointKey | None
    pools: dict[str, Pool]
    capacities: tuple[WorkerCapacity, ...]
    closing: tuple[str, ...]
    overdue: tuple[str, ...]
    expired: ScanResult | None
    notification_cursors: NotificationCursors = (ScanCursor(), None)
    resuming: Sequence[Schedule] = ()
    has_replaced: bool = False
    jobs: DueJobs = field(default_factory=DueJobs)
    drafts: Mapping[str, Draft] = field(default_factory=dict)
    rejections: Mapping[AttemptKey, str] = field(default_factory=dict)
    paced: tuple[str, ...] = ()
    submitted: Sequence[Claimable] = ()
    expired_claims: Sequence[Attempt] = ()
    following: Sequence[FollowEdit | RequireByTask | RouteRun] = ()
    not_idempotent: frozenset[str] = frozenset()
    deadlines_ms: dict[str, int] = field(default_factory=dict)
    passing: frozenset[str] = frozenset()
    planning_rows: dict[str, Schedule] = field(default_factory=dict)
    throttles: Mapping[str, Throttle] = field(default_factory=dict)
    rate_opens_ms: int | None = None
    forget_permits: ForgetPermits | None = None

    def for_planning(self, row: Schedule) -> Schedule:
        return self.planning_rows.get(row.schedule_id, row)

    @property
    def attempts(self) -> list[Attempt]:
        """Every open attempt. There can be thousands, so an ordinary turn does not read this."""
        return all_attempts(self.by_worker)


def read_view(db: sqlite3.Connection, query: TurnQuery, memory: CheckpointCache) -> TurnView:
    """Read a turn's schedules, open attempts, capacity, claimable runs, deadlines and due jobs, at one revision."""
    head, moves = queries.head(db), _route_runs(db, query, memory)
    by_worker = memory.open_attempts(db)
    notifying = bool(query.available_workers) and has_pending_notifications(db)
    workers = _sample_workers(db, query, by_worker, with_reserve=False)
    with_reserve = _sample_workers(db, query, by_worker, with_reserve=True) if notifying else _NO_WORKERS
    # Claims of notifications precede the reports.
    finishing = finishing_attempts(query.successes, by_worker) if workers.first and not notifying else {}
    throttles, can_claim = _refresh_queues(db, query), bool(workers.first or notifying)
    rates = {name: throttles.of_pool(name) for name, each in throttles.by_pool.items() if each.rate}
    pools = _read_pools(db, memory, finishing.values(), rates) if can_claim else {}
    planned = query.scopes.read(db, query.now_ms) if workers.first else frozenset()
    running = representative_attempts(by_worker, finishing, query.contact_of)
    demand = cache(partial(slot_demand, planned, running, query.contact_of)) if len(planned) > 1 else _no_competition
    history = partial(_history, db, query, by_worker)
    takers = _NO_WORKERS if head.frozen else workers
    found, scan_cursors, delivery_cursor = _find_work(db, query, takers, pools, demand, history, throttles)
    notifications, notification_cursors = _find_notifications(db, query, with_reserve, pools, history)
    claimable = _merge_scans(notifications, found)
    permitted = [run for run_id in query.permits if (run := memory.run(db, run_id)) is not None]
    following = [*_survey(db, query), *_require_before_launch(db, query, memory, permitted)]
    slots = FreeSlots(planned, workers.first, pools, found)
    schedules, passing = _find_schedules(db, query, memory, slots)
    resuming_ids = coverage.expired_pauses(db, query.now_ms, MAX_CLOSING)
    edited = schedule_lists.by_name(db, sorted(query.edited)) if query.edited else {}
    due_jobs, submitted = _find_jobs(db, query, memory, slots, head), _predict_submitted(db, query, slots, head)
    claims = min(query.budget, sum(map(len, (claimable, query.schedules, passing, due_jobs.claimable, submitted))))
    return TurnView(
        head=head,
        edited=edited,
        attested_runs={run_id: queries.attempts(db, run_id) for run_id in sorted(query.attested_runs)},
        enabled=queries.enabled_ids(db, query.enabled_after, MAX_LISTED) if query.enabled else {},
        schedules=schedules,
        passing=passing,
        planning_rows=_planning_rows(db, (*schedules, *edited.values())),
        by_worker=by_worker,
        claimable=tuple(with_offset(db, memory, each) for each in claimable),
        demand=demand,
        scan_cursors=scan_cursors,
        delivery_cursor=delivery_cursor,
        notification_cursors=notification_cursors,
        pools=pools,
        capacities=tuple((with_reserve if notifications else workers).for_runs(claimable, claims)),
        closing=tuple(queries.expired_pending_run_ids(db, query.now_ms, MAX_CLOSING)),
        overdue=tuple(queries.overdue_schedule_ids(db, query.now_ms, MAX_CLOSING)),
        resuming=memory.schedules(db, resuming_ids) if resuming_ids else (),
        has_replaced=period_records.has_due_check(db, query.now_ms),
        drafts=read_drafts(db, [each.run_id for each in claimable if each.lane == Lane.NOTIFICATION]),
        jobs=due_jobs,
        expired=_scan_retention(db, query),
        rejections=history().rejections(query.refusals) if query.refusals else {},
        paced=tuple(query.paced),
        submitted=submitted,
        following=[*following, *moves],
        not_idempotent=frozenset(run.run_id for run in runs_under(NOT_IDEMPOTENT, permitted, query.is_reported)),
        deadlines_ms=_excuse_waits(db, query, memory, head),
        expired_claims=_expired_claims(db, query, all_attempts(by_worker), head.epoch) if query.awaits_workers else (),
        throttles=throttles.by_pool,
        rate_opens_ms=min((each.opens_ms for each in rates.values() if each.opens_ms is not None), default=None),
        forget_permits=query.rate_clock.forgetting(db, head, throttles.by_pool),
    )


def _refresh_queues(db: sqlite3.Connection, query: TurnQuery) -> Throttles:
    """Update what scans pass over, and return the limits that apply to this turn."""
    throttles = query.rate_clock.throttles(db)
    query.set_aside.refresh(db, query.now_ms, query.clocks_ms)
    query.groups.refresh(db, query.now_ms, throttles.clock_ms)
    return throttles


def _read_pools(
    db: sqlite3.Connection, memory: CheckpointCache, finishing: Collection[Attempt], rates: Mapping[str, Room]
) -> dict[str, Pool]:
    """Return the value of `TurnView.pools`."""
    pools = pools_without(finishing, memory.pools(db)) if finishing else memory.pools(db)
    return pools | {name: replace(pools[name], permits=room.free) for name, room in rates.items()}


def _planning_rows(db: sqlite3.Connection, rows: Iterable[Schedule]) -> dict[str, Schedule]:
    return {row.schedule_id: changed for row in rows if (changed := for_planning(db, row)) is not row}


def _no_competition() -> SlotDemand:
    return NO_COMPETITION


def _find_schedules(
    db: sqlite3.Connection, query: TurnQuery, memory: CheckpointCache, slots: FreeSlots
) -> tuple[tuple[Schedule, ...], frozenset[str]]:
    """Return the values of `TurnView.schedules` and `TurnView.passing`."""
    if not query.schedules:
        return (), frozenset()
    held_back = {
        schedule_id
        for namespace, due in query.paced.items()
        for schedule_id in due[slots.for_new_runs(namespace, Lane.SCHEDULE) :]
    }
    oldest = memory.schedules(db, [each for each in query.schedules if each not in held_back])
    passing = slots.passing(oldest, query.due_by_need, max(query.budget // 4, 1))
    rows = {row.schedule_id: row for row in (*oldest, *memory.schedules(db, passing))}
    return tuple(rows.values()), frozenset(passing)


def _survey(db: sqlite3.Connection, query: TurnQuery) -> list[FollowEdit | RequireByTask]:
    """Survey the next slice of the waiting work if that is due, and return the operations that free stranded runs."""
    if query.survey is None:
        return []
    fleet = Fleet(query.connected, queries.drained_workers(db), is_reported=query.is_reported, pool_of=query.pool_of)
    return query.survey.advance(db, fleet, query.now_ms, query.served_s, query.cluster_version)


def _route_runs(db: sqlite3.Connection, query: TurnQuery, memory: CheckpointCache) -> list[RouteRun]:
    """Return the next moves of runs to the pools of their tasks, and update the pools that `pool_of` takes as defined."""
    reported = query.reported
    if not reported.pool_reports:
        return []
    reported.defined_pools = frozenset(memory.pools(db))
    if not Feature.TASK_POOLS.is_in(query.cluster_version):
        return []
    return query.router.advance(db, query.pool_of, (reported.pool_reports, reported.defined_pools), query.served_s)


def _require_before_launch(
    db: sqlite3.Connection, query: TurnQuery, memory: CheckpointCache, permitted: Iterable[Run]
) -> Iterable[RequireByTask]:
    """A new worker's first run may fail before the next survey."""
    schedule_ids = {run.schedule_id for run in runs_under(REQUIRED, permitted, query.is_reported) if not run.is_job}
    if not schedule_ids or not Feature.REQUIRED_BY_TASK.is_in(query.cluster_version):
        return ()
    return newly_required(memory.schedules(db, sorted(schedule_ids)), Fleet((), is_reported=query.is_reported))


def _excuse_waits(db: sqlite3.Connection, query: TurnQuery, memory: CheckpointCache, head: Head) -> dict[str, int]:
    """Examine the next slice of the waiting runs if that is due, and return the value of `TurnView.deadlines_ms`."""
    shortened = shortened_deadlines_ms(db, memory, query.waits.next_upstreams(db, query.now_ms), query.now_ms)
    run_ids, waited_ms = query.waits.next_slice(db, query.now_ms)
    if not run_ids or head.frozen:
        return shortened
    return shortened | Waits(db, memory, query.connected, query.now_ms).extended_deadlines_ms(run_ids, waited_ms)


def _expired_claims(db: sqlite3.Connection, query: TurnQuery, attempts: Iterable[Attempt], epoch: int) -> list[Attempt]:
    """Return the claims of earlier owners whose runs have missed their start deadline."""
    return [
        each
        for each in attempts
        if each.state is AttemptState.CLAIMED and each.epoch < epoch
        if (run := queries.run(db, each.run_id)) is not None and query.now_ms >= run.start_deadline_ms
        if expiry_ms(history_of(run, queries.attempts(db, run.run_id), query.cluster_version)) is not None
    ]


def _history(db: sqlite3.Connection, query: TurnQuery, by_worker: AttemptsByWorker) -> AttemptHistory:
    return AttemptHistory(
        db,
        query.connected,
        by_worker,
        query.now_ms,
        awaits_workers=query.awaits_workers,
        overdue_ms=query.retry_overdue_ms,
    )


def _versions(db: sqlite3.Connection, query: TurnQuery) -> TaskVersions:
    is_excluded = partial(queries.is_drained_or_retired, db)
    return TaskVersions(query.connected, is_excluded, awaits_workers=query.awaits_workers)


def _support(
    db: sqlite3.Connection, query: TurnQuery, workers: CapacitySample, history: AttemptHistory
) -> TargetSupport:
    return TargetSupport(db, workers, history, _versions(db, query), query.clocks_ms, query.pool_of)


def _find_work(
    db: sqlite3.Connection,
    query: TurnQuery,
    workers: CapacitySample,
    pools: Mapping[str, Pool],
    demand: Callable[[], SlotDemand],
    history: Callable[[], AttemptHistory],
    throttles: Throttles,
) -> tuple[list[Claimable], Mapping[Kind, ScanCursor], EndpointKey | None]:
    """Return the ready runs of schedules and jobs for which these workers have a slot, and the next cursors."""
    if not (capacities := workers.first) or not (waiting := queries.waiting_pools(db)):
        return [], query.scan_cursors, query.delivery_cursor
    scan, support = Scan(db, query.now_ms, query.set_aside), _support(db, query, workers, history())
    pools = {name: pools[name] for name in waiting}
    wanted = partial(_demand, query, support, lanes=_WORK, reservations=Reservations(demand, pools, capacities))
    found: list[Claimable] = []
    scan_cursors = dict(query.scan_cursors)  # kinds without a free slot keep their position
    for kind, runs in run_filters(capacities, pools).items():
        cursor = query.scan_cursors.get(kind, ScanCursor())
        ready, scan_cursors[kind] = find_claimable(scan, wanted(runs), cursor)
        found += ready
    hooks = delivery_filter(capacities, pools)
    deliveries, after = find_deliverable(scan, wanted(hooks), query.delivery_cursor, hooks.by_pool)
    if query.groups.lots:
        groups = GroupScan(scan, query.groups, throttles, query.clocks_ms)
        found += (run for runs in group_filters(capacities, pools) for run in groups.find(wanted(runs), pools))
    return found + deliveries, scan_cursors, after


def _demand(
    query: TurnQuery,
    support: TargetSupport,
    free: ClaimFilter,
    *,
    lanes: Collection[Lane],
    exempt: bool = False,
    reservations: Reservations | None = None,
) -> Demand:
    takers = support.takers(free.kinds, reservations, exempt=exempt)
    spare = query.quarantined_claims + query.lookahead
    # One run more than the budget shows that the budget was the limit.
    return Demand(free.served, free.capabilities, takers, lanes, query.budget + 1, spare)


def _find_notifications(
    db: sqlite3.Connection,
    query: TurnQuery,
    workers: CapacitySample,
    pools: Mapping[str, Pool],
    history: Callable[[], AttemptHistory],
) -> tuple[list[Claimable], NotificationCursors]:
    """Return the ready notifications that these workers can take, also during a freeze, and the next cursors."""
    if not (capacities := workers.first):
        return [], query.notification_cursors
    scan, support = Scan(db, query.now_ms, query.set_aside), _support(db, query, workers, history())
    commands, hooks = notification_filters(capacities, pools)
    cursor, after = query.notification_cursors
    demand = partial(_demand, query, support, lanes=ONLY_NOTIFICATIONS, exempt=True)
    found, cursor = find_claimable(scan, demand(commands), cursor)
    deliveries, after = find_deliverable(scan, demand(hooks), after, hooks.by_pool)
    return [replace(run, exempt=True) for run in (*found, *deliveries)], (cursor, after)


def _merge_scans(notifications: Sequence[Claimable], work: Sequence[Claimable]) -> tuple[Claimable, ...]:
    """Return each run once. A retried notification probes only in its turn, or it could keep a circuit breaker open."""
    probes = {(run.namespace, run.endpoint): run.run_id for run in work if run.is_probe}
    first = {
        run.run_id: run
        for run in notifications
        if run.attempt == 1 or probes.get((run.namespace, run.endpoint)) in {None, run.run_id}
    }
    return (*first.values(), *(run for run in work if run.run_id not in first))


def _sample_workers(
    db: sqlite3.Connection, query: TurnQuery, attempts: AttemptsByWorker, *, with_reserve: bool
) -> CapacitySample:
    """Return the free capacity of `query.available_workers`, omitting full, stale and retired ones.

    A drained worker offers only its reserve, so that a drained fleet can still report that.
    """

    def capacity_of(contact: Contact) -> WorkerCapacity | None:
        results = query.results.get(contact.worker, ())
        capacity = worker_capacity(contact, attempts, results, served_s=query.served_s, poll_s=query.poll_s)
        if capacity is None or not (with_reserve or capacity.free > 0):
            return None
        if not queries.is_drained_or_retired(db, contact.worker, contact.incarnation):
            return capacity
        can_notify = (
            with_reserve and capacity.reserve > 0 and not queries.is_retired(db, contact.worker, contact.incarnation)
        )
        return WorkerCapacity(contact, 0, reserve=capacity.reserve, is_drained=True) if can_notify else None

    groups = [group for group in query.available_workers if group and (with_reserve or next(iter(group)).slots > 0)]
    return CapacitySample(groups, capacity_of)


def _predict_submitted(db: sqlite3.Connection, query: TurnQuery, slots: FreeSlots, head: Head) -> list[Claimable]:
    """Return the runs of the queued immediate jobs, as far as the turn could claim them."""
    if not query.submitted or not (limit := min(slots.total, query.budget)):
        return []
    runs = predict_submitted_runs(query.submitted[:limit], head.cluster_id, query.now_ms)
    return list(map(_versions(db, query).with_preference, runs))


def _find_jobs(
    db: sqlite3.Connection, query: TurnQuery, memory: CheckpointCache, slots: FreeSlots, head: Head
) -> DueJobs:
    """Return the turn's work on one-off jobs, with their starts paced and their runs predicted."""
    found = find_due_jobs(db, query.now_ms, query.ended_ms)
    if found.start is None or head.frozen:
        return found
    oldest = memory.schedules(db, found.start.schedule_ids)
    due_by_need = partial(job_rows.due_by_need, db, now_ms=query.now_ms, limit=MAX_STARTED)
    passing = slots.passing(oldest, due_by_need, MAX_STARTED) if len(oldest) == MAX_STARTED else ()
    rows = [*memory.schedules(db, passing), *slots.jobs_to_start(oldest, query.paced)]
    first = rows[: slots.total]
    claimable = predict_job_runs(first, partial(queries.verified_target, db), head.cluster_id)
    start = StartJobs(tuple(row.schedule_id for row in rows)) if rows else None
    return DueJobs(start, found.prune, found.next_ms, claimable)


def find_due_jobs(db: sqlite3.Connection, now_ms: int, expired_ms: int) -> DueJobs:
    """Build the ops to start one-off jobs due by `now_ms` and prune those expired by `expired_ms`, where needed.

    They are capped at `MAX_STARTED` and `MAX_PRUNED` jobs. The result also has the earliest job's due time.
    This takes one query if none is due.
    """
    next_ms, check_ms = job_rows.next_times(db)
    is_due = next_ms is not None and next_ms <= now_ms
    return DueJobs(
        StartJobs(tuple(job_rows.due_fairly(db, now_ms, MAX_STARTED))) if is_due else None,
        PruneJobs(expired_ms, MAX_PRUNED) if check_ms is not None and check_ms <= expired_ms else None,
        next_ms,
    )


def _scan_retention(db: sqlite3.Connection, query: TurnQuery) -> ScanResult | None:
    """Scan the next slice for expired records, or return None if this turn asks for no scan."""
    after = query.retention_after
    return None if after is None else scan_expired(db, after, query.ended_ms, query.now_ms, query.cluster_version)
