"""Records the occurrences that a dependent schedule stops waiting for when it is edited or revived."""

import sqlite3

from fencepost.runner.checkpoint.apply.new_runs.materialise import insert_skip
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.checkpoint.states.occurrence import REDEFINED, coverage_after, is_decided
from fencepost.runner.checkpoint.tables import coverage, queries
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.schedule_spec import After, ScheduleSpec


def skip_waiting_occurrences(commit: Commit, db: sqlite3.Connection, stored: Schedule, spec: ScheduleSpec) -> None:
    """Record skips for occurrences that wait for unfinished upstream runs, unless `spec` keeps that dependency.

    One command records a bounded number; the rest count as covered by the earlier definition, and do not run.

    Args:
        db: has all runs and skips. Flushing here instead would write each of an apply's audit events separately.
    """
    if not isinstance(stored.spec.trigger, After) or _has_same_dependency(spec, stored) or stored.reached_max_runs:
        return
    if not stored.enabled and not commit.has(Feature.DEPENDANTS_FOLLOW):
        return
    upstream = coverage.upstream_of(db, stored)
    if upstream is None:
        # Release 0.5 fails this too, so it also keeps a command out of the log that would stop such a follower.
        assert stored.deleted_ms is not None, "a schedule stays while another one runs after it"
        return
    served_until_ms = coverage_after(spec, stored, commit.now_ms).served_until_ms
    reason = "shadow" if stored.spec.shadow else REDEFINED
    limit = max(0, commit.displace_budget)
    awaited_after_ms = -1 if commit.has(Feature.DEPENDANTS_FOLLOW) else stored.watermark_ms
    for run in queries.open_scheduled_runs(db, upstream.schedule_id, awaited_after_ms, limit):
        at_ms = run.scheduled_for_ms
        assert at_ms is not None, "only scheduled runs are listed"
        if not stored.enabled and at_ms > served_until_ms:
            continue  # it was paused or deleted by then, so the new definition may still run this time
        verdict = coverage.classify(db, commit.head, stored, at_ms, version=commit.version)
        if at_ms <= stored.watermark_ms and is_decided(verdict):
            continue
        if queries.run_or_skip_at(db, stored.schedule_id, at_ms) is None:
            insert_skip(commit, stored, (at_ms, at_ms, 1), reason, None if stored.spec.shadow else run.run_id)
            commit.displace_budget -= 1


def keeps_upstream(spec: ScheduleSpec, stored: Schedule) -> bool:
    """Return whether a dependant that is not deleted keeps its dependency through an edit."""
    return stored.deleted_ms is None and _has_same_dependency(spec, stored)


def _has_same_dependency(spec: ScheduleSpec, stored: Schedule) -> bool:
    """Return whether an edit keeps the same upstream schedule and does not leave shadow mode.

    Occurrences from the shadow period belong to the other scheduler and must not also run here.
    """
    is_same = isinstance(spec.trigger, After) and stored.spec.trigger == spec.trigger
    return is_same and (spec.shadow or not stored.spec.shadow)
