"""The short path of a plan that creates one run, which can start at once.

The general path in `apply/runs/materialise.py` takes every plan that needs a further decision or a further row.
"""

from operator import lt

from fencepost.runner.checkpoint.apply.once.holders import has_records
from fencepost.runner.checkpoint.apply.outstanding.outstanding_marks import has_required_dependant
from fencepost.runner.checkpoint.apply.runs.materialise import buffer_skip, refusal_reason
from fencepost.runner.checkpoint.apply.runs.new_run import NewRunPlacement, planned_run
from fencepost.runner.checkpoint.apply.runs.overlap import ALLOW, concurrency_limit
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.ops.schedule_ops import Materialise
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.checkpoint.states.once import stamp_of
from fencepost.runner.checkpoint.tables.access import routine_events
from fencepost.runner.checkpoint.tables.legacy.surplus import may_be_surplus
from fencepost.runner.checkpoint.tables.transaction import Commit


def materialise(commit: Commit, op: Materialise) -> OpResult | None:
    """Create the run of the first occurrence. Any others were deferred by load, and are skipped for overlapping it."""
    cache, schedule_id = commit.cache, op.schedule_id
    schedule = cache.schedule(schedule_id)
    if schedule is None or not _is_one_punctual_run(schedule, op) or refusal_reason(commit, schedule, op) is not None:
        return None
    if _needs_more_than_a_run(commit, schedule, op) or not _can_start_at_once(commit, schedule, op.due[0]):
        return None
    at_ms, overlapping, concurrent = op.due[0], op.due[1:], schedule.spec.overlap == ALLOW
    start_ms = op.starts_ms[0] if op.starts_ms else None
    placement = NewRunPlacement(
        skipped=None,
        holds_slot=not concurrent,
        concurrent=concurrent,
        start_ms=start_ms,
        deadline_ms=op.deadline_ms(at_ms),
    )
    run = planned_run(commit, schedule, at_ms, placement)
    if (stamp := stamp_of(run)) is not None and has_records(commit, run.namespace, stamp):
        return None  # another run may hold its period of `once`
    cache.insert_run(run)
    commit.audit_routine(routine_events.MATERIALISED, commit.voter, run.run_id)
    cache.update_schedule(
        schedule_id,
        slot_run_id=None if concurrent else run.run_id,
        watermark_ms=op.until_ms,
        tail_skip_ms=overlapping[0] if overlapping else None,
        planned_runs=schedule.planned_runs + 1,
        revision=commit.revision,
    )
    changed: tuple[str, ...] = (f"run:{run.run_id}", f"schedule:{schedule_id}")
    if overlapping:
        buffer_skip(commit, schedule, (overlapping[0], overlapping[-1], len(overlapping)), "overlap", run.run_id)
        changed += commit.take_changed()
    return OpResult("done", detail={"runs": [run.run_id], "overlap": len(overlapping), "missed": 0}, changed=changed)


def _is_one_punctual_run(schedule: Schedule, op: Materialise) -> bool:
    """Return whether a well-formed plan has one punctual occurrence, followed only by deferred ones to skip."""
    spec, due = schedule.spec, op.due
    if op.missed or op.caught_up or op.moved:
        return False
    if len(due) != 1 + (op.deferred or 0) or (op.deferred and spec.overlap != "skip"):
        return False
    if op.starts_ms and not (len(op.starts_ms) == len(due) == 1 and 0 <= op.starts_ms[0] - due[0] <= spec.jitter_ms):
        return False
    # The times rise, and lie within the planned span.
    return all(map(lt, (op.after_ms, *due), (*due, op.until_ms + 1), strict=False))


def _needs_more_than_a_run(commit: Commit, schedule: Schedule, op: Materialise) -> bool:
    """Return whether a feature of the schedule may change the plan's rows, or add others."""
    spec = schedule.spec
    # A period that an edit left out may now be due to be recorded, a webhook has its own queue, and `max_runs` counts.
    if schedule.omitted is not None or spec.is_delivery or spec.max_runs is not None:
        return True
    # After a change of times, the occurrence may repeat a period that has had its run.
    if schedule.served is not None and any(may_be_surplus(schedule, at_ms) for at_ms in op.due):
        return True
    if not op.deferred:
        return False
    # The skips may be outstanding, belong to a period of `once`, or be copied to dependants.
    return bool(spec.is_required or schedule.once_history or has_required_dependant(commit, schedule))


def _can_start_at_once(commit: Commit, schedule: Schedule, at_ms: int) -> bool:
    """Return whether the run neither joins a queue nor goes before one of the schedule's unfinished runs."""
    queue = commit.cache.queue_counts(schedule.schedule_id)
    return not (queue.queued or queue.concurrent >= concurrency_limit(schedule.spec) or at_ms <= queue.newest_ms)
