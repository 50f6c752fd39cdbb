"""Describes who holds a period of `once`, and chooses the command for work that is skipped in it.

A command with `--force` is never an action, which a script or a button would run. It appears only in running text,
after its caution.
"""

import sqlite3
from typing import Final, NamedTuple

from msgspec.structs import replace

from fencepost.models.common import ActionForm
from fencepost.models.rerun.verdicts import ReasonForm
from fencepost.runner.checkpoint.apply.once import holders
from fencepost.runner.checkpoint.apply.once.backfills import Period, period_of_run, period_of_time
from fencepost.runner.checkpoint.apply.rerun.backfill import backfill_unsupported_reason
from fencepost.runner.checkpoint.records import Run, RunState, Schedule, SkipRange
from fencepost.runner.checkpoint.states.once import Judgement, PeriodRecord, has_had_permit, stamp_of
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.ids import format_timestamp
from fencepost.runner.management.advice.offers import offer
from fencepost.runner.management.advice.rerun.edit_history import edited_keys
from fencepost.runner.params import default_target
from fencepost.worker.protocol import Target

_RESULTS: Final = {
    "unfinished": "is unfinished",
    "succeeded": "has succeeded",
    "resolved_done": "is resolved as done",
    "outstanding": "is outstanding",
    "closed": "has ended without success",
}


class Blocked(NamedTuple):
    """Work that never launched, and that another run's hold keeps from launching.

    Attributes:
        is_match: the holder of `judgement` has the same `once`, work and parameters.
    """

    period: Period
    judgement: Judgement
    is_match: bool


def describe_holder(holder: PeriodRecord) -> str:
    """Return a noun phrase with the holder's result."""
    if holder.run_id is None:
        outcome = "done" if holder.result == "resolved_done" else "not needed"
        if holder.is_period_resolution:
            return f"a resolution made at {format_timestamp(holder.at_ms)}, which records it as {outcome}"
        return f"the occurrence due {format_timestamp(holder.until_ms)}, which is resolved as {outcome}"
    is_closed_by_person = holder.role == "decided" and holder.result == "closed"
    result = "a person cancelled or resolved" if is_closed_by_person else _RESULTS[holder.result]
    return f"{'run' if holder.is_scheduled else 'manual run'} {holder.run_id}, which {result}"


def find_block(commit: Commit, schedule: Schedule, record: Run | SkipRange) -> Blocked | None:
    """Return what keeps a finished run, or the first occurrence of a range, from launching; None if `once` does not."""
    if isinstance(record, Run):
        period = period_of_run(commit, record)
        if period is None or has_had_permit(period.stamp, commit.cache.attempts(record.run_id)):
            return None
        force, work = period.stamp.force, holders.work_of_run(commit, record, period.stamp)
    else:
        period = period_of_time(commit, schedule, record.first_ms)
        if period is None:
            return None
        force, work = None, holders.work_of_occurrence(schedule.spec, period.stamp.day)
    if period.stamp.is_guess or not period.holding.blocks(force):
        return None
    judgement = period.holding.judge(work)
    match = next((each for each in period.holding.holders if each.matches(work)), None)
    if judgement.verdict == "outstanding" and match is not None:
        judgement = judgement._replace(holder=match)
    return Blocked(period, judgement, match is not None)


def awaited_holder(db: sqlite3.Connection, record: Run | SkipRange | None) -> Run | None:
    """Return the matching holder on whose result a skipped run depends."""
    stamp = stamp_of(record) if isinstance(record, Run) and record.state is RunState.SKIPPED else None
    if stamp is None or stamp.held_by is None or stamp.verdict not in {"waiting", "covered"}:
        return None
    return queries.run(db, stamp.held_by)


def holder_run(commit: Commit, holder: PeriodRecord | None) -> Run | None:
    """Return a holder's run, unless it has none or that was pruned."""
    return None if holder is None or holder.run_id is None else commit.cache.run(holder.run_id)


def target_of(commit: Commit, record: Run | SkipRange) -> Target | None:
    """Return what a run executes, or what a backfill of a range would."""
    if isinstance(record, Run):
        return queries.verified_target(commit.cache.db, record.schedule_id, record.digest)
    (schedule,) = commit.cache.load_schedules([record.schedule_id])
    return None if schedule.deleted_ms is not None else default_target(schedule.spec)


def reason_of(commit: Commit, record: Run | SkipRange, blocked: Blocked) -> ReasonForm:
    """Return the evidence that precedes a forced run. It names keys and no values, because it reaches pages."""
    holder = blocked.judgement.holder
    if holder is None:
        return ReasonForm(
            "period_held", "Its period may have run in lost or pruned history, or under another scheduler."
        )
    other = holder_run(commit, holder)
    own, theirs = target_of(commit, record), None if other is None else target_of(commit, other)
    keys = () if own is None or theirs is None else tuple(edited_keys(theirs, own))
    described = describe_holder(holder)
    stamp = None if other is None else stamp_of(other)
    created_under = None if stamp is None else stamp.created_under
    if other is not None and created_under != blocked.period.stamp.once:
        described += ", but predates this `once`"  # which may be the only reason that it does not match
    differences = f", and differs in {', '.join(keys)}" if keys else ""
    return ReasonForm("period_held", f"Its period is held by {described}{differences}.", keys=keys)


def advise_force(commit: Commit, schedule: Schedule, record: Run | SkipRange) -> str:
    """Return how to run blocked work nevertheless. Print it only after the caution of `reason_of`."""
    at_ms = record.first_ms if isinstance(record, SkipRange) else record.scheduled_for_ms
    if at_ms is None or schedule.deleted_ms is not None or backfill_unsupported_reason(schedule, replays=True):
        return "If it was not done, `fencepost docs jobs/once#a-second-run` explains how to force a run."
    at = format_timestamp(at_ms)
    action = ActionForm(verb="backfill", schedule=schedule.spec.qualified_name, first=at, last=at)
    command = offer(commit, replace(action, include_skipped=True, force=True)).command
    return f"If it was not done, force a run: `{command}`."
