"""Finds the occurrences of a dependant that will start by themselves when an unfinished upstream run succeeds.

Most have no record, so only the upstream runs lead to them.
"""

from collections.abc import Callable, Sequence
from typing import Final

from msgspec.structs import replace

from fencepost.models.outstanding.resolve_commands import format_resolve
from fencepost.models.schedules import AwaitingUpstreamForm
from fencepost.runner.checkpoint.apply.dependants.dependency_edits import scheduled_ms
from fencepost.runner.checkpoint.apply.dependants.dependent_runs import read_records
from fencepost.runner.checkpoint.apply.rerun.backfill import occurrence_run_id
from fencepost.runner.checkpoint.records import BACKFILLED, Run, Schedule
from fencepost.runner.checkpoint.states import dependency
from fencepost.runner.checkpoint.states.dependency import Upstream
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.rerun import nearby_runs
from fencepost.runner.checkpoint.tables.schedules import coverage
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.ids import format_timestamp

MAX_EXAMINED: Final = 100
"""Unfinished runs of each upstream schedule."""


def find_waiting(
    commit: Commit, dependant: Schedule, is_wanted: Callable[[int], bool] = lambda _: True
) -> AwaitingUpstreamForm | None:
    """Count the occurrences that wait for a run anywhere up the chain, and name the latest. None if there are none.

    Args:
        is_wanted: selects occurrences by their time.
    """
    db = commit.tables
    awaited: dict[int, Run] = {}
    has_more = False
    links = [dependant]
    while (upstream := coverage.upstream_of(db, links[0])) is not None:
        run_ids = queries.newest_open_scheduled_ids(db, upstream.schedule_id, MAX_EXAMINED + 1)
        has_more = has_more or len(run_ids) > MAX_EXAMINED
        for run in queries.runs_by_id(db, run_ids[:MAX_EXAMINED]):
            if is_wanted(scheduled_ms(run)) and _may_still_succeed(commit, run) and _starts_each(commit, run, links):
                awaited.setdefault(scheduled_ms(run), run)
        links.insert(0, upstream)
    if not awaited:
        return None
    latest_ms = max(awaited)
    run = awaited[latest_ms]
    return AwaitingUpstreamForm(
        count=len(awaited),
        has_more=has_more,
        latest=format_timestamp(latest_ms),
        upstream=f"{run.namespace}/{run.schedule}",
        run_id=run.run_id,
    )


def find_awaited_run(commit: Commit, dependant: Schedule) -> Run | None:
    """Return one unfinished run whose success starts a dependant. Unlike `find_waiting`, this stops at the first."""
    db, links = commit.tables, [dependant]
    while (upstream := coverage.upstream_of(db, links[0])) is not None:
        for run in queries.runs_by_id(db, queries.newest_open_scheduled_ids(db, upstream.schedule_id, MAX_EXAMINED)):
            if _may_still_succeed(commit, run) and _starts_each(commit, run, links):
                return run
        links.insert(0, upstream)
    return None


def resolve_waiting_command(dependant: Schedule, waiting: AwaitingUpstreamForm) -> str:
    """Return the command that keeps the latest of the waiting occurrences from starting."""
    span = f"--from {waiting.latest} --to {waiting.latest}"
    return format_resolve(f"{dependant.spec.qualified_name} {span}")


def _may_still_succeed(commit: Commit, run: Run) -> bool:
    """A released run stays Unknown for good unless its worker returns, so it counts only until a later run exists."""
    if run.ended_ms is None:
        return True
    return not nearby_runs.scheduled_from(commit.tables, run.schedule_id, scheduled_ms(run) + 1)


def _starts_each(commit: Commit, run: Run, links: Sequence[Schedule]) -> bool:
    """Return whether a run's success starts these schedules in turn, by the state machine's own decision."""
    at_ms = scheduled_ms(run)
    success = Upstream(run_id=run.run_id, at_ms=at_ms, succeeded=True, is_backfilled=run.backlog in BACKFILLED)
    for stored in links:
        link = replace(stored, enabled=True)  # a pause may be over by then
        decision = dependency.decide(commit.head, link, success, read_records(commit, link, success), commit.version)
        if not decision.creates_run:
            return False
        success = replace(success, run_id=occurrence_run_id(commit.head, link, at_ms))
    return True
