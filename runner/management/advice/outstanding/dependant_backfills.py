"""The commands that run the dependants of work that is resolved as done. A resolution starts none of them."""

from collections.abc import Sequence

from msgspec import to_builtins

from fencepost.models.common import ActionForm, Launch
from fencepost.models.outstanding.resolutions import DONE
from fencepost.runner.checkpoint.ops.resolution_ops import Resolve
from fencepost.runner.checkpoint.records import Schedule, SkipRange
from fencepost.runner.checkpoint.states.occurrence import EARLIER_DEFINITION, NOT_SUCCEEDED
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.legacy import surplus
from fencepost.runner.checkpoint.tables.schedules import coverage
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.management.advice.offers import offer
from fencepost.runner.management.advice.rerun.known_repeats import find_repeats_of_occurrences
from fencepost.runner.management.advice.rerun.repeat_evidence import backfill_action


def backfills_after_run(commit: Commit, op: Resolve) -> list[ActionForm]:
    """Return the backfills that become possible if a run's resolution is stored."""
    run = commit.cache.run(op.run_id)
    if op.outcome != DONE or run is None or run.scheduled_for_ms is None:
        return []
    return backfills_after(commit, commit.cache.schedule_of(run), [run.scheduled_for_ms])


def backfills_after(commit: Commit, upstream: Schedule, times_ms: Sequence[int]) -> list[ActionForm]:
    """Return a backfill of the span of these ascending times for each dependant that provably did not run one of them."""
    actions = []
    for schedule_id in commit.cache.dependants(upstream.spec.namespace, upstream.spec.name):
        dependant = commit.cache.schedule(schedule_id)
        assert dependant is not None, "it was listed a moment ago"
        repeats = find_repeats_of_occurrences(commit, dependant, times_ms)
        open_ms = (at_ms for at_ms in times_ms if at_ms not in repeats)
        wanted_ms = (at_ms for at_ms in open_ms if not _becomes_surplus(commit, upstream, dependant, at_ms))
        if not dependant.spec.shadow and any(_never_ran(commit, dependant, at_ms) for at_ms in wanted_ms):
            action = backfill_action(commit.tables, dependant, times_ms[0], times_ms[-1], resolves_upstream=True)
            actions.append(offer(commit, action))
    return actions


def response_fields(actions: Sequence[ActionForm]) -> dict[str, object]:
    """Return the fields with which a resolution's response offers these backfills."""
    return {"commands": [each.unmarked_command for each in actions], "actions": to_builtins(actions)}


def _becomes_surplus(commit: Commit, upstream: Schedule, dependant: Schedule, at_ms: int) -> bool:
    """Return whether resolving the upstream's surplus skip leaves an occurrence that only `--force` runs."""
    if not surplus.has_served_period(commit.tables, commit.head, dependant, at_ms):
        return False
    record = queries.run_or_skip_at(commit.tables, upstream.schedule_id, at_ms)
    return isinstance(record, SkipRange) and record.reason == EARLIER_DEFINITION


def _never_ran(commit: Commit, dependant: Schedule, at_ms: int) -> bool:
    """Return whether nothing but its upstream's result keeps a backfill from running an occurrence."""
    # The time is an occurrence of the upstream, so it is one of the dependant's, also in the middle of a range.
    verdict = coverage.classify(commit.tables, commit.head, dependant, at_ms, reproduced=True)
    lacks_only_upstream = verdict.launch is Launch.DECLINED and verdict.reason == NOT_SUCCEEDED
    return lacks_only_upstream or verdict.launch is Launch.NEVER
