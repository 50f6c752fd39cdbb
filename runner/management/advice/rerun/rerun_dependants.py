"""Foresees what a successful rerun or backfill does to the schedules downstream, with the state machine's own decision."""

from collections.abc import Iterator

from msgspec.structs import replace

from fencepost.models.runs import DependantForm
from fencepost.runner.checkpoint.apply.dependants.dependent_runs import read_records
from fencepost.runner.checkpoint.apply.rerun.backfill import occurrence_run_id
from fencepost.runner.checkpoint.apply.runs.expired import expired_history
from fencepost.runner.checkpoint.records import Run, Schedule
from fencepost.runner.checkpoint.states import dependency
from fencepost.runner.checkpoint.states.dependency import Decision, Records, Upstream
from fencepost.runner.checkpoint.states.occurrence import PRUNED, coverage_of, is_pruned
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.schedule_spec import FullName


def dependants_of_rerun(commit: Commit, run: Run) -> list[DependantForm]:
    """Return the direct and indirect dependants that a rerun starts, if it and each of them succeeds.

    The list also has those that stay out only because another schedule may have done their work.
    """
    if run.scheduled_for_ms is None or run.is_job or run.is_delivery:
        return []
    upstream = Upstream(run_id=run.run_id, at_ms=run.scheduled_for_ms, succeeded=True, is_backfilled=True)
    return list(follow_success(commit, (run.namespace, run.schedule), upstream))


def follow_success(commit: Commit, name: FullName, upstream: Upstream) -> Iterator[DependantForm]:
    """Yield the schedules downstream of `name` that a success starts, and those that a predecessor holds back."""
    for dependant, records, decision in _decide_downstream(commit, name, upstream):
        if decision.creates_run:
            is_newer = upstream.at_ms <= coverage_of(dependant).created_ms
            yield DependantForm(dependant.spec.qualified_name, starts=True, is_newer=is_newer)
        elif records.verdict is not None and records.verdict.has_predecessor:
            yield DependantForm(dependant.spec.qualified_name, starts=False, is_newer=True)


def pruned_dependants(commit: Commit, name: FullName, upstream: Upstream) -> Iterator[str]:
    """Yield the NAMESPACE/NAME of those that retention may keep a success from starting."""
    for dependant, records, decision in _decide_downstream(commit, name, upstream):
        verdict = records.verdict
        if verdict is None or verdict.has_predecessor or dependant.spec.shadow:
            continue
        if decision.creates_run:
            is_doubted = verdict.record is None and is_pruned_by_next_sweep(commit, dependant, upstream.at_ms)
        else:
            is_doubted = verdict.reason == PRUNED and dependency.is_followed(dependant, upstream, commit.version)
        if is_doubted:
            yield dependant.spec.qualified_name


def is_pruned_by_next_sweep(commit: Commit, schedule: Schedule, at_ms: int) -> bool:
    """Like `is_pruned`, but allow for a sweep that is due. It may be committed before the backfill is."""
    if is_pruned(schedule, at_ms):
        return True
    if at_ms > commit.now_ms - schedule.spec.retention_s * 1_000:
        return False
    expired = expired_history(commit.tables, schedule, commit.now_ms, commit.now_ms, 1, version=commit.version)
    return bool(expired.planned or expired.manual or expired.skips)


def _decide_downstream(
    commit: Commit, name: FullName, upstream: Upstream
) -> Iterator[tuple[Schedule, Records, Decision]]:
    for schedule_id in commit.cache.dependants(*name):
        dependant = commit.cache.schedule(schedule_id)
        assert dependant is not None, "it was listed a moment ago"
        records = read_records(commit, dependant, upstream)
        decision = dependency.decide(commit.head, dependant, upstream, records, commit.version)
        yield dependant, records, decision
        if decision.creates_run:
            run_id = occurrence_run_id(commit.head, dependant, upstream.at_ms)
            yield from _decide_downstream(commit, dependant.spec.full_name, replace(upstream, run_id=run_id))
