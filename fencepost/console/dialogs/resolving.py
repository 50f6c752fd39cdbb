"""The dialogs that resolve one run, a period or a schedule's range: their data, request bodies and result messages."""

from collections.abc import Iterable, Mapping, Sequence
from typing import get_args

from fencepost.client import api
from fencepost.client.formatting import plural
from fencepost.console.context import PageContext
from fencepost.console.filters import to_utc
from fencepost.models.bulk import BatchResult
from fencepost.models.common import ActionForm
from fencepost.models.outstanding.resolutions import (
    Decision,
    OccurrencesForm,
    PeriodResolved,
    RangeResolved,
    ResolveBody,
    Resolved,
    ResolvePeriodBody,
    ResolveRangeBody,
)
from fencepost.models.schedules import ScheduleSwitched
from fencepost.models.wording import abbreviate


def decision(form: Mapping[str, str]) -> Decision:
    """Return the form's `outcome`, which has no default. Raises ValueError."""
    found: list[Decision] = [each for each in get_args(Decision) if each == form.get("outcome")]
    if not found:
        raise ValueError("choose whether the work was done or is not needed")
    return found[0]


def run_body(form: Mapping[str, str]) -> ResolveBody:
    return ResolveBody(form["run_id"], decision(form))


def range_body(form: Mapping[str, str]) -> ResolveRangeBody:
    """Build the request for a range, converting its times from the zone `in` to UTC."""
    namespace, _, name = form["schedule"].partition("/")
    first, last = (to_utc(form[each], form.get("in")) for each in ("from", "to"))
    return ResolveRangeBody(namespace, name, first=first, last=last, outcome=decision(form))


def period_body(form: Mapping[str, str]) -> ResolvePeriodBody:
    namespace, _, name = form["schedule"].partition("/")
    return ResolvePeriodBody(namespace, name, form["period"], decision(form))


async def load_range(ctx: PageContext) -> Mapping[str, object]:
    """Fetch the preview, once the range and the outcome are chosen."""
    found = await ctx.read(api.schedules(schedule=ctx.params["schedule"]))
    data = {"has_periods": any(row.once for row in found.rows)}
    is_chosen = ctx.param("from") and ctx.param("to") and ctx.param("outcome") in get_args(Decision)
    if ctx.param("edit") or not is_chosen:
        return {**data, "needs_range": True}
    preview = await ctx.fetch(api.preview_resolution(range_body(ctx.params)))
    count = _count(preview.value.changed) if preview.value else 0
    return {**data, "needs_range": False, "preview": preview.value, "count": count, "error": preview.error}


def describe_run(result: Resolved) -> str:
    removed = "" if result.resolution else "The resolution is removed."
    return removed or describe_dependants(dependants_of(result))


def describe_range(result: RangeResolved) -> str:
    left = f" {plural(_count(result.left), 'other is', 'others are')} unchanged." if result.left else ""
    changed = plural(_count(result.changed), "occurrence is", "occurrences are")
    return f"{changed} updated.{left} {describe_dependants(dependants_of(result))}".rstrip()


def _warnings(result: PeriodResolved) -> str:
    return "".join(f" Warning: {each}." for each in result.warnings or ())


def describe_period(result: PeriodResolved) -> str:
    effect = f"The occurrence due {result.skips} will be skipped." if result.skips else ""
    if result.outstanding:
        effect = f"The occurrence due {result.outstanding} is now outstanding."
    details = _warnings(result) + (f" {describe_range(result)}" if result.changed or result.left else "")
    return f"{effect}{details}".strip()


def describe_empty_range(result: RangeResolved) -> str:
    return "" if result.changed else "No occurrence in this period could be changed."


def backfills_of(result: object) -> list[ActionForm]:
    """Return the backfills that the response to a resolution or an enable offers; none for any other response."""
    if isinstance(result, BatchResult):
        return [action for each in result.results for action in each.actions or ()]
    if isinstance(result, ScheduleSwitched) and result.skipped:
        return [result.skipped.backfill(include_skipped=False)]
    return result.actions if isinstance(result, Resolved | RangeResolved) else []


def dependants_of(result: Resolved | RangeResolved | BatchResult) -> list[str]:
    return [each.schedule for each in backfills_of(result) if each.schedule]


def describe_dependants(names: Iterable[str]) -> str:
    """Name the dependants of work that is resolved as done; empty if there are none."""
    listed = abbreviate(list(dict.fromkeys(names)))
    return listed and f"Its dependants do not start by themselves, and need a backfill: {listed}."


def _count(occurrences: Sequence[OccurrencesForm]) -> int:
    return sum(each.count for each in occurrences)
