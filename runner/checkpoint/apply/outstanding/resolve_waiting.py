"""Takes a dependant's occurrence out of the wait for its upstream run, so that a person can resolve it.

A waiting occurrence has no record. It first gets the skip that an upstream without a result leaves, and is then resolved
like any other skip. The existing rules do the rest: no success starts a resolved skip, its required dependants get
outstanding copies, and it is outstanding itself if it is required and the resolution is undone.
"""

from collections.abc import Iterable, Sequence

from fencepost.runner.checkpoint.apply.dependants import inherited_skips
from fencepost.runner.checkpoint.apply.runs.materialise import insert_skip
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.records import Schedule, SkipRange
from fencepost.runner.checkpoint.states.dependency import Upstream, is_followed
from fencepost.runner.checkpoint.states.occurrence import NOT_SUCCEEDED, is_inherited
from fencepost.runner.checkpoint.tables.schedules import coverage
from fencepost.runner.checkpoint.tables.transaction import Commit


def is_responsible(commit: Commit, dependant: Schedule, at_ms: int) -> bool:
    """Return whether a time is the dependant's to run. A skip for any other would deny that its work may have run."""
    if dependant.spec.shadow:
        return False
    return is_followed(dependant, Upstream(run_id="", at_ms=at_ms, succeeded=True), commit.version)


def stop_waiting(commit: Commit, dependant: Schedule, times_ms: Sequence[int]) -> None:
    """Record a skip for each of these waiting occurrences, and copy it down the chain."""
    for at_ms in times_ms:
        insert_skip(commit, dependant, (at_ms, at_ms, 1), NOT_SUCCEEDED)
        inherited_skips.queue_failure(commit, dependant, at_ms)
    # The copies must exist before the resolution, which starts the retention of those that are not required.
    inherited_skips.follow_skips(commit)


def record_for_new_dependants(commit: Commit, dependant: Schedule, skips: Iterable[SkipRange]) -> None:
    """Copy down the chain those of these skips that still wait, because their upstream run was released.

    A dependant that was added since has no copy. It would have followed that run's success, which a resolution stops.
    """
    if not commit.has(Feature.RELEASED_RESOLUTIONS):
        return
    for skip in filter(is_inherited, skips):
        if coverage.awaited_run(commit.tables, dependant, skip.first_ms) is not None:
            inherited_skips.queue_failure(commit, dependant, skip.first_ms)
    inherited_skips.follow_skips(commit)


def waits_after_undo(commit: Commit, dependant: Schedule, skip: SkipRange) -> bool:
    """Return whether a resolved skip is removed with its resolution, because the upstream run can still decide it."""
    if not commit.has(Feature.WAITING_RESOLUTIONS):
        return False
    # An earlier skip may have been outstanding, which only the occurrence's own success clears.
    was_recorded_with_resolution = is_inherited(skip) and skip.line_revision == skip.resolved_revision
    if not was_recorded_with_resolution or skip.count > 1:
        return False
    awaited = coverage.awaited_run(commit.tables, dependant, skip.first_ms)
    if awaited is None or awaited.ended_ms is not None:
        return False  # that includes a released run, whose result may never arrive
    # After an edit of the chain, the result may no longer reach this occurrence, and the skip is its only trace.
    link: Schedule | None = dependant
    while link is not None and link.schedule_id != awaited.schedule_id:
        if not is_responsible(commit, link, skip.first_ms):
            return False
        link = coverage.upstream_of(commit.tables, link)
    return True
