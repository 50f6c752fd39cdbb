"""Applies the settings that workers report of their tasks (`workers.reported_settings`) to permits and schedules."""

import sqlite3
from collections.abc import Iterable, Iterator

from msgspec import UNSET

from fencepost.runner.checkpoint.ops.schedule_ops import RequireByTask
from fencepost.runner.checkpoint.records import Run, Schedule
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.runs.waiting import Waiting
from fencepost.runner.workers.fleet import Fleet
from fencepost.runner.workers.reported_settings import REQUIRED, IsReported
from fencepost.worker.protocol import TaskTarget


def runs_under(setting: str, runs: Iterable[Run], is_reported: IsReported) -> list[Run]:
    """Return the runs whose task was reported with a setting."""
    return [
        run for run in runs if run.kind == "task" and is_reported(setting, run.needs or "", run.pool, run.namespace)
    ]


def newly_required(schedules: Iterable[Schedule], fleet: Fleet) -> Iterator[RequireByTask]:
    """Yield an operation for each schedule that leaves `required` to a task which declares it."""
    for row in schedules:
        if row.spec.required is UNSET and not row.spec.is_job and fleet.requires(row.spec):
            yield RequireByTask(row.schedule_id, row.definition_revision, is_required=True)


def required_changes(db: sqlite3.Connection, found: Iterable[Waiting], fleet: Fleet) -> Iterator[RequireByTask]:
    """Yield an operation for each surveyed schedule whose `required_by_task` is outdated.

    The setting stays while no worker has the task.
    """
    for work in found:
        if work.what != "schedule" or not isinstance(work.target, TaskTarget) or work.declares_required:
            continue
        scope = work.target.task, work.pool, work.namespace
        is_required = fleet.is_reported(REQUIRED, *scope)
        if is_required == work.is_required_by_task:
            continue
        is_certain = is_required or fleet.task_forms(*scope)
        if is_certain and (row := queries.schedule_named(db, work.namespace, work.name)) is not None:
            yield RequireByTask(row.schedule_id, row.definition_revision, is_required)
