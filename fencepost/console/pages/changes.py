"""The audit log page."""

from collections.abc import Mapping
from typing import Final
from urllib.parse import urlencode

from fencepost.client import api
from fencepost.console.account import Fetched
from fencepost.console.context import PageContext
from fencepost.console.filters import resolve_schedule
from fencepost.console.panels.changes import group_changes as changes_of
from fencepost.models.runs import EventForm

ROWS: Final = 100
MAX_EDITS: Final = 10
"""Objects of one apply whose values are shown."""
FRESH_S: Final = 2.0


async def changes(ctx: PageContext) -> Mapping[str, object]:
    """Load one page. Changes after it was opened are only counted, so that rows do not move under the reader.

    Returns the template data of the audit log of changes.
    """
    params, candidates = await resolve_schedule(ctx)
    filters = {"schedule": params["schedule"].strip()} if params.get("schedule", "").strip() else {}
    call = api.events(changes=True, limit=ROWS).with_query(**filters)
    newest = await ctx.search(call, fresh_s=FRESH_S)
    pinned_revision, fetched = _pinned_revision(params, newest), newest
    if before := params.get("before") or (
        str(pinned_revision + 1) if "top" in params and pinned_revision is not None else None
    ):
        fetched = await ctx.search(call.with_query(before=before), fresh_s=FRESH_S)
    found, first = changes_of(fetched.rows), changes_of(newest.rows)
    data: dict[str, object] = {
        "fetched": fetched,
        "candidates": candidates,
        "changes": found,
        "max_edits": MAX_EDITS,
        "latest": next((each for each in first if not (each.by_voter or each.is_refused)), None),
        "newer": 0
        if pinned_revision is None or params.get("before")
        else sum(each.revision > pinned_revision for each in first),
        "chosen": filters,
        "address": lambda **more: urlencode(filters | more),
    }
    return data if pinned_revision is None else {**data, "top": str(pinned_revision)}


def _pinned_revision(params: Mapping[str, str], newest: Fetched[list[EventForm]]) -> int | None:
    """Return the newest revision when the page was opened: URL parameter `top`, else from `newest`, else None."""
    if params.get("top", "").isdecimal():
        return int(params["top"])
    return None if newest.value is None else max((row.revision for row in newest.rows), default=0)
