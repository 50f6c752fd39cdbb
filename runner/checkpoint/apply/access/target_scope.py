"""Confines the changes of a credential that is limited to some targets (see `fencepost.models.access.scope`).

The check is part of applying a change, so a schedule cannot be redefined between the check and its effect. Operations
that are not listed here are refused.
"""

import sqlite3
from collections.abc import Iterable, Sequence
from functools import cached_property
from itertools import chain
from typing import Final

from msgspec.structs import astuple

from fencepost.models.access.scope import matches
from fencepost.runner.checkpoint import ops
from fencepost.runner.checkpoint.apply.deployment.match import match_rows
from fencepost.runner.checkpoint.ops.job_ops import CancelJob, RescheduleJob, SubmitJob
from fencepost.runner.checkpoint.ops.management_ops import CancelOp, Redeliver, Refuse, Rerun, ReserveKey, RetryNow
from fencepost.runner.checkpoint.ops.resolution_ops import NotePartlyDone, Resolve, ResolveRange
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.ops.schedule_ops import Apply, Backfill, Delete, SetEnabled, Trigger
from fencepost.runner.checkpoint.records import Run, Schedule
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.jobs import job_rows
from fencepost.runner.checkpoint.tables.schedules import schedule_lists
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.schedule_spec import After, ScheduleSpec
from fencepost.worker.protocol.kinds import kind_of, kind_of_run, required_capability
from fencepost.worker.protocol.targets import PodTarget, SecretName, Target

OUT_OF_SCOPE: Final = "out_of_scope"

_OPEN_TARGETS: Final = "SELECT DISTINCT needs, endpoint FROM runs WHERE schedule_id = ? AND ended_ms IS NULL"


def allows_spec(targets: Sequence[str], spec: ScheduleSpec) -> bool:
    """Return whether the patterns allow a schedule's own target. They never allow a notification rule."""
    name = spec.delivery_endpoint or required_capability(spec.target)
    return not spec.is_rule and matches(targets, kind_of(spec.target), name)


def allows_definition(targets: Sequence[str], spec: ScheduleSpec) -> bool:
    """Return whether a new definition passes those checks of `ScopeCheck` that need no stored schedule."""
    return allows_spec(targets, spec) and not _names_secret(spec.target)


def allows_run(targets: Sequence[str], run: Run) -> bool:
    """Return whether the patterns allow the target that a run was created with. They never allow a notification."""
    return not run.is_notification and matches(targets, run.kind, run.endpoint or run.needs)


class ScopeCheck:
    """Checks one change against the patterns of targets that the caller's credential may run.

    Each check returns the refusal, or None, and writes nothing. Checked schedules are remembered, so use it only once.
    """

    def __init__(self, commit: Commit, targets: Sequence[str]) -> None:
        self._commit = commit
        self._targets = targets
        self._checked: set[str] = set()
        self._idle: set[str] = set()  # known to have no unfinished run

    @cached_property
    def _db(self) -> sqlite3.Connection:
        """The flushed tables. A new job does not need them, so a batch of jobs is still written together."""
        return self._commit.tables

    def check_change(self, op: ops.Op) -> OpResult | None:  # noqa: PLR0911 - one per operation
        """Check everything that an operation could start or alter. Missing objects are left to its handler.

        Operations that a scoped caller may never use, such as applying pools or endpoints, are always refused.
        """
        match op:
            case Apply(pools=(), endpoints=()):
                return self._check_apply(op)
            case Trigger() | Backfill() | ResolveRange() | SetEnabled() | Delete():
                return self._check_schedule(queries.schedule_named(self._db, op.namespace, op.name))
            case SubmitJob() if op.spec.full_name in self._commit.cache.unused.names:
                return self._check_definition(op.spec, None)
            case SubmitJob():
                return self._check_definition(
                    op.spec, queries.schedule_named(self._db, op.spec.namespace, op.spec.name)
                )
            case CancelJob() | RescheduleJob():
                job = job_rows.by_name(self._db, op.namespace, op.name)
                return (
                    None if job is None or allows_spec(self._targets, job.spec) else _scope_refusal("target", job.spec)
                )
            case CancelOp() | Rerun() | RetryNow() | Resolve() | NotePartlyDone():
                return self._check_run(op.run_id)
            case Redeliver():
                missed = (queries.schedule(self._db, each.schedule_id) for each in op.missed)
                return _first_refusal(map(self._check_run, op.run_ids)) or _first_refusal(
                    map(self._check_schedule, missed)
                )
            case Refuse() | ReserveKey():  # they only use up the caller's key
                return None
            case _:
                return _scope_refusal("operation")

    def _check_apply(self, op: Apply) -> OpResult | None:
        """Check an apply's definitions, and the rows that it renames or prunes."""
        found = match_rows(self._commit, op)
        if isinstance(found, OpResult):
            return found
        ids = [row.schedule_id for row in (*found.rows.values(), *found.removed)]
        self._idle = set(ids) - schedule_lists.with_open_runs(self._db, ids)
        definitions = (self._check_definition(each, found.rows.get(each.full_name)) for each in op.schedules)
        return _first_refusal(chain(definitions, map(self._check_schedule, (*found.displaced, *found.removed))))

    def check_removals(self, schedule_ids: Sequence[str]) -> OpResult | None:
        """Check rows that only a later step of a large apply prunes."""
        return _first_refusal(map(self._check_schedule, schedule_lists.by_id(self._db, schedule_ids)))

    def _check_definition(self, spec: ScheduleSpec, stored: Schedule | None) -> OpResult | None:
        """Check a new definition, the schedule that it replaces and the one that it depends on.

        A target that refers to a secret is refused even if it matches the patterns.
        """
        if not allows_spec(self._targets, spec):
            return _scope_refusal("target", spec)
        if _names_secret(spec.target):
            return _scope_refusal("secret", spec)
        if isinstance(spec.trigger, After):  # a dependant prevents the deletion of its upstream schedule
            upstream = queries.schedule_named(self._db, spec.namespace, spec.trigger.schedule)
            if upstream is not None and self._is_forbidden(upstream):
                return _scope_refusal("dependency", upstream.spec)
        return self._check_schedule(stored)

    def _check_run(self, run_id: str) -> OpResult | None:
        """Check a run and its schedule, whose overlap slot and dependants it affects."""
        run = queries.run(self._db, run_id)
        if run is None:
            return None
        if not allows_run(self._targets, run):
            return OpResult("refused", OUT_OF_SCOPE, detail={"violation": "target", "run_id": run_id})
        return self._check_schedule(queries.schedule(self._db, run.schedule_id))

    def _check_schedule(self, row: Schedule | None, violation: str = "target") -> OpResult | None:
        """Check a stored schedule, its unfinished runs and, recursively, its dependants; each only once."""
        if row is None or row.schedule_id in self._checked:
            return None
        self._checked.add(row.schedule_id)
        if self._is_forbidden(row):
            return _scope_refusal(violation, row.spec)
        # This is far cheaper than DISTINCT.
        has_open_run = row.schedule_id not in self._idle and queries.has_open_run(self._db, row.schedule_id)
        for needs, endpoint in self._db.execute(_OPEN_TARGETS, (row.schedule_id,)).fetchall() if has_open_run else ():
            if not matches(self._targets, kind_of_run(needs, endpoint), endpoint or needs):
                return _scope_refusal("unfinished_run", row.spec)
        ids = queries.dependants_of(self._db, *row.spec.full_name).values()
        return _first_refusal(self._check_schedule(queries.schedule(self._db, each), "dependency") for each in ids)

    def _is_forbidden(self, row: Schedule) -> bool:
        """Return whether a stored definition is out of scope. A deleted one is only if it was a notification rule."""
        if row.deleted_ms is not None:
            return row.spec.is_rule
        return not allows_spec(self._targets, row.spec)


def _names_secret(target: Target) -> bool:
    """Return whether a target refers to a secret. A full pod spec counts, because it can mount any.

    Only the values of a target's own maps can be secrets. Task arguments are plain JSON, and can be large.
    """
    maps = (each.values() for each in astuple(target) if type(each) is dict)
    return SecretName in map(type, chain.from_iterable(maps)) or (type(target) is PodTarget and target.spec is not None)


def _first_refusal(refusals: Iterable[OpResult | None]) -> OpResult | None:
    """Return the first refusal without evaluating the rest, or None."""
    return next(filter(None, refusals), None)


def _scope_refusal(violation: str, spec: ScheduleSpec | None = None) -> OpResult:
    """Build an `out_of_scope` refusal that names the broken rule and the schedule, if any."""
    subject = {} if spec is None else {"schedule": f"{spec.namespace}/{spec.name}"}
    return OpResult("refused", OUT_OF_SCOPE, detail={"violation": violation, **subject})
