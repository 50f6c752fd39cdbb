"""The dialog of a bulk action: what it would change, and the fields that bind its form to that."""

import asyncio
from collections import Counter
from collections.abc import Container, Iterator, Mapping, Sequence
from typing import Final

from msgspec import UNSET
from msgspec.structs import replace

from fencepost.client import api, bulk
from fencepost.client.chain_rules import may_repeat_occurrence
from fencepost.client.records import schedule_of
from fencepost.client.rerun_preview import Group, needed_overrides
from fencepost.console.chains import find_awaiting_upstream, find_twins
from fencepost.console.context import PageContext
from fencepost.console.dialogs.bulk import AWAITS_UPSTREAM, NOT_PREVIEWED, dependants_data, selection_of
from fencepost.console.dialogs.bulk_choices import HAS_CHOSEN, OVERRIDES, Choices, ErrorChoice, Page
from fencepost.console.dialogs.cautions import cited_parameters, describe_cancellers
from fencepost.console.dialogs.differences import find_differences
from fencepost.console.filters import selection_filter
from fencepost.errors import Failure, Unauthenticated
from fencepost.models.bulk import NOT_SELECTED, BulkAction, MatchesForm, MatchForm, RefusalForm

MAX_COUNTED_PAGES: Final = 100
"""The dialog counts no further. The action itself has no limit."""
MAX_PREVIEWED: Final = 5_000
"""How many run IDs a form carries. An action with an override or with chosen errors covers no more than these."""
MAX_NAMED: Final = 10
MAX_COMPARED: Final = 50
"""Further runs whose caution names an unfinished run are left out unread."""
AWAITS_RUN: Final = RefusalForm(NOT_SELECTED.code, "an unfinished run may be doing the same work; wait for its result")
HAS_TWIN: Final = RefusalForm(
    NOT_SELECTED.code, "a manual run that may be the same work as another of these; rerun it from its own page"
)
_WITHHELD: Final = (AWAITS_RUN, AWAITS_UPSTREAM, HAS_TWIN)
"""The console's own refusals, of which the voters know nothing."""


async def load_dialog(action: BulkAction, ctx: PageContext) -> Mapping[str, object]:
    """Count the matches and the refusals. The form keeps `as_of` and the mark, so the action affects nothing newer."""
    try:
        return await _load_preview(action, ctx)
    except Unauthenticated:
        raise
    except Failure as error:
        return {"count": 0, "error": error.summary}


async def _list_matches(action: BulkAction, ctx: PageContext, fields: Mapping[str, str]) -> MatchesForm:
    """List what the dialog's query selects. Only `fields` can have overrides, so a link has none. Raises Failure."""
    params = {name: value for name, value in ctx.params.items() if name not in OVERRIDES}
    listing = bulk.Listing(selection_of(action, {**params, **fields}))
    for _ in range(MAX_COUNTED_PAGES):
        if (call := listing.next_call()) is None:
            break
        fetched = await ctx.fetch(call)
        if fetched.value is None or fetched.stale:
            raise Failure(fetched.error or "No owner is reachable.")
        listing.add(fetched.value)
    return listing.result()


async def _refuse_awaiting(found: MatchesForm, ctx: PageContext) -> MatchesForm:
    """Leave out the runs whose work another run is doing. Only a run's details compare their parameters."""
    suspects = [each.run.run_id for each in found.matches if each.run and _cites_unfinished_run(each)]
    details = await asyncio.gather(*(ctx.fetch(api.run(each)) for each in suspects[:MAX_COMPARED]))
    cleared = {each.value.run_id for each in details if each.value and not each.value.awaits_run}
    return _refuse(found, set(suspects) - cleared, AWAITS_RUN)


async def _refuse_manual_dependants(found: MatchesForm, ctx: PageContext) -> MatchesForm:
    """Leave out the manual runs of the schedules that an unfinished run, or another of these reruns, would start."""
    eligible = _list_eligible(found)
    manual = [each.run for each in eligible if each.run and may_repeat_occurrence(each.run)]
    if not manual:
        return found
    if any(each.refusal for each in eligible):  # a refused match does not list its dependants
        overrides = {name: "true" for each in eligible for name in needed_overrides(each)}
        eligible = (await _list_matches("rerun", ctx, {"as_of": found.as_of, **overrides})).matches
    started = {each.schedule for match in eligible for each in match.dependants or () if each.starts}
    run_ids = {run.run_id for run in manual if schedule_of(run) in started}
    return _refuse(found, run_ids | await find_awaiting_upstream(manual, ctx.fetch), AWAITS_UPSTREAM)


async def _refuse_twins(found: MatchesForm, ctx: PageContext) -> MatchesForm:
    runs = [each.run for each in _list_eligible(found) if each.run]
    return _refuse(found, await find_twins(runs, ctx.fetch), HAS_TWIN)


def _list_eligible(found: MatchesForm) -> list[MatchForm]:
    return [each for each in found.matches if each.refusal is None or needed_overrides(each)]


def _refuse(found: MatchesForm, run_ids: Container[str], refusal: RefusalForm) -> MatchesForm:
    def decide(match: MatchForm) -> MatchForm:
        is_refused = match.run is not None and match.run.run_id in run_ids
        return replace(match, refusal=refusal, needs=UNSET) if is_refused else match

    return replace(found, matches=list(map(decide, found.matches)))


def _cites_unfinished_run(match: MatchForm) -> bool:
    return any(each.is_unfinished and each.kind != "overlapping" for each in match.reasons or ())


async def _load_preview(action: BulkAction, ctx: PageContext) -> Mapping[str, object]:
    found = await _refuse_awaiting(await _list_matches(action, ctx, {}), ctx)
    if action == "rerun":
        found = await _refuse_manual_dependants(found, ctx)
        found = await _refuse_twins(found, ctx)
    filters = selection_filter(ctx.params) | ({"one_off": "true"} if ctx.param("one_off") == "true" else {})
    mark = ctx.param("mark") or found.mark  # ticking a choice must not vouch for later changes
    query = filters | ({"mark": mark} if mark else {}) | {"as_of": found.as_of}
    without_choice = (each for each in (*found.unselected, *found.matches) if not needed_overrides(each))
    refusals = Counter(each.refusal for each in without_choice if each.refusal is not None)
    data: dict[str, object] = {"filters": filters, "refusals": refusals.most_common(), "error": None}
    if action in {"rerun", "resolve"}:
        return data | await _preview_choices(action, found, query, ctx)
    return data | _preview_changes(found.matches, query, has_more=found.next is not None)


def _preview_changes(matches: Sequence[MatchForm], fields: dict[str, str], *, has_more: bool) -> dict[str, object]:
    """Return the values that every dialog has. With `has_more`, the action also covers runs that were not counted."""
    accepted = [each for each in matches if each.refusal is None]
    return {
        "fields": fields | {"total": "" if has_more else str(len(accepted))},
        "count": len(accepted),
        "first_matches": accepted[:MAX_NAMED],
        "delayed": sum(each.delayed is True for each in matches),
        "outdated": sum(each.definition_changed is True for each in accepted),
        "more": has_more,
        **dependants_data([dependant for each in accepted for dependant in each.dependants or ()]),
    }


async def _preview_choices(
    action: BulkAction, found: MatchesForm, query: dict[str, str], ctx: PageContext
) -> dict[str, object]:
    """Return the values of a dialog that includes `bulk_choices.html`."""
    choices = Choices(ctx.params)
    errors = list(choices.offer(action, [*found.matches, *found.unselected]))
    overrides = {name: "true" for each in errors if each.is_ticked for name in each.overrides}
    if overrides:  # the voters decide what they would accept with these
        overridden = await _list_matches(action, ctx, {"as_of": found.as_of, **overrides})
        errors = list(_with_overrides(errors, overridden.matches))
    ticked = (match for each in errors if each.is_ticked for match in each.group.matches)
    run_ids = sorted(each.run.run_id for each in ticked if each.run is not None and each.refusal is None)
    is_complete = found.next is None and len(run_ids) <= MAX_PREVIEWED
    # A choice applies only to the runs that the person has seen counted.
    is_chosen = HAS_CHOSEN in ctx.params or not all(each.is_ticked for each in errors)
    is_chosen |= any(each.refusal in _WITHHELD for each in found.matches)
    fields = query | overrides
    if is_chosen or is_complete:
        run_ids = run_ids[:MAX_PREVIEWED]
        fields["previewed"] = " ".join(run_ids)
    errors = list(_leave_out_others(errors, set(run_ids)))
    matches = [match for each in errors for match in each.group.matches]
    page = choices.select_page(errors)
    fields["previewed_errors"] = " ".join(each.name for each in page.choices if each.has_checkbox and each.is_ticked)
    return {
        **_preview_changes(matches, fields, has_more=found.next is not None and not is_chosen),
        **await _load_page(page, ctx),
        "has_override": bool(overrides),
        "has_error_choice": any(each.has_checkbox for each in errors),
        "is_cut_off": is_chosen and not is_complete,
        "preview_query": query | choices.next_query(page),
    }


async def _load_page(page: Page, ctx: PageContext) -> dict[str, object]:
    """Read what the groups of a page show besides their matches. Two groups can differ only in their tracebacks."""
    matches = [match for each in page.choices for match in each.group.matches]
    cancelled_ids = [each.run.run_id for each in matches if each.run and each.cancelled]
    examples = await asyncio.gather(*(ctx.fetch(api.run(each.group.runs[0].run_id)) for each in page.choices))
    headlines = zip((each.group.text for each in page.choices), examples, strict=True)
    return {
        "page": page,
        "differences": find_differences([(text, each.value) for text, each in headlines if each.value]),
        "count_on_page": sum(each.refusal is None for each in matches),
        "examples": {each.value.run_id: each.value for each in examples if each.value},
        "parameters": await cited_parameters((reason for each in matches for reason in each.reasons or ()), ctx.fetch),
        "cancellers": await describe_cancellers(cancelled_ids, ctx.fetch),
    }


def _with_overrides(errors: Sequence[ErrorChoice], overridden: Sequence[MatchForm]) -> Iterator[ErrorChoice]:
    """Replace the matches of the ticked groups by those of a selection that has their overrides."""
    by_id = {each.run.run_id: each for each in overridden if each.run is not None}

    def override(match: MatchForm) -> MatchForm:
        found = by_id.get(match.run.run_id) if match.run and match.refusal not in _WITHHELD else None
        return match if found is None else found

    for each in errors:
        matches = list(map(override, each.group.matches)) if each.is_ticked else each.group.matches
        yield each._replace(group=Group(each.group.text, matches))


def _leave_out_others(errors: Sequence[ErrorChoice], run_ids: set[str]) -> Iterator[ErrorChoice]:
    """Give a refusal to every match but these runs, so that it is counted as left out."""

    def decide(match: MatchForm) -> MatchForm:
        is_included = match.run is not None and match.run.run_id in run_ids
        return match if is_included or match.refusal else replace(match, refusal=NOT_PREVIEWED)

    for each in errors:
        yield each._replace(group=Group(each.group.text, list(map(decide, each.group.matches))))
