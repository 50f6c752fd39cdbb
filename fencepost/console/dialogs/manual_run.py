"""The dialog that triggers a schedule: its data, request body and result message."""

import asyncio
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

from fencepost.client import api
from fencepost.console.account import fetch_to_limit
from fencepost.console.chains import Fetch
from fencepost.console.context import PageContext
from fencepost.console.dialogs.cautions import load_second_run
from fencepost.console.panels.output import fetch_failure_lines
from fencepost.models.params import Param, ParamValue, param_text
from fencepost.models.runs import RunForm
from fencepost.models.schedules import ManualBody, Triggered, TriggerPreview

MAX_UNSETTLED: Final = 2
_PARAM_PREFIX: Final = "param."
MAX_SEARCHED: Final = 20
_UNSUCCESSFUL: Final = frozenset({"Failed", "Quiesced"})


@dataclass(frozen=True, slots=True)
class ParamInput:
    """One form control: a menu if it has `choices`, and required if it has no `default`."""

    name: str
    field: str
    hint: str
    default: str | None
    choices: list[str]
    is_integer: bool


def param_input(name: str, param: Param) -> ParamInput:
    """Describe the form input for a schedule's parameter: field name, hint, default and choices, as text."""
    choices = param.choices or ((True, False) if param.type == "boolean" else ())
    return ParamInput(
        name=name,
        field=_PARAM_PREFIX + name,
        hint=", ".join(filter(None, (param.description, "required" if param.default is None else None))),
        default=None if param.default is None else param_text(param.default),
        choices=list(map(param_text, choices)),
        is_integer=param.type == "integer",
    )


def submitted_values(form: Mapping[str, str]) -> dict[str, ParamValue]:
    """Return the form's parameter values as text; the voters convert and validate them."""
    return {
        field.removeprefix(_PARAM_PREFIX): value for field, value in form.items() if field.startswith(_PARAM_PREFIX)
    }


async def load_dialog(ctx: PageContext) -> Mapping[str, object]:
    """Fetch the schedule's parameters and unsettled work. Without the former, or in a freeze, no run is offered."""
    name, period = ctx.params["schedule"], ctx.param("period")
    unsettled = api.runs(schedule=name, limit=MAX_UNSETTLED).with_query(outstanding=True)
    since, found, listed = await asyncio.gather(
        ctx.frozen_since(), ctx.fetch(api.schedules(schedule=name)), fetch_to_limit(ctx.fetch, unsettled)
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


async def unsettled_runs(ctx: PageContext, schedule: str) -> list[RunForm]:
    """Fetch a schedule's newest run that waits for a retry, its newest Unknown one, and its latest if that failed."""
    pending, unknown, recent = await asyncio.gather(
        *(
            fetch_to_limit(ctx.fetch, api.runs(schedule=schedule, state=each, limit=MAX_SEARCHED))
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
