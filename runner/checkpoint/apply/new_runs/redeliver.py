"""Redelivers finished and missed webhooks."""

from typing import Final

from fencepost.models.facts import Fact
from fencepost.runner.checkpoint.apply.endpoints import NO_SUCH_ENDPOINT
from fencepost.runner.checkpoint.apply.limits import MAX_WAITING
from fencepost.runner.checkpoint.apply.new_runs import skip_ranges
from fencepost.runner.checkpoint.apply.new_runs.new_run import NewRunPlacement, planned_run
from fencepost.runner.checkpoint.apply.reopen import reopen_run
from fencepost.runner.checkpoint.apply.write_run import insert_run, run_with_history
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.ops.management_ops import MissedInstants, Redeliver
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.records import RunState, Schedule, SkipRange
from fencepost.runner.checkpoint.states import run as run_states
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.transaction import Cause, Commit, Handlers
from fencepost.runner.ids import format_timestamp
from fencepost.runner.schedule_spec import max_lateness_ms


def redeliver(commit: Commit, op: Redeliver) -> OpResult:
    """Reopen webhook runs with a new deadline and turn missed occurrences into runs; at most `MAX_WAITING` in all.

    The result lists the items that cannot be sent. If none can, the operation is refused.
    """
    if len(op.run_ids) + sum(len(each.instants) for each in op.missed) > MAX_WAITING:
        return OpResult("refused", "too_many")
    runs: list[str] = []
    omitted: list[dict[str, str]] = []
    for run_id in op.run_ids:
        refused = _reopen_delivery(commit, op, run_id)
        if refused is None:
            runs.append(run_id)
        else:
            omitted.append(refused)
    for each in op.missed:
        created = _create_missed_runs(commit, op, each)
        runs += created
        omitted += [] if created else [{"schedule_id": each.schedule_id, "why": "stale_plan"}]
    if omitted and not runs:
        why, detail = omitted[0]["why"], {key: value for key, value in omitted[0].items() if key != "why"}
        return OpResult("refused", why, detail=detail)
    return OpResult("done", detail={"runs": runs, "left": omitted})


def _reopen_delivery(commit: Commit, op: Redeliver, run_id: str) -> dict[str, str] | None:
    """Reopen a delivery with a new deadline and retry budget and return None, or return why that is impossible."""
    found = run_with_history(commit, run_id)
    if found is None:
        return {"run_id": run_id, "why": "no_such_run"}
    run, history = found
    endpoint = commit.cache.endpoint(run.namespace, run.endpoint or "")
    if endpoint is not None and endpoint.off and commit.has(Feature.REDELIVERY_CHECKS_ENDPOINT):
        return {"run_id": run_id, "state": run.state.value, "why": "endpoint_disabled"}
    violations = {
        "no_delivery": not run.is_delivery,
        "not_ended": run.ended_ms is None,
        "has_succeeded": run.state is RunState.SUCCEEDED and not op.succeeded,
        NO_SUCH_ENDPOINT: endpoint is None,
    }
    why = next((why for why, applies in violations.items() if applies), None)
    if why is not None:
        return {"run_id": run_id, "state": run.state.value, "why": why}
    schedule = commit.cache.schedule(run.schedule_id)
    assert schedule is not None, "a schedule's row outlives its runs"
    until_ms = commit.now_ms + max_lateness_ms(schedule.spec) + 1
    cause = Cause(op.operation.principal, "redeliver", fact=Fact("redelivered", until=format_timestamp(until_ms - 1)))
    result = reopen_run(commit, run, history, run_states.Reopen(until_ms), cause)
    assert result.kind == "done", "a delivery that has ended can be opened again"
    return None


def _create_missed_runs(commit: Commit, op: Redeliver, missed: MissedInstants) -> list[str]:
    """Replace missed occurrences in a skip range with runs; return their IDs, or none if the plan is stale."""
    schedule, skip = commit.cache.schedule(missed.schedule_id), _missed_range(commit, missed)
    if (
        schedule is None
        or skip is None
        or not _can_redeliver(schedule, missed)
        or not _accounts_for_range(skip, missed)
    ):
        return []
    if any(commit.cache.has_run(missed.schedule_id, at_ms) for at_ms in missed.instants):
        return []  # a forced backfill put a run inside the range
    cause = Cause(op.operation.principal, "redeliver")
    skip_ranges.replace_range(commit, skip, _remainder(missed), cause)
    created = []
    for at_ms in missed.instants:
        placement = NewRunPlacement(
            skipped=None, holds_slot=False, beside=True, apart=True, counts_from_ms=commit.now_ms
        )
        run = planned_run(commit, schedule, at_ms, placement)
        insert_run(commit, run, cause)
        created.append(run.run_id)
    return created


def _missed_range(commit: Commit, missed: MissedInstants) -> SkipRange | None:
    """Return the missed-window skip range that starts exactly at `missed.first_ms`, or None."""
    found = queries.run_or_skip_at(commit.tables, missed.schedule_id, missed.first_ms)
    is_missed = isinstance(found, SkipRange) and found.first_ms == missed.first_ms
    return found if is_missed and isinstance(found, SkipRange) and found.reason == run_states.MISSED_WINDOW else None


def _can_redeliver(schedule: Schedule, missed: MissedInstants) -> bool:
    """Return whether this is a live webhook schedule at the expected revision, with none of the times pruned."""
    is_current = schedule.definition_revision == missed.schedule_revision and schedule.deleted_ms is None
    floor_ms = schedule.pruned_before_ms
    is_kept = floor_ms is None or all(at_ms > floor_ms for at_ms in missed.instants)
    return is_current and is_kept and schedule.spec.is_delivery


def _accounts_for_range(skip: SkipRange, missed: MissedInstants) -> bool:
    """Return whether the selected occurrences and the remainder add up to exactly the range."""
    parts = sorted([*((at_ms, at_ms, 1) for at_ms in missed.instants), *_remainder(missed)])
    return bool(missed.instants) and skip_ranges.is_partition(skip, parts)


def _remainder(missed: MissedInstants) -> list[skip_ranges.Part]:
    """Return the parts of a skip range that stay skipped after redelivery, as (first_ms, last_ms, count)."""
    return [(part.first_ms, part.last_ms, part.count) for part in missed.left]


CHANGES: Final[Handlers] = {Redeliver: redeliver}
