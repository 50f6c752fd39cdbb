"""Decides whether a run's *retry list*, its `on_exit_codes` or `retry_on`, was declared with `idempotent = false`.

Under `false`, a list says that its failures had no effect. Under any other setting, it only says that they are worth
another try. A run keeps the list that it was created with, whereas `false` can reach it later. Each permit under `false`
therefore records what the list is worth, as `Attempt.retry_list`.
"""

import sqlite3

from msgspec import UNSET

from fencepost.runner.checkpoint.apply.runs.new_run import retried_exit_codes
from fencepost.runner.checkpoint.records import Run, Schedule
from fencepost.runner.checkpoint.states.attempt import was_launched
from fencepost.runner.checkpoint.states.repeats import OUTDATED, UNDECLARED
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.worker.protocol import Target, TaskTarget


def judge_retry_list(commit: Commit, run: Run, *, declared: bool | None) -> str | None:
    """Return `OUTDATED` or `UNDECLARED` for a run under `false`, or None if there is no objection to its list.

    Args:
        declared: the setting in the code of the worker that requests the permit.
    """
    schedule = commit.cache.schedule_of(run)
    is_task = run.kind == "task"
    own = _list_of_run(commit, run, schedule)
    if own is None:
        # The task's own `retry_on` applies, if it has one. Only its own declaration vouches for that.
        return UNDECLARED if is_task and declared is not False else None

    is_still_listed = _is_still_listed(own, run, schedule)
    if is_still_listed and schedule.spec.idempotent is False:
        return None
    if _was_edited(run, schedule) and _was_false_all_along(commit, run):
        return None  # an edit of `retry` affects only later runs
    # A job that is submitted by name has its `false` only from the task, perhaps since its first release.
    was_undeclared = any(each.retry_list == UNDECLARED for each in commit.cache.attempts(run.run_id))
    task_forbids = declared is False or was_undeclared
    return UNDECLARED if is_still_listed and task_forbids else OUTDATED


def was_list_shortened(run: Run, schedule: Schedule) -> bool:
    """Return whether a schedule under `false` has dropped an exit code that a run of it still lists. For advice only.

    The likely reason is that this failure can follow an effect. Such a run keeps its retries if it seems to have been
    `false` all along, as every run does whose first permit was under `false` before cluster version 9.
    """
    if schedule.spec.idempotent is not False or not _was_edited(run, schedule):
        return False
    own = retried_exit_codes(run)
    return own is not None and not _is_still_listed(own, run, schedule)


def _is_still_listed(own: frozenset[int] | frozenset[str], run: Run, schedule: Schedule) -> bool:
    current = _retry_on(schedule.spec.target) if run.kind == "task" else schedule.spec.retry.on_exit_codes
    return own.issubset(current or ())


def _was_edited(run: Run, schedule: Schedule) -> bool:
    return not run.is_job and run.schedule_revision != schedule.definition_revision


def _list_of_run(commit: Commit, run: Run, schedule: Schedule) -> frozenset[int] | frozenset[str] | None:
    if _was_edited(run, schedule):
        return _stored_list(commit.tables, run)
    # The schedule has the same list, which saves a query.
    return _retry_on(schedule.spec.target) if run.kind == "task" else retried_exit_codes(run)


def _stored_list(db: sqlite3.Connection, run: Run) -> frozenset[int] | frozenset[str] | None:
    if run.kind != "task":
        return retried_exit_codes(run)
    return _retry_on(queries.verified_target(db, run.schedule_id, run.digest))


def _retry_on(target: Target | None) -> frozenset[str] | None:
    if not isinstance(target, TaskTarget) or target.retry_on is UNSET:
        return None
    return frozenset(target.retry_on)


def _was_false_all_along(commit: Commit, run: Run) -> bool:
    """Return whether nothing shows that a run got its `false` apart from its list.

    A later `false` is stored by a permit, which judges the list, or after a launch under another setting.
    """
    if run.idempotent is not False:
        return False
    permitted = [each for each in commit.cache.attempts(run.run_id) if each.token is not None or was_launched(each)]
    return all(each.idempotent is False and each.retry_list is None for each in permitted)
