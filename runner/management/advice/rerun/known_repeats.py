"""Finds past work that a rerun or backfill is known to repeat, so that only `succeeded` runs it.

It is known to repeat work that a person has reported as partly done, and work that a manual run with the same period
and parameters has done or is doing. That includes the work of each dependant that its success would start. Likewise, a
manual run's work may have been done by its period's occurrence. Under `once` neither counts, because the permit decides
between the two runs.

The owner refuses such a request before it proposes it, because periods need the calendar.
"""

import sqlite3
from collections import defaultdict
from collections.abc import Hashable, Iterator, Sequence
from datetime import UTC
from typing import Final, NamedTuple

from fencepost.duration import MS_PER
from fencepost.models.once import PERIOD_OMITTED
from fencepost.models.outstanding.resolutions import PARTLY_DONE
from fencepost.models.outstanding.resolve_commands import format_resolve
from fencepost.models.rerun.verdicts import MAY_HAVE_RUN, SUCCEEDED, Assessment
from fencepost.models.schedules import REPEATS_MANUAL_RUN
from fencepost.runner.calendar.periods import Unit, period_of, unit_of
from fencepost.runner.checkpoint.apply.rerun.backfill import occurrence_run_id
from fencepost.runner.checkpoint.apply.rerun.follow_edit import trigger_values
from fencepost.runner.checkpoint.records import Run, RunState, Schedule
from fencepost.runner.checkpoint.states.completion import HAS_SUCCEEDED
from fencepost.runner.checkpoint.states.dependency import Upstream
from fencepost.runner.checkpoint.states.run import TERMINAL
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.access import events
from fencepost.runner.checkpoint.tables.rerun import nearby_runs
from fencepost.runner.checkpoint.tables.schedules import coverage
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.ids import format_timestamp
from fencepost.runner.management.advice.rerun.edit_history import edited_keys
from fencepost.runner.management.advice.rerun.manual_params import default_params, has_default_params, have_other_params
from fencepost.runner.management.advice.rerun.manual_period import ManualPeriod
from fencepost.runner.management.advice.rerun.repeat_evidence import has_harmful_effects, is_harmful_to_repeat
from fencepost.runner.management.advice.rerun.rerun_dependants import follow_success
from fencepost.runner.management.forms.advice import Advice

REPEAT_CODES: Final = frozenset({PARTLY_DONE, REPEATS_MANUAL_RUN})
_OVERRIDE: Final = "--succeeded (succeeded=True in Python)"


class Repeat(NamedTuple):
    """Why running some work would repeat an effect.

    Attributes:
        selector: the arguments with which `resolve` closes the work that would be repeated.
        other: the run that has done that work or is doing it; None if the work is partly done.
        is_of_dependant: resolving it lets the requested work run.
        is_before_move: `other` is of the namespace that the schedule was moved from.
        is_edited: `other` executes something else, so it may have done other work.
    """

    selector: str
    other: Run | None = None
    is_of_dependant: bool = False
    is_before_move: bool = False
    is_edited: bool = False

    @property
    def code(self) -> str:
        if self.is_before_move:
            return HAS_SUCCEEDED
        return PARTLY_DONE if self.other is None else REPEATS_MANUAL_RUN

    @property
    def kind(self) -> str:
        """The value of `repeats` in a run's details."""
        return PARTLY_DONE if self.other is None else "dependant" if self.is_of_dependant else "manual_run"

    def judge(self, doubt: Assessment) -> Assessment:
        """Return the verdict on the requested work. It has succeeded once the run that does the same work has."""
        is_same_work = not (
            self.is_of_dependant or self.is_edited or any(each.code == "edited" for each in doubt.reasons)
        )
        is_done = is_same_work and self.other is not None and self.other.state in TERMINAL
        return Assessment(SUCCEEDED if is_done or doubt.verdict == SUCCEEDED else MAY_HAVE_RUN, doubt.reasons)

    @property
    def advice(self) -> Advice:
        command = format_resolve(self.selector)
        if (other := self.other) is None:
            fix = f"do the rest by hand, and run {{}}; to repeat that part, add {_OVERRIDE}"
            return Advice("the work was reported as partly done", fix, command)
        result = "has succeeded in" if other.state in TERMINAL else f"is {other.state.value} for"
        if self.is_before_move:
            subject = f"run {other.run_id} of {other.namespace}/{other.schedule}, since deleted,"
            return Advice(f"{subject} {result} the same period", f"if that was other work, add {_OVERRIDE}")
        subject = f"{'manual' if other.scheduled_for_ms is None else 'scheduled'} run {other.run_id}"
        if self.is_of_dependant:
            subject += f" of the dependant {other.namespace}/{other.schedule}"
        return Advice(
            f"{subject} {result} the same period, so this would probably repeat its work",
            f"once it has done that work, {'first ' * self.is_of_dependant}run {{}}; for other work, add {_OVERRIDE}",
            command,
        )


def find_repeat_of_run(commit: Commit, run: Run) -> Repeat | None:
    """Return what the rerun of a finished run would repeat."""
    db, schedule = commit.cache.db, commit.cache.schedule_of(run)  # a flush would evict the finished runs
    if run.is_delivery:
        return None  # its receiver drops a repeated key
    if events.is_partly_done(db, run):
        return Repeat(run.run_id)
    if run.is_job or run.is_notification:
        return None
    if is_harmful_to_repeat(commit, run) and (other := _find_making_up_run(db, schedule, run)):
        return Repeat(run.run_id, other, is_edited=_differ_in_work(db, run, other))
    at_ms = run.scheduled_for_ms
    return None if at_ms is None else _find_in_dependants(commit, schedule, [at_ms]).get(at_ms)


def find_repeats_of_occurrences(commit: Commit, schedule: Schedule, times_ms: Sequence[int]) -> dict[int, Repeat]:
    """Return what a backfill of these ascending times would repeat, by time."""
    if not times_ms:
        return {}
    since_ms = _earliest_period_ms(commit.cache.db, schedule, times_ms[0])
    repeats = _find_in_dependants(commit, schedule, times_ms) | _find_in_schedule(commit, schedule, times_ms, since_ms)
    for at_ms in times_ms:
        skipped = queries.run(commit.tables, occurrence_run_id(commit.head, schedule, at_ms))
        if skipped is not None and not skipped.is_delivery and events.is_partly_done(commit.tables, skipped):
            repeats[at_ms] = Repeat(skipped.run_id)
    return repeats


def find_repeats_among(commit: Commit, runs: Sequence[Run]) -> Iterator[str]:
    """Yield the IDs of the manual runs that would repeat another of these, if all were rerun at once."""
    db = commit.cache.db
    triggered = {run.schedule_id for run in runs if run.trigger_id is not None and is_harmful_to_repeat(commit, run)}
    kept = defaultdict[Hashable, list[ManualPeriod]](list)
    for run in sorted(runs, key=lambda each: (each.scheduled_for_ms is None, each.run_id)):
        schedule = commit.cache.schedule_of(run)
        if run.schedule_id not in triggered or schedule.spec.once:
            continue
        period, values = ManualPeriod(db, schedule, run), trigger_values(db, run) or default_params(schedule)
        alike = kept[run.schedule_id, period.span.start_ms, frozenset(values.items())]
        if run.trigger_id and period.has_calendar and any(period.may_do_work_of(each.time) for each in alike):
            yield run.run_id
        else:
            alike.append(period)


def needs_single_rerun(commit: Commit, run: Run) -> bool:
    """Return whether a bulk rerun passes over a run, because its work may be done and is harmful to repeat."""
    return has_harmful_effects(commit, run) or find_repeat_of_run(commit, run) is not None


def _differ_in_work(db: sqlite3.Connection, one: Run, other: Run) -> bool:
    first, second = (queries.verified_target(db, each.schedule_id, each.digest) for each in (one, other))
    return first is None or second is None or bool(edited_keys(first, second))


def _find_making_up_run(db: sqlite3.Connection, schedule: Schedule, run: Run) -> Run | None:
    # A manual run that had finished before this run was created was an extra one. But an omitted period gets its run
    # only at its former time, and the apply's warning may have been acted on before then.
    since_ms = 0 if run.reason == PERIOD_OMITTED else run.created_ms
    for period in _manual_periods(db, schedule, since_ms):
        manual = period.run
        has_period = manual.run_id != run.run_id and period.may_do_work_of(period.time_of_run(run))
        if has_period and not have_other_params(db, run, manual):
            return manual
    return _find_occurrence_since(db, schedule, run) if run.scheduled_for_ms is None else None


def _find_occurrence_since(db: sqlite3.Connection, schedule: Schedule, manual: Run) -> Run | None:
    """Return a scheduled run of a manual run's period that is unfinished, or has succeeded since the trigger.

    A resolution does not count, because `trigger` advises one so that the manual run can stand in.
    """
    if schedule.spec.once:
        return None
    period = ManualPeriod(db, schedule, manual)
    for each in nearby_runs.scheduled_from(db, schedule.schedule_id, period.span.start_ms, period.span.end_ms - 1):
        has_succeeded = each.state is RunState.SUCCEEDED and (each.ended_ms or 0) >= manual.created_ms
        run = queries.run(db, each.run_id) if has_succeeded or each.state not in TERMINAL else None
        if run and period.may_do_work_of(period.time_of_run(run)) and not have_other_params(db, manual, run):
            return run
    return None


def _find_in_dependants(commit: Commit, upstream: Schedule, times_ms: Sequence[int]) -> dict[int, Repeat]:
    repeats = {}
    since_ms = _earliest_period_ms(commit.cache.db, upstream, times_ms[0])  # its whole chain has one calendar
    for dependant in _downstream(commit, upstream):
        for at_ms, repeat in _find_in_schedule(commit, dependant, times_ms, since_ms).items():
            run_id = occurrence_run_id(commit.head, upstream, at_ms)
            success = Upstream(run_id=run_id, at_ms=at_ms, succeeded=True, is_backfilled=True)
            started = (
                each.schedule for each in follow_success(commit, upstream.spec.full_name, success) if each.starts
            )
            if at_ms not in repeats and dependant.spec.qualified_name in started:
                repeats[at_ms] = repeat._replace(is_of_dependant=True)
    return repeats


def _downstream(commit: Commit, upstream: Schedule) -> Iterator[Schedule]:
    for dependant in commit.cache.load_schedules(commit.cache.dependants(*upstream.spec.full_name)):
        yield dependant
        yield from _downstream(commit, dependant)


def _find_in_schedule(commit: Commit, schedule: Schedule, times_ms: Sequence[int], since_ms: int) -> dict[int, Repeat]:
    """Match a schedule's own manual runs since a time with occurrences that never launched."""
    db, repeats = commit.cache.db, dict[int, Repeat]()
    for period in _manual_periods(db, schedule, since_ms):
        if not is_harmful_to_repeat(commit, period.run) or not has_default_params(db, schedule, period.run):
            continue
        for at_ms in times_ms:
            if at_ms not in repeats and period.may_do_work_at(at_ms):
                record, at = queries.run_or_skip_at(db, schedule.schedule_id, at_ms), format_timestamp(at_ms)
                by_time = f"{schedule.spec.qualified_name} --from {at} --to {at}"
                repeats[at_ms] = Repeat(record.run_id if isinstance(record, Run) else by_time, period.run)
    return repeats


def _earliest_period_ms(db: sqlite3.Connection, schedule: Schedule, at_ms: int) -> int:
    """Return a time before which an occurrence's period cannot begin, whatever its zone."""
    unit = unit_of(coverage.root_of(db, schedule).spec.trigger) or Unit.DAY
    return period_of(unit, max(0, at_ms - MS_PER["d"]), 0).span_in(UTC).start_ms - MS_PER["d"]


def _manual_periods(db: sqlite3.Connection, schedule: Schedule, since_ms: int) -> Iterator[ManualPeriod]:
    """Yield the periods of the manual runs that are unfinished, or have succeeded since a time."""
    for summary in (
        () if schedule.spec.once else nearby_runs.manual_done_or_unfinished(db, schedule.schedule_id, since_ms)
    ):
        manual = queries.run(db, summary.run_id)
        if manual is not None and (period := ManualPeriod(db, schedule, manual)).has_calendar:
            yield period
