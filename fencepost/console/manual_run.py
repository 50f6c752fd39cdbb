"""The dialog that triggers a schedule: its data, request body and result message."""

import asyncio
from collections.abc import Mapping
from typing import Final

from fencepost.client import api
from fencepost.console.cautions import load_second_run
from fencepost.console.chains import Fetch
from fencepost.console.context import PageContext
from fencepost.console.output import fetch_failure_lines
from fencepost.console.param_form import param_input, submitted_values
from fencepost.console.unsettled_runs import unsettled_runs
from fencepost.models.schedules import ManualBody, Triggered, TriggerPreview

MAX_UNSETTLED: Final = 2


async def load_dialog(ctx: PageContext) -> Mapping[str, object]:
    """Fetch the schedule's parameters and unsettled work. Without the former, or in a freeze, no run is offered."""
    name, period = ctx.params["schedule"], ctx.param("period")
    unsettled = api.runs(schedule=name, limit=MAX_UNSETTLED).with_query(outstanding=True)
    since, found, listed = await asyncio.gather(
        ctx.frozen_since(), ctx.fetch(api.schedules(schedule=name)), ctx.fetch(unsettled)
    )
    row = next(iter(found.rows), None)
    has_once = bool(row and row.once)
    fields = {"schedule": name, "period": period} if period else {"schedule": name}  # a link cannot add parameters
    preview = await fetch_preview(fields, ctx.fetch) if has_once else TriggerPreview()
    is_offered = not (since or found.error or preview.refusal)
    params = (row.params or {}) if row and is_offered else {}
    dialog = {
        "fields": {**fields, "shown_period": preview.period} if preview.period else fields,
        "inputs": [param_input(*each) for each in params.items()],
        "frozen": since,
        "error": found.error,
        "count": int(is_offered),
        "has_once": has_once,
        "preview": preview,
        "timezone": row and row.timezone,
        "outstanding": [] if period else [each.outstanding for each in listed.rows if each.outstanding],
        "outstanding_errors": {} if period else await fetch_failure_lines(ctx, listed.rows),
    }
    # These cautions are about an extra run. Under `once`, a run replaces its occurrence or is refused.
    if has_once:
        return {**dialog, "unsettled_runs": (), "waiting": None, "neighbors": None}
    return {
        **dialog,
        "unsettled_runs": await unsettled_runs(ctx, name),
        "waiting": row and row.awaiting_upstream,
        **await load_second_run(ctx, row),
    }


async def fetch_preview(form: Mapping[str, str], fetch: Fetch) -> TriggerPreview:
    """Fetch the dry run of a form. It is empty if that fails; the trigger itself makes the same checks."""
    return (await fetch(api.preview_trigger(request_body(form)))).value or TriggerPreview()


async def recheck_period(form: Mapping[str, str], fetch: Fetch) -> str | None:
    """Object if the period that the dialog showed has ended since, because the run would take the next one."""
    shown = form.get("shown_period")
    current = shown and (await fetch_preview(form, fetch)).period
    if not current or current == shown:
        return None
    return f"{shown} has ended, so the run would do the work of {current}. If you mean that, open this dialog again."


def request_body(form: Mapping[str, str]) -> ManualBody:
    namespace, _, name = form["schedule"].partition("/")
    return ManualBody(namespace, name, params=submitted_values(form), period=form.get("period"))


def describe_result(result: Triggered) -> str:
    queued = "The run is queued and starts when a worker has a free slot."
    if result.queued_behind:
        queued = "The run is queued behind an earlier run of this schedule, and starts after that has finished."
    if result.replaces:
        shifted = f", which is shifted to {result.shifted_to}" if result.shifted_to else ""
        queued += f" It replaces the occurrence due {result.replaces}{shifted}."
    return " ".join([queued, *(f"Warning: {each}." for each in result.warnings or ())])
