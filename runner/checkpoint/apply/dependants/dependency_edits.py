"""Records the occurrences that a dependent schedule missed or stops waiting for, when it is edited or revived.

Once `after` has changed, nothing leads to the former upstream's runs but these skips. `states.dependency` has the
invariant that they keep, and the rules of each cluster version.
"""

import sqlite3
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from fencepost.runner.checkpoint.apply.runs.materialise import insert_skip
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.records import Run, Schedule, SkipRange
from fencepost.runner.checkpoint.states import dependency
from fencepost.runner.checkpoint.states.dependency import Records, Upstream
from fencepost.runner.checkpoint.states.occurrence import DISABLED, REDEFINED, coverage_after, coverage_of, is_decided
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.schedules import coverage
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.ids import MAX_TIMESTAMP_MS
from fencepost.runner.schedule_spec import After, ScheduleSpec


class Handover(NamedTuple):
    """The upstream runs for which an edit records a skip.

    One command records a bounded number; the rest count as covered by the earlier definition, and do not run. The owner
    therefore checks an apply against that bound first (`management.deployment.checks.upstreams`).

    Attributes:
        missed: they succeeded while the dependant was stopped, and left no skip.
        waiting: they are unfinished, and the new definition does not wait for them.
        has_recorded_pause: the old definition is stopped, but has skips that a backfill may run for that period.
    """

    missed: Sequence[Run] = ()
    waiting: Sequence[Run] = ()
    has_recorded_pause: bool = False


def record_handover(commit: Commit, db: sqlite3.Connection, stored: Schedule, spec: ScheduleSpec) -> Handover:
    """Record the skips that replacing a stored definition by `spec` causes.

    Args:
        db: has all runs and skips. Flushing here instead would write each of an apply's audit events separately.
    """
    if not may_leave_skips(commit, stored, spec):
        return Handover()
    upstream = _upstream_during_apply(db, stored, spec)
    if upstream is None:
        # Release 0.5 fails this too, so it also keeps a command out of the log that would stop such a follower.
        assert stored.deleted_ms is not None, "a schedule stays while another one runs after it"
        return Handover()
    handover = read_handover(commit, db, stored, spec, upstream, commit.displace_budget)
    waiting_reason = "shadow" if stored.spec.shadow else REDEFINED
    for reason, runs in ((DISABLED, handover.missed), (waiting_reason, handover.waiting)):
        for run in runs:
            at_ms = scheduled_ms(run)
            insert_skip(commit, stored, (at_ms, at_ms, 1), reason, None if stored.spec.shadow else run.run_id)
            commit.displace_budget -= 1
    return handover


def may_leave_skips(commit: Commit, stored: Schedule, spec: ScheduleSpec) -> bool:
    """Return whether an edit revives a dependant or ends its dependency."""
    if not isinstance(stored.spec.trigger, After) or stored.reached_max_runs:
        return False
    if stored.deleted_ms is not None and commit.has(Feature.RECORDED_DEPENDANTS):
        return True
    if _has_same_dependency(spec, stored):
        return False
    return stored.enabled or commit.has(Feature.DEPENDANTS_FOLLOW)


def _upstream_during_apply(db: sqlite3.Connection, stored: Schedule, spec: ScheduleSpec) -> Schedule | None:
    if _has_same_dependency(spec, stored):
        # `stored` already has the new name of an upstream that this apply renames, but the table does not.
        stored = queries.schedule(db, stored.schedule_id) or stored
    return coverage.upstream_of(db, stored)


def read_handover(
    commit: Commit, db: sqlite3.Connection, stored: Schedule, spec: ScheduleSpec, upstream: Schedule, budget: int
) -> Handover:
    """Return what an edit that `may_leave_skips` records, given a budget of skips. Writes nothing."""
    missed = list(missed_successes(commit, db, stored, upstream, budget))
    if _has_same_dependency(spec, stored):
        return Handover(missed)
    has_recorded_pause = bool(missed) or _ends_with_pause(db, stored)
    served_until_ms = coverage_after(spec, stored, commit.now_ms, has_recorded_pause=has_recorded_pause).served_until_ms
    limit = max(0, budget - len(missed))
    awaited_after_ms = -1 if commit.has(Feature.DEPENDANTS_FOLLOW) else stored.watermark_ms
    unfinished = queries.open_scheduled_runs(db, upstream.schedule_id, awaited_after_ms, limit)
    waiting = [run for run in unfinished if _is_waiting(commit, db, stored, scheduled_ms(run), served_until_ms)]
    return Handover(missed, waiting, has_recorded_pause)


def _is_waiting(commit: Commit, db: sqlite3.Connection, stored: Schedule, at_ms: int, served_until_ms: int) -> bool:
    """Return whether the old definition is responsible for an occurrence that it has not decided yet."""
    if not stored.enabled and at_ms > served_until_ms:
        return False  # it was paused or deleted by then, so the new definition may still run this time
    if queries.run_or_skip_at(db, stored.schedule_id, at_ms) is not None:
        return False
    if at_ms > stored.watermark_ms:
        return True
    return not is_decided(coverage.classify(db, commit.head, stored, at_ms, version=commit.version))


def missed_successes(
    commit: Commit, db: sqlite3.Connection, stored: Schedule, upstream: Schedule, limit: int, *, newest: bool = False
) -> Iterator[Run]:
    """Yield the upstream runs that a stopped dependant left out without a skip, among the oldest or `newest` successes.

    It records none while it is deleted, and recorded none in a pause before cluster version 7.
    """
    stop_times_ms = [at_ms for at_ms in (stored.paused_ms, stored.deleted_ms) if at_ms is not None]
    if not stop_times_ms or not commit.has(Feature.RECORDED_DEPENDANTS):
        return
    stopped_ms = min(stop_times_ms)
    # A run that was in progress at that time has an earlier one.
    since_ms = min(stopped_ms, _newest_recorded_ms(db, stored) or coverage_of(stored).created_ms)
    for run in coverage.successes_since(db, upstream.schedule_id, since_ms, stopped_ms, max(0, limit), newest=newest):
        success = Upstream(run_id=run.run_id, at_ms=scheduled_ms(run), succeeded=True)
        verdict = coverage.classify(
            db, commit.head, stored, success.at_ms, version=commit.version, assumed_success=run.run_id
        )
        if verdict.record is not None:
            continue
        records = Records(has_run=False, skip=None, verdict=verdict)
        if dependency.decide(commit.head, stored, success, records, commit.version).reason == DISABLED:
            yield run


def _ends_with_pause(db: sqlite3.Connection, stored: Schedule) -> bool:
    """Return whether the latest record of a stopped dependant is an occurrence that it left out."""
    at_ms = None if stored.enabled else _newest_recorded_ms(db, stored)
    record = None if at_ms is None else queries.run_or_skip_at(db, stored.schedule_id, at_ms)
    return isinstance(record, SkipRange) and record.reason == DISABLED


def _newest_recorded_ms(db: sqlite3.Connection, stored: Schedule) -> int | None:
    return max(coverage.recorded_times(db, stored.schedule_id, (0, MAX_TIMESTAMP_MS), 1, newest=True), default=None)


def scheduled_ms(run: Run) -> int:
    """Return the time of one of a handover's runs."""
    assert run.scheduled_for_ms is not None, "only scheduled runs are listed"
    return run.scheduled_for_ms


def keeps_upstream(spec: ScheduleSpec, stored: Schedule) -> bool:
    """Return whether a dependant that is not deleted keeps its dependency through an edit."""
    return stored.deleted_ms is None and _has_same_dependency(spec, stored)


def _has_same_dependency(spec: ScheduleSpec, stored: Schedule) -> bool:
    """Return whether an edit keeps the same upstream schedule and does not leave shadow mode.

    Occurrences from the shadow period belong to the other scheduler and must not also run here.
    """
    is_same = isinstance(spec.trigger, After) and stored.spec.trigger == spec.trigger
    return is_same and (spec.shadow or not stored.spec.shadow)
