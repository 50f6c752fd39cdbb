"""Names the period of a run or an occurrence, and explains who holds it."""

from collections.abc import Iterator, Mapping
from itertools import islice
from typing import Final

from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from fencepost.models.once import PERIOD_HELD, PERIOD_OMITTED
from fencepost.models.periods import RunPeriodForm, period_label
from fencepost.models.schedules import WAITING, ExplainedForm, PlannedForm
from fencepost.runner.calendar import BadExpression, next_run
from fencepost.runner.checkpoint.apply.once import holders
from fencepost.runner.checkpoint.records import Run, RunState, Schedule
from fencepost.runner.checkpoint.states.once import Holding, PeriodRecord, Stamp, Verdict, has_had_permit, stamp_of
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.planning.calendars import whole_timing

MAX_HELD_AHEAD: Final = 10
"""How many coming occurrences are examined. Only a wrong clock leaves more than one of them in a held period."""

_MAY_HAVE_RUN: Final = "its work may have run in lost or pruned history, or under another scheduler"
_CONSEQUENCES: Final[Mapping[Verdict, str]] = {
    "settled": "the same work is done, so this skip needs no decision",
    "waiting": "that run does the same work, so this skip waits for its result",
    "covered": "that run has the same work, and is outstanding in place of this skip",
    "outstanding": "that does not show that this work was done",
}


def listed_period(run: Run) -> RunPeriodForm | UnsetType:
    """Return a run's period as it is stored, without a query."""
    stamp = stamp_of(run)
    return UNSET if stamp is None else _period_form(run, stamp)


def explained_period(commit: Commit, run: Run) -> RunPeriodForm | UnsetType:
    """Return a run's period with its holder, and whether its permit would be refused."""
    stamp = holders.current_stamp(commit, run)
    form = UNSET if stamp is None else _period_form(run, stamp)
    if stamp is None or not form:
        return UNSET
    if has_had_permit(stamp, commit.cache.attempts(run.run_id)):
        forced = ", and was forced" if stamp.force else ""
        return replace(form, summary=f"this run holds {form.label}{forced}")
    holding = holders.holding_for(commit, run.namespace, stamp).without(run)
    clauses = list(_describe_unlaunched(run, stamp, form, holding))
    return replace(form, summary="; ".join(clauses), is_blocked=holding.blocks(stamp.force) or UNSET)


def _period_form(run: Run, stamp: Stamp) -> RunPeriodForm | UnsetType:
    if stamp.is_guess and stamp.verdict is None:
        return UNSET  # its claim may give it another date
    is_skipped = run.state is RunState.SKIPPED
    return RunPeriodForm(
        id=stamp.once.id,
        per=stamp.once.per,
        first=stamp.period.first.isoformat(),
        last=stamp.period.last.isoformat(),
        verdict=stamp.verdict if is_skipped and stamp.verdict else UNSET,
        held_by=stamp.held_by if is_skipped and stamp.held_by else UNSET,
    )


def _describe_unlaunched(run: Run, stamp: Stamp, form: RunPeriodForm, holding: Holding) -> Iterator[str]:
    if run.reason == PERIOD_OMITTED:
        yield f"an edit left {form.label} without an occurrence"
    if holding.state == "free":
        if stamp.role == "decided":
            yield f"this run holds {form.label}, because a person cancelled or resolved it"
        elif run.reason == PERIOD_HELD:
            yield f"{form.label} was held then, but is free now"
        elif run.reason != PERIOD_OMITTED:
            yield f"no run holds {form.label}"
        return
    judged_by = next((each for each in holding.holders if each.run_id == stamp.held_by), None)
    yield _describe_hold(holding, form.label, judged_by)
    if stamp.is_not_needed:
        yield "the work is not needed, so this skip needs no decision"
    elif form.verdict and run.resolution is None and holding.state == "held":
        yield _CONSEQUENCES[form.verdict]
    if stamp.force and not holding.blocks(stamp.force):
        yield "this run was forced"


def _describe_hold(holding: Holding, label: str, holder: PeriodRecord | None = None) -> str:
    """Describe a period that is not free, by `holder` or else by its first holder."""
    holder = holder or next(iter(holding.holders), None)
    if holder is None:
        return f"{label} is possibly held: {_MAY_HAVE_RUN}"
    if holder.is_period_resolution:
        return f"{label} is held, because a person resolved that period"
    if holder.run_id is None:
        return f"{label} is held by an occurrence that a person resolved"
    if holder.role == "decided":
        return f"{label} is held by run {holder.run_id}, which a person cancelled or resolved"
    return f"{label} is held by {'run' if holder.is_scheduled else 'manual run'} {holder.run_id}"


def describe_held_occurrence(commit: Commit, schedule: Schedule, at_ms: int) -> str | None:
    """Return why a new run for this time would get no permit; None if `once` does not prevent it."""
    stamp = holders.new_stamp(commit, schedule, at_ms)
    if stamp is None or stamp.is_guess:
        return None
    holding = holders.holding_for(commit, schedule.spec.namespace, stamp)
    return _describe_hold(holding, period_label(stamp.once.per, stamp.period.first)) if holding.blocks() else None


def held_ahead(commit: Commit, schedule: Schedule, root: Schedule, planned_ms: int) -> dict[int, str]:
    """Return the next times after `planned_ms` that will be skipped for their periods, each with its explanation.

    Args:
        root: the schedule whose calendar gives `schedule` its times.
    """
    if schedule.once_history is None:
        return {}
    found = {}
    for at_ms in islice(run_times(root, planned_ms), MAX_HELD_AHEAD):
        if (hold := describe_held_occurrence(commit, schedule, at_ms)) is None:
            break
        found[at_ms] = hold
    return found


def run_times(root: Schedule, after_ms: int) -> Iterator[int]:
    """Yield the times that a calendar does not skip; none if this voter's time zone data cannot give them."""
    try:
        timing = whole_timing(root)
        while (found := next_run(timing, after_ms)) is not None:
            after_ms = found.at_ms
            yield after_ms
    except BadExpression:
        return


def with_held_periods(
    forms: Iterator[tuple[int, PlannedForm]], held: Mapping[int, str]
) -> Iterator[tuple[int, PlannedForm]]:
    """Mark the explained occurrences that `held_ahead` has found as skipped, even those that wait for now."""
    for at_ms, form in forms:
        if at_ms in held and isinstance(form, ExplainedForm) and form.skipped in {None, *WAITING}:
            yield at_ms, replace(form, skipped=PERIOD_HELD, because=held[at_ms], starts=UNSET)
        else:
            yield at_ms, form
