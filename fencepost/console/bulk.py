"""Reruns, cancels or resolves every match of a page's filter. Each request sends one batch, so the dialog can show progress."""

import json
from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Final

from msgspec.structs import replace

from fencepost.client import api, bulk, rerun_dependants, rerun_preview
from fencepost.console.account import Account
from fencepost.console.context import PageContext
from fencepost.console.filters import selection_filter
from fencepost.console.form_keys import FormKey
from fencepost.console.rerun_choices import OVERRIDES, offer_choices, ticked_overrides
from fencepost.console.resolving import decision, offer_backfills
from fencepost.duration import parse_duration_ms
from fencepost.errors import Failure
from fencepost.models.bulk import (
    CANCEL_BATCH,
    RERUN_BATCH,
    RESOLVE_BATCH,
    RETRY_NOW_BATCH,
    BatchResult,
    BulkAction,
    MatchesForm,
    MatchForm,
)
from fencepost.models.calls import Change, Read
from fencepost.models.runs import DependantForm

MAX_COUNTED_PAGES: Final = 100
"""The dialog counts no further. The action itself has no limit."""
MAX_PREVIEWED: Final = 5_000
"""How many run IDs a rerun's form carries. A rerun with an override covers no more than these."""
MAX_NAMED: Final = 10
CHANGED_SINCE_PREVIEW: Final = "the run changed after the preview"
_BATCHES: Final = {
    "rerun": RERUN_BATCH.path,
    "cancel": CANCEL_BATCH.path,
    "resolve": RESOLVE_BATCH.path,
    "retry_now": RETRY_NOW_BATCH.path,
}


def _selection(action: BulkAction, form: Mapping[str, str]) -> Read[MatchesForm]:
    call = api.matches(action=action, one_off=form.get("one_off") == "true", as_of=form.get("as_of") or None)
    options = {name: form.get(name) == "true" for name in ("current", "backfilled", *OVERRIDES)}
    return call.with_query(mark=form.get("mark"), **options, **selection_filter(form))


def run_timeout_ms(form: Mapping[str, str]) -> int | None:
    """Return the timeout in a rerun's form, or None. Raises ValueError."""
    text = form.get("run_timeout", "").strip()
    return parse_duration_ms(text) if text else None


def dependants_data(dependants: Sequence[DependantForm]) -> dict[str, list[str]]:
    """Return the values of the template `dependants.html`."""
    return {
        "dependant_starts": rerun_dependants.describe_starts(dependants),
        "dependant_warnings": rerun_dependants.describe_warnings(dependants),
    }


async def load_dialog(action: BulkAction, ctx: PageContext) -> Mapping[str, object]:
    """Count the matches and the refusals. The form keeps `as_of` and the mark, so the action affects nothing newer."""
    listing = bulk.Listing(_selection(action, ctx.params))
    for _ in range(MAX_COUNTED_PAGES):
        if (call := listing.next_call()) is None:
            break
        fetched = await ctx.fetch(call)
        if fetched.value is None or fetched.stale:
            return {"count": 0, "error": fetched.error or "No owner is reachable."}
        listing.add(fetched.value)
    found = listing.result()
    more = found.next is not None
    if ticked_overrides(ctx.params):
        first = _first_matches(found.matches)
        more = more or len(first) < len(found.matches)
        found = replace(found, matches=first)
    result = bulk.start_result("", found)
    result.add(map(bulk.preview, found.matches))
    filters = selection_filter(ctx.params) | ({"one_off": "true"} if ctx.param("one_off") == "true" else {})
    mark = ctx.param("mark") or found.mark  # ticking a choice must not vouch for later changes
    query = filters | ({"mark": mark} if mark else {}) | {"as_of": found.as_of}
    data: dict[str, object] = {
        "fields": query | {"total": "" if more else str(len(result.changed))},
        "filters": filters,
        "count": len(result.changed),
        "first_matches": [each for each in found.matches if each.refusal is None][:MAX_NAMED],
        "delayed": sum(each.delayed is True for each in found.matches),
        "outdated": len(result.outdated),
        "more": more,
        "refusals": result.refusals(),
        "error": None,
        **dependants_data(result.dependants),
    }
    if action == "rerun":
        data |= _rerun_data(found, query, ticked_overrides(ctx.params), has_more=more)
    return data


def _first_matches(matches: list[MatchForm]) -> list[MatchForm]:
    """Cut the matches off after `MAX_PREVIEWED` that would be rerun."""
    accepted = [index for index, each in enumerate(matches) if each.refusal is None]
    return matches[: accepted[MAX_PREVIEWED]] if len(accepted) > MAX_PREVIEWED else matches


def _rerun_data(found: MatchesForm, query: dict[str, str], ticked: set[str], *, has_more: bool) -> dict[str, object]:
    """Return the values of `rerun_preview.html`, and the fields that bind the form to the previewed runs."""
    matches = [*found.matches, *found.unselected]
    without_choice = (each for each in matches if not rerun_preview.needed_overrides(each))
    data: dict[str, object] = {
        "errors": rerun_preview.count_errors(matches),
        "cautions": rerun_preview.count_cautions(matches),
        "choices": list(offer_choices(matches, ticked, query)),
        "refusals": Counter(each.refusal for each in without_choice if each.refusal is not None).most_common(),
        "has_override": bool(ticked),
    }
    run_ids = [each.run.run_id for each in found.matches if each.run is not None and each.refusal is None]
    if ticked or (not has_more and len(run_ids) <= MAX_PREVIEWED):
        data["fields"] = query | {"total": str(len(run_ids)), "previewed": " ".join(run_ids)}
    return data


def _counts(text: str) -> Counter[str]:
    return Counter({str(name): int(count) for name, count in dict(json.loads(text)).items()})


class BulkRun:
    """The position and counts of an action, which the browser carries from one request to the next in `fields`.

    Attributes:
        states: the number of changed runs in each resulting state.
        left: the number of refused runs by reason.
        warnings: the number of reruns that no worker can start, by reason.
        commands: the offers to backfill the dependants of resolved runs, as keys.
        in_doubt: the number of reruns that may repeat an effect.
    """

    def __init__(self, action: BulkAction, form: Mapping[str, str]) -> None:
        """Raise ValueError or TypeError if the form's counts or timeout are malformed."""
        self._action, self._form, self._timeout_ms = action, form, run_timeout_ms(form)
        self._after, self._batch = form.get("after") or None, form.get("batch", "").encode()
        self.states, self.left = _counts(form.get("states", "{}")), _counts(form.get("left", "{}"))
        self.warnings = _counts(form.get("warnings", "{}"))
        self.commands = _counts(form.get("commands", "{}"))
        self.in_doubt = int(form.get("in_doubt", "0"))
        # The previewed runs that are still to be sent; None if the action covers every match.
        self._previewed = set(form["previewed"].split()) if "previewed" in form else None
        self._outcome = decision(form) if action == "resolve" else None

    @property
    def fields(self) -> dict[str, str]:
        """The form of the next request. It includes an unconfirmed batch, whose runs may no longer match."""
        position = {"after": self._after or "", "batch": self._batch.decode(), "in_doubt": str(self.in_doubt)}
        if self._previewed is not None:
            position["previewed"] = " ".join(sorted(self._previewed))
        counts = {"states": self.states, "left": self.left, "warnings": self.warnings, "commands": self.commands}
        return {**self._form, **position, **{name: json.dumps(each) for name, each in counts.items()}}

    async def advance(self, key: FormKey, account: Account) -> bool:
        """Send the unconfirmed batch or the next page, and return whether more follow. Raises Failure or Uncertain."""
        if not self._batch:
            selection = _selection(self._action, self._form)
            fetched = await account.fetch(selection.with_query(after=self._after))
            if fetched.value is None or fetched.stale:
                raise Failure(fetched.error or "No owner is reachable.")
            page = bulk.selected(selection, fetched.value)
            self._after = page.next
            calls = bulk.batches(selection, self._take_previewed(page), self._timeout_ms, self._outcome)
            self._batch = next((call.body for call in calls), b"")
            self.left.update(each.refusal.message for each in page.unselected if each.refusal is not None)
        if self._batch:
            path = _BATCHES[self._action]
            because = self._form.get("because", "").strip()
            results = (await account.change(Change(path, BatchResult, body=self._batch), key, because)).value.results
            self.states.update(str(each.state) for each in results if each.refusal is None)
            self.left.update(each.refusal.message for each in results if each.refusal is not None)
            self.warnings.update(each.warning for each in results if each.warning)
            self.commands.update(offer for each in results for offer in offer_backfills(each))
            self.in_doubt += sum(each.in_doubt is True for each in results)
            self._batch = b""
        return self._after is not None

    def _take_previewed(self, page: MatchesForm) -> list[MatchForm]:
        """Return the matches that the preview counted, and count the others as left.

        A refusal can lapse without any change to its run, so `as_of` alone could admit a run that the preview left.
        """
        if self._previewed is None:
            return page.matches
        taken = []
        for each in page.matches:
            if each.run is not None and each.run.run_id in self._previewed:
                self._previewed.remove(each.run.run_id)
                taken.append(each)
            else:
                self.left[_describe_omission(each)] += 1
        if page.next is None and self._previewed:  # `as_of` excludes a run that has changed
            self.left[CHANGED_SINCE_PREVIEW] += len(self._previewed)
        return taken


def _describe_omission(match: MatchForm) -> str:
    if match.refusal is None or rerun_preview.needed_overrides(match):  # that refusal names a flag of the CLI
        return "not included in the preview that you confirmed"
    return match.refusal.message
