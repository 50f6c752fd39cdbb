"""One run: what happened to it, with the evidence, what it wrote, and what can be done."""

import asyncio
from collections.abc import Mapping
from typing import Any, Final
from urllib.parse import quote

from fencepost.console import output
from fencepost.console.account import Fetched
from fencepost.console.causes import run_time
from fencepost.console.context import SLOW_REFRESH_S, PageContext
from fencepost.console.filters import RERUNNABLE
from fencepost.console.members import untaken
from fencepost.console.timeline import timeline, typical_duration
from fencepost.runner.ids import instant_text

USUAL: Final = {"state": "Succeeded", "limit": "20"}
USUAL_S: Final = 60.0
LAST: Final = 40
EARLIER: Final = 400
"""Lines at once: of the end, and of what was before."""
PAGE_BYTES: Final = 2_000_000
"""A page that follows an output for longer has enough."""
OPEN: Final = frozenset({"Pending", "Active", "Cancelling"})

Row = Mapping[str, Any]


async def run(asked: PageContext) -> Mapping[str, object]:
    """Ask for a run, for who has heard of its worker, and how long such runs take.

    An open page stays with the attempt that it was opened with, since that is whose output stands there.
    """
    heard, workers = await asyncio.gather(asked.read(_path(asked)), asked.read("/v1/workers"))
    told: Row | None = heard.content
    if told is None:
        return {"heard": heard, "run": None}
    of = {"schedule": f"{told['namespace']}/{told['schedule']}"}
    others = await asked.read("/v1/runs", {**of, **USUAL}, fresh_s=USUAL_S)
    launched = [each["n"] for each in told["attempts"] if each["permit"] is not None]
    stalled = untaken(told["pool"], workers.content) if told["state"] == "Pending" else None
    chosen = _number(asked.params.get("top") or asked.params.get("attempt"))
    attempt = chosen or max(launched, default=1)
    return {
        "heard": heard,
        "run": told,
        "steps": timeline(told, stalled),
        "stalled": stalled,
        "may_run_again": told["state"] in RERUNNABLE,
        "workers": workers,
        "heard_at": _heard_at(workers, told),
        "usual": typical_duration(others.rows),
        "launched": launched,
        "attempt": attempt,
        "later": next((n for n in reversed(launched) if n > attempt), None),
        "top": str(attempt),
        "instant_of": run_time,
    }


async def run_output(asked: PageContext) -> Mapping[str, object]:
    """Ask for some lines of what a run wrote: the last ones, those `before` a byte, or those from `offset` on."""
    params = asked.params
    before, offset = (_number(params.get(name)) for name in ("before", "offset"))
    where = {"offset": str(offset)} if offset is not None else {"before": str(output.END if before is None else before)}
    heard, told = await asyncio.gather(
        asked.ask(output.path(asked), {**output.stream(asked), **where}),
        asked.read(_path(asked), fresh_s=SLOW_REFRESH_S),
    )
    shown = None
    if heard.content is not None:
        shown = (
            output.read_forward(heard.content, offset)
            if offset is not None
            else output.read_backward(
                heard.content, output.END if before is None else before, LAST if before is None else EARLIER
            )
        )
    since = _number(params.get("since")) or (0 if shown is None else shown.begins)
    return {
        "heard": heard,
        "shown": shown,
        "earlier": before is not None,
        "onward": offset,
        "stream": params.get("stream", "out"),
        "attempt": params.get("attempt") or (heard.content or {}).get("attempt"),
        "is_open": (told.content or {}).get("state") in OPEN,
        "launched": any(each["permit"] is not None for each in (told.content or {}).get("attempts", ())),
        "since": since,
        "enough": shown is not None and shown.next - since > PAGE_BYTES,
    }


def _path(asked: PageContext) -> str:
    return f"/v1/runs/{quote(asked.params['id'], safe='')}"


def _number(text: str | None) -> int | None:
    return (
        int(text)
        if text is not None and text.isascii() and text.isdigit() and len(text) < len(str(output.END))
        else None
    )


def _heard_at(workers: Fetched, run: Row) -> str | None:
    """Return when the owner last heard of the worker that has a run; None if it is not in contact, or nobody can say."""
    worker = run["attempts"][-1]["worker"] if run["attempts"] else None
    told = (workers.content or {}).get("workers", ())
    silent_s = next((each["last_contact_s"] for each in told if each["name"] == worker), None)
    return None if silent_s is None or workers.at_ms is None else instant_text(workers.at_ms - round(silent_s * 1_000))
