"""Operators' changes of schedules and pools: apply, trigger, delete."""

import sqlite3
from collections.abc import Container, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

import msgspec

from fencepost.models.common import MAX_ENDPOINTS, MAX_POOLS, MAX_SCHEDULES
from fencepost.models.facts import Fact
from fencepost.models.params import ParamValue
from fencepost.runner.checkpoint.apply.access import quota, value_changes
from fencepost.runner.checkpoint.apply.alerts import notification_runs
from fencepost.runner.checkpoint.apply.dependants import dependencies
from fencepost.runner.checkpoint.apply.deployment import upstreams
from fencepost.runner.checkpoint.apply.deployment.former_names import (
    former_names_after,
    former_targets_after,
    owner_after,
    source_of,
)
from fencepost.runner.checkpoint.apply.deployment.match import match_rows
from fencepost.runner.checkpoint.apply.deployment.plan import HAS_DEPENDANTS, Deployment
from fencepost.runner.checkpoint.apply.deployment.pruning import GoneNames
from fencepost.runner.checkpoint.apply.legacy import retimed_skips
from fencepost.runner.checkpoint.apply.legacy.served_periods import served_after, with_current_periods
from fencepost.runner.checkpoint.apply.once import edits as once_edits
from fencepost.runner.checkpoint.apply.once.omitting_edits import store_omissions
from fencepost.runner.checkpoint.apply.recovery.freeze import FROZEN
from fencepost.runner.checkpoint.apply.rerun import recheck
from fencepost.runner.checkpoint.apply.runs.new_run import NewRunPlacement, manual_run
from fencepost.runner.checkpoint.apply.runs.overlap import (
    Placement,
    blocking_run,
    cancel_previous,
    run_ahead_of,
    slot_state_of,
)
from fencepost.runner.checkpoint.apply.runs.write_run import insert_run
from fencepost.runner.checkpoint.apply.schedules import first_watermark, write_schedules
from fencepost.runner.checkpoint.apply.schedules.write_schedules import NO_DIGEST, Edit, tombstone_spec
from fencepost.runner.checkpoint.apply.shift import moves
from fencepost.runner.checkpoint.apply.shift.lost_moves import extend_lost_history
from fencepost.runner.checkpoint.apply.webhooks import endpoints
from fencepost.runner.checkpoint.limits import MAX_JITTER_MS, MAX_WAITING, MAX_WINDOW_S
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.ops.schedule_ops import Apply, Delete, Replanned, Review, Trigger
from fencepost.runner.checkpoint.records import Endpoint, Head, RunState, Schedule
from fencepost.runner.checkpoint.states.occurrence import has_same_times
from fencepost.runner.checkpoint.states.once import with_force, with_named_time, with_replaced_time
from fencepost.runner.checkpoint.tables import payloads, queries
from fencepost.runner.checkpoint.tables.dependants import predecessors
from fencepost.runner.checkpoint.tables.payloads import store
from fencepost.runner.checkpoint.tables.schedules import coverage, schedule_lists
from fencepost.runner.checkpoint.tables.transaction import Cause, Commit, Handlers
from fencepost.runner.ids import NAME, format_timestamp
from fencepost.runner.params import INVALID_PARAM, ParamError, bind_values, default_target, resolve_values
from fencepost.runner.schedule_spec import AppliedBy, EndpointSpec, PoolSpec, ScheduleSpec, changed_keys
from fencepost.worker.protocol.call_limits import MAX_TARGET_BYTES
from fencepost.worker.protocol.frozen_target import digest_of, target_bytes
from fencepost.worker.protocol.shared_defaults import defaults_bytes

NO_SUCH_SCHEDULE: Final = "no_such_schedule"

_TOMBSTONE: Final = (
    "UPDATE schedules SET spec = ?, digest = ?, enabled = 0, deleted_ms = ?, tail_skip_ms = NULL, overdue_ms = NULL,"
    " held_ms = NULL, definition_revision = ?, revision = ? WHERE schedule_id = ?"
)
_KEEP_DIGEST: Final = "UPDATE schedules SET deleted_digest = ?, resume_ms = NULL WHERE schedule_id = ?"
_RESET: Final = "UPDATE schedules SET pruned_enabled = NULL, pruned_resume_ms = NULL, held_ms = NULL, revision = ? WHERE schedule_id = ?"

DELETED: Final = "schedule_deleted"
HELD: Final = "schedule_held"
UNKNOWN_POOL: Final = "unknown_pool"
ALREADY_RAN: Final = "already_ran"
RUNS_AFTER: Final = "runs_after"

_PUT_POOL: Final = "INSERT OR REPLACE INTO pools (name, capacity, revision, throttle) VALUES (?, ?, ?, ?)"


def delete(commit: Commit, op: Delete) -> OpResult:
    """Delete a schedule. Unfinished runs continue with their stored targets, and the result counts them.

    Refused while other schedules run after it, or while it holds runs that the deletion would release.
    A tombstone keeps the id and watermark, so that reapplying the name plans no occurrence twice. Idempotent.
    Deleting a pruned schedule resets the pause and progress that it kept.
    """
    schedule = queries.schedule_named(commit.tables, op.namespace, op.name)
    if schedule is None:
        return OpResult("refused", NO_SUCH_SCHEDULE)
    schedule_id, is_deleted = schedule.schedule_id, schedule.deleted_ms is not None
    if not is_deleted and (dependants := queries.dependants_of(commit.tables, op.namespace, op.name)):
        return _refused(HAS_DEPENDANTS, schedule=", ".join(f"{op.namespace}/{each}" for each in dependants))
    releasable = (RunState.PENDING, RunState.ACTIVE) if schedule.is_held else ()
    if any(queries.count_runs_in_state(commit.tables, schedule_id, state) for state in releasable):
        return _refused("holds_runs")
    is_replanned = schedule.is_shifted and not is_deleted
    if is_replanned and not moves.is_current(op.replanned, schedule):
        return _refused("stale_plan")
    if is_replanned and op.replanned:  # first, while its dependants still copy its skips
        moves.store_replanned(commit, op.replanned, schedule)
    if not is_deleted:
        written = (
            tombstone_spec(schedule.spec),
            NO_DIGEST,
            commit.now_ms,
            commit.revision,
            commit.revision,
            schedule_id,
        )
        commit.db.execute(_TOMBSTONE, written)
        if commit.has(Feature.ONE_SHOT_RUNS_ONCE):
            commit.db.execute(_KEEP_DIGEST, (schedule.digest, schedule_id))
        payloads.delete_unused(commit.db, schedule.digest)
    elif schedule.was_pruned:
        commit.db.execute(_RESET, (commit.revision, schedule_id))
    if not (unchanged := is_deleted and not schedule.was_pruned):
        write_schedules.audit_deletion(commit, schedule, op.operation.principal)
    counts = count_runs(commit, schedule_id)
    return OpResult("done", detail={"schedule_id": schedule_id, **counts, "unchanged": unchanged})


def count_runs(commit: Commit, schedule_id: str) -> dict[str, int]:
    """Return the result fields that count the runs which a pause or deletion leaves unfinished."""
    counts = {"open_runs": queries.count_open_runs(commit.tables, schedule_id)}
    if commit.has(Feature.HELD_RUNS):
        counts["pending_runs"] = queries.count_runs_in_state(commit.tables, schedule_id, RunState.PENDING)
    return counts


@dataclass(frozen=True, slots=True)
class ApplyPlan:
    """What a valid apply does: its new and changed pools and endpoints, and an edit for each of its schedules."""

    pools: list[PoolSpec]
    endpoints: list[tuple[EndpointSpec, Endpoint | None]]
    edits: list[Edit]
    deployment: Deployment


def check_apply(commit: Commit, op: Apply) -> ApplyPlan | OpResult:
    """Return an apply's plan, or the refusal of its first invalid or over-quota item. Writes nothing."""
    if len(op.pools) > MAX_POOLS or len(op.schedules) > MAX_SCHEDULES or len(op.endpoints) > MAX_ENDPOINTS:
        return _refused("too_many")
    error = _check_pool_names(op.pools) or endpoints.check_names(op.endpoints)
    if error is not None:
        return error
    pools = queries.pool_specs(commit.tables)
    found = match_rows(commit, op)
    if isinstance(found, OpResult):
        return found
    edits = _validate_edits(commit, op, found, pools.keys() | {pool.name for pool in op.pools})
    if isinstance(edits, OpResult):
        return edits
    changed_endpoints = endpoints.changed(commit, op)
    if op.bounded:
        deltas = [quota.schedule_usage_delta(edit.spec, edit.stored) for edit in edits]
        deltas += [quota.UsageDelta(row.spec.namespace, -1, 0) for row in found.removed]
        deltas += [
            quota.endpoint_usage_delta(spec, queries.endpoint(commit.tables, spec.namespace, spec.name))
            for spec in op.endpoints
        ]
        over_quota = quota.check_quota(commit.tables, deltas, commit.version)
        if over_quota is not None:
            return over_quota
    changed_pools = [pool for pool in op.pools if pools.get(pool.name) != pool]
    return _check_dependencies(commit, edits, found) or ApplyPlan(changed_pools, changed_endpoints, edits, found)


def _is_outdated(commit: Commit, edit: Edit, review: Review | None) -> bool:
    """Return whether an edit changes times that are not those from which the owner found its cutover."""
    if review is None or not commit.has(Feature.CUTOVERS):
        return False
    if edit.stored is None or edit.stored.definition_revision <= review.revision:
        return False
    return edit.cutover is not None or not has_same_times(edit.spec, edit.stored)


def _check_dependencies(commit: Commit, edits: Sequence[Edit], found: Deployment) -> OpResult | None:
    """Return the refusal of the first invalid dependency that an apply would leave, or None."""
    db, gone = commit.tables, GoneNames(commit.tables, found)
    if found.removed and (orphan := upstreams.find_orphan(db, found, [edit.spec for edit in edits], gone)):
        return orphan
    error = dependencies.find_invalid_dependency(db, [(edit.spec, edit.stored) for edit in edits], gone)
    return None if error is None else _refused(error[0], schedule=error[1])


def apply(commit: Commit, op: Apply) -> OpResult:
    """Store, prune and audit definitions: all of them, or none if `check_apply` refuses one.

    One that is too large only prunes a part, and returns `partial`. It is checked as a whole each time.
    A step that would prune a schedule with `shift` unprepared changes nothing, and lists those as `to_replan`.
    """
    plan, principal = check_apply(commit, op), op.operation.principal
    if isinstance(plan, OpResult):
        return plan
    found, replanned = plan.deployment, {each.schedule_id: each for each in op.replanned or ()}
    shifted = [row for row in found.first_step or found.removed if row.is_shifted]
    if not all(moves.is_current(replanned.get(row.schedule_id), row) for row in shifted):
        names = {row.schedule_id: list(row.spec.full_name) for row in shifted}
        return OpResult("partial", detail={"deleted": [], "to_replan": names})
    if found.first_step:
        _store_removals(commit, found.first_step, replanned)
        return OpResult("partial", detail={"deleted": _prune(commit, found.first_step, principal)})
    moved_edits = [edit for edit in plan.edits if edit.needs_replanning]
    are_replanned = all(moves.is_current(replanned.get(edit.schedule_id), edit.stored) for edit in moved_edits)
    if not are_replanned or any(_is_outdated(commit, edit, op.review or None) for edit in plan.edits):
        return _refused("stale_plan")
    pool_names = _store_pools(commit, plan.pools, principal) if plan.pools else []
    endpoint_names = [endpoints.store(commit, spec, stored, principal) for spec, stored in plan.endpoints]
    _store_removals(commit, found.removed, replanned)  # before the edits, which may give a dependant another upstream
    once_sources = once_edits.find_sources(commit, op, plan.edits)
    withdrawn = retimed_skips.read_withdrawn(commit, found.withdrawals)
    write_schedules.rename_tombstones(commit, found.displaced, found.temporary_names)
    outcomes = write_schedules.put_schedules(commit, plan.edits, principal)
    freed = {row.spec.full_name: found.rows[row.spec.full_name].spec.name for row in found.displaced}
    write_schedules.rename_tombstones(commit, found.displaced, freed)
    detail: dict[str, Any] = {"pools": pool_names, "endpoints": endpoint_names, "schedules": outcomes}
    if found.removed:
        detail["deleted"] = _prune(commit, found.removed, principal)
    if commit.has(Feature.DEPENDANTS_FOLLOW) and (new_names := found.new_names | freed):
        # After the pruning, which may have removed a dependant of a renamed schedule.
        write_schedules.update_tombstones(commit, upstreams.deleted_dependants(commit.tables, new_names))
    write_schedules.put_required_defaults(commit, op.required_defaults or {})
    retimed_skips.withdraw(commit, withdrawn)
    once_edits.follow_edits(commit, op, plan.edits, once_sources)
    store_omissions(commit, plan.edits, found.omitted)
    for edit in moved_edits:
        moves.store_replanned(commit, replanned[edit.schedule_id], edit.stored)
    _store_lost_times(commit, plan.edits)
    recheck.withdraw_retries_of(commit, _edited_to_false(plan.edits))
    if found.cautions:  # stored with the result, so that the retry of a lost response still warns
        detail["cautions"] = msgspec.to_builtins(found.cautions)
    return OpResult("done", detail=detail)


def _store_lost_times(commit: Commit, edits: Sequence[Edit]) -> None:
    """Have the planner skip the former occurrences whose work the new times may have done before a restore."""
    for edit in edits:
        if edit.cutover is not None and edit.cutover.lost_until_ms:
            extend_lost_history(commit, edit.schedule_id, edit.cutover.lost_until_ms)


def _edited_to_false(edits: Sequence[Edit]) -> list[str]:
    """Return the IDs of the existing schedules that these edits declare as not idempotent."""
    return [
        edit.stored.schedule_id
        for edit in edits
        if edit.stored is not None and edit.spec.idempotent is False and edit.stored.spec.idempotent is not False
    ]


def _store_pools(commit: Commit, pools: Sequence[PoolSpec], principal: str) -> list[str]:
    """Store and audit pools, and return their names."""
    before, limits = queries.pool_specs(commit.tables), {pool.name: pool.limit for pool in pools}
    changes = value_changes.of_pools(before, pools) if commit.has(Feature.VALUE_CHANGES) else None
    for pool in pools:
        throttle = msgspec.json.encode(pool.throttle).decode() if pool.throttle else None
        commit.db.execute(_PUT_POOL, (pool.name, pool.limit, commit.revision, throttle))
        commit.mark_changed(f"pool:{pool.name}")
    commit.audit(Cause(principal, "apply", fact=Fact("pools", limits=limits, changes=changes)), to_state="changed")
    return list(limits)


def _store_removals(commit: Commit, rows: Sequence[Schedule], replanned: Mapping[str, Replanned]) -> None:
    for row in rows:
        if moves.is_current(replanned.get(row.schedule_id), row):
            moves.store_removal(commit, replanned[row.schedule_id], row)


def _prune(commit: Commit, rows: Sequence[Schedule], principal: str) -> list[dict[str, Any]]:
    """Prune schedules, and return their entries in an apply's result."""
    busy = schedule_lists.with_open_runs(commit.tables, [row.schedule_id for row in rows])
    entries = [
        {"namespace": row.spec.namespace, "name": row.spec.name, "schedule_id": row.schedule_id}
        | (count_runs(commit, row.schedule_id) if row.schedule_id in busy else {})
        | ({"held": True} if row.is_held else {})
        for row in rows
    ]
    write_schedules.prune_schedules(commit, rows, principal)
    return entries


def trigger(commit: Commit, op: Trigger) -> OpResult:
    """Validate the parameters and create a manual run now, under the overlap policy unless `op.concurrent` is set.

    Refused for a missing, deleted or held schedule and during a freeze. The trigger ID is the idempotency key.

    Triggering a notification rule sends a test notification.
    """
    schedule = queries.schedule_named(commit.tables, op.namespace, op.name)
    if schedule is None:
        return OpResult("refused", NO_SUCH_SCHEDULE)
    if schedule.deleted_ms is not None or schedule.is_held:
        return OpResult("refused", HELD if schedule.is_held else DELETED)
    values = resolve_values(schedule.spec.params or {}, op.params or {})
    if isinstance(values, ParamError):
        return OpResult("refused", INVALID_PARAM, detail={"param": msgspec.to_builtins(values)})
    if schedule.spec.is_rule:
        return OpResult("done", detail={"run_id": notification_runs.queue_test_notification(commit, schedule)})
    if commit.head.frozen:
        return OpResult("refused", FROZEN)
    return _create_manual_run(commit, schedule, op, values)


def _create_manual_run(commit: Commit, schedule: Schedule, op: Trigger, values: dict[str, ParamValue]) -> OpResult:
    """Store and audit a manual run with `values` bound into its payload. Its overlap policy may cancel other runs.

    The policy may also skip the new run. A reused trigger key or an oversized payload is refused.
    """
    if op.checked_until_ms is not msgspec.UNSET and commit.now_ms > op.checked_until_ms:
        return OpResult("refused", "stale_plan")  # it would run a period that nothing has checked
    if op.occurrence and op.occurrence.schedule_revision != schedule.definition_revision:
        return OpResult("refused", "stale_plan")  # the period may have another time now, or `once` may be gone
    key = op.operation.key
    used = "SELECT run_id FROM runs WHERE schedule_id = ? AND trigger_id = ?"
    if commit.tables.execute(used, (schedule.schedule_id, key)).fetchone() is not None:
        return OpResult("refused", "trigger_exists")
    target = target_bytes(bind_values(schedule.spec.target, values)) if values else b""
    if len(target) - defaults_bytes(schedule.spec.target) > MAX_TARGET_BYTES:
        return OpResult("refused", "target_too_large")
    decision, affected = (
        (Placement(concurrent=True, overlap_exempt=True), {})
        if op.concurrent
        else _place_manual_run(commit, schedule, op)
    )
    placement = NewRunPlacement(
        skipped=decision.skipped,
        holds_slot=decision.holds_slot,
        concurrent=decision.concurrent,
        overlap_exempt=decision.overlap_exempt,
        backlog=decision.backlog,
    )
    run = manual_run(commit, schedule, key, placement)
    if op.occurrence and schedule.spec.once:
        run = with_named_time(run, schedule.spec.once, op.occurrence)
    holder = blocking_run(commit, schedule.schedule_id) if decision.skipped else None
    fact = None if holder is None else Fact("blocked", run.reason, run_id=holder)
    # A run with other parameters, such as a test, replaces nothing.
    if op.replaces_ms is not msgspec.UNSET and (not values or digest_of(target) == schedule.digest):
        run = with_replaced_time(run, op.replaces_ms)
    if op.force:
        run, fact = with_force(run, "holder"), fact or Fact("forced", "once")
    if values:
        run = msgspec.structs.replace(run, digest=digest_of(target))
        store(commit.tables, run.digest, target)
        write_schedules.store_order(commit, commit.tables, run.schedule_id, bind_values(schedule.spec.target, values))
        fact = msgspec.structs.replace(fact or Fact("params"), params=values)
    insert_run(commit, run, Cause(op.operation.principal, "trigger", run.reason, fact=fact))
    detail: dict[str, Any] = {"run_id": run.run_id, "state": run.state.value, "reason": run.reason}
    if commit.has(Feature.UNCERTAIN_HOLDERS) and not decision.skipped and (ahead := run_ahead_of(commit, run)):
        detail["queued_behind"] = ahead
    return OpResult("done", detail=detail | affected | ({} if holder is None else {"blocked_by": holder}))


def _place_manual_run(commit: Commit, schedule: Schedule, op: Trigger) -> tuple[Placement, dict[str, list[str]]]:
    """Apply the overlap policy to a manual run, which may cancel earlier runs; return its placement and those runs."""
    slot, affected = slot_state_of(commit, schedule, commit.now_ms, is_manual=True), dict[str, list[str]]()
    if slot.cancels_previous:
        displaced = cancel_previous(commit, schedule, op.operation.principal, Fact("superseded", key=op.operation.key))
        slot, affected = slot.after_displacing(displaced), displaced.detail
    return slot.place_next(caught_up=False), affected


def _check_pool_names(pools: Sequence[PoolSpec]) -> OpResult | None:
    """Return a refusal for the first invalid or duplicate pool name, or None."""
    names: set[str] = set()
    for pool in pools:
        if NAME.fullmatch(pool.name) is None:
            return _refused("bad_name", pool=pool.name)
        if pool.name in names:
            return _refused("named_twice", pool=pool.name)
        names.add(pool.name)
    return None


def _validate_edits(commit: Commit, op: Apply, found: Deployment, pools: Container[str]) -> OpResult | list[Edit]:
    """Validate every schedule against its stored row; return the edits or the first refusal.

    Further edits make the schedules that the apply omits follow a renamed upstream.
    """
    edits: list[Edit] = []
    names: set[tuple[str, str]] = set()
    ids = schedule_lists.ids_in_use(commit.tables, [each.schedule_id for each in op.schedules])
    endpoint_names, new_names = {(each.namespace, each.name) for each in op.endpoints}, found.new_names
    renames = upstreams.Renames(new_names, found.temporary_names)
    has_renames = commit.has(Feature.DEPLOYMENTS)
    specs = upstreams.with_current_upstreams(commit.tables, op.schedules, new_names) if has_renames else op.schedules
    for index, spec in enumerate(specs):
        name = (spec.namespace, spec.name)
        edit = _build_edit(commit, op, spec, found.rows.get(name), source_of(op, index), renames, found)
        reason = _check_names(spec, name in names, pools) or _check_edit(commit, edit, ids)
        if reason is not None:
            identity = {"pool": spec.pool} if reason == UNKNOWN_POOL else {}
            return _refused(reason, schedule="/".join(name), **identity)
        if endpoints.names_unknown_endpoint(commit, spec, endpoint_names):
            return _refused(endpoints.UNKNOWN_ENDPOINT, schedule="/".join(name))
        if commit.has(Feature.ONE_SHOT_RUNS_ONCE) and not op.force:
            repeated = check_repeated_one_shot(commit.tables, commit.head, spec, edit.stored, bounded=op.bounded)
            if repeated is not None:
                return repeated
        names.add(name)
        ids.add(spec.schedule_id)
        edits.append(edit)
    handled = {row.schedule_id for row in (*found.rows.values(), *found.removed)} if new_names else ()
    return edits + [
        _build_edit(commit, op, upstreams.follow_upstream(row.spec, new_names), row, None, renames, found)
        for row in upstreams.other_dependants(commit.tables, new_names, handled)
    ]


def _build_edit(
    commit: Commit,
    op: Apply,
    spec: ScheduleSpec,
    stored: Schedule | None,
    source: AppliedBy | None,
    renames: upstreams.Renames,
    found: Deployment,
) -> Edit:
    """Compare a definition with its row."""
    exact, ordered = commit.has(Feature.EXACT_EDITS), commit.has(Feature.ORDERED_ARGUMENTS)
    keys = [] if stored is None else changed_keys(stored.spec, spec, exact=exact, ordered=ordered)
    if (cutover := op.cutovers.get(spec.qualified_name)) is not None:
        keys = keys or ["cutover"]  # the same definition again, to take effect immediately
    source, applied_with = owner_after(op, stored, source)
    if stored is not None and _may_keep_upstream(commit, stored, spec):
        stored = upstreams.row_to_compare(stored, spec, renames)
    former_names = former_names_after(op, spec, stored, source)
    edit = Edit(spec, stored, target_bytes(default_target(spec)), keys, source, former_names, applied_with=applied_with)
    if not commit.has(Feature.CHECKED_DEPLOYMENTS):
        return edit
    former_targets = former_targets_after(op, spec, stored, is_inferred=spec.full_name in found.inferred)
    left_out_ms = found.left_out_ms.get(spec.qualified_name)
    if stored is not None and (has_same_times(spec, stored) if cutover is None else cutover.keeps_left_out):
        left_out_ms = stored.left_out_ms
    edit = msgspec.structs.replace(edit, former_targets=former_targets, left_out_ms=left_out_ms, cutover=cutover)
    edit = msgspec.structs.replace(edit, required_times=found.retimed_times(spec))
    if not commit.has(Feature.RECORDED_DEPENDANTS) or edit.outcome == "unchanged":
        return edit
    is_immediate = cutover is not None and cutover.retiming.is_immediate
    served = served_after(commit, op.review or None, found, spec, stored, is_immediate=is_immediate)
    if stored is not None and cutover is not None and cutover.splice.until_ms > commit.now_ms:
        served = stored.served  # they belong to the former times, which stay
    elif stored is not None and cutover is not None:
        served = with_current_periods(served, stored, commit.now_ms)
    edit = msgspec.structs.replace(edit, served=served)
    is_replacement = spec.full_name in found.replaced
    until_ms = predecessors.until_ms_after(
        commit.tables,
        spec,
        stored,
        commit.now_ms,
        commit.version,
        is_replacement=is_replacement,
        same_namespace=op.bounded,
    )
    return msgspec.structs.replace(edit, predecessor_until_ms=until_ms)


def _may_keep_upstream(commit: Commit, stored: Schedule, spec: ScheduleSpec) -> bool:
    """Return whether a dependant can go on waiting for the runs of an upstream that this apply renames."""
    if not commit.has(Feature.DEPENDANTS_FOLLOW):
        return stored.deleted_ms is None
    # Leaving shadow mode skips the waiting occurrences, which are found by the upstream's stored name.
    return spec.shadow or not stored.spec.shadow


def check_repeated_one_shot(
    db: sqlite3.Connection, head: Head, spec: ScheduleSpec, stored: Schedule | None, *, bounded: bool
) -> OpResult | None:
    """Return the refusal of a past `at` for which another schedule ran, may have run or will run the same target.

    Args:
        bounded: the caller must not learn about other namespaces.
    """
    times_ms = first_watermark.new_past_times(spec, stored, head)
    duplicate = coverage.first_run_of_target(db, head, spec, times_ms, same_namespace=bounded) if times_ms else None
    if duplicate is not None:
        name = f"{spec.namespace}/{spec.name}"
        return _refused(ALREADY_RAN, schedule=name, scheduled_for=format_timestamp(duplicate[0]), ran_as=duplicate[1])
    return None


def _check_names(spec: ScheduleSpec, is_duplicate: bool, pools: Container[str]) -> str | None:  # noqa: FBT001 -- two calls
    """Return a reason code for an invalid or duplicate schedule name or an unknown pool, or None."""
    if NAME.fullmatch(spec.namespace) is None or NAME.fullmatch(spec.name) is None:
        return "bad_name"
    if is_duplicate:
        return "named_twice"
    return None if spec.pool in pools else UNKNOWN_POOL


def _check_edit(commit: Commit, edit: Edit, ids: Container[str]) -> str | None:
    """Return a reason code if the edit exceeds a limit, changes kind, reuses an id or has only past times."""
    if len(edit.target) - defaults_bytes(edit.spec.target) > MAX_TARGET_BYTES:
        return "target_too_large"
    if first_watermark.has_too_many_times(edit.spec):
        return first_watermark.TOO_MANY_INSTANTS
    if not _is_within_limits(edit.spec):
        return "out_of_range"
    stored = edit.stored
    if stored is not None and stored.deleted_ms is None and stored.spec.is_rule is not edit.spec.is_rule:
        return "other_kind"
    if stored is None and edit.spec.schedule_id in ids:
        return "schedule_id_taken"
    has_passed = first_watermark.all_times_passed(edit.spec, edit.stored, commit.head, commit.version)
    return first_watermark.AT_HAS_PASSED if has_passed else None


def _is_within_limits(spec: ScheduleSpec) -> bool:
    """Return whether the catch-up, deadline, queue, concurrency and jitter settings are within their maximums."""
    return (
        spec.catch_up.window_s <= MAX_WINDOW_S
        and spec.deadline_s <= MAX_WINDOW_S
        and spec.catch_up.limit <= MAX_WAITING
        and spec.queue_limit <= MAX_WAITING
        and (spec.max_concurrent or 0) <= MAX_WAITING
        and spec.jitter_ms <= MAX_JITTER_MS
    )


def _refused(reason: str, **detail: str) -> OpResult:
    """Build a `refused` result with this reason code and the keyword arguments as its detail."""
    return OpResult("refused", reason, detail=dict(detail))


CHANGES: Final[Handlers] = {Apply: apply, Delete: delete, Trigger: trigger}
