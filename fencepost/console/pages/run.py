"""The page of one run, and its output fragments."""

import asyncio
from collections.abc import Mapping
from typing import Final

from fencepost.client import api
from fencepost.client.lost_hosts import cause_checks
from fencepost.client.records import (
    IN_PROGRESS,
    describe_unrequested_failure,
    describe_withdrawal,
    parameter_assignments,
    permitted_attempts,
    schedule_of,
)
from fencepost.client.review import describe_period
from fencepost.conditions import health
from fencepost.console.account import Fetched
from fencepost.console.context import SLOW_REFRESH_S, PageContext
from fencepost.console.filters import RERUNNABLE
from fencepost.console.panels import output
from fencepost.console.panels.jobs import split_job_name
from fencepost.console.panels.timeline import timeline, typical_duration
from fencepost.models.runs import ShowForm
from fencepost.models.status.cluster import WorkersForm
from fencepost.runner.ids import format_timestamp

DURATION_SAMPLES: Final = 20
DURATION_REFRESH_S: Final = 60.0
TAIL_LINES: Final = 40
EARLIER_LINES: Final = 400
PAGE_BYTES: Final = 2_000_000
"""A page stops following output after this much."""


async def run(ctx: PageContext) -> Mapping[str, object]:
    """Load the run page's data: details, timeline, worker contact and typical duration.

    The `top` parameter pins an open page to the attempt whose output it shows.
    """
    fetched, workers = await asyncio.gather(ctx.read(api.run(ctx.params["id"])), ctx.read(api.workers()))
    details = fetched.value
    if details is None:
        return {"fetched": fetched, "run": None}
    call = api.runs(schedule=schedule_of(details), state="Succeeded", limit=DURATION_SAMPLES)
    successes = await ctx.search(call, fresh_s=DURATION_REFRESH_S)
    name = split_job_name(schedule_of(details))
    job = (await ctx.read(api.job(**name), fresh_s=SLOW_REFRESH_S)).value if name else None
    launched = permitted_attempts(details)
    stalled = health.pool_problem(details.pool, await ctx.full_status()) if details.state == "Pending" else None
    attempt = _parse_number(ctx.param("top") or ctx.param("attempt")) or max(launched, default=1)
    return {
        "fetched": fetched,
        "run": details,
        "withdrawal": describe_withdrawal(details),
        "not_retried": describe_unrequested_failure(details),
        "period_note": describe_period(details),
        "cause_checks": cause_checks(details.attempts),
        "job": job,
        "steps": timeline(details, stalled),
        "parameters": parameter_assignments(details),
        "stalled": stalled,
        "may_run_again": details.state in RERUNNABLE,
        "workers": workers,
        "last_contact": _last_contact(workers, details),
        "usual": typical_duration(successes.rows),
        "launched": launched,
        "attempt": attempt,
        "later": next((n for n in reversed(launched) if n > attempt), None),
        "top": str(attempt),
    }


async def run_output(ctx: PageContext) -> Mapping[str, object]:
    """Load the output panel's data: a run's last lines, or those selected by the URL's byte `before` or `offset`."""
    before, offset = _parse_number(ctx.param("before")), _parse_number(ctx.param("offset"))
    end, max_lines = (output.END, TAIL_LINES) if before is None else (before, EARLIER_LINES)
    call = output.output_call(ctx, offset=offset, before=end if offset is None else None)
    fetched, details = await asyncio.gather(
        ctx.fetch(call), ctx.read(api.run(ctx.params["id"]), fresh_s=SLOW_REFRESH_S)
    )
    chunk, excerpt = fetched.value, None
    if chunk is not None:
        excerpt = output.read_backward(chunk, end, max_lines) if offset is None else output.read_forward(chunk, offset)
    since = _parse_number(ctx.param("since")) or (0 if excerpt is None else excerpt.start)
    return {
        "fetched": fetched,
        "shown": excerpt,
        "earlier": before is not None,
        "onward": offset,
        "stream": ctx.params.get("stream", "out"),
        "attempt": ctx.param("attempt") or (chunk and chunk.attempt),
        "is_open": details.value and details.value.state in IN_PROGRESS,
        "launched": details.value is None or permitted_attempts(details.value),  # if unknown, show the error
        "since": since,
        "enough": excerpt is not None and excerpt.next - since > PAGE_BYTES,
    }


def _last_contact(workers: Fetched[WorkersForm], run: ShowForm) -> str | None:
    """Return when the run's worker last polled the owner; None if that is unknown."""
    if workers.value is None or workers.at_ms is None or not run.attempts:
        return None
    worker = next((each for each in workers.value.workers if each.name == run.attempts[-1].worker), None)
    return None if worker is None else format_timestamp(workers.at_ms - round(worker.last_contact_s * 1_000))


def _parse_number(text: str | None) -> int | None:
    """Parse a non-negative integer; return None if it is missing, invalid or too long."""
    return (
        int(text)
        if text is not None and text.isascii() and text.isdigit() and len(text) < len(str(output.END))
        else None
    )
