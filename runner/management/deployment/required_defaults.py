"""Adds the default of `required` to an apply, for its own schedules and for the dependants that it omits."""

import sqlite3
from collections.abc import Iterator
from functools import cache
from typing import Final

from msgspec import UNSET
from msgspec.structs import replace

from fencepost.models.wording import abbreviate
from fencepost.runner.checkpoint.apply.deployment.plan import Deployment
from fencepost.runner.checkpoint.apply.deployment.upstreams import follow_upstream, with_current_upstreams
from fencepost.runner.checkpoint.ops.schedule_ops import Apply
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.schedules import schedule_lists
from fencepost.runner.management.definitions.required import is_required_by_default
from fencepost.runner.schedule_spec import FullName, ScheduleSpec
from fencepost.runner.target_fields import task_or_work_of
from fencepost.runner.workers.fleet import Fleet

_NEW_DEFAULT: Final = {
    True: "this makes work required by default, so its failures stay outstanding unless it sets `required = false`",
    False: "this makes work too frequent to be required by default, so a success hides its earlier failures",
}


def with_required_defaults(db: sqlite3.Connection, op: Apply, plan: Deployment) -> Apply:
    """Set `required_by_default` in each definition, and `Apply.required_defaults` for the stored schedules."""
    new_names = plan.new_names
    declared = {spec.full_name: spec for spec in with_current_upstreams(db, op.schedules, new_names)}

    @cache
    def find(name: FullName) -> ScheduleSpec | None:
        if name in declared:
            return declared[name]
        row = queries.schedule_named(db, *name)
        return None if row is None else follow_upstream(row.spec, new_names)

    specs, changed, edited = list[ScheduleSpec](), dict[str, bool](), list[Schedule]()
    for spec in op.schedules:
        default = bool(is_required_by_default(declared[spec.full_name], find))
        specs.append(replace(spec, required_by_default=default or UNSET))
        if (row := plan.live_row(spec)) is None:
            continue
        if default != bool(row.spec.required_by_default):
            changed[row.schedule_id] = default
        # A schedule from before cluster version 12 has no stored default, although its newer dependants do.
        if row.schedule_id in changed or row.spec.trigger != spec.trigger:
            edited.append(row)
    for row in _omitted_dependants(db, edited, plan):
        default = bool(is_required_by_default(follow_upstream(row.spec, new_names), find))
        if default != bool(row.spec.required_by_default):
            changed[row.schedule_id] = default
    return replace(op, schedules=tuple(specs), required_defaults=changed or UNSET)


def with_required_tasks(op: Apply, plan: Deployment, fleet: Fleet) -> Apply:
    """Set `required_by_task` where a worker reports it, or where the stored schedule has it for the same task."""

    def is_required(spec: ScheduleSpec) -> bool:
        row = plan.live_row(spec)
        if row is not None and row.spec.required_by_task:
            return task_or_work_of(row.spec.target) == task_or_work_of(spec.target) or fleet.requires(spec)
        return fleet.requires(spec)

    return replace(
        op, schedules=tuple(spec.as_required_by_task if is_required(spec) else spec for spec in op.schedules)
    )


def describe_new_defaults(db: sqlite3.Connection, op: Apply, plan: Deployment) -> list[str]:
    """Name the stored schedules whose default changes what applies. The apply lists them as unchanged, or not at all."""
    if not (defaults := op.required_defaults):
        return []
    specs = {row.schedule_id: spec for spec in op.schedules if (row := plan.live_row(spec)) is not None}
    specs |= {row.schedule_id: row.spec for row in schedule_lists.by_id(db, [*defaults.keys() - specs.keys()])}
    notes = []
    for default, text in _NEW_DEFAULT.items():
        changed = (specs[schedule_id] for schedule_id, new in defaults.items() if new is default)
        if names := sorted(spec.qualified_name for spec in changed if spec.required is UNSET):
            notes.append(f"{text}: {abbreviate(names)}")
    return notes


def _omitted_dependants(db: sqlite3.Connection, upstreams: list[Schedule], plan: Deployment) -> Iterator[Schedule]:
    """Yield the stored schedules down the chains of these upstreams, as far as the apply does not define them."""
    defined_ids = plan.continued_ids
    while upstreams:
        dependants = schedule_lists.dependants_among(db, (row.spec.full_name for row in upstreams))
        omitted_ids = [schedule_id for schedule_id, _ in dependants.values() if schedule_id not in defined_ids]
        upstreams = schedule_lists.by_id(db, omitted_ids)
        yield from upstreams
