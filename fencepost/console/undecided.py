"""What the overview shows of the work that awaits a decision, besides the conditions that report most of it."""

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from fencepost.client import api
from fencepost.conditions.definition import Condition
from fencepost.console.context import PageContext
from fencepost.models.outstanding.decisions import DecisionForm
from fencepost.models.queries import MAX_ROWS
from fencepost.models.status.cluster import StatusForm

REFRESH_S: Final = 30.0
"""A lost run or a person's change refreshes the lists at once."""


@dataclass(frozen=True, slots=True)
class Undecided:
    """The first items of the owner's list.

    Attributes:
        stopped: the Quiesced runs that are not required.
        skipped: the work that is not required, and was skipped because of a lost run or of work that is resolved as done.
        has_items: anything at all awaits a decision.
        is_complete: false if a list could not be read to its end, so that there may be more.
    """

    stopped: Sequence[DecisionForm] = ()
    skipped: Sequence[DecisionForm] = ()
    has_items: bool = False
    is_complete: bool = False
    error: str | None = None

    def unreported_stops(self, conditions: Sequence[Condition]) -> list[DecisionForm]:
        """Return the stopped runs to which no row of these conditions leads."""
        named = {each.finding.run_id for each in conditions}
        has_job_row = any(each.problem == "jobs_interrupted" for each in conditions)  # its button asks about every run
        unnamed = (run for run in self.stopped if run.run_id not in named)
        return [run for run in unnamed if not (has_job_row and run.job_id is not None)]


async def load_undecided(ctx: PageContext, status: StatusForm) -> Undecided:
    changes = await ctx.read(api.events(changes=True, limit=20))
    # Programs can trigger runs all the time, and a manual run settles none of this work.
    version = status.unresolved, next((each.revision for each in changes.rows if each.op != "trigger"), None)
    # Each state has its own list, so that a mass failure cannot hide the others.
    calls = [
        api.decisions(state="Quiesced", limit=MAX_ROWS, brief=True),
        api.decisions(state="Skipped", limit=MAX_ROWS, brief=True),
        api.decisions(state="Unknown,Cancelling", limit=MAX_ROWS, brief=True),
        api.decisions(limit=1, brief=True),
    ]
    lists = await asyncio.gather(*(ctx.search(call, "after", fresh_s=REFRESH_S, version=version) for call in calls))
    stopped, skipped, lost, _ = lists
    # A schedule's skips are not offered while the run that blocked them may still be running.
    unconfirmed = {each.name for each in lost.rows if each.cause == "unconfirmed"}
    ready = [each for each in skipped.rows if not (each.cause == "blocked" and each.name in unconfirmed)]
    error = next((each.error for each in lists if each.error), None)
    return Undecided(
        stopped=[each for each in stopped.rows if each.cause == "interrupted"],
        skipped=[each for each in ready if each.cause in {"blocked", "upstream_done"}],
        has_items=any(each.rows for each in lists),
        is_complete=error is None and all(each.next_page is None for each in lists),
        error=error,
    )
