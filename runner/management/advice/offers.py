"""Gives each offered command its mark; see `checkpoint.apply.rerun.marks`.

Take the mark in the same read as the advice. A later one would vouch for changes that the advice has not examined.
"""

from msgspec import UNSET, UnsetType

from fencepost.models.common import ActionForm
from fencepost.models.rerun.marks import Mark
from fencepost.runner.calendar.timestamps import parse_utc_ms
from fencepost.runner.checkpoint.apply.rerun.marks import mark_of_run, mark_of_span
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.transaction import Commit


def offer(commit: Commit, action: ActionForm) -> ActionForm:
    """Return an action as a response has it: with its command line and its mark."""
    is_marked = action.verb != "trigger"  # which names no past work
    return action.offered(_mark_of(commit, action) if is_marked else None)


def requested_mark(text: str | None) -> Mark | UnsetType:
    """Convert the validated `mark` of a request to that of an operation."""
    return UNSET if text is None else Mark.parse(text)


def _mark_of(commit: Commit, action: ActionForm) -> Mark:
    if action.run_id is not None and (run := commit.cache.run(action.run_id)) is not None:
        return mark_of_run(commit, run)
    if action.schedule is not None and action.first is not None and action.last is not None:
        namespace, _, name = action.schedule.partition("/")
        schedule = queries.schedule_named(commit.tables, namespace, name)
        first_ms, last_ms = parse_utc_ms(action.first), parse_utc_ms(action.last)
        if schedule is not None and first_ms is not None and last_ms is not None:
            return mark_of_span(commit, schedule, (first_ms, last_ms))
    # The work was pruned or renamed meanwhile. This mark is older than any work.
    return Mark(commit.head.generation, 0)
