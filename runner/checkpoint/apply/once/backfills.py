"""Applies `once` to a backfill: leaves out the periods that are held, and passes `force` on to the permit.

Over a range, `force` lifts only a possible hold. It overrides a known holder only if the request names one occurrence.
"""

from collections.abc import Iterable, Mapping
from datetime import date
from typing import NamedTuple

from fencepost.models.once import PERIOD_HELD, PERIOD_POSSIBLY_HELD, Once
from fencepost.runner.checkpoint.apply.once.holders import current_stamp, holding_for, new_stamp
from fencepost.runner.checkpoint.apply.once.second_occurrences import as_stand_in, precedes_retiming
from fencepost.runner.checkpoint.ops.schedule_ops import Backfill
from fencepost.runner.checkpoint.records import Run, RunState, Schedule
from fencepost.runner.checkpoint.states.occurrence import Verdict
from fencepost.runner.checkpoint.states.once import Holding, Stamp, with_force
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.local_dates import period_dates


class Period(NamedTuple):
    """The period of an occurrence, with the records of every other run in it."""

    stamp: Stamp
    holding: Holding


def period_of_run(commit: Commit, run: Run) -> Period | None:
    """Return None if `once` does not apply to the run."""
    stamp = current_stamp(commit, run)
    return None if stamp is None else Period(stamp, holding_for(commit, run.namespace, stamp).without(run))


def period_of_time(commit: Commit, schedule: Schedule, at_ms: int) -> Period | None:
    """Like `period_of_run`, for an occurrence that has no run."""
    stamp = new_stamp(commit, schedule, at_ms)
    return None if stamp is None else Period(stamp, holding_for(commit, schedule.spec.namespace, stamp))


def is_period_skip(verdict: Verdict) -> bool:
    """Return whether an occurrence is unresolved, and was skipped for its period. `force` alone selects it."""
    run = verdict.record
    if not isinstance(run, Run) or run.resolution is not None:
        return False
    return run.state is RunState.SKIPPED and run.reason == PERIOD_HELD


def find_blocked(commit: Commit, schedule: Schedule, op: Backfill, chosen: Mapping[int, Verdict]) -> dict[int, str]:
    """Return the chosen occurrences that their permit would skip, each with its reason. Writes nothing."""
    if _may_override_holder(op):
        return {}
    blocked: dict[int, str] = {}
    taken: set[tuple[Once, date]] = set()
    for at_ms, verdict in chosen.items():
        period = _period_of(commit, schedule, at_ms, verdict)
        if period is None or period.stamp.is_guess:
            continue  # the permit decides, by the date that the job receives
        stamp, holding = period
        keys = {(once, period_dates(once.per, stamp.day).first) for once in stamp.checks}
        if holding.state == "held" or keys & taken:
            blocked[at_ms] = PERIOD_HELD
        elif holding.state == "possibly_held" and not op.force:
            blocked[at_ms] = PERIOD_POSSIBLY_HELD
        else:
            taken |= keys
    return blocked


def find_overridden(commit: Commit, schedule: Schedule, chosen: Mapping[int, Verdict]) -> set[int]:
    """Return those occurrences of a forced backfill whose period is held or possibly held."""
    periods = {at_ms: _period_of(commit, schedule, at_ms, verdict) for at_ms, verdict in chosen.items()}
    return {at_ms for at_ms, period in periods.items() if period is not None and period.holding.blocks()}


def _period_of(commit: Commit, schedule: Schedule, at_ms: int, verdict: Verdict) -> Period | None:
    record = verdict.record
    return period_of_run(commit, record) if isinstance(record, Run) else period_of_time(commit, schedule, at_ms)


def find_stand_ins(commit: Commit, schedule: Schedule, chosen: Mapping[int, Verdict]) -> list[int]:
    """Return the chosen occurrences that an earlier calendar left behind. Call it before their skips are cleared."""
    return [at_ms for at_ms, verdict in chosen.items() if precedes_retiming(commit, schedule, verdict.record)]


def mark_stand_ins(commit: Commit, schedule: Schedule, times_ms: Iterable[int]) -> None:
    for at_ms in times_ms:
        run = queries.run_or_skip_at(commit.tables, schedule.schedule_id, at_ms)
        assert isinstance(run, Run), "it was queued a moment ago"
        commit.cache.put_run(as_stand_in(commit, run))


def force_run(commit: Commit, op: Backfill, run_id: str) -> None:
    """Store what a forced backfill has overridden for one of its runs."""
    run = commit.cache.run(run_id)
    period = None if run is None else period_of_run(commit, run)
    if run is None or period is None:
        return
    # A holder that appears while this run waits is one that nobody has chosen to override.
    may_be_held = period.holding.state == "held" or period.stamp.is_guess
    commit.cache.put_run(with_force(run, "holder" if may_be_held and _may_override_holder(op) else "possible"))


def _may_override_holder(op: Backfill) -> bool:
    return bool(op.force and op.is_single) and len(op.instants) == 1
