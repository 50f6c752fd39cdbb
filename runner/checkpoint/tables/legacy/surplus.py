"""Decides whether an occurrence that is not idempotent is *surplus*: a retiming would repeat its period's work.

Up to 0.12.0, the owner counted a period's occurrences at such an edit, and the schedule stored the result as a
`ServedPeriod`. That also applies to its dependants, which share its times. Each schedule's own history then decides.
No check of the cluster version is needed, because no version before 10 stores such a period, and
each period says whether it guards work that declares nothing. No version before 12 stores a stand-in, or `dates`.
"""

import sqlite3
from collections.abc import Iterator, Sequence
from datetime import date
from typing import Final

from msgspec.structs import replace

from fencepost.models.common import Launch
from fencepost.runner.checkpoint.limits import MAX_CHAIN
from fencepost.runner.checkpoint.records import Head, Run, RunState, Schedule, SkipRange
from fencepost.runner.checkpoint.states.occurrence import EARLIER_DEFINITION, PRUNED, RESTORED, classify_run
from fencepost.runner.checkpoint.states.once import ref_of, stamp_of
from fencepost.runner.checkpoint.states.resolution import is_done
from fencepost.runner.checkpoint.states.run import TERMINAL
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.dependants import predecessors
from fencepost.runner.checkpoint.tables.once import period_records
from fencepost.runner.checkpoint.tables.rerun import nearby_runs
from fencepost.runner.checkpoint.tables.rows import SKIP_COLUMNS
from fencepost.runner.local_dates import Dates, local_date
from fencepost.runner.schedule_spec import After, ServedPeriod, at_times

MAX_RECORDS: Final = 200
"""How many runs, and how many skips, a search reads. A period that is compared has half as many occurrences."""
MAX_FORMER_IDS: Final = 8
"""How many removed schedules a period names. A full list may lack the one that ran."""
_DAY_MS: Final = 86_400_000
_MAX_DAYS: Final = {"day": 1, "week": 7, "month": 31, "quarter": 92, "year": 366}

_SKIPS_FROM: Final = (
    f"SELECT {SKIP_COLUMNS} FROM skips WHERE schedule_id = ? AND first_ms >= ? ORDER BY first_ms LIMIT ?"  # noqa: S608 - constants only
)
_RUN_TIMES: Final = """
    SELECT scheduled_for_ms FROM runs WHERE schedule_id = ? AND scheduled_for_ms < ?
    ORDER BY scheduled_for_ms DESC LIMIT ?"""
_SKIP_TIMES: Final = "SELECT first_ms FROM skips WHERE schedule_id = ? AND first_ms < ? ORDER BY first_ms DESC LIMIT ?"
# A trigger's ID is its idempotency key, which sorts by time.
_MANUAL_RUNS: Final = """
    SELECT triggered_ms, run_id FROM runs INDEXED BY runs_triggered
    WHERE schedule_id = ? AND trigger_id IS NOT NULL ORDER BY trigger_id DESC LIMIT ?"""
_LAST_IN_STATE: Final = """
    SELECT scheduled_for_ms, run_id FROM runs INDEXED BY runs_of_schedule
    WHERE schedule_id = ? AND state = ? AND scheduled_for_ms < ? ORDER BY run_id DESC LIMIT ?"""
_UNFINISHED: Final = tuple(state.value for state in RunState if state not in TERMINAL)


def may_be_surplus(schedule: Schedule, at_ms: int) -> bool:
    """Return False if the schedule's row alone rules it out, which spares an ordinary occurrence the queries."""
    if schedule.spec.idempotent is not False and not schedule.spec.is_undeclared:
        return False
    return isinstance(schedule.spec.trigger, After) or any(each.covers(at_ms) for each in schedule.served_periods)


def is_surplus(db: sqlite3.Connection, head: Head, schedule: Schedule, at_ms: int) -> bool:
    """Return whether an occurrence must not start by itself, because its period has had its runs."""
    if not may_be_surplus(schedule, at_ms):
        return False
    upstreams = list(upstreams_of(db, schedule))
    covering = [period for period in _guarding_periods(schedule, upstreams) if period.covers(at_ms)]
    root = upstreams[-1] if upstreams else schedule
    if not covering or at_ms in at_times(root.spec.trigger):
        return False
    if any(_runs_only_by_force(db, upstream, at_ms) for upstream in upstreams):
        return False  # a person decides once for the whole chain
    if upstreams and (day := _day_of_requested_run(db, root, at_ms)) is not None:
        # The run of an omitted period has its former time, but the date of its former zone.
        covering = [period for period in covering if not period.dates or Dates(*period.dates).includes(day)]
    return any(_may_have_run_in(db, head, schedule, period) for period in covering)


def _day_of_requested_run(db: sqlite3.Connection, schedule: Schedule, at_ms: int) -> date | None:
    """Return the local date of an occurrence that a person has rerun or backfilled, if its job has received one."""
    run = queries.run_or_skip_at(db, schedule.schedule_id, at_ms)
    if not isinstance(run, Run) or run.backlog != "backfill" or run.utc_offset_s is None:
        return None
    return local_date(at_ms, run.utc_offset_s)


def has_served_period(db: sqlite3.Connection, head: Head, schedule: Schedule, at_ms: int) -> bool:
    """Return whether a dependant's occurrence would be surplus once its skipped upstream can no longer be forced."""
    if not may_be_surplus(schedule, at_ms):
        return False
    periods = _guarding_periods(schedule, list(upstreams_of(db, schedule)))
    return any(period.covers(at_ms) and _may_have_run_in(db, head, schedule, period) for period in periods)


def periods_covering(db: sqlite3.Connection, schedule: Schedule, at_ms: int) -> list[ServedPeriod]:
    """Return the served periods that have no room for an occurrence. A surplus one has at least one."""
    return [period for period in _periods_of(schedule, list(upstreams_of(db, schedule))) if period.covers(at_ms)]


def is_guarded_by_once(db: sqlite3.Connection, head: Head, schedule: Schedule, at_ms: int) -> bool:
    """Return whether a retiming added an occurrence, and every run that it could repeat has a record under `once`.

    If its period is free, it then only looked like a repeat, as after a change of zone.
    """
    once, periods = schedule.spec.once, periods_covering(db, schedule, at_ms)
    # Only a forced run makes the dependants follow, and they may have no `once`.
    if not once or not periods or nearby_runs.dependants(db, *schedule.spec.full_name):
        return False
    # A job that was monthly repeats its month on a free day. The further day allows for DST.
    longest_ms = (_MAX_DAYS[once.per] + 1) * _DAY_MS
    for period in periods:
        if period.is_merged or period.end_ms - period.start_ms >= longest_ms:
            return False
        if period.start_ms <= (head.restored_ms or -1):
            return False
        formers = (queries.schedule(db, schedule_id) for schedule_id in period.former_ids)
        if any(each is None or each.spec.once != once for each in formers):
            return False
    return True


def skips_held_by(db: sqlite3.Connection, schedule: Schedule, at_ms: int) -> list[SkipRange]:
    """Return the unresolved surplus skips for which a run or skip at this time may account, oldest first."""
    # A manual run can follow the skip. Its periods are not enough to find a skip, because an edit may have dropped them.
    periods = _periods_of(schedule, list(upstreams_of(db, schedule)))
    from_ms = min([at_ms, *(each.start_ms for each in periods if each.start_ms <= at_ms < each.end_ms)])
    skips = (SkipRange(*row) for row in db.execute(_SKIPS_FROM, (schedule.schedule_id, from_ms, MAX_RECORDS)))
    return [each for each in skips if each.reason == EARLIER_DEFINITION and each.resolution is None]


def counterparts(
    schedule: Schedule, upstreams: Sequence[Schedule], first_ms: int, last_ms: int, *, only_guarded: bool = False
) -> Iterator[tuple[str, int, int]]:
    """Yield the schedule ID and inclusive span of the occurrences that a retiming has made the same work as these.

    After a move from 06:00 to 07:00, each of that day's two occurrences is the other's counterpart.

    Args:
        only_guarded: leave out the periods that the schedule may repeat.
    """
    find_periods = _guarding_periods if only_guarded else _periods_of
    for period in find_periods(schedule, upstreams):
        if period.until_ms <= period.from_ms:
            continue  # the edit added no occurrence
        if period.start_ms <= last_ms and first_ms < period.from_ms:
            yield schedule.schedule_id, period.from_ms, period.until_ms - 1
        if period.from_ms <= last_ms and first_ms < period.until_ms:
            for schedule_id in (schedule.schedule_id, *period.former_ids):
                yield schedule_id, period.start_ms, period.from_ms - 1


def periods_to_skip(db: sqlite3.Connection, head: Head, chain: Sequence[Schedule]) -> list[ServedPeriod]:
    """Return the periods whose coming occurrences a schedule, or one of the upstreams after it in `chain`, would skip."""
    found = []
    for index, schedule in enumerate(chain):
        coming = (each for each in _guarding_periods(schedule, chain[index + 1 :]) if each.until_ms > head.now_ms)
        found += [each for each in coming if _may_have_run_in(db, head, schedule, each)]
    return found


def _guarding_periods(schedule: Schedule, upstreams: Sequence[Schedule]) -> Iterator[ServedPeriod]:
    return (period for period in _periods_of(schedule, upstreams) if period.guards(schedule.spec))


def _periods_of(schedule: Schedule, upstreams: Sequence[Schedule]) -> Iterator[ServedPeriod]:
    yield from schedule.served_periods
    for upstream in upstreams:
        # The schedules that an upstream replaced did its work, not this one's.
        yield from (replace(period, former_ids=()) for period in upstream.served_periods)


def _may_have_run_in(db: sqlite3.Connection, head: Head, schedule: Schedule, period: ServedPeriod) -> bool:
    if period.is_merged:
        return True
    if last_possible_run_ms(db, head, schedule, period.former_ids, period.from_ms) >= period.start_ms:
        return True
    # A person may have made up for the missed occurrence, before or after the edit.
    return last_manual_run_ms(db, head, schedule, period.former_ids, period.end_ms) >= period.start_ms


def last_manual_run_ms(
    db: sqlite3.Connection, head: Head, schedule: Schedule, former_ids: Sequence[str], before_ms: int
) -> int:
    """Like `last_possible_run_ms`, for the times at which manual runs were triggered.

    Parameters are ignored: a run with a corrected value, or an earlier default, can be the same work.
    """
    times_ms = [-1]
    for schedule_id in (schedule.schedule_id, *former_ids):
        rows = sorted(db.execute(_MANUAL_RUNS, (schedule_id, MAX_RECORDS)), reverse=True)
        for count, (at_ms, run_id) in enumerate(rows, 1):
            run = queries.run(db, run_id) if at_ms < before_ms else None
            has_unread_runs = count == MAX_RECORDS
            if has_unread_runs or (run is not None and _may_have_run(db, head, run)):
                times_ms.append(at_ms)
                break
    return min(max(times_ms), before_ms - 1)


def last_possible_run_ms(
    db: sqlite3.Connection, head: Head, schedule: Schedule, former_ids: Sequence[str], before_ms: int
) -> int:
    """Return the latest earlier time whose occurrence is unfinished, may have run or is resolved as done; else -1.

    Where history is lost, this is the end of the loss.

    Args:
        former_ids: removed schedules whose work this one continues.
    """
    if len(former_ids) >= MAX_FORMER_IDS:
        return before_ms - 1
    times_ms = [head.restored_ms, *_possible_run_times(db, head, schedule, before_ms)]
    for schedule_id in former_ids:
        former = queries.schedule(db, schedule_id)
        times_ms += [before_ms] if former is None else _possible_run_times(db, head, former, before_ms)
    times_ms += _unfinished_upstream_times(db, schedule, before_ms)
    latest_ms = max((at_ms for at_ms in times_ms if at_ms is not None), default=-1)
    return min(latest_ms, before_ms - 1)


def _unfinished_upstream_times(db: sqlite3.Connection, schedule: Schedule, before_ms: int) -> Iterator[int]:
    """Yield the latest times for which a dependant waits. It has no record of those."""
    for upstream in upstreams_of(db, schedule):
        for state in _UNFINISHED:
            rows = db.execute(_LAST_IN_STATE, (upstream.schedule_id, state, before_ms, MAX_RECORDS)).fetchall()
            for count, (at_ms, run_id) in enumerate(rows, 1):
                if count == MAX_RECORDS or not _has_lost_its_period(db, run_id):
                    yield at_ms
                    break


def _has_lost_its_period(db: sqlite3.Connection, run_id: str) -> bool:
    """Return whether a stand-in will be skipped at its permit, because another run has launched for its period."""
    run = queries.run(db, run_id)
    stamp = None if run is None else stamp_of(run)
    if run is None or stamp is None or not stamp.is_stand_in or stamp.is_guess or stamp.force == "holder":
        return False
    records = period_records.within(db, run.namespace, stamp.once.id, stamp.period)
    launched = {each.ref for each in records if each.role == "launched"}
    return bool(launched) and ref_of(run) not in launched


def _possible_run_times(db: sqlite3.Connection, head: Head, schedule: Schedule, before_ms: int) -> Iterator[int]:
    """Yield the latest time that each kind of evidence gives for one schedule."""
    if schedule.pruned_before_ms is not None:
        yield schedule.pruned_before_ms
    if schedule.move_state.lost_until_ms:
        yield schedule.move_state.lost_until_ms
    if schedule.predecessor_until_ms is not None and predecessors.has_known_predecessor(schedule):
        yield schedule.predecessor_until_ms
    yield from (last_ms for first_ms, last_ms in schedule.early_spans_ms if first_ms < before_ms)
    yield from _recorded_run_times(db, head, schedule.schedule_id, before_ms)


def _recorded_run_times(db: sqlite3.Connection, head: Head, schedule_id: str, before_ms: int) -> Iterator[int]:
    for query in (_RUN_TIMES, _SKIP_TIMES):
        for (at_ms,) in db.execute(query, (schedule_id, before_ms, MAX_RECORDS)).fetchall():
            record = queries.run_or_skip_at(db, schedule_id, at_ms)
            if record is not None and _may_have_run(db, head, record):
                yield record.last_ms if isinstance(record, SkipRange) else at_ms
                break


def _may_have_run(db: sqlite3.Connection, head: Head, record: Run | SkipRange) -> bool:
    if isinstance(record, Run):
        return classify_run(head, record, queries.attempts(db, record.run_id)).launch is Launch.POSSIBLE
    return is_done(record) or record.reason in {"shadow", RESTORED, PRUNED}


def _runs_only_by_force(db: sqlite3.Connection, upstream: Schedule, at_ms: int) -> bool:
    """Return whether an upstream occurrence was forced, or is skipped until it is."""
    record = queries.run_or_skip_at(db, upstream.schedule_id, at_ms)
    if isinstance(record, Run):
        return record.backlog == "forced"
    return record is not None and record.reason == EARLIER_DEFINITION and record.resolution is None


def upstreams_of(db: sqlite3.Connection, schedule: Schedule) -> Iterator[Schedule]:
    """Yield the schedules up a chain, nearest first."""
    for _ in range(MAX_CHAIN):
        trigger = schedule.spec.trigger
        if not isinstance(trigger, After):
            return
        upstream = queries.schedule_named(db, schedule.spec.namespace, trigger.schedule)
        if upstream is None:
            return
        yield upstream
        schedule = upstream
