"""Foresees what a successful rerun or backfill does to the schedules downstream, with the state machine's own decision."""

from collections.abc import Iterator

from msgspec.structs import replace

from fencepost.models.runs import DependantForm
from fencepost.runner.checkpoint.apply.new_runs.backfill import occurrence_run_id
from fencepost.runner.checkpoint.apply.new_runs.dependants import read_records
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.records import BACKFILLED, Run
from fencepost.runner.checkpoint.states import dependency
from fencepost.runner.checkpoint.states.dependency import Upstream
from fencepost.runner.checkpoint.states.occurrence import coverage_of
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.schedule_spec import FullName


def dependants_of_rerun(commit: Commit, run: Run) -> list[DependantForm]:
    """Return the direct and indirect dependants that a rerun starts, if it and each of them succeeds.

    The list also has those that stay out only because another schedule may have done their work.
    """
    if run.scheduled_for_ms is None or run.is_job or run.is_delivery:
        return []
    is_backfilled = commit.has(Feature.QUEUED_RERUNS) or run.backlog in BACKFILLED
    upstream = Upstream(run_id=run.run_id, at_ms=run.scheduled_for_ms, succeeded=True, is_backfilled=is_backfilled)
    return list(follow_success(commit, (run.namespace, run.schedule), upstream))


def follow_success(commit: Commit, name: FullName, upstream: Upstream) -> Iterator[DependantForm]:
    """Yield the schedules downstream of `name` that a success starts, and those that a predecessor holds back."""
    for schedule_id in commit.cache.dependants(*name):
        dependant = commit.cache.schedule(schedule_id)
        assert dependant is not None, "it was listed a moment ago"
        records = read_records(commit, dependant, upstream)
        decision = dependency.decide(commit.head, dependant, upstream, records, commit.version)
        is_newer = upstream.at_ms <= coverage_of(dependant).created_ms
        if decision.creates_run:
            yield DependantForm(dependant.spec.qualified_name, starts=True, is_newer=is_newer)
            run_id = occurrence_run_id(commit.head, dependant, upstream.at_ms)
            yield from follow_success(commit, dependant.spec.full_name, replace(upstream, run_id=run_id))
        elif records.verdict is not None and records.verdict.has_predecessor:
            yield DependantForm(dependant.spec.qualified_name, starts=False, is_newer=True)
