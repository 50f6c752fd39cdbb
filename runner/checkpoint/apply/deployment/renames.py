"""The three ways in which a definition continues a schedule of another name: `renamed_from`, its rollback, inference."""

from collections import defaultdict
from collections.abc import Callable, Container, Hashable, Iterable, Iterator

from fencepost.models.definitions import Caution
from fencepost.runner.checkpoint.apply.deployment.former_names import (
    name_entry,
    names_to_look_up,
    rollback_targets,
    source_of,
)
from fencepost.runner.checkpoint.apply.deployment.inventory import Inventory, digests_of
from fencepost.runner.checkpoint.apply.deployment.plan import (
    FORMER_NAME,
    NEVER_RUNS,
    Deployment,
    name_refusal,
    target_refusal,
)
from fencepost.runner.checkpoint.apply.deployment.pruning import identity_of, work_identity_of
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.ops.schedule_ops import Apply
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.schedule_spec import AnyOf, AppliedBy, At, FullName, ScheduleSpec, at_times


def add_explicit_renames(op: Apply, stored: Inventory, plan: Deployment) -> OpResult | None:
    """Add the renames that `renamed_from` states, and their rollbacks, to `plan`; refuse one that merges schedules."""
    declared = {spec.full_name for spec in op.schedules}
    new_names: dict[str, str] = {}
    for index, spec in enumerate(op.schedules):
        namesake = stored.named.get(spec.full_name)
        is_new = plan.live_row(spec) is None
        stated = _stated_rows(op, spec, stored)
        live = [row for row in stated if row.deleted_ms is None]
        if live and (not is_new or len(live) > 1 or live[0].spec.full_name in declared):
            return name_refusal(spec, live[-1].spec.name)
        if not is_new:
            continue
        candidates = [row for row in stated if row.spec.full_name not in declared]
        candidates += [
            row for name, row in _former_holders(op, index, stored, declared) if _is_rollback(spec, name, row)
        ]
        row = _choose_row(candidates, namesake, stored)
        if row is None:
            continue
        if row.schedule_id in new_names:
            return name_refusal(spec, new_names[row.schedule_id])
        if namesake is not None and (restraint := stored.restraint_of(namesake)):
            return name_refusal(spec, row.spec.name, restraint=restraint)
        new_names[row.schedule_id] = spec.name
        _rename(plan, row, spec)
    return None


def add_inferred_renames(op: Apply, stored: Inventory, plan: Deployment, now_ms: int) -> OpResult | None:
    """Rename each omitted schedule that exactly one new one replaces, in `plan`; refuse one that would never run."""
    for row, spec in _find_pairs(op, stored, plan, _identity_of_row, _identities_of_spec):
        if would_never_run(spec, row, now_ms):
            return target_refusal(NEVER_RUNS, spec, row.spec.full_name)
        _infer_rename(stored, plan, row, spec)
    if not stored.ignores_limits:
        return None
    # Equal targets come first, because only their limits may tell two renamed schedules apart.
    pairs = _find_pairs(op, stored, plan, lambda row: work_identity_of(row.spec), lambda spec: [work_identity_of(spec)])
    for row, spec in pairs:
        if not would_never_run(spec, row, now_ms):  # otherwise it is checked as a replacement
            _infer_rename(stored, plan, row, spec)
    return None


def _infer_rename(stored: Inventory, plan: Deployment, row: Schedule, spec: ScheduleSpec) -> None:
    _rename(plan, row, spec)
    plan.inferred.add(spec.full_name)
    restraint = stored.restraint_of(row)
    plan.cautions.append(Caution("inferred_rename", spec.qualified_name, row.spec.qualified_name, restraint))


def refuse_unclear_rollback(op: Apply, stored: Inventory, plan: Deployment) -> OpResult | None:
    """Refuse a former name that may mean either the renamed schedule or new work, since a guess loses or copies one."""
    declared = {spec.full_name for spec in op.schedules}
    continued_ids = plan.continued_ids
    for index, spec in enumerate(op.schedules):
        if plan.live_row(spec) is not None and spec.full_name not in plan.inferred:
            continue
        source = source_of(op, index)
        candidates = [
            row for _, row in _former_holders(op, index, stored, declared) if _may_mean(spec, source, row, stored)
        ]
        matched = plan.rows.get(spec.full_name)
        if matched is not None and matched.spec.name != spec.name and spec.full_name not in plan.inferred:
            candidates.insert(0, matched)  # among tombstones, the one that it names takes precedence
        row = _choose_row(candidates, stored.named.get(spec.full_name), stored)
        if row is not None and row.schedule_id not in continued_ids:
            return name_refusal(spec, row.spec.name, FORMER_NAME)
    return None


def _stated_rows(op: Apply, spec: ScheduleSpec, stored: Inventory) -> list[Schedule]:
    """Return the schedules that a definition's `renamed_from` names, unless that rename is done."""
    names = names_to_look_up(op, spec, stored.named.get(spec.full_name))
    rows = [stored.named.get((spec.namespace, name)) for name in names if name != spec.name]
    return [row for row in rows if row is not None and not row.spec.is_rule]


def _former_holders(
    op: Apply, index: int, stored: Inventory, declared: Container[FullName]
) -> Iterator[tuple[str, Schedule]]:
    """Yield each name of a definition with the schedules that once had it, and that the apply does not declare."""
    spec = op.schedules[index]
    if op.origin and op.origin.source == "client":
        return  # a program that makes schedules at run time has no earlier release to roll back to
    for name in names_to_look_up(op, spec, stored.named.get(spec.full_name)):
        for row in stored.formerly_named.get((spec.namespace, name), ()):
            if row.spec.full_name not in declared and not row.spec.is_rule:
                yield name, row


def _is_rollback(spec: ScheduleSpec, name: str, row: Schedule) -> bool:
    """Return whether a row left `name` by an explicit rename, and a definition has its target of now or of then."""
    targets = rollback_targets(row)
    if name not in targets:
        return False
    digests = digests_of(spec)
    return row.last_digest in digests or targets[name] in digests


def _may_mean(spec: ScheduleSpec, source: AppliedBy | None, row: Schedule, stored: Inventory) -> bool:
    """Return whether anything besides a former name links a definition to a row."""
    is_restrained = stored.restraint_of(row) is not None
    if row.deleted_ms is not None and not row.was_pruned and not is_restrained:
        return False  # `delete` has left nothing to lose or to copy
    if row.digest in digests_of(spec):
        return True
    if source is None:
        return is_restrained  # the caller may be a rolled-back package that sends no source
    old = row.applied_by and row.applied_by.lineage
    if source.lineage == AppliedBy("client", None):  # standard input may carry any file that has no set
        return old is None or old.set_name is None
    return source.lineage == old or name_entry(spec.name, source) in (row.former_names or "").split()


def _choose_row(candidates: list[Schedule], namesake: Schedule | None, stored: Inventory) -> Schedule | None:
    """Return the first live candidate, or else a tombstone that takes precedence over `namesake`, that of the new name."""
    if live := [row for row in candidates if row.deleted_ms is None]:
        return live[0]
    if namesake is not None:
        if stored.restraint_of(namesake):
            return None
        candidates = [row for row in candidates if row.definition_revision > namesake.definition_revision]
    return next(iter(candidates), None)


def _rename(plan: Deployment, row: Schedule, spec: ScheduleSpec) -> None:
    if spec.full_name in plan.rows:
        plan.displaced.append(plan.rows[spec.full_name])
    plan.rows[spec.full_name] = row


def _identity_of_row(row: Schedule) -> Hashable:
    return identity_of(row.spec, row.digest)


def _identities_of_spec(spec: ScheduleSpec) -> list[Hashable]:
    return [identity_of(spec, digest) for digest in digests_of(spec)]


def _find_pairs(
    op: Apply,
    stored: Inventory,
    plan: Deployment,
    identity_of_row: Callable[[Schedule], Hashable],
    identities_of_spec: Callable[[ScheduleSpec], Iterable[Hashable]],
) -> Iterator[tuple[Schedule, ScheduleSpec]]:
    """Pair each omitted schedule with the new one that has its identity, unless a third has that too."""
    continued_ids = plan.continued_ids
    old = defaultdict[Hashable, list[Schedule]](list)
    for row in stored.rows_of(stored.omitted):
        if row.schedule_id not in continued_ids and not row.spec.is_rule:
            old[identity_of_row(row)].append(row)
    if not old:
        return
    new = defaultdict[Hashable, list[ScheduleSpec]](list)
    for spec in plan.created(op.schedules):
        for identity in identities_of_spec(spec):
            new[identity].append(spec)
    for identity, rows in old.items():
        if len(rows) != 1 or len(new[identity]) != 1:
            continue
        (spec,) = new[identity]
        tombstone = plan.rows.get(spec.full_name)
        if tombstone is not None and (tombstone.spec.name != spec.name or stored.restraint_of(tombstone)):
            continue  # the definition brings back a schedule of its own
        yield rows[0], spec


def would_never_run(spec: ScheduleSpec, row: Schedule, now_ms: int) -> bool:
    """Return whether a definition has no run left if it continues a row."""
    if spec.max_runs is not None and row.planned_runs >= spec.max_runs:
        return True
    if spec.end_ms is not None and spec.end_ms <= now_ms:
        return True
    parts = spec.trigger.triggers if isinstance(spec.trigger, AnyOf) else (spec.trigger,)
    return all(isinstance(part, At) for part in parts) and max(at_times(spec.trigger)) <= now_ms
