"""Redelivers finished and missed webhooks."""

from collections.abc import Callable
from typing import Final

from msgspec.structs import replace

from fencepost.models.facts import Fact
from fencepost.models.rerun.marks import OUTDATED
from fencepost.runner.checkpoint.apply.alerts.notification_runs import has_lost_its_events
from fencepost.runner.checkpoint.apply.rerun import marks
from fencepost.runner.checkpoint.apply.rerun.reopen import reopen_run
from fencepost.runner.checkpoint.apply.runs import skip_ranges
from fencepost.runner.checkpoint.apply.runs.new_run import NewRunPlacement, planned_run
from fencepost.runner.checkpoint.apply.runs.write_run import insert_run, run_with_history
from fencepost.runner.checkpoint.apply.webhooks.endpoints import NO_SUCH_ENDPOINT
from fencepost.runner.checkpoint.limits import MAX_WAITING
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.ops.management_ops import MissedInstants, Redeliver
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.records import RunState, Schedule, SkipRange
from fencepost.runner.checkpoint.states import run as run_states
from fencepost.runner.checkpoint.states.resolution import is_done, is_resolved
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.transaction import Cause, Commit, Handlers
from fencepost.runner.ids import format_timestamp
from fencepost.runner.schedule_spec import max_lateness_ms


def redeliver(commit: Commit, op: Redeliver) -> OpResult:
    """Reopen webhook runs with a new deadline and turn missed occurrences into runs; at most `MAX_WAITING` in all.

    The result lists the items that cannot be sent. If none can, the operation is refused.
    """
    runs, cause = list[str](), Cause(op.operation.principal, "redeliver")

    def send(item: str | MissedInstants) -> None:
        runs.extend([_reopen(commit, item, cause)] if isinstance(item, str) else _create_runs(commit, item, cause))

    omitted = check_redelivery(commit, op, send)
    return omitted if isinstance(omitted, OpResult) else OpResult("done", detail={"runs": runs, "left": omitted})


def check_redelivery(
    commit: Commit, op: Redeliver, accept: Callable[[str | MissedInstants], None]
) -> list[dict[str, str]] | OpResult:
    """Pass each run ID and missed range that can be sent to `accept`; return the others, or the refusal if none can."""
    if len(op.run_ids) + sum(len(each.instants) for each in op.missed) > MAX_WAITING:
        return OpResult("refused", "too_many")
    items: list[str | MissedInstants] = [*op.run_ids, *op.missed]
    omitted: list[dict[str, str]] = []
    for item in items:
        refusal = _reopen_refusal(commit, op, item) if isinstance(item, str) else _range_refusal(commit, item)
        if refusal is None:
            accept(item)
        else:
            omitted.append(refusal)
    if omitted and len(omitted) == len(items):
        return OpResult("refused", omitted[0].pop("why"), detail=omitted[0])
    return omitted


def _reopen_refusal(commit: Commit, op: Redeliver, run_id: str) -> dict[str, str] | None:
    """Return why a run cannot be redelivered, or None."""
    run = commit.cache.run(run_id)
    if run is None:
        return {"run_id": run_id, "why": "no_such_run"}
    if op.mark and (outdated := marks.check_run(commit, op.mark, run)):
        return {**outdated.detail, "why": OUTDATED}
    endpoint = commit.cache.endpoint(run.namespace, run.endpoint or "")
    violations = {
        "endpoint_disabled": endpoint is not None and endpoint.off and commit.has(Feature.REDELIVERY_CHECKS_ENDPOINT),
        "no_delivery": not run.is_delivery,
        "not_ended": run.ended_ms is None,
        "has_succeeded": run.state is RunState.SUCCEEDED and not op.succeeded,
        "resolved_done": is_done(run) and not op.succeeded,
        "resolved": is_resolved(run) and not is_done(run),
        NO_SUCH_ENDPOINT: endpoint is None,
        "no_events": has_lost_its_events(commit, run),
    }
    why = next((why for why, applies in violations.items() if applies), None)
    return None if why is None else {"run_id": run_id, "state": run.state.value, "why": why}


def _reopen(commit: Commit, run_id: str, cause: Cause) -> str:
    """Give a finished delivery a new deadline and retry budget, and return its ID."""
    found = run_with_history(commit, run_id)
    assert found is not None, "it was checked"
    schedule = commit.cache.schedule(found[0].schedule_id)
    assert schedule is not None, "a schedule's row outlives its runs"
    until_ms = commit.now_ms + max_lateness_ms(schedule.spec) + 1
    cause = replace(cause, fact=Fact("redelivered", until=format_timestamp(until_ms - 1)))
    result = reopen_run(commit, *found, run_states.Reopen(until_ms), cause)
    assert result.kind == "done", "a delivery that has ended can be opened again"
    return run_id


def _range_refusal(commit: Commit, missed: MissedInstants) -> dict[str, str] | None:
    """Return a refusal if the schedule or its skip range has changed, for example by a forced backfill; else None."""
    schedule, skip = commit.cache.schedule(missed.schedule_id), _missed_range(commit, missed)
    is_current = (
        schedule is not None
        and skip is not None
        and not is_resolved(skip)
        and _can_redeliver(schedule, skip, missed)
        and _accounts_for_range(skip, missed)
        and not any(commit.cache.has_run(missed.schedule_id, at_ms) for at_ms in missed.instants)
    )
    return None if is_current else {"schedule_id": missed.schedule_id, "why": "stale_plan"}


def _create_runs(commit: Commit, missed: MissedInstants, cause: Cause) -> list[str]:
    """Replace missed occurrences in a skip range with runs, and return their IDs."""
    schedule, skip = commit.cache.schedule(missed.schedule_id), _missed_range(commit, missed)
    assert schedule is not None, "it was checked"
    assert skip is not None, "it was checked"
    skip_ranges.replace_range(commit, skip, _remainder(missed), cause)
    placement = NewRunPlacement(
        skipped=None, holds_slot=False, concurrent=True, overlap_exempt=True, counts_from_ms=commit.now_ms
    )
    if missed.moved_ms:
        due_ms = min(missed.moved_ms, commit.now_ms)
        placement = replace(placement, start_ms=due_ms, moved_ms=due_ms)
    runs = [planned_run(commit, schedule, at_ms, placement) for at_ms in missed.instants]
    for run in runs:
        insert_run(commit, run, cause)
    return [run.run_id for run in runs]


def _missed_range(commit: Commit, missed: MissedInstants) -> SkipRange | None:
    """Return the missed-window skip range that starts exactly at `missed.first_ms`, or None."""
    found = queries.run_or_skip_at(commit.tables, missed.schedule_id, missed.first_ms)
    is_missed = isinstance(found, SkipRange) and found.first_ms == missed.first_ms
    return found if is_missed and isinstance(found, SkipRange) and found.reason == run_states.MISSED_WINDOW else None


def _can_redeliver(schedule: Schedule, skip: SkipRange, missed: MissedInstants) -> bool:
    """Return whether this is a live webhook schedule at the expected revision, with none of the times pruned."""
    is_current = schedule.definition_revision == missed.schedule_revision and schedule.deleted_ms is None
    floor_ms = schedule.pruned_before_ms
    is_kept = floor_ms is None or bool(skip.outlives_pruning) or all(at_ms > floor_ms for at_ms in missed.instants)
    return is_current and is_kept and schedule.spec.is_delivery


def _accounts_for_range(skip: SkipRange, missed: MissedInstants) -> bool:
    """Return whether the selected occurrences and the remainder add up to exactly the range."""
    parts = sorted([*((at_ms, at_ms, 1) for at_ms in missed.instants), *_remainder(missed)])
    return bool(missed.instants) and skip_ranges.is_partition(skip, parts)


def _remainder(missed: MissedInstants) -> list[skip_ranges.Part]:
    """Return the parts of a skip range that stay skipped after redelivery, as (first_ms, last_ms, count)."""
    return [(part.first_ms, part.last_ms, part.count) for part in missed.left]


CHANGES: Final[Handlers] = {Redeliver: redeliver}
