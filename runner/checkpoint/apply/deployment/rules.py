"""The rules of a deployment (docs/reference/pruning-and-renaming.md)."""

from collections.abc import Iterator

from fencepost.models.definitions import Caution
from fencepost.runner.checkpoint.apply.deployment import moved_work, pruning, renames
from fencepost.runner.checkpoint.apply.deployment.former_names import source_of
from fencepost.runner.checkpoint.apply.deployment.inventory import Inventory, digests_of
from fencepost.runner.checkpoint.apply.deployment.plan import (
    OTHER_SET,
    TOO_MANY_DELETIONS,
    UNCONFIRMED_DELETIONS,
    Deployment,
    name_refusal,
    strict_refusal,
)
from fencepost.runner.checkpoint.apply.once.omissions import select_omitted
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.ops.schedule_ops import Apply, Review
from fencepost.runner.checkpoint.states.occurrence import has_same_times
from fencepost.runner.schedule_spec import At, Manual, ScheduleSpec


def plan_deployment(op: Apply, stored: Inventory, now_ms: int) -> Deployment | OpResult:
    """Return what an apply continues, renames and prunes, with its cautions, or the first refusal."""
    declared = [spec.full_name for spec in op.schedules]
    plan = Deployment({name: stored.named[name] for name in declared if name in stored.named})
    refusal = (
        renames.add_explicit_renames(op, stored, plan)
        or _check_sets(op, stored, plan)
        or _refuse_uncompared(op, stored, plan)
        or renames.add_inferred_renames(op, stored, plan, now_ms)
        or renames.refuse_unclear_rollback(op, stored, plan)
        or _add_removals(op, stored, plan)
        or moved_work.check_moves(op, stored, plan)
        or moved_work.check_copies(op, stored, plan)
        or _add_review(op, plan, now_ms)
    )
    return refusal or plan


def _check_sets(op: Apply, stored: Inventory, plan: Deployment) -> OpResult | None:
    """Refuse to give another set's schedule a different target, as when two services have chosen one name.

    In an apply with `Ownership`, the owner has judged that for live schedules, because `force` can lift the refusal.
    """
    has_ownership = bool(op.origin and op.origin.ownership)
    sources = [source_of(op, index) for index in range(len(op.schedules))]
    own_sets = {None, *(source.set_name for source in sources if source)}
    for spec, source in zip(op.schedules, sources, strict=True):
        row = plan.rows.get(spec.full_name)
        if row is None or row.set_name in own_sets or row.last_digest in digests_of(spec):
            continue
        is_live = row.deleted_ms is None
        # `put_schedule` and a plain HTTP request edit a schedule by its name, and do not deploy a set of their own.
        is_edit = source is None or (source.set_name is None and (has_ownership or source.kind == "client"))
        if is_edit:
            if is_live and row.applied_by and row.applied_by.named_set:
                plan.cautions.append(Caution("overwritten", spec.qualified_name, set=row.set_name))
        elif is_live:
            if not has_ownership:
                return name_refusal(spec, row.spec.name, OTHER_SET, set=str(row.set_name))
        elif row.was_pruned and (restraint := stored.restraint_of(row)):  # which the new work would inherit
            return name_refusal(spec, row.spec.name, OTHER_SET, restraint=restraint)
    return None


def _refuse_uncompared(op: Apply, stored: Inventory, plan: Deployment) -> OpResult | None:
    """Refuse an apply if more omitted schedules have the target of a new one than one command can compare."""
    if len(stored.omitted) <= pruning.MAX_ROWS:
        return None
    new_digests = set(digests_of(*plan.created(op.schedules)))
    uncompared = [row for row in stored.omitted if row.schedule_id not in stored.decoded]
    if any(row.digest in new_digests or row.schedule_id in stored.same_work for row in uncompared):
        return OpResult("refused", TOO_MANY_DELETIONS)
    return None


def _add_removals(op: Apply, stored: Inventory, plan: Deployment) -> OpResult | None:
    """Add what the apply prunes to `plan`, with a first step if that is too much for one command."""
    if not op.pruning:
        return None
    continued_ids = plan.continued_ids
    omitted = [row for row in stored.omitted if row.schedule_id not in continued_ids]
    plan.removed = stored.rows_of(omitted)
    plan.remaining = [row for row in omitted if row.schedule_id not in stored.decoded]
    plan.unlisted_in = pruning.pruned_groups(op) if stored.unlisted > 0 else []
    if len(op.schedules) + len(omitted) > pruning.MAX_ROWS:
        removable = [row for row in plan.removed if row.spec.full_name not in stored.upstreams]
        step = pruning.first_step(removable, set(digests_of(*plan.created(op.schedules))))
        plan.first_step = pruning.extend_by_work(step, removable, stored.same_work)
    if (plan.remaining or plan.has_unlisted) and not plan.first_step:
        return OpResult("refused", TOO_MANY_DELETIONS)
    if op.pruning.limit is not None and len(omitted) + stored.unlisted > op.pruning.limit:
        return OpResult("refused", UNCONFIRMED_DELETIONS)
    return None


def _add_review(op: Apply, plan: Deployment, now_ms: int) -> OpResult | None:
    """Add the owner's findings that hold now to `plan`. Refuse a strict apply that has a caution, or may have one."""
    if not op.review:
        return None
    findings = [each for each in op.review.findings if each.holds_at(now_ms)]
    plan.cautions += [each.caution for each in findings if not each.is_silent]
    if op.review.is_strict and plan.cautions:
        return strict_refusal(plan.cautions)
    if op.review.until_ms and op.review.until_ms <= now_ms:
        return OpResult("refused", "stale_plan")
    plan.served = {each.schedule: each.periods for each in op.review.served or () if each.from_ms <= now_ms}
    plan.omitted = select_omitted(op.review.omitted or (), now_ms)
    unchecked = list(_retimed_since(op.review, op, plan))
    if not unchecked:
        plan.left_out_ms = {each.caution.schedule: each.left_out_ms for each in findings if each.left_out_ms}
        plan.required_times = {each.caution.schedule: each.required_times for each in findings if each.required_times}
        plan.withdrawals = [each for each in op.review.withdrawals or () if now_ms < each.until_ms]
    elif op.review.is_strict:
        return OpResult("refused", "stale_plan")
    for spec in unchecked:
        if not (spec.is_rule or isinstance(spec.trigger, At | Manual)):  # these have no periods
            plan.cautions.append(Caution("concurrent_retiming", spec.qualified_name))
    return None


def _retimed_since(review: Review, op: Apply, plan: Deployment) -> Iterator[ScheduleSpec]:
    """Yield the definitions that replace a calendar which may not be the one that the owner compared."""
    for spec in op.schedules:
        row = plan.rows.get(spec.full_name)
        if row is not None and row.definition_revision > review.revision and not has_same_times(spec, row):
            yield spec
