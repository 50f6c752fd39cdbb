"""Changes: who changed what, when and why, the newest first."""

from collections.abc import Mapping
from typing import Final
from urllib.parse import urlencode

from fencepost.console.account import Fetched
from fencepost.console.causes import run_time
from fencepost.console.changes import changes as changes_of
from fencepost.console.context import PageContext
from fencepost.console.filters import resolve_schedule

ROWS: Final = "100"
FRESH_S: Final = 2.0


async def changes(asked: PageContext) -> Mapping[str, object]:
    """Ask for one page. What came after it was opened is counted, and waits until somebody wants to see it."""
    params, which = await resolve_schedule(asked)
    of = {"changes": "true", "limit": ROWS}
    chosen = {"schedule": params["schedule"].strip()} if params.get("schedule", "").strip() else {}
    newest = await asked.read("/v1/events", {**of, **chosen}, fresh_s=FRESH_S)
    top, heard = _top(params, newest), newest
    if before := params.get("before") or (str(top + 1) if "top" in params and top is not None else None):
        heard = await asked.read("/v1/events", {**of, **chosen, "before": before}, fresh_s=FRESH_S)
    found, first = changes_of(heard.rows), changes_of(newest.rows)
    facts: dict[str, object] = {
        "heard": heard,
        "which": which,
        "changes": found,
        "latest": next((each for each in first if not each.by_voter), None),
        "newer": 0 if top is None or params.get("before") else sum(each.revision > top for each in first),
        "chosen": chosen,
        "address": lambda **more: urlencode(chosen | more),
        "instant_of": run_time,
    }
    return facts if top is None else {**facts, "top": str(top)}


def _top(params: Mapping[str, str], newest: Fetched) -> int | None:
    """Return the revision up to which an open page tells: that of its newest line, or None if nobody could be asked."""
    if params.get("top", "").isdecimal():
        return int(params["top"])
    return None if newest.content is None else max((row["revision"] for row in newest.rows), default=0)
