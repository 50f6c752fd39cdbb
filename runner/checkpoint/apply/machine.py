"""The replicated state machine: applies each committed Raft command to the checkpoint's SQLite tables.

The *owner* is the leading voter, which alone proposes commands. Each takeover starts a new *epoch*, and each applied
command a new *revision*. The *head* row holds both. A command is a compare-and-set on them, with a list of operations.

Every voter must derive the same rows and results from the same log, or a failover could forget a permit and grant it
again. So a handler reads only its operation and the tables, and refuses bad input instead of raising. Behaviour that
differs between releases depends on the command's version (`commit.has`), never on the release that applies it.

If a handler does raise, as on a failed assertion, the leader undoes the whole command: it tries each one before adding
it to the log. A refusal undoes nothing, so a handler must check before it writes.

The failure model assumes that fsync is durable on a majority, and that no voter's data directory is rolled back or run
twice at once. Otherwise the log itself could lose a permit (docs/internals/guarantees.md).
"""

import sqlite3
from collections.abc import Callable, Mapping, Sequence
from types import NoneType
from typing import Any, Final, cast

from msgspec import UNSET, Struct, UnsetType
from msgspec.structs import asdict, astuple, replace

from fencepost.models.facts import Fact
from fencepost.runner.checkpoint import ops
from fencepost.runner.checkpoint.apply import idempotency, jobs, short_path
from fencepost.runner.checkpoint.apply.access import credentials
from fencepost.runner.checkpoint.apply.access.target_scope import ScopeCheck
from fencepost.runner.checkpoint.apply.alerts import notifications
from fencepost.runner.checkpoint.apply.dependants import dependent_runs, inherited_skips
from fencepost.runner.checkpoint.apply.legacy.retimed_skips import judge_surplus_skips
from fencepost.runner.checkpoint.apply.once import resolve_period
from fencepost.runner.checkpoint.apply.once.dependants import follow_settled_skips
from fencepost.runner.checkpoint.apply.once.failures import settle_failures
from fencepost.runner.checkpoint.apply.once.skips import judge_skips
from fencepost.runner.checkpoint.apply.once.unplanned import skip_replaced
from fencepost.runner.checkpoint.apply.outstanding import deadlines, resolve, resolve_range
from fencepost.runner.checkpoint.apply.recovery import attestation, backups, freeze, rewind
from fencepost.runner.checkpoint.apply.rerun import backfill, follow_edit, reopen
from fencepost.runner.checkpoint.apply.retries import retry_now
from fencepost.runner.checkpoint.apply.runs import (
    admission,
    adoption,
    cancel,
    drain,
    materialise,
    prune,
    rates,
    reports,
    run_limit,
)
from fencepost.runner.checkpoint.apply.runs.route_run import route_run
from fencepost.runner.checkpoint.apply.schedules import pause, pin_zone, schedule_changes
from fencepost.runner.checkpoint.apply.schedules.write_schedules import require_by_task
from fencepost.runner.checkpoint.apply.webhooks import endpoints, redeliver
from fencepost.runner.checkpoint.limits import DEFAULT_POOL, DEFAULT_POOL_LIMIT, NO_POOL_LIMIT
from fencepost.runner.checkpoint.ops import Op
from fencepost.runner.checkpoint.ops.attempt_ops import (
    AdmitOp,
    AdoptOp,
    ClaimOp,
    CloseOp,
    FenceOp,
    FollowEdit,
    ForgetPermits,
    LoseOp,
    RecordRollback,
    ReportOp,
    ResumeOp,
    RouteRun,
    SetDeadlines,
)
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.ops.job_ops import SubmitJob
from fencepost.runner.checkpoint.ops.management_ops import (
    REFUSED,
    AcceptClock,
    ForgetOperations,
    Note,
    Rerun,
    RetryNow,
    RewindClock,
)
from fencepost.runner.checkpoint.ops.results import CommandResult, OpResult
from fencepost.runner.checkpoint.ops.schedule_ops import (
    ClusterTrouble,
    ConditionChanged,
    EndPause,
    Materialise,
    Overdue,
    PinZone,
    Prune,
    RequireByTask,
    SkipReplaced,
    WorkStranded,
)
from fencepost.runner.checkpoint.ops.task_setting_ops import StoreTaskSettings
from fencepost.runner.checkpoint.records import Attempt, Pool, Run, Schedule
from fencepost.runner.checkpoint.tables import queries, schema, schema_upgrade, task_settings
from fencepost.runner.checkpoint.tables.cache import Cache
from fencepost.runner.checkpoint.tables.recovery import time_jumps
from fencepost.runner.checkpoint.tables.runs.open_attempts import AttemptsByWorker, OpenAttempts
from fencepost.runner.checkpoint.tables.runs.run_counts import RunCount, RunCounts
from fencepost.runner.checkpoint.tables.transaction import Cause, Commit, Handlers
from fencepost.runner.ids import MAX_TIMESTAMP_MS, MIN_TIMESTAMP_MS

TABLES: Final = schema.TABLES
MAX_REFUSALS: Final = 10_000

_RESULT_MAY_BE_LOST: Final = frozenset({"key_before_restore", "key_too_old"})
"""Refusals of an idempotency key whose result a restore or pruning may have removed."""
_REFUSALS: Final = "SELECT revision, ordinal FROM events WHERE op = 'refused' ORDER BY revision DESC, ordinal DESC"
_PRUNE_REFUSALS: Final = f"DELETE FROM events WHERE (revision, ordinal) IN ({_REFUSALS} LIMIT -1 OFFSET ?)"  # noqa: S608 -- a constant
_FIRST_HEAD: Final = (
    "INSERT INTO head (id, cluster_id, generation, epoch, revision, now_ms, token_counter, frozen, forgotten_ms)"
    " VALUES (1, ?, ?, 0, 0, 0, 0, 0, 0)"
)


class Checkpoint:
    """The replicated state machine: applies Raft commands to the SQLite tables of schedules, runs and ownership.

    It holds a write-back row cache, the open attempts and run counts for metrics, and implements
    `fencepost.cluster.ports.StateMachine`.

    Attributes:
        on_credentials: called whenever the credentials in the tables may differ from before, to have them reloaded.
    """

    version = ops.VERSION
    lowest_version = ops.LOWEST_RUNNING_VERSION
    on_credentials: Callable[[], None] = staticmethod(lambda: None)

    def __init__(self, cluster_id: str, generation: int = 1, *, use_short_path: bool = True) -> None:
        """Start with empty caches. `create` writes `cluster_id` and `generation` into a new database.

        Args:
            use_short_path: False applies every operation with its general handler, as a reference for tests.
        """
        self._short_handlers = short_path.HANDLERS if use_short_path else {}
        self._cluster_id = cluster_id
        self._generation = generation
        self._cache: Cache | None = None
        self._open_attempts = OpenAttempts()
        self._run_counts = RunCounts()

    def create(self, db: sqlite3.Connection) -> None:
        """Create the tables, head row and default pool in an empty database, inside the caller's transaction."""
        for statement in schema.STATEMENTS:
            db.execute(statement)
        db.execute(_FIRST_HEAD, (self._cluster_id, self._generation))
        pool = (DEFAULT_POOL, DEFAULT_POOL_LIMIT)
        db.execute("INSERT INTO pools (name, capacity, revision) VALUES (?, ?, 0)", pool)

    def upgrade_schema(self, db: sqlite3.Connection) -> None:
        """Update the schema, inside the caller's transaction. No row changes, so voters can upgrade one at a time."""
        schema_upgrade.complete(db)

    def apply(self, db: sqlite3.Connection, command: bytes) -> CommandResult:
        """Apply one command inside the caller's transaction. Some writes stay in the cache until `flush`.

        If epoch or revision differ nothing is applied. Otherwise each op is applied or refused on its own and sees the
        ops before it, and the revision grows by one.
        Calls `on_credentials` if a credential changed.

        Raises:
            FailStop: the command has a version, op or field that this program does not know.
        """
        cache = self._cache_on(db)
        result = _apply_command(cache, ops.decode(command), self._short_handlers)
        if cache.credentials_changed:
            cache.credentials_changed = False
            self.on_credentials()
        return result

    def flush(self, db: sqlite3.Connection) -> None:
        """Write cached changes to the tables, inside the caller's transaction.

        The voter calls it before each SQLite commit, so that the file never has only a part of a command.
        """
        self._cache_on(db).flush()

    def committed(self) -> None:
        """Publish flushed changes to `open_attempts` and `run_counts`, once the cluster has committed them.

        The leader applies a command before it commits. A worker must not learn of a claim that may still be undone.
        """
        self._open_attempts.committed()
        self._run_counts.committed()

    def clear_caches(self) -> None:
        """Drop all cached state after a rollback or a snapshot install, and call `on_credentials`.

        The cache may hold changes that the tables no longer have. Deciding from them, this voter would diverge.
        """
        self._cache = None
        self._open_attempts.invalidate()
        self._run_counts.discard_uncommitted()
        self.on_credentials()

    def open_attempts(self, db: sqlite3.Connection) -> AttemptsByWorker:
        """Return a read-only view of unfinished attempts, except Unknown ones, by worker; `db` reads committed state.

        Polls are answered from it, and the owner checks it for missed deadlines.
        """
        return self._open_attempts.read(db)

    def schedules(self, db: sqlite3.Connection, schedule_ids: Sequence[str]) -> list[Schedule]:
        """Return those of these schedules that exist; `db` is the connection that commands are applied on.

        The owner plans from these. Like `run`, `attempts` and `pools`, it reads the cache to save queries. The
        voter allows no read while an uncommitted command is applied. A stale decision is harmless, because each
        operation is checked again when it is applied.
        """
        return self._cache_for_read(db).load_schedules(schedule_ids)

    def run(self, db: sqlite3.Connection, run_id: str) -> Run | None:
        """Return one run, or None; `db` is the connection that commands are applied on."""
        return self._cache_for_read(db).run(run_id)

    def attempts(self, db: sqlite3.Connection, run_id: str) -> Sequence[Attempt]:
        """Return an existing run's attempts, oldest first; `db` is the connection that commands are applied on."""
        return self._cache_on(db).attempts(run_id)

    def pools(self, db: sqlite3.Connection) -> dict[str, Pool]:
        """Return all pools by name, with cached slot counts; `db` is the connection that commands are applied on."""
        cache = self._cache_on(db)
        pools = [cache.pool(name) for name in queries.pool_limits(db)]
        return {pool.name: pool for pool in pools if pool is not None}

    def run_counts(self) -> Mapping[RunCount, int]:
        """Return a read-only view of run counts per schedule and state since this process started.

        The counts differ between voters, so they serve only metrics, and no command may read them.
        """
        return self._run_counts.read()

    def _cache_for_read(self, db: sqlite3.Connection) -> Cache:
        """Return the cache, trimmed if it is full. A new owner reads every schedule, and no flush may follow.

        Trimming loses nothing: it is skipped while the cache has unflushed changes.
        """
        cache = self._cache_on(db)
        cache.evict_if_full()
        return cache

    def _cache_on(self, db: sqlite3.Connection) -> Cache:
        """Return the cache, creating it on first use. `db` must be the same connection until `clear_caches`.

        The cached rows describe one database, and would be wrong for a snapshot that replaced it.
        """
        if self._cache is None:
            self._cache = Cache(db, self._open_attempts, self._run_counts)
        assert self._cache.db is db, "the database was replaced without clearing the cache"
        return self._cache


def _apply_command(cache: Cache, command: ops.Command, short_handlers: short_path.ShortHandlers) -> CommandResult:
    """Apply the operations in order as one new revision, unless the command expects another epoch or revision."""
    head = cache.head()
    # A deposed owner may still have a command in flight. It must decide nothing once its successor has taken over.
    if command.expect_epoch != head.epoch:
        return CommandResult("stale", head.epoch, head.revision, head.now_ms)
    # The owner chose these operations from the rows of one revision. This also rejects a command that is repeated.
    if command.expect_revision != head.revision:
        return CommandResult("conflict", head.epoch, head.revision, head.now_ms)
    commit = _begin_revision(cache, command)
    # These three change no result. They replace a query per operation by one per command.
    cache.load_schedules([op.schedule_id for op in command.ops if type(op) is Materialise])
    cache.load_runs([op.run_id for op in command.ops if type(op) is Rerun or type(op) is RetryNow])
    cache.look_up_submissions([op for op in command.ops if type(op) is SubmitJob])
    handlers = short_handlers if short_path.applies_to(commit) else {}
    results = []
    for op in command.ops:
        # A short handler writes what the general one would, or writes nothing and returns None.
        short_handler = handlers.get(type(op))
        result = None if short_handler is None else short_handler(commit, op)
        if result is None:
            result = _apply_op(commit, op)
        results.append(result)
    cache.finish_command(commit.head)
    return CommandResult("applied", commit.head.epoch, commit.head.revision, commit.head.now_ms, tuple(results))


def _begin_revision(cache: Cache, command: ops.Command) -> Commit:
    """Return the context of the next revision, at the command's time. A voter's own clock would differ from its peers'."""
    head = cache.head()
    proposed_ms = min(command.now_ms, MAX_TIMESTAMP_MS - _HEADROOM_MS)
    # An owner with a slow clock must not reopen deadlines that have passed. Only `rewind` moves the time back.
    now_ms = max(head.now_ms, proposed_ms)
    next_head = replace(head, revision=head.revision + 1, now_ms=now_ms)
    commit = Commit(cache, next_head, command.actor, command.version)
    is_first_command = head.now_ms == 0
    is_jump = now_ms - head.now_ms > time_jumps.MIN_JUMP_MS and not is_first_command
    if is_jump and commit.has(Feature.CLOCK_REWIND):
        # If the new time proves wrong, `rewind` needs to know where it began.
        time_jumps.record(cache.db, head.now_ms, now_ms)
    return commit


def _apply_op(commit: Commit, op: Op) -> OpResult:
    """Apply or refuse one operation, and return its result with the rows that it changed and the events that it raised."""
    if not _is_storable(astuple(op)):
        return OpResult("refused", "out_of_range")
    # Claims and permits are bound to an owner and its epoch, so nothing is decided without one.
    if commit.head.owner is None and not isinstance(op, ops.Acquire):
        return OpResult("refused", "no_owner")
    if type(op) in _CHANGES:
        result = _apply_change(commit, cast("ops.Change", op))
    else:
        result = _UNKEYED_OPS[type(op)](commit, op)
    result = _follow_changes(commit, result)
    return replace(result, changed=commit.take_changed(), news=commit.take_events())


def _follow_changes(commit: Commit, result: OpResult) -> OpResult:
    """Store what an operation means for other skips and for dependants, and return its result with their cancellations."""
    settle_failures(commit)
    # A skip is judged before its dependants record it, because they are kept for as long as it is outstanding.
    judge_skips(commit)
    if commit.finished_runs:
        # In the same command, so that no failover can come between a run's result and the runs that depend on it.
        cancelled = dependent_runs.trigger_dependants(commit)
        if cancelled:  # by their overlap policy; the owner must wake the workers that have to stop them
            all_cancelled = [*result.detail.get("cancelled", ()), *cancelled]
            result = replace(result, detail={**result.detail, "cancelled": all_cancelled})
    if commit.cache.dropped_skips or commit.skips_to_copy or commit.failure_skips:
        inherited_skips.follow_skips(commit)
    if commit.settled_skips:
        follow_settled_skips(commit)
        inherited_skips.follow_skips(commit)
    if commit.changed_holders:
        judge_surplus_skips(commit)
        inherited_skips.follow_skips(commit)
    if commit.cache.skips_to_count or commit.cache.count_changes:
        run_limit.recount(commit)
    return _follow_changes(commit, result) if commit.changed_periods else result


def _apply_change(commit: Commit, op: ops.Change) -> OpResult:
    """Apply a caller's request once per idempotency key, so that a retry after a lost response repeats nothing.

    `apply_once` stores the result in the same command as the change, so no failover can separate them.
    The timestamp in a key shows whether a restore may have lost its result. That assumes that the client's clock was
    not ahead of the restoring host's.
    """
    handler = _CHANGES[type(op)]
    # While this is set, the caller's audit events include the request's comment.
    commit.operation = op.operation
    result = idempotency.apply_once(commit, op, lambda: _check_scope(commit, op) or handler(commit, op))
    commit.operation = None
    if result.reason not in _RESULT_MAY_BE_LOST:
        return result
    # The key may have been used before, so the refusal stands, with two exceptions. Both skip `_check_scope`.
    if type(op) is SubmitJob:
        # This writes nothing. A job that still exists can answer for the earlier try.
        return jobs.answer_stale_submission(commit, op)
    if type(op) is RewindClock:
        # Under a time in the future, every key may look old, and the clock could never be repaired.
        # Repeating a rewind is safe: it never plans a period again in which runs may have been created.
        # A restricted credential cannot get here: it is limited to namespaces, so the API refuses its rewind.
        return rewind.rewind(commit, op)
    return result


def _check_scope(commit: Commit, op: ops.Change) -> OpResult | None:
    """Return the refusal of a change that reaches beyond the tasks and endpoints that its credential allows, or None.

    The check runs here, and not in the API, because the schedule that a request names may change while it is queued.
    """
    targets = op.operation.targets
    if targets is UNSET:  # the credential is not restricted
        return None
    return ScopeCheck(commit, targets).check_change(op)


def _acquire(commit: Commit, op: ops.Acquire) -> OpResult:
    """Make `op.owner` the owner under a new epoch and record an audit event.

    From here on, `_apply_command` rejects every command of the previous owner, which expects the old epoch.
    No check is needed here: only the Raft leader can commit this, and only against the head that it has just read.
    Earlier claims and permits stay valid, because they are in the tables that the new owner inherits.

    The first owner lifts the default pool's limit, which Unknown runs would fill. Upgraded and restored clusters have
    had an owner, and keep theirs.
    """
    if commit.head.epoch == 0 and commit.has(Feature.UNLIMITED_DEFAULT_POOL):
        lift = "UPDATE pools SET capacity = ?, revision = ? WHERE name = ?"
        commit.db.execute(lift, (NO_POOL_LIMIT, commit.revision, DEFAULT_POOL))
        commit.mark_changed(f"pool:{DEFAULT_POOL}")
    before = commit.head.owner
    commit.head = replace(commit.head, epoch=commit.head.epoch + 1, owner=op.owner)
    commit.mark_changed("head")
    cause = Cause(op.owner, "acquire", fact=Fact("acquired", epoch=commit.head.epoch))
    commit.audit(cause, from_state=before, to_state=op.owner)
    return OpResult("done", detail={"owner": op.owner, "epoch": commit.head.epoch})


def _accept_clock(commit: Commit, op: AcceptClock) -> OpResult:
    """Record in the audit log that an operator accepted the clock. This handler changes no other state.

    The owner keeps its clock check in memory, and updates it when it sees this result.
    """
    commit.audit(Cause(op.operation.principal, "accept_clock", fact=Fact("clock_accepted")))
    return OpResult("done")


def _write_audit_lines(commit: Commit, op: Note) -> OpResult:
    """Write audit events. Only `MAX_REFUSALS` refusals are kept, because unauthenticated callers can cause them."""
    for line in op.lines:
        if line.fields is UNSET:  # only a sentence, as under cluster version 1
            cause = Cause(line.actor, line.what, why=line.why)
        else:
            cause = Cause(line.actor, line.what, fact=Fact(line.what, **asdict(line.fields)))
        commit.audit(cause)
    if any(line.what == REFUSED for line in op.lines):
        commit.tables.execute(_PRUNE_REFUSALS, (MAX_REFUSALS,))
    return OpResult("done")


def _store_task_settings(commit: Commit, op: StoreTaskSettings) -> OpResult:
    task_settings.remove(commit.cache.db, op.removed)
    task_settings.add(commit.cache.db, op.added, commit.revision)
    commit.mark_changed("task_settings")  # the owner's next turn then follows at once, with any further ones
    return OpResult("done")


_UNKEYED_OPS: Final[Handlers] = {
    ops.Acquire: _acquire,
    Materialise: materialise.materialise,
    Prune: prune.prune,
    **jobs.OWNER_OPS,
    **deadlines.OWNER_OPS,
    EndPause: pause.end_pause,
    SkipReplaced: skip_replaced,
    FollowEdit: follow_edit.follow_edit,
    RouteRun: route_run,
    StoreTaskSettings: _store_task_settings,
    Overdue: notifications.mark_overdue,
    PinZone: pin_zone.pin_zone,
    RequireByTask: require_by_task,
    ClusterTrouble: notifications.on_cluster_problem,
    ConditionChanged: notifications.on_condition_changed,
    WorkStranded: notifications.on_work_stranded,
    CloseOp: cancel.expire_run,
    SetDeadlines: cancel.set_deadlines,
    ForgetOperations: idempotency.prune_results,
    ForgetPermits: rates.forget_permits,
    ClaimOp: admission.claim,
    AdmitOp: admission.admit,
    FenceOp: admission.fence,
    ReportOp: reports.report,
    LoseOp: reports.mark_lost,
    ResumeOp: reports.resume,
    RecordRollback: freeze.record_rollback,
    AdoptOp: adoption.adopt,
    Note: _write_audit_lines,
}
"""Operations of the owner and workers. They have no key: stored state detects a repeat that would do harm."""
_CHANGES: Final[Handlers] = {
    **attestation.CHANGES,
    **backfill.CHANGES,
    **backups.CHANGES,
    **cancel.CHANGES,
    **credentials.CHANGES,
    **drain.CHANGES,
    **endpoints.CHANGES,
    **freeze.CHANGES,
    **idempotency.CHANGES,
    **jobs.CHANGES,
    **pause.CHANGES,
    **redeliver.CHANGES,
    **reopen.CHANGES,
    **resolve.CHANGES,
    **resolve_period.CHANGES,
    **resolve_range.CHANGES,
    **retry_now.CHANGES,
    **rewind.CHANGES,
    **schedule_changes.CHANGES,
    AcceptClock: _accept_clock,
}
"""Operations that callers request; each is applied once per idempotency key."""

_HEADROOM_MS: Final = 7 * 24 * 3_600_000
"""Keeps the current time plus the longest backoff within the range of timestamps."""


_STRUCT_METACLASS: Final = type(Struct)  # `isinstance` on a struct is slow
_WITHOUT_INTEGERS: Final = frozenset({str, bool, NoneType, UnsetType, dict})
"""Types that `_is_storable` skips. A dictionary is stored encoded, so its integers reach no column."""


def _is_storable(values: tuple[Any, ...]) -> bool:
    """Return whether every integer, also in nested tuples and structs, fits both a column and a timestamp.

    Any other would raise when it is written, which fails the whole command, or later when it is formatted.
    """
    for value in values:
        kind = type(value)
        if kind in _WITHOUT_INTEGERS:
            continue
        if kind is int:
            if not MIN_TIMESTAMP_MS <= value <= MAX_TIMESTAMP_MS:
                return False
        elif kind is tuple:
            if value and not _is_storable(value):
                return False
        elif type(kind) is _STRUCT_METACLASS and not _is_storable(astuple(value)):
            return False
    return True
