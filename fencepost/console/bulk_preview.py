"""The dialog of a bulk action: what it would change, and the fields that bind its form to that."""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from msgspec.structs import replace

from fencepost.client import bulk
from fencepost.client.rerun_preview import Group, count_cautions, needed_overrides
from fencepost.console.bulk import NOT_PREVIEWED, dependants_data, selection_of
from fencepost.console.bulk_choices import HAS_CHOSEN, ErrorChoice, offer_errors, offer_overrides, ticked_overrides
from fencepost.console.context import PageContext
from fencepost.console.filters import selection_filter
from fencepost.models.bulk import BulkAction, MatchesForm, MatchForm

MAX_COUNTED_PAGES: Final = 100
"""The dialog counts no further. The action itself has no limit."""
MAX_PREVIEWED: Final = 5_000
"""How many run IDs a form carries. An action with an override or with chosen errors covers no more than these."""
MAX_NAMED: Final = 10


async def load_dialog(action: BulkAction, ctx: PageContext) -> Mapping[str, object]:
    """Count the matches and the refusals. The form keeps `as_of` and the mark, so the action affects nothing newer."""
    listing = bulk.Listing(selection_of(action, ctx.params))
    for _ in range(MAX_COUNTED_PAGES):
        if (call := listing.next_call()) is None:
            break
        fetched = await ctx.fetch(call)
        if fetched.value is None or fetched.stale:
            return {"count": 0, "error": fetched.error or "No owner is reachable."}
        listing.add(fetched.value)
    found = listing.result()
    filters = selection_filter(ctx.params) | ({"one_off": "true"} if ctx.param("one_off") == "true" else {})
    mark = ctx.param("mark") or found.mark  # ticking a choice must not vouch for later changes
    query = filters | ({"mark": mark} if mark else {}) | {"as_of": found.as_of}
    without_choice = (each for each in (*found.unselected, *found.matches) if not needed_overrides(each))
    refusals = Counter(each.refusal for each in without_choice if each.refusal is not None)
    data: dict[str, object] = {"filters": filters, "refusals": refusals.most_common(), "error": None}
    if action in {"rerun", "resolve"}:
        return data | _preview_choices(action, found, query, ctx.params)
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


def _preview_choices(
    action: BulkAction, found: MatchesForm, query: dict[str, str], params: Mapping[str, str]
) -> dict[str, object]:
    """Return the values of a dialog that includes `bulk_choices.html`."""
    overrides = ticked_overrides(params)
    errors = list(offer_errors(action, [*found.matches, *found.unselected], params))
    has_error_choice = any(each.name for each in errors)
    ticked = (match for each in errors if each.is_ticked for match in each.group.matches)
    run_ids = sorted(each.run.run_id for each in ticked if each.run is not None and each.refusal is None)
    is_complete = found.next is None and len(run_ids) <= MAX_PREVIEWED
    # A choice applies only to the runs that the person has seen counted.
    is_chosen = bool(overrides) or HAS_CHOSEN in params or not all(each.is_ticked for each in errors)
    fields = query | {"previewed_errors": " ".join(each.name for each in errors if each.name and each.is_ticked)}
    if is_chosen or is_complete:
        run_ids = run_ids[:MAX_PREVIEWED]
        fields["previewed"] = " ".join(run_ids)
    errors = list(_leave_out_others(errors, set(run_ids)))
    matches = [match for each in errors for match in each.group.matches]
    return _preview_changes(matches, fields, has_more=found.next is not None and not is_chosen) | {
        "errors": errors,
        "cautions": count_cautions(matches),
        "overrides": list(offer_overrides(errors, overrides)),
        "has_override": bool(overrides),
        "has_error_choice": has_error_choice,
        "is_cut_off": is_chosen and not is_complete,
        "preview_query": query | ({HAS_CHOSEN: "true"} if has_error_choice else {}),
    }


def _leave_out_others(errors: Sequence[ErrorChoice], run_ids: set[str]) -> Iterator[ErrorChoice]:
    """Give a refusal to every match but these runs, so that it is counted as left out."""

    def decide(match: MatchForm) -> MatchForm:
        is_included = match.run is not None and match.run.run_id in run_ids
        return match if is_included or match.refusal else replace(match, refusal=NOT_PREVIEWED)

    for each in errors:
        yield each._replace(group=Group(each.group.text, list(map(decide, each.group.matches))))
