"""Checks the sources of an apply's definitions, and what its pruning and renames leave behind."""

import sqlite3
from collections import defaultdict
from collections.abc import Iterator

from fencepost.models.wording import abbreviate
from fencepost.runner.checkpoint.apply.deployment.former_names import source_of
from fencepost.runner.checkpoint.apply.deployment.plan import Deployment
from fencepost.runner.checkpoint.apply.write_schedules import pause_after
from fencepost.runner.checkpoint.ops.schedule_ops import Apply
from fencepost.runner.checkpoint.states.occurrence import has_same_times
from fencepost.runner.checkpoint.tables import outstanding, schedule_lists
from fencepost.runner.management.forms.deployment_text import keep_command
from fencepost.runner.schedule_spec import AppliedBy


def source_warnings(op: Apply, found: Deployment, now_ms: int) -> Iterator[str]:
    """Yield warnings about definitions that change or lack a source, return paused, or are another's and pruned."""
    affected = defaultdict[str, list[str]](list)
    for index, spec in enumerate(op.schedules):
        if (row := found.rows.get(spec.full_name)) is None:
            continue
        if row.deleted_ms is not None and not pause_after(spec, row, now_ms)[0]:
            affected["disabled before it was pruned, and still disabled; see `fencepost enable`"].append(
                "/".join(spec.full_name)
            )
        source = source_of(op, index)
        if row.deleted_ms is None and row.applied_by and source and row.applied_by != source:
            affected[f"taken over from {_describe(row.applied_by)} by {_describe(source)}"].append(
                "/".join(spec.full_name)
            )
    for row in found.removed if op.pruning and op.pruning.any_source else ():
        if row.applied_by and row.source != "file":
            message = (
                f"pruned although it came from {_describe(row.applied_by)}; with --set, files prune only their own"
            )
            affected[message].append("/".join(row.spec.full_name))
    for each in found.unsourced:
        message = (
            "not pruned, because an earlier release recorded no source;"
            f" remove it with `fencepost delete NS/NAME`, or keep it with `{keep_command('NS/NAME')}`"
        )
        affected[message].append("/".join(each.full_name))
    return (f"{abbreviate(names)}: {message}" for message, names in affected.items())


def reused_name_warnings(db: sqlite3.Connection, op: Apply, found: Deployment) -> Iterator[str]:
    """Yield a warning for each new schedule under the former name of one that the apply leaves as it is."""
    created = {
        spec.full_name
        for spec in op.schedules
        if not spec.is_rule and ((row := found.rows.get(spec.full_name)) is None or row.deleted_ms is not None)
    }
    handled = {row.schedule_id for row in (*found.rows.values(), *found.removed)}
    for (namespace, name), rows in sorted(schedule_lists.by_former_name(db, created).items()):
        for row in rows:
            if row.deleted_ms is None and row.schedule_id not in handled:
                yield (
                    f"{namespace}/{name}: a new schedule under a former name of {namespace}/{row.spec.name},"
                    " which remains; if they do the same work, remove one with `fencepost delete`"
                )


def outstanding_warnings(db: sqlite3.Connection, op: Apply, found: Deployment) -> Iterator[str]:
    """Yield a warning for each schedule whose outstanding work the apply makes harder or impossible to run."""
    for spec in op.schedules:
        stored = found.rows.get(spec.full_name)
        is_retimed = stored is not None and stored.has_kept_work and not has_same_times(spec, stored)
        if stored is not None and is_retimed and outstanding.has_long_range(db, spec.namespace, stored.schedule_id):
            yield (
                f"{spec.qualified_name}: once its times change, only the first and last of its consecutive outstanding"
                " skips can be backfilled without --force; backfill or resolve them before you apply this; see"
                " `fencepost runs --outstanding`"
            )
    for row in found.removed:
        if count := outstanding.count_of_work(db, row.spec.namespace, row.schedule_id):
            yield (
                f"{row.spec.qualified_name}: its outstanding work ({count:,} in all) cannot run once it is deleted;"
                " apply it again to run that work, or resolve it; see `fencepost runs --outstanding`"
            )


def _describe(source: AppliedBy) -> str:
    kind = "code" if source.kind == "code" else f"a {source.kind}"
    return kind if source.set_name is None else f"{kind} of set {source.set_name}"
