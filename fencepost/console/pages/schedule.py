"""One schedule: what became of every instant, what comes next and why, its definition and who changed it."""

import asyncio
from collections.abc import Mapping
from typing import Any, Final

from fencepost.console.account import Fetched
from fencepost.console.causes import run_time
from fencepost.console.context import SLOW_REFRESH_S, PageContext
from fencepost.console.definition import edits, settings, timeout_s
from fencepost.console.members import untaken
from fencepost.console.output import failure_lines
from fencepost.console.run_rows import merge_skips, run_rows, upcoming_rows
from fencepost.console.triggers import describe_trigger

ROWS: Final = "60"
NEXT: Final = "10"
SOON: Final = 3
"""So many of the next instants stand above the present one, unless somebody wants to see all."""
FRESH_S: Final = 2.0
DEFINITION: Final = ("GET", "/v1/schedules/{namespace}/{name}")

Row = Mapping[str, Any]


async def schedule(asked: PageContext) -> Mapping[str, object]:
    """Ask for all that is known of one schedule."""
    namespace, name = asked.params["namespace"], asked.params["name"]
    whole, before = f"{namespace}/{name}", asked.params.get("before", "")
    found = await asked.read("/v1/schedules", {"schedule": whole}, fresh_s=FRESH_S)
    if not found.rows:
        return {"heard": found, "row": None, "whole": whole}
    runs, soon, changed, everywhere, defined, workers = await asyncio.gather(
        asked.read(
            "/v1/runs", {"schedule": whole, "limit": ROWS, **({"before": before} if before else {})}, fresh_s=FRESH_S
        ),
        asked.read(
            "/v1/next", {"namespace": namespace, "name": name, "n": NEXT, "explain": "true"}, fresh_s=SLOW_REFRESH_S
        ),
        asked.read("/v1/events", {"schedule": whole, "limit": "20"}, fresh_s=SLOW_REFRESH_S),
        asked.read("/v1/events", {"changes": "true", "limit": "100"}, fresh_s=SLOW_REFRESH_S),
        _definition(asked, whole),
        asked.read("/v1/workers", fresh_s=SLOW_REFRESH_S),
    )
    row, work = found.rows[0], next(iter((defined.content or {}).get("schedules", ())), None)
    return {
        "heard": found,
        "row": row,
        "whole": whole,
        "rule": describe_trigger(row),
        "runs": runs,
        "lines": merge_skips(run_rows(runs.rows, workers.content)),
        "untaken": untaken(row["pool"], workers.content),
        "ends": await failure_lines(asked, runs.rows),
        "next": soon,
        "ahead": [] if before else upcoming_rows(soon.rows, None if "next" in asked.params else SOON),
        "changed": changed,
        "edits": edits(
            changed.rows, [each for each in everywhere.rows if each["run_id"] and each["schedule"] == whole]
        ),
        "pairs": list(settings(row, work)),
        "timeout_s": timeout_s(work),
        "instant_of": run_time,
    }


async def _definition(asked: PageContext, whole: str) -> Fetched:
    """Ask what the schedule launches, if this person may know."""
    return await asked.read(f"/v1/schedules/{whole}", fresh_s=SLOW_REFRESH_S) if asked.may(*DEFINITION) else Fetched()
