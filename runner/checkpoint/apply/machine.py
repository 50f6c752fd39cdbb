"""The state machine that every voter applies: one command is one compare-and-set, made of small total operations."""

import sqlite3
from collections.abc import Callable, Mapping, Sequence
from functools import cache
from typing import Final, Literal, get_args, get_origin, get_type_hints

from msgspec import UNSET, Struct, UnsetType
from msgspec.structs import asdict, replace

from fencepost.models.facts import Fact
from fencepost.runner.checkpoint import ops
from fencepost.runner.checkpoint.apply import (
    admission,
    adoption,
    attestation,
    backups,
    cancel,
    credentials,
    drain,
    endpoints,
    follow_edit,
    freeze,
    idempotency,
    jobs,
    notifications,
    pause,
    pin_zone,
    prune,
    reopen,
    reports,
    rewind,
    schedules,
    short_path,
)
from fencepost.runner.checkpoint.apply.new_runs import backfill, dependants, materialise, redeliver
from fencepost.runner.checkpoint.apply.target_scope import ScopeCheck
from fencepost.runner.checkpoint.limits import DEFAULT_POOL, DEFAULT_POOL_LIMIT, NO_POOL_LIMIT
from fencepost.runner.checkpoint.ops import Op
from fencepost.runner.checkpoint.ops.attempt_ops import (
    AdmitOp,
    AdoptOp,
    ClaimOp,
    CloseOp,
    FenceOp,
    FollowEdit,
    LoseOp,
    RecordRollback,
    ReportOp,
    ResumeOp,
)
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.ops.job_ops import SubmitJob
from fencepost.runner.checkpoint.ops.management_ops import REFUSED, AcceptClock, ForgetOperations, Note, RewindClock
from fencepost.runner.checkpoint.ops.results import CommandResult, OpResult
from fencepost.runner.checkpoint.ops.schedule_ops import (
    ClusterTrouble,
    ConditionChanged,
    EndPause,
    Materialise,
    Overdue,
    PinZone,
    Prune,
    WorkStranded,
)
from fencepost.runner.checkpoint.records import Attempt, Pool, Run, Schedule
from fencepost.runner.checkpoint.tables import queries, schema, time_jumps
from fencepost.runner.checkpoint.tables.cache import Cache
from fencepost.runner.checkpoint.tables.open_attempts import AttemptsByWorker, OpenAttempts
from fencepost.runner.checkpoint.tables.run_counts import RunCount, RunCounts
from fencepost.runner.checkpoint.tables.transaction import Cause, Commit, Handlers
from fencepost.runner.ids import MAX_TIMESTAMP_MS, MIN_TIMESTAMP_MS

TABLES: Final = schema.TABLES
MAX_REFUSALS: Final = 10_000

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
        on_credentials: called whenever the credentials in the tables may differ from before.
    """

    version = ops.VERSION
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
        """Add missing tables, columns and indexes, inside the caller's transaction."""
        schema.complete(db)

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
        """Write cached changes to the tables, inside the caller's transaction."""
        self._cache_on(db).flush()

    def committed(self) -> None:
        """Publish flushed changes to `open_attempts` and `run_counts`, once the cluster has committed them."""
        self._open_attempts.committed()
        self._run_counts.committed()

    def clear_caches(self) -> None:
        """Drop all cached state after a rollback or a snapshot install, and call `on_credentials`."""
        self._cache = None
        self._open_attempts.invalidate()
        self._run_counts.discard_uncommitted()
        self.on_credentials()

    def open_attempts(self, db: sqlite3.Connection) -> AttemptsByWorker:
        """Return a read-only view of attempts with a deadline, by worker; `db` reads committed state."""
        return self._open_attempts.read(db)

    def schedules(self, db: sqlite3.Connection, schedule_ids: Sequence[str]) -> list[Schedule]:
        """Return those of these schedules that exist; `db` is the connection that commands are applied on."""
        return self._cache_for_read(db).load_schedules(schedule_ids)

    def run(self, db: sqlite3.Connection, run_id: str) -> Run | None:
        """Return one run, or None; `db` is the connection that commands are applied on."""
        return self._cache_for_read(db).run(run_id)

    def attempts(self, db: sqlite3.Connection, run_id: str) -> Sequence[Attempt]:
        """Return an existing run's attempts, oldest first; `db` is the connection that commands are applied on."""
        return self._cache_on(db).attempts(run_id)

    def pools(self, db: sqlite3.Connection) -> dict[str, Pool]:
        """Return all pools by name, with cached slot counts; `db` is the connection that commands are applied on."""
        return {pool.name: pool for pool in map(self._cache_on(db).pool, queries.pool_limits(db)) if pool is not None}

    def run_counts(self) -> Mapping[RunCount, int]:
        """Return a read-only view of run counts per schedule and state since this process started."""
        return self._run_counts.read()

    def _cache_for_read(self, db: sqlite3.Connection) -> Cache:
        """Return the cache, trimmed if it is full. A new owner reads every schedule, and no flush may follow."""
        cache = self._cache_on(db)
        cache.evict_if_full()
        return cache

    def _cache_on(self, db: sqlite3.Connection) -> Cache:
        """Return the cache, creating it on first use. `db` must be the same connection until `clear_caches`."""
        if self._cache is None:
            self._cache = Cache(db, self._open_attempts, self._run_counts)
        assert self._cache.db is db, "the database was replaced without clearing the cache"
        return self._cache


def _apply_command(cache: Cache, command: ops.Command, short_handlers: short_path.ShortHandlers) -> CommandResult:
    """Apply the ops as one new revision and advance checkpoint time, unless the epoch or revision mismatches."""
    head = cache.head()
    if command.expect_epoch != head.epoch:
        return CommandResult("stale", head.epoch, head.revision, head.now_ms)
    if command.expect_revision != head.revision:
        return CommandResult("conflict", head.epoch, head.revision, head.now_ms)
    # Checkpoint time moves back only in `rewind`, and stays within the range of timestamps.
    now_ms = max(head.now_ms, min(command.now_ms, MAX_TIMESTAMP_MS - _HEADROOM_MS))
    commit = Commit(cache, replace(head, revision=head.revision + 1, now_ms=now_ms), command.actor, command.version)
    if now_ms - head.now_ms > time_jumps.MIN_JUMP_MS and head.now_ms and commit.has(Feature.CLOCK_REWIND):
        time_jumps.record(cache.db, head.now_ms, now_ms)
    handlers, results = short_handlers if short_path.applies_to(commit) else {}, []
    cache.load_schedules([op.schedule_id for op in command.ops if type(op) is Materialise])
    for op in command.ops:
        short_handler = handlers.get(type(op))
        result = None if short_handler is None else short_handler(commit, op)
        results.append(_apply_op(commit, op) if result is None else result)
    cache.put_head(commit.head)
    return CommandResult("applied", commit.head.epoch, commit.head.revision, commit.head.now_ms, tuple(results))


def _apply_op(commit: Commit, op: Op) -> OpResult:
    """Apply or refuse one op, trigger dependants of finished runs, and return the result with changes and events.

    A caller's change is checked against its target scope and applied only once per idempotency key.
    An op with out-of-range integers is refused, as is any but `Acquire` while there is no owner.
    """
    if not _is_storable(op):
        return OpResult("refused", "out_of_range")
    if commit.head.owner is None and not isinstance(op, ops.Acquire):
        return OpResult("refused", "no_owner")
    change = _CHANGES.get(type(op))
    if change is None:
        result = _UNKEYED_OPS[type(op)](commit, op)
    else:
        commit.operation = op.operation  # type: ignore[union-attr]  # each has one
        result = idempotency.apply_once(commit, op.operation, lambda: _check_scope(commit, op) or change(commit, op))  # type: ignore[union-attr]  # every change has `operation`
        commit.operation = None
        if type(op) is SubmitJob and result.reason in {"key_before_restore", "key_too_old"}:
            result = jobs.answer_stale_submission(commit, op)
        elif type(op) is RewindClock and result.reason in {"key_before_restore", "key_too_old"}:
            result = rewind.rewind(commit, op)  # under a future time, every key may look old; repeating this is safe
    if commit.finished_runs and (cancelled := dependants.trigger_dependants(commit)):  # tells the owner to wake workers
        result = replace(
            result, detail={**result.detail, "cancelled": [*result.detail.get("cancelled", ()), *cancelled]}
        )
    return replace(result, changed=commit.take_changed(), news=commit.take_events())


def _check_scope(commit: Commit, op: Op) -> OpResult | None:
    """Return the refusal of a change that reaches beyond its caller's target patterns, or None."""
    targets = UNSET if commit.operation is None else commit.operation.targets
    return None if targets is UNSET else ScopeCheck(commit, targets).check_change(op)


def _acquire(commit: Commit, op: ops.Acquire) -> OpResult:
    """Make `op.owner` the owner under a new epoch and record an audit event.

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
    commit.audit(
        Cause(op.owner, "acquire", fact=Fact("acquired", epoch=commit.head.epoch)), from_state=before, to_state=op.owner
    )
    return OpResult("done", detail={"owner": op.owner, "epoch": commit.head.epoch})


def _accept_clock(commit: Commit, op: AcceptClock) -> OpResult:
    """Record in the audit log that an operator accepted the clock. This handler changes no other state."""
    commit.audit(Cause(op.operation.principal, "accept_clock", fact=Fact("clock_accepted")))
    return OpResult("done")


def _write_audit_lines(commit: Commit, op: Note) -> OpResult:
    """Write audit events. Only `MAX_REFUSALS` refusals are kept, because unauthenticated callers can cause them."""
    for line in op.lines:
        fact = None if line.fields is UNSET else Fact(line.what, **asdict(line.fields))
        commit.audit(Cause(line.actor, line.what, line.why if fact is None else None, fact=fact))
    if any(line.what == REFUSED for line in op.lines):
        commit.tables.execute(_PRUNE_REFUSALS, (MAX_REFUSALS,))
    return OpResult("done")


_UNKEYED_OPS: Final[Handlers] = {
    ops.Acquire: _acquire,
    Materialise: materialise.materialise,
    Prune: prune.prune,
    **jobs.OWNER_OPS,
    EndPause: pause.end_pause,
    FollowEdit: follow_edit.follow_edit,
    Overdue: notifications.mark_overdue,
    PinZone: pin_zone.pin_zone,
    ClusterTrouble: notifications.on_cluster_problem,
    ConditionChanged: notifications.on_condition_changed,
    WorkStranded: notifications.on_work_stranded,
    CloseOp: cancel.expire_run,
    ForgetOperations: idempotency.prune_results,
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
"""Operations of the owner and workers. Stored state detects their repetition, so they need no key."""
_CHANGES: Final[Handlers] = {
    **attestation.CHANGES,
    **backfill.CHANGES,
    **backups.CHANGES,
    **cancel.CHANGES,
    **credentials.CHANGES,
    **drain.CHANGES,
    **endpoints.CHANGES,
    **freeze.CHANGES,
    **jobs.CHANGES,
    **pause.CHANGES,
    **redeliver.CHANGES,
    **reopen.CHANGES,
    **rewind.CHANGES,
    **schedules.CHANGES,
    AcceptClock: _accept_clock,
}
"""Operations that callers request; each is applied once per idempotency key."""

_HEADROOM_MS: Final = 7 * 24 * 3_600_000
"""Keeps the current time plus a window or backoff within the range of timestamps."""


def _is_storable(value: Struct) -> bool:
    """Return whether every integer in an operation fits both a column and a timestamp."""
    numbers, others = _integer_fields(type(value))
    for name in numbers:
        number = getattr(value, name)
        if number is not None and not MIN_TIMESTAMP_MS <= number <= MAX_TIMESTAMP_MS:
            return False
    for name in others:
        member = getattr(value, name)
        if member and not _integers_in_range(member):
            return False
    return True


def _integers_in_range(value: object) -> bool:
    """Return whether the integers in `value`, nested ones included, are within the storable range."""
    if type(value) is int:
        return MIN_TIMESTAMP_MS <= value <= MAX_TIMESTAMP_MS
    if type(value) is tuple:
        if len(value) > 1 and set(map(type, value)) == {int}:  # a deferred plan lists many times
            return _integers_in_range(min(value)) and _integers_in_range(max(value))
        return all(map(_integers_in_range, value))
    return not isinstance(value, Struct) or _is_storable(value)


_INTEGER_TYPES: Final = (int, int | None)
_NON_INTEGER_TYPES: Final = (
    str,
    str | None,
    bool,
    tuple[str, ...],
    tuple[str, ...] | None,
    tuple[tuple[str, str], ...] | UnsetType,
)


@cache
def _integer_fields(kind: type[Struct]) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """Return the names of integer fields and of fields that may contain integers."""
    hints = get_type_hints(kind)
    numbers = tuple(name for name, hint in hints.items() if hint in _INTEGER_TYPES)
    others = (name for name, hint in hints.items() if hint not in _INTEGER_TYPES and hint not in _NON_INTEGER_TYPES)
    return numbers, tuple(name for name in others if not _is_text(hints[name]))


def _is_text(hint: object) -> bool:
    """Return whether a type is a choice among strings."""
    return get_origin(hint) is Literal and all(isinstance(each, str) for each in get_args(hint))
