"""Finds the runs that the trigger dialog warns of, besides outstanding work."""

import asyncio
from typing import Final

from fencepost.client import api
from fencepost.console.context import PageContext
from fencepost.models.runs import RunForm

MAX_SEARCHED: Final = 20
_UNSUCCESSFUL: Final = frozenset({"Failed", "Quiesced"})


async def unsettled_runs(ctx: PageContext, schedule: str) -> list[RunForm]:
    """Fetch a schedule's newest run that waits for a retry, its newest Unknown one, and its latest if that failed."""
    pending, unknown, recent = await asyncio.gather(
        *(
            ctx.fetch(api.runs(schedule=schedule, state=each, limit=MAX_SEARCHED))
            for each in ("Pending", "Unknown", None)
        )
    )
    retries = [each for each in pending.rows if each.attempts and each.attempts[-1].state in _UNSUCCESSFUL]
    held = [each for each in unknown.rows[:1] if each.run_id and not await _is_released(ctx, each.run_id)]
    occurrences = [each for each in recent.rows if each.scheduled_for]
    failed = [each for each in occurrences[:1] if each.state in _UNSUCCESSFUL and not each.outstanding]
    found = (*retries[:1], *held, *failed)
    return [each for each in found if isinstance(each, RunForm) and not each.resolution]


async def _is_released(ctx: PageContext, run_id: str) -> bool:
    """Return whether an Unknown run needs nobody. A list does not show that."""
    run = (await ctx.fetch(api.run(run_id))).value
    return run is not None and any(attempt.released for attempt in run.attempts[-1:])
