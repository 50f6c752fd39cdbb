"""Keeps a true answer about one schedule from repeating the work of another run in its chain.

The console and `fencepost recover` share these rules.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from fencepost.client import api
from fencepost.client.grouping import group_by
from fencepost.client.records import AnyRun, is_manual, is_of_job, schedule_of
from fencepost.client.review import describe_awaited
from fencepost.models.calls import Read
from fencepost.models.outstanding.resolutions import DONE, RangePreview, ResolveRangeBody
from fencepost.models.rerun.verdicts import ReasonForm
from fencepost.models.runs import RunForm, ShowForm
from fencepost.models.schedules import ScheduleForm


class Awaited(NamedTuple):
    """An unfinished run that may do the same work, or start it. No answer can run that work meanwhile."""

    run_id: str
    caution: str


def doubted_dependants(reasons: Iterable[ReasonForm]) -> list[str]:
    """Return the dependants that a success starts, although another run may have done their work.

    That none of a load was done says nothing about its payout, so each needs an answer of its own.
    """
    return list(dict.fromkeys(name for each in reasons if each.is_about_other_runs for name in each.dependants))


def preview_dependant(name: str, first: str, last: str) -> Read[RangePreview]:
    """Return the request whose response `is_undecided` examines."""
    namespace, _, schedule = name.partition("/")
    return api.preview_resolution(ResolveRangeBody(namespace, schedule, first=first, last=last, outcome=DONE))


def is_undecided(preview: RangePreview) -> bool:
    """Return whether a doubted dependant needs its answer.

    An occurrence that has a run was skipped by `once`, which would skip it again.
    """
    return any(part.replaces is None for part in preview.changed)


def may_repeat_occurrence(run: AnyRun) -> bool:
    """Return whether a run may be the same work as an occurrence that its schedule's upstream starts."""
    return is_manual(run) and not is_of_job(run)


def needs_its_schedule(run: ShowForm) -> bool:
    """Return whether a run cannot be rerun while its schedule is deleted."""
    return not is_of_job(run) and not run.endpoint


def find_twins(runs: Sequence[RunForm | ShowForm], parameters: Mapping[str, str]) -> set[str]:
    """Return the manual runs that may be for the work of another of these. One answer would run it twice.

    Args:
        parameters: by run ID. The runs that it lacks count as having none.
    """
    scheduled = {run.schedule_id for run in runs if not is_manual(run)}
    manual = [run for run in runs if may_repeat_occurrence(run)]
    twins = {run.run_id for run in manual if run.schedule_id in scheduled}
    for alike in group_by(manual, lambda run: (run.schedule_id, parameters.get(run.run_id, ""))):
        if len(alike) > 1:
            twins.update(run.run_id for run in alike)
    return twins


def find_awaited(run: ShowForm, schedule: ScheduleForm | None) -> Awaited | None:
    """Return the run that must finish before this one is rerun.

    Args:
        schedule: the run's own, requested by name, if `may_repeat_occurrence`; otherwise None.
    """
    if run.awaits_run:
        return Awaited(run.awaits_run, describe_awaited(run.awaits_run))
    if schedule is None or not (waiting := schedule.awaiting_upstream):
        return None
    caution = (
        f"Run {waiting.run_id} of {waiting.upstream} is unfinished, and its success starts {schedule_of(run)}."
        " That may be the same work, so wait for its result."
    )
    return Awaited(waiting.run_id, caution)
