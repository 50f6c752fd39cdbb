"""Checks the sources of an apply's definitions, and what its pruning and renames leave behind."""

from collections.abc import Container, Iterator

from fencepost.models.wording import abbreviate
from fencepost.runner.checkpoint.apply.deployment.former_names import owner_after, source_of
from fencepost.runner.checkpoint.apply.deployment.inventory import digests_of
from fencepost.runner.checkpoint.apply.schedules.write_schedules import pause_after
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.checkpoint.tables.outstanding import outstanding_rows
from fencepost.runner.checkpoint.tables.schedules import schedule_lists
from fencepost.runner.management.deployment.context import Context
from fencepost.runner.management.deployment.findings import Code, Finding, group_findings
from fencepost.runner.management.deployment.ownership import describe_source, own_sources
from fencepost.runner.params import default_target
from fencepost.runner.schedule_spec import AppliedBy, ScheduleSpec
from fencepost.runner.target_fields import work_of


def check_sources(context: Context) -> Iterator[Finding]:
    """Find the definitions that change their source, or return paused."""
    return group_findings(_find_source_changes(context), label=lambda names: [abbreviate(names)])


def _find_source_changes(context: Context) -> Iterator[Finding]:
    op, own = context.op, set(own_sources(context.request))
    for index, spec in enumerate(op.schedules):
        if (row := context.plan.rows.get(spec.full_name)) is None:
            continue
        if row.deleted_ms is not None:
            if not pause_after(spec, row, context.commit.now_ms)[0]:
                yield Finding(Code.RETURNS_PAUSED, spec.qualified_name)
            continue
        new, _ = owner_after(op, row, source_of(op, index))
        if new is not None and (code := _takeover_code(spec, row, new, own)):
            facts = {"old": describe_source(row.applied_by), "new": describe_source(new)}
            yield Finding(code, spec.qualified_name, facts)


def _takeover_code(spec: ScheduleSpec, row: Schedule, new: AppliedBy, own: Container[AppliedBy]) -> Code | None:
    old = row.applied_by
    if old is None or old == new or old in own:
        return None
    if old.set_name is None:  # it is adopted, but a program that has put it may put it again
        return Code.TAKEN_OVER if old.kind == "client" else None
    if new.set_name == old.set_name or _has_same_work(spec, row):
        return Code.TAKEN_OVER
    return Code.REPLACES_OTHER_SOURCE


def _has_same_work(spec: ScheduleSpec, row: Schedule) -> bool:
    # An earlier release may have stored the same call in another form, which only its digest reveals.
    return work_of(default_target(spec)) == work_of(default_target(row.spec)) or row.digest in digests_of(spec)


def check_reused_names(context: Context) -> Iterator[Finding]:
    """Find each new schedule under the former name of one that the apply leaves as it is."""
    handled = {row.schedule_id for row in (*context.plan.rows.values(), *context.plan.removed)}
    for (namespace, name), rows in sorted(schedule_lists.by_former_name(context.db, context.created).items()):
        for row in rows:
            if row.deleted_ms is None and row.schedule_id not in handled:
                yield Finding(Code.REUSED_NAME, f"{namespace}/{name}", {"other": f"{namespace}/{row.spec.name}"})


def check_outstanding_work(context: Context) -> Iterator[Finding]:
    """Find each schedule whose outstanding work the apply makes impossible to run."""
    db = context.db
    for row in context.plan.removed:
        if count := outstanding_rows.count_of_work(db, row.spec.namespace, row.schedule_id):
            yield Finding(Code.OUTSTANDING_DELETED, row.spec.qualified_name, {"count": count})
