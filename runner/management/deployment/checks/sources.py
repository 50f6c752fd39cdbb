"""Checks the sources of an apply's definitions, and what its pruning and renames leave behind."""

from collections.abc import Iterator
from typing import Final

from fencepost.models.wording import MAX_NAMED, abbreviate
from fencepost.runner.checkpoint.apply.deployment.former_names import source_of
from fencepost.runner.checkpoint.apply.deployment.pruning import unsourced_groups
from fencepost.runner.checkpoint.apply.write_schedules import pause_after
from fencepost.runner.checkpoint.states.occurrence import has_same_times
from fencepost.runner.checkpoint.tables import outstanding, schedule_lists, schedule_sources
from fencepost.runner.management.deployment.context import Context
from fencepost.runner.management.deployment.findings import Code, Finding, group_findings
from fencepost.runner.schedule_spec import AppliedBy

_MAX_COUNTED: Final = 1_000 + MAX_NAMED


def check_sources(context: Context) -> Iterator[Finding]:
    """Find the definitions that change their source, return paused, or are another's and pruned."""
    return group_findings(_find_source_changes(context), label=lambda names: [abbreviate(names)])


def _find_source_changes(context: Context) -> Iterator[Finding]:
    op, plan = context.op, context.plan
    for index, spec in enumerate(op.schedules):
        if (row := plan.rows.get(spec.full_name)) is None:
            continue
        if row.deleted_ms is not None and not pause_after(spec, row, context.commit.now_ms)[0]:
            yield Finding(Code.RETURNS_PAUSED, "/".join(spec.full_name))
        source = source_of(op, index)
        if row.deleted_ms is None and row.applied_by and source and row.applied_by != source:
            facts = {"old": _describe(row.applied_by), "new": _describe(source)}
            yield Finding(Code.TAKEN_OVER, "/".join(spec.full_name), facts)
    for row in plan.removed if op.pruning and op.pruning.any_source else ():
        if row.applied_by and row.source != "file":
            yield Finding(
                Code.PRUNED_FROM_OTHER_SOURCE, "/".join(row.spec.full_name), {"old": _describe(row.applied_by)}
            )


def check_unsourced(context: Context) -> Iterator[Finding]:
    """Find the omitted schedules in the pruned namespaces that stay, because they have no recorded source."""
    continued_ids = context.plan.continued_ids
    names: list[str] = []
    for group in unsourced_groups(context.op):
        found = schedule_sources.first_schedules(context.db, group, _MAX_COUNTED + 1 + len(continued_ids))
        names += [f"{group.namespace}/{name}" for name, each in found.items() if each not in continued_ids]
        if len(names) > _MAX_COUNTED:
            yield Finding(Code.UNSOURCED, f"{', '.join(names[:MAX_NAMED])} and over {_MAX_COUNTED - MAX_NAMED} more")
            return
    if names:
        yield Finding(Code.UNSOURCED, abbreviate(names))


def check_reused_names(context: Context) -> Iterator[Finding]:
    """Find each new schedule under the former name of one that the apply leaves as it is."""
    handled = {row.schedule_id for row in (*context.plan.rows.values(), *context.plan.removed)}
    for (namespace, name), rows in sorted(schedule_lists.by_former_name(context.db, context.created).items()):
        for row in rows:
            if row.deleted_ms is None and row.schedule_id not in handled:
                yield Finding(Code.REUSED_NAME, f"{namespace}/{name}", {"other": f"{namespace}/{row.spec.name}"})


def check_outstanding_work(context: Context) -> Iterator[Finding]:
    """Find each schedule whose outstanding work the apply makes harder or impossible to run."""
    db = context.db
    for spec in context.op.schedules:
        stored = context.plan.rows.get(spec.full_name)
        is_retimed = stored is not None and stored.has_kept_work and not has_same_times(spec, stored)
        if stored is not None and is_retimed and outstanding.has_long_range(db, spec.namespace, stored.schedule_id):
            yield Finding(Code.OUTSTANDING_RETIMED, spec.qualified_name)
    for row in context.plan.removed:
        if count := outstanding.count_of_work(db, row.spec.namespace, row.schedule_id):
            yield Finding(Code.OUTSTANDING_DELETED, row.spec.qualified_name, {"count": count})


def _describe(source: AppliedBy) -> str:
    kind = "code" if source.kind == "code" else f"a {source.kind}"
    return kind if source.set_name is None else f"{kind} of set {source.set_name}"
