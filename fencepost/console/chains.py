"""Reads what `client.chain_rules` needs before a question or dialog offers to run work."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from typing import Any, Final, NamedTuple, TypeAlias

from fencepost.client import api, chain_rules, review
from fencepost.client.grouping import group_by
from fencepost.client.records import IN_PROGRESS, parameter_assignments, schedule_of
from fencepost.console.account import Fetched
from fencepost.models.calls import Read
from fencepost.models.outstanding.outstanding_work import SCHEDULE_IS_DELETED
from fencepost.models.outstanding.resolutions import DONE
from fencepost.models.rerun.verdicts import ReasonForm
from fencepost.models.runs import RunForm, ShowForm
from fencepost.models.schedules import REPEATS_MANUAL_RUN, BackfillForm

Fetch: TypeAlias = Callable[[Read[Any]], Awaitable[Fetched[Any]]]

MAX_SCHEDULES: Final = 200
"""The manual runs of further schedules are left out of a bulk rerun unread."""
MAX_MANUAL: Final = 1_000
"""Likewise, the further manual runs of schedules that have several."""
CONCURRENCY: Final = 20


class Doubted(NamedTuple):
    """One of the `doubted_dependants`, and the times for which it would start."""

    schedule: str
    first: str
    last: str

    @property
    def resolve_fields(self) -> dict[str, str]:
        """Open the dialog that resolves it. Of several times, the person must choose those that were done."""
        if self.first != self.last:
            return {"schedule": self.schedule}
        return {"schedule": self.schedule, "from": self.first, "to": self.last, "outcome": DONE}


class ChainCheck(NamedTuple):
    """What other runs mean for the work.

    Attributes:
        obstacle: why it cannot be run now.
        awaited_id: the run that must finish first, if that is the obstacle.
    """

    obstacle: str | None = None
    awaited_id: str | None = None
    doubted: Sequence[Doubted] = ()


async def check_rerun(run: ShowForm, fetch: Fetch) -> ChainCheck:
    schedule = None
    if chain_rules.needs_its_schedule(run):
        fetched = await fetch(api.schedules(schedule=schedule_of(run)))
        if fetched.code == "schedule_deleted":
            return ChainCheck(SCHEDULE_IS_DELETED)
        if chain_rules.may_repeat_occurrence(run):
            if fetched.error is not None and fetched.code != "no_such_schedule":
                return ChainCheck(f"Its schedule could not be read: {fetched.error}")
            schedule = next(iter(fetched.rows), None)
    if awaited := chain_rules.find_awaited(run, schedule):
        return ChainCheck(awaited.caution, awaited.run_id)
    times = [run.scheduled_for] if run.scheduled_for else []
    return ChainCheck(doubted=await _find_doubted(run.reasons or (), times, fetch))


async def recheck_rerun(form: Mapping[str, str], fetch: Fetch) -> str | None:
    """Return why a dialog's rerun must wait after all. Its mark does not cover a rerun of the upstream."""
    run_id = form.get("run_id")
    run = (await fetch(api.run(run_id))).value if run_id else None
    # A form that has queued its run is being sent again, and must get the stored result.
    if run is None or run.state in IN_PROGRESS or not chain_rules.may_repeat_occurrence(run):
        return None
    return (await check_rerun(run, fetch)).obstacle


async def find_awaiting_upstream(runs: Iterable[RunForm], fetch: Fetch) -> set[str]:
    """Return the IDs of the manual runs whose work an unfinished upstream run may start, for a bulk rerun."""
    manual = list(filter(chain_rules.may_repeat_occurrence, runs))
    names = sorted(set(map(schedule_of, manual)))[:MAX_SCHEDULES]
    fetched = await asyncio.gather(*(fetch(api.schedules(schedule=name)) for name in names))
    schedules = (schedule for each in fetched if not each.stale for schedule in each.rows)
    cleared = {f"{each.namespace}/{each.name}" for each in schedules if not each.awaiting_upstream}
    return {run.run_id for run in manual if schedule_of(run) not in cleared}


async def find_twins(runs: Sequence[RunForm], fetch: Fetch) -> set[str]:
    """Return the `chain_rules.find_twins` of a bulk rerun. Only a run's details have its parameters."""
    by_schedule = group_by(filter(chain_rules.may_repeat_occurrence, runs), schedule_of)
    run_ids = [run.run_id for alike in by_schedule if len(alike) > 1 for run in alike]
    semaphore = asyncio.Semaphore(CONCURRENCY)

    async def read(run_id: str) -> ShowForm | None:
        async with semaphore:
            return (await fetch(api.run(run_id))).value

    details = await asyncio.gather(*map(read, run_ids[:MAX_MANUAL]))
    parameters = {run.run_id: " ".join(parameter_assignments(run)) for run in details if run}
    unread = set(run_ids) - parameters.keys()
    return unread | chain_rules.find_twins(runs, parameters)


async def check_backfill(preview: BackfillForm, fetch: Fetch) -> ChainCheck:
    if preview.awaits_run:
        return ChainCheck(review.describe_awaited(preview.awaits_run), preview.awaits_run)
    times = preview.creates or [each.scheduled_for for each in preview.left if each.why == REPEATS_MANUAL_RUN]
    return ChainCheck(doubted=await _find_doubted(preview.reasons or (), times, fetch))


async def _find_doubted(reasons: Iterable[ReasonForm], times: Sequence[str], fetch: Fetch) -> list[Doubted]:
    if not times:
        return []
    suspects = [Doubted(name, times[0], times[-1]) for name in chain_rules.doubted_dependants(reasons)]
    previews = await asyncio.gather(*(fetch(chain_rules.preview_dependant(*each)) for each in suspects))
    # After a failed preview, a needless question is safer than a repeat.
    return [
        suspect
        for suspect, preview in zip(suspects, previews, strict=True)
        if preview.value is None or preview.stale or chain_rules.is_undecided(preview.value)
    ]
