"""Decides what the skip of a surplus occurrence needs, from the other runs of its period. Nothing here writes.

The verdicts are those of `once`. The owner predicts them with the same functions when it checks the edit.
"""

import hashlib
from collections.abc import Iterable, Iterator, Sequence
from functools import cache, partial
from typing import Final

from msgspec.structs import replace

from fencepost.runner.checkpoint.apply.once.local_days import day_at, day_of_run, due_ms
from fencepost.runner.checkpoint.records import Run, Schedule, SkipRange
from fencepost.runner.checkpoint.states.once import VERDICTS, Result, Verdict, result_of
from fencepost.runner.checkpoint.states.outstanding import is_outstanding
from fencepost.runner.checkpoint.states.resolution import is_done
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.rerun import nearby_runs
from fencepost.runner.checkpoint.tables.schedules import coverage
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.local_dates import Dates
from fencepost.runner.schedule_spec import Holder, ServedPeriod
from fencepost.runner.target_fields import work_of
from fencepost.worker.protocol import Target

MAX_HOLDERS: Final = 8
"""How many of the newest occurrences, and of the newest manual runs, are read. A miss only makes a skip outstanding."""


def judge(holders: Iterable[Holder], period: ServedPeriod, work: str | None, followed_from_ms: int | None) -> Verdict:
    """Return what a skip in a served period needs. Only a holder with the same work spares a person the decision.

    Args:
        followed_from_ms: required dependants follow only the occurrences after this time; None if there are none.
    """
    if not period.dates:
        return "outstanding"
    dates = Dates(*period.dates)
    within = (each for each in holders if period.start_ms <= each.at_ms < period.end_ms and dates.includes(each.day))
    matching = (each for each in within if each.work == work)
    # The skip starts no dependants, so their work is lost unless the holder starts them. A manual run does not.
    results = {each.result for each in matching if followed_from_ms is None or followed_from_ms < (each.due_ms or 0)}
    return next((verdict for result, verdict in VERDICTS.items() if result in results), "outstanding")


def work_key(target: Target) -> str:
    return hashlib.sha256(work_of(target)).hexdigest()[:32]


def stored_work_key(commit: Commit, schedule: Schedule, digest: str | None) -> str | None:
    """Return the `work_key` of one of a schedule's targets; None if that is no longer stored."""
    target = None if digest is None else queries.verified_target(commit.tables, schedule.schedule_id, digest)
    return None if target is None else work_key(target)


def read_holders(commit: Commit, schedule: Schedule, before_ms: int, noted: Sequence[Holder]) -> list[Holder]:
    """Return a schedule's newest manual runs, and its newest occurrences before a time.

    Args:
        noted: its holders at a retiming. One that was done stands in for its record once retention has deleted that.
    """
    remaining = {each.at_ms: each for each in noted}
    work_of_digest = cache(partial(stored_work_key, commit, schedule))
    holders = []
    for record in _newest_records(commit, schedule, before_ms):
        at_ms = due_ms(record) if isinstance(record, Run) else record.last_ms
        known = remaining.pop(at_ms, None)
        # The edit may have changed the zone or the work. A skip stores neither, and a run has no date until its claim.
        if known is not None and (isinstance(record, SkipRange) or known.work == work_of_digest(record.digest)):
            holders.append(replace(known, result=_result_of(record)))
            continue
        if isinstance(record, Run):
            day, is_guess = day_of_run(commit, record)
            work, scheduled_ms = work_of_digest(record.digest), record.moved_ms or record.scheduled_for_ms
        else:
            day, is_guess = day_at(commit, schedule, at_ms)
            work, scheduled_ms = work_of_digest(schedule.last_digest), at_ms
        if work is not None and not is_guess:  # a wrong match would hide a loss
            holders.append(Holder(schedule.schedule_id, at_ms, scheduled_ms, day, work, _result_of(record)))
    return [*holders, *(each for each in remaining.values() if each.is_done)]


def _newest_records(commit: Commit, schedule: Schedule, before_ms: int) -> Iterator[Run | SkipRange]:
    db, schedule_id = commit.tables, schedule.schedule_id
    times_ms = coverage.recorded_times(db, schedule_id, (0, before_ms - 1), MAX_HOLDERS, newest=True)
    scheduled = [queries.run_or_skip_at(db, schedule_id, at_ms) for at_ms in sorted(times_ms)[-MAX_HOLDERS:]]
    manual = [queries.run(db, each.run_id) for each in nearby_runs.manual(db, schedule_id, 0)[:MAX_HOLDERS]]
    return filter(None, (*scheduled, *manual))


def _result_of(record: Run | SkipRange) -> Result:
    if isinstance(record, Run):
        return result_of(record)
    if is_done(record):
        return "resolved_done"
    return "outstanding" if is_outstanding(record) else "closed"
