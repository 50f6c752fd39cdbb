"""Finds work that an apply moves or copies to another schedule without a rename."""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from msgspec import json, to_builtins

from fencepost.models.definitions import Caution
from fencepost.runner.checkpoint.apply.deployment.former_names import name_entry, source_of
from fencepost.runner.checkpoint.apply.deployment.inventory import Inventory, digests_of
from fencepost.runner.checkpoint.apply.deployment.plan import (
    MOVED_TARGET,
    POSSIBLE_DUPLICATE,
    PROBABLE_RENAME,
    Deployment,
    target_refusal,
)
from fencepost.runner.checkpoint.apply.deployment.pruning import identity_of, work_identity_of
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.ops.schedule_ops import Apply
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.params import default_target
from fencepost.runner.schedule_spec import ScheduleSpec
from fencepost.runner.target_fields import work_of
from fencepost.worker.protocol import Target, TaskTarget


class _Move(NamedTuple):
    """Work that one schedule gives up and another takes on."""

    old: Schedule
    new: ScheduleSpec


def check_moves(op: Apply, stored: Inventory, plan: Deployment) -> OpResult | None:
    """Refuse to free restrained work by replacing its schedule. Where that is only possible, add a caution to `plan`."""
    continued_ids = plan.continued_ids
    removed = [row for row in stored.rows_of(stored.omitted) if row.schedule_id not in continued_ids]
    removed = [row for row in removed if not row.spec.is_rule]
    for old, new in _find_moves(op, stored, plan, removed):
        is_removed = old.schedule_id not in continued_ids
        is_created = plan.live_row(new) is None
        restraint = stored.restraint_of(old)
        if restraint is None:
            if is_removed and is_created:
                plan.replaced[new.full_name] = old
        elif is_removed and is_created:
            return target_refusal(PROBABLE_RENAME, new, old.spec.full_name, restraint=restraint)
        elif op.pruning and (is_removed or is_created) and old.spec.namespace == new.namespace:
            return target_refusal(MOVED_TARGET, new, old.spec.full_name, restraint=restraint)
        else:
            plan.cautions.append(Caution("moved_work", new.qualified_name, old.spec.qualified_name, restraint))
    # Any new schedule may be a removed one whose name and target were changed together.
    if created := plan.created(op.schedules):
        neighbours = {spec.namespace: spec for spec in reversed(created)}
        for row in removed:
            if restraint := stored.restraint_of(row):
                new = neighbours.get(row.spec.namespace, created[0])
                plan.cautions.append(Caution("lost_restraint", new.qualified_name, row.spec.qualified_name, restraint))
    return None


def _find_moves(op: Apply, stored: Inventory, plan: Deployment, removed: Sequence[Schedule]) -> Iterator[_Move]:
    """Pair each removed or retargeted schedule with a new or retargeted one that does the same work."""
    leaving = list(removed)
    arriving = plan.created(op.schedules)
    for spec in op.schedules:
        row = plan.live_row(spec)
        if row is None or spec.is_rule or row.spec.target == spec.target:
            continue
        if _work(row.spec, stored) != _work(spec, stored):
            leaving.append(row)
            arriving.append(spec)
    if not leaving:
        return
    takers = defaultdict[bytes | str, dict[str, ScheduleSpec]](dict)
    for spec in arriving:
        takers[_work(spec, stored)].setdefault(spec.namespace, spec)
        # An earlier release may have stored the same call in another form, which only its digest reveals.
        for digest in digests_of(spec):
            takers[digest].setdefault(spec.namespace, spec)
    for row in leaving:
        if by_namespace := takers.get(_work(row.spec, stored)) or takers.get(row.digest):
            spec = by_namespace.get(row.spec.namespace) or next(iter(by_namespace.values()))
            if plan.live_row(spec) is not row:
                yield _Move(row, spec)


def check_copies(op: Apply, stored: Inventory, plan: Deployment) -> OpResult | None:
    """Refuse a new schedule that looks like the successor of one which this apply may not prune, or add a caution."""
    continued_ids = plan.continued_ids
    others = [row for row in stored.others if row.schedule_id not in continued_ids]
    created = plan.created(op.schedules)
    if not (others and created):
        return None
    by_identity = {identity_of(spec, digest): spec for spec in created for digest in digests_of(spec)}
    if stored.ignores_limits:
        by_identity |= {work_identity_of(spec): spec for spec in created}
    by_program = {_task_or_work(spec, stored): spec for spec in created}
    sources = {spec.full_name: source_of(op, index) for index, spec in enumerate(op.schedules)}
    for row in stored.rows_of(others):
        twin = by_identity.get(identity_of(row.spec, row.digest)) or by_identity.get(work_identity_of(row.spec))
        if twin is not None and twin.trigger == row.spec.trigger:
            return target_refusal(POSSIBLE_DUPLICATE, twin, row.spec.full_name)
        spec = by_program.get(_task_or_work(row.spec, stored))
        if spec is None:
            continue
        if row.source is None:
            return target_refusal(POSSIBLE_DUPLICATE, spec, row.spec.full_name, source="none")
        # An edit by hand takes a schedule from its source, which can then no longer prune it.
        source = sources[spec.full_name]
        was_ours = name_entry(row.spec.name, source) in (row.former_names or "").split()
        if was_ours and source and row.set_name in {None, source.set_name}:
            plan.cautions.append(Caution("possible_copy", spec.qualified_name, row.spec.qualified_name))
    return None


def possible_originals(rows: Iterable[Schedule], new: Sequence[ScheduleSpec], stored: Inventory) -> Iterator[Schedule]:
    """Yield the rows that `check_copies` may report only because they have the program of a new definition."""
    programs = {_task_or_work(spec, stored) for spec in new}
    for row in rows:
        former_names = (entry.partition(":")[0] for entry in (row.former_names or "").split())
        may_have_been_ours = row.source is None or row.spec.name in former_names
        if may_have_been_ours and _task_or_work(row.spec, stored) in programs:
            yield row


def _work(spec: ScheduleSpec, stored: Inventory) -> bytes:
    target = default_target(spec)
    return work_of(target) if stored.ignores_limits else _work_before_version_11(target)


def _task_or_work(spec: ScheduleSpec, stored: Inventory) -> str | bytes:
    return spec.target.task if isinstance(spec.target, TaskTarget) else _work(spec, stored)


def _work_before_version_11(target: Target) -> bytes:
    """Return a value that is equal for two targets that differ only in `timeout` and `retry_on`."""
    fields = to_builtins(target)
    for name in ("timeout_ms", "retry_on"):
        fields.pop(name, None)
    return json.encode(fields, order="sorted")
