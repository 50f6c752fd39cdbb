"""Follows `after` through the schedules as an apply will leave them."""

from collections.abc import Iterator

from fencepost.runner.checkpoint.apply.deployment.upstreams import with_current_upstreams
from fencepost.runner.checkpoint.limits import MAX_CHAIN
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.management.deployment.context import Context
from fencepost.runner.schedule_spec import After, ScheduleSpec


def chain_after_apply(context: Context, spec: ScheduleSpec, row: Schedule) -> Iterator[tuple[ScheduleSpec, Schedule]]:
    """Yield the definition and row of a schedule, and of each stored dependant that goes on following it."""
    yield spec, row
    cache, plan = context.commit.cache, context.plan
    for dependant in cache.load_schedules(cache.dependants(*row.spec.full_name)):
        old_name = dependant.spec.full_name
        definition = context.declared.get(old_name)
        if definition is None:
            if old_name in plan.pruned_names:
                continue
            name = plan.new_names.get(old_name, dependant.spec.name)
            definition = context.declared.get((dependant.spec.namespace, name), dependant.spec)
        if definition.trigger in {After(spec.name), After(row.spec.name)}:
            yield from chain_after_apply(context, definition, dependant)


def work_after_apply(context: Context, spec: ScheduleSpec) -> list[ScheduleSpec]:
    """Return a definition, and then the dependants that have had its times so far, including those that return."""
    row = context.source_row(spec)
    if row is None:
        return [spec]
    stored = [each for each, _ in chain_after_apply(context, spec, row)]
    return stored + [each for each in context.all_dependants(spec) if context.revives(each)]


def root_after_apply(context: Context, spec: ScheduleSpec) -> tuple[ScheduleSpec, Schedule | None] | None:
    """Return the first schedule of a definition's chain; None if that is broken, which another check refuses."""
    row = context.plan.rows.get(spec.full_name)
    for _ in range(MAX_CHAIN + 1):
        if not isinstance(spec.trigger, After):
            return spec, row
        if (upstream := _upstream_after_apply(context, spec)) is None:
            return None
        spec, row = upstream
    return None


def _upstream_after_apply(context: Context, spec: ScheduleSpec) -> tuple[ScheduleSpec, Schedule | None] | None:
    assert isinstance(spec.trigger, After)
    name = (spec.namespace, spec.trigger.schedule)
    if name not in context.declared:  # it may be a former name
        (followed,) = with_current_upstreams(context.db, [spec], context.plan.new_names)
        assert isinstance(followed.trigger, After)
        name = (spec.namespace, followed.trigger.schedule)
    if name in context.declared:
        return context.declared[name], context.plan.rows.get(name)
    row = queries.schedule_named(context.db, *name)
    return None if row is None or row.deleted_ms is not None else (row.spec, row)
