"""Finds the past `at` times that an apply would run again, because it replaces the schedule that ran them.

The state machine refuses that only for an identical target, but a rename often comes with an edit. A run that is still
to finish needs no check here: it restrains its schedule, which the deployment rules report in the commit itself.
"""

from collections import defaultdict
from collections.abc import Collection, Iterator

from fencepost.models.common import Launch
from fencepost.models.definitions import Caution
from fencepost.runner.checkpoint.apply.deployment.plan import Deployment
from fencepost.runner.checkpoint.apply.schedules.first_watermark import new_past_times
from fencepost.runner.checkpoint.apply.schedules.schedule_changes import check_repeated_one_shot
from fencepost.runner.checkpoint.ops.schedule_ops import Apply
from fencepost.runner.checkpoint.records import Run, Schedule
from fencepost.runner.checkpoint.states.occurrence import classify_run, is_pruned
from fencepost.runner.checkpoint.states.resolution import is_done
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.schedules import coverage, schedule_lists
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.ids import format_timestamp
from fencepost.runner.management.deployment.context import Context
from fencepost.runner.management.deployment.findings import Finding
from fencepost.runner.params import default_target
from fencepost.runner.schedule_spec import FullName, ScheduleSpec, at_times
from fencepost.runner.target_fields import action_of
from fencepost.worker.protocol import Target


def check_repeated_times(context: Context) -> Iterator[Finding]:
    """Find each definition that would at once repeat the work of a schedule that the apply prunes."""
    commit, op, plan = context.commit, context.op, context.plan
    if op.force or not plan.pruned_names:
        return
    due = _due_at_once(commit, op, plan)
    if not due:
        return
    times_ms = {at_ms for at_ms, _ in due}
    remaining = schedule_lists.by_id(commit.tables, [row.schedule_id for row in plan.remaining])
    repeats: dict[FullName, Caution] = {}
    for old in (*plan.removed, *remaining):
        for at_ms, target in _possible_launches(commit, old, times_ms):
            for spec in due.pop((at_ms, action_of(target)), ()):
                at = format_timestamp(at_ms)
                caution = Caution("repeated_time", spec.qualified_name, old.spec.qualified_name, old_time=at)
                repeats.setdefault(spec.full_name, caution)
    for spec in op.schedules:
        if spec.full_name not in repeats:
            continue
        # An identical target keeps its own refusal, which omitting `--strict` does not avoid.
        stored = plan.rows.get(spec.full_name)
        if check_repeated_one_shot(commit.tables, commit.head, spec, stored, bounded=op.bounded) is None:
            # It is not recorded: release 0.8.0 would take its kind for a period that is left out.
            yield Finding.of_caution(repeats[spec.full_name])


def _due_at_once(commit: Commit, op: Apply, plan: Deployment) -> dict[tuple[int, bytes], list[ScheduleSpec]]:
    """Return the definitions that would run a past time, by that time and their work."""
    due = defaultdict[tuple[int, bytes], list[ScheduleSpec]](list)
    for spec in op.schedules:
        live = plan.live_row(spec)
        if live is not None and not live.enabled:
            continue
        if past_ms := new_past_times(spec, plan.rows.get(spec.full_name), commit.head):
            work = action_of(default_target(spec))
            for at_ms in past_ms:
                due[at_ms, work].append(spec)
    return due


def _possible_launches(commit: Commit, schedule: Schedule, times_ms: Collection[int]) -> Iterator[tuple[int, Target]]:
    """Yield each of these times at which a schedule's work was or may have been done, with the target that it had."""
    db = commit.tables
    run_times_ms = coverage.run_times_among(db, schedule.schedule_id, times_ms)
    listed_ms = [at_ms for at_ms in at_times(schedule.spec.trigger) if at_ms in times_ms]
    for at_ms in sorted({*run_times_ms, *listed_ms}):
        record = queries.run_or_skip_at(db, schedule.schedule_id, at_ms)
        if isinstance(record, Run):
            verdict = classify_run(commit.head, record, queries.attempts(db, record.run_id))
            if verdict.launch is Launch.POSSIBLE:
                yield at_ms, queries.target(db, record.digest)
        elif is_done(record) or (record is None and is_pruned(schedule, at_ms)):
            yield at_ms, default_target(schedule.spec)
