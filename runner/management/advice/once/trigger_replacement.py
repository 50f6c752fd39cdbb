"""Reports which occurrence a manual run replaces under `once`, and warns if it replaces none."""

from typing import NamedTuple

from fencepost.models.schedules import TriggerPreview
from fencepost.models.wording import abbreviate
from fencepost.runner.checkpoint.apply.once import holders
from fencepost.runner.checkpoint.records import Run, RunState
from fencepost.runner.checkpoint.states.once import Holding, has_had_permit, stamp_of
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.rerun import nearby_runs
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.ids import format_timestamp
from fencepost.runner.management.advice.once.trigger_period import TriggerPeriod, find_objections
from fencepost.runner.management.advice.rerun.manual_params import has_default_params
from fencepost.runner.management.advice.rerun.second_run_warning import withdrawal
from fencepost.runner.management.forms import due_times


class Replacement(NamedTuple):
    """What `once` adds to the response of a trigger. `due` is the time of the occurrence that the run replaces."""

    due: str | None = None
    warnings: tuple[str, ...] = ()
    shifted_to: str | None = None


def preview_replacement(period: TriggerPeriod) -> TriggerPreview:
    """Describe the manual run of a period to which there is no objection."""
    warnings = _warn_of_dependants(period)
    if (rival := _find_waiting_rival(period)) is not None:
        warnings.insert(0, f"run {rival.run_id} already waits to do the work of {period.name}")
    due_ms = period.occurrence_ms()
    if due_ms is None:
        return TriggerPreview(period=period.name, warnings=tuple(warnings))
    due, shifted_to = format_timestamp(due_ms), _shifted_time(period, due_ms)
    return TriggerPreview(period=period.name, due=due, shifted_to=shifted_to, warnings=tuple(warnings))


def describe_replacement(commit: Commit, run: Run) -> Replacement:
    stamp, schedule = stamp_of(run), commit.cache.schedule_of(run)
    if stamp is None or not schedule.spec.once or run.state is RunState.SKIPPED:
        return Replacement()
    period = TriggerPeriod(commit, schedule, stamp.once, run.created_ms, named=stamp.day if stamp.named_ms else None)
    is_forced = stamp.force is not None
    warnings = [f"forced, although {each.problem}" for each in find_objections(period, besides=run) if is_forced]
    rival = _find_waiting_rival(period, besides=run.run_id)
    if rival is not None:
        outcome = "both may run" if is_forced else "only the first of the two to start will run"
        warnings.append(f"run {rival.run_id} also waits to do the work of {period.name}, so {outcome}")

    due_ms = period.occurrence_ms()
    holding = period.holding().without(run)
    if due_ms is None or _has_had_its_run(period, holding):
        return Replacement(None, tuple(warnings))
    due = format_timestamp(due_ms)
    if not has_default_params(commit.tables, schedule, run):
        if not holding.holders:
            warnings.append(
                f"this run has other parameters, so it takes {period.name} without replacing the occurrence due {due},"
                f" which can then only be forced; to keep the period free, {withdrawal(run)}"
            )
        return Replacement(None, tuple(warnings))
    if rival is not None:
        return Replacement(None, tuple(warnings))
    return Replacement(due, (*warnings, *_warn_of_dependants(period)), _shifted_time(period, due_ms))


def _shifted_time(period: TriggerPeriod, at_ms: int) -> str | None:
    moved_ms = due_times.due_ms(period.root, at_ms)
    return None if moved_ms == at_ms else format_timestamp(moved_ms)


def _has_had_its_run(period: TriggerPeriod, holding: Holding) -> bool:
    """Return whether the occurrence itself has launched, or another run has done its work."""
    work = holders.work_of_occurrence(period.schedule.spec, period.day)
    has_launched = any(each.is_scheduled and each.role == "launched" for each in holding.holders)
    return has_launched or holding.judge(work).verdict == "settled"


def _find_waiting_rival(period: TriggerPeriod, besides: str | None = None) -> Run | None:
    """Return another run of the period that has had no permit, and so holds nothing yet."""
    commit = period.commit
    run_ids = nearby_runs.oldest_and_newest(commit.tables, period.schedule.schedule_id, RunState.PENDING)
    for other in queries.runs_by_id(commit.tables, run_ids):
        stamp = holders.current_stamp(commit, other)
        if other.run_id == besides or stamp is None or not period.dates.includes(period.date_of(other)):
            continue
        if not has_had_permit(stamp, commit.cache.attempts(other.run_id)):
            return other
    return None


def _warn_of_dependants(period: TriggerPeriod) -> list[str]:
    cache = period.commit.cache
    dependants = cache.load_schedules(cache.dependants(*period.schedule.spec.full_name))
    names = [each.spec.qualified_name for each in dependants if each.enabled and not each.spec.shadow]
    if not names:
        return []
    fix = (
        "once it has succeeded and its occurrence has been skipped,"
        " `fencepost runs --outstanding` prints the backfill of each dependant that has not run"
    )
    return [f"a manual run does not start {abbreviate(names)}; {fix}"]
