"""Reads who holds a period. Nothing here writes, so previews and advice can call it with `Commit.read_only`."""

from datetime import date, timedelta

from msgspec.structs import replace

from fencepost.models.once import Once
from fencepost.runner.checkpoint.apply.once.local_days import day_at, day_of_run, due_ms
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.records import Run, Schedule
from fencepost.runner.checkpoint.states import once as rules
from fencepost.runner.checkpoint.states.occurrence import coverage_of, was_left_out
from fencepost.runner.checkpoint.states.once import Holding, Stamp
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.once import period_records
from fencepost.runner.checkpoint.tables.schedules import coverage
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.local_dates import local_date, period_dates
from fencepost.runner.params import default_target
from fencepost.runner.schedule_spec import ScheduleSpec


def is_under_once(commit: Commit, run: Run) -> bool:
    """Return whether `once` applies to a run. This is all that other work pays for it."""
    return run.once is not None or bool(commit.cache.schedule_of(run).spec.once)


def new_stamp(commit: Commit, schedule: Schedule, at_ms: int, *, is_manual: bool = False) -> Stamp | None:
    """Return the stamp of a run that is created now for a time; None if `once` does not apply to it."""
    if schedule.once_history is None and not schedule.spec.once:
        return None
    day, is_guess = day_at(commit, schedule, at_ms, is_manual=is_manual)
    current = schedule.spec.once or None
    former = None if is_manual else _former_once(schedule, day, is_guess=is_guess)
    once = former or current
    if once is None:
        return None
    stamp = Stamp(day, (once,), created_under=once, is_guess=is_guess)
    if former is None and not is_manual and _predates_periods(commit, schedule, at_ms):
        stamp = replace(stamp, created_under=None)
    return stamp if current is None else rules.with_check(stamp, current)


def _predates_periods(commit: Commit, schedule: Schedule, at_ms: int) -> bool:
    """Return whether a time precedes both the current calendar and the current `once`.

    It may then be one day of a job that has since become monthly, however late a backfill or an upstream creates its run.
    """
    history = rules.history_of(schedule)
    if history is None or at_ms > history.since_ms or not commit.has(Feature.ONCE_ACROSS_EDITS):
        return False
    root = coverage.root_of(commit.tables, schedule)
    covered = coverage_of(root)
    return covered.created_ms < at_ms <= covered.retimed_ms and not was_left_out(root, at_ms)


def _former_once(schedule: Schedule, day: date, *, is_guess: bool) -> Once | None:
    """Return the `once` under which a manual run replaced the occurrence of a date, if that has been edited since."""
    # A guess may be a day off. The permit then checks the period of the date that the job receives.
    margin = timedelta(days=1 if is_guess else 0)
    for replaced in rules.replaced_periods(schedule):
        first, last = replaced.period
        if first - day <= margin and day - last <= margin:
            return replaced.once
    return None


def current_stamp(commit: Commit, run: Run) -> Stamp | None:
    """Return a run's stamp with its schedule's current `once` and its claim's date; None if `once` does not apply."""
    once = commit.cache.schedule_of(run).spec.once
    stamp = rules.stamp_of(run)
    if stamp is None:
        return adopted_stamp(commit, run, once) if once else None
    if once:
        stamp = rules.with_check(stamp, once)
    if stamp.role == "launched":
        return stamp  # its records are stored under that date
    if run.utc_offset_s is not None:
        day = local_date(due_ms(run), run.utc_offset_s)
        return stamp if day == stamp.day and not stamp.is_guess else replace(stamp, day=day, is_guess=False)
    if stamp.is_guess:
        day, is_guess = day_of_run(commit, run)
        return replace(stamp, day=day, is_guess=is_guess)
    return stamp


def adopted_stamp(commit: Commit, run: Run, once: Once) -> Stamp:
    """Return the first stamp of a run that was created without `once`."""
    day, is_guess = day_of_run(commit, run)
    return Stamp(day, (once,), is_guess=is_guess)


def holding_of(commit: Commit, namespace: str, once: Once, day: date) -> Holding:
    """Return the records of the period that contains a local date."""
    return Holding(period_records.within(commit.cache.db, namespace, once.id, period_dates(once.per, day)))


def holding_for(commit: Commit, namespace: str, stamp: Stamp) -> Holding:
    """Return the records of a run's period under each `once` that applies to it, its own included."""
    records = [each for once in stamp.checks for each in holding_of(commit, namespace, once, stamp.day).records]
    return Holding(records)


def has_records(commit: Commit, namespace: str, stamp: Stamp) -> bool:
    """Return whether `holding_for` would find any record. This is faster, and an ordinary run finds none."""
    db = commit.cache.db
    for once in stamp.checks:
        if period_records.has_any(db, namespace, once.id, period_dates(once.per, stamp.day)):
            return True
    return False


def work_of_run(commit: Commit, run: Run, stamp: Stamp) -> str | None:
    """Return a stored run's `work_key`; None if it matches no other run."""
    if stamp.created_under is None or stamp.is_guess or stamp.is_second:
        return None
    schedule = commit.cache.schedule_of(run)
    if run.digest == schedule.digest:  # the usual case, which needs no query
        return rules.work_key(stamp.created_under, stamp.day, default_target(schedule.spec))
    target = queries.verified_target(commit.cache.db, run.schedule_id, run.digest)
    return None if target is None else rules.work_key(stamp.created_under, stamp.day, target)


def work_of_occurrence(spec: ScheduleSpec, day: date) -> str | None:
    """Return the `work_key` of a definition's occurrence on a local date; None without `once`."""
    return rules.work_key(spec.once, day, default_target(spec)) if spec.once else None


def is_blocked(commit: Commit, schedule: Schedule, at_ms: int) -> bool:
    """Return whether a new occurrence is skipped at once. If its date is a guess, that is left to its permit."""
    stamp = new_stamp(commit, schedule, at_ms)
    if stamp is None or stamp.is_guess:
        return False
    return holding_for(commit, schedule.spec.namespace, stamp).blocks()
