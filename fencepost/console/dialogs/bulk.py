"""Reruns, cancels or resolves every match of a page's filter. Each request sends one batch, so the dialog can show progress."""

import json
from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Final

from fencepost.client import api, bulk, rerun_dependants
from fencepost.console.account import Account
from fencepost.console.chains import find_awaiting_upstream
from fencepost.console.dialogs.bulk_choices import OVERRIDES
from fencepost.console.dialogs.form_keys import FormKey
from fencepost.console.dialogs.resolving import decision, dependants_of
from fencepost.console.filters import selection_filter
from fencepost.duration import parse_duration_ms
from fencepost.errors import Failure, InputError
from fencepost.models.bulk import (
    CANCEL_BATCH,
    NOT_SELECTED,
    RERUN_BATCH,
    RESOLVE_BATCH,
    RETRY_NOW_BATCH,
    BatchResult,
    BulkAction,
    MatchesForm,
    MatchForm,
    RefusalForm,
)
from fencepost.models.calls import Change, Read
from fencepost.models.runs import DependantForm

NOT_PREVIEWED: Final = RefusalForm(NOT_SELECTED.code, "not included in the preview that you confirmed")
AWAITS_UPSTREAM: Final = RefusalForm(
    NOT_SELECTED.code, "a manual run whose upstream may start the same work; rerun it once that is settled"
)
CHANGED_SINCE_PREVIEW: Final = "the run changed after the preview"
_BATCHES: Final = {
    "rerun": RERUN_BATCH.path,
    "cancel": CANCEL_BATCH.path,
    "resolve": RESOLVE_BATCH.path,
    "retry_now": RETRY_NOW_BATCH.path,
}


def selection_of(action: BulkAction, form: Mapping[str, str]) -> Read[MatchesForm]:
    call = api.matches(action=action, one_off=form.get("one_off") == "true", as_of=form.get("as_of") or None)
    options = {name: form.get(name) == "true" for name in ("current", "backfilled", *OVERRIDES)}
    return call.with_query(mark=form.get("mark"), **options, **selection_filter(form))


def run_timeout_ms(form: Mapping[str, str]) -> int | None:
    """Return the timeout in a rerun's form, or None. Raises InputError."""
    text = form.get("run_timeout", "").strip()
    try:
        return parse_duration_ms(text) if text else None
    except ValueError as error:
        raise InputError(f"The timeout “{text}” is invalid: {error}.") from None


def dependants_data(dependants: Sequence[DependantForm]) -> dict[str, list[str]]:
    """Return the values of the template `dependants.html`."""
    return {
        "dependant_starts": rerun_dependants.describe_starts(dependants),
        "dependant_warnings": rerun_dependants.describe_warnings(dependants),
    }


def _counts(text: str) -> Counter[str]:
    return Counter({str(name): int(count) for name, count in dict(json.loads(text)).items()})


class BulkRun:
    """The position and counts of an action, which the browser carries from one request to the next in `fields`.

    Attributes:
        states: the number of changed runs in each resulting state.
        left: the number of refused runs by reason.
        warnings: the number of reruns that no worker can start, by reason.
        dependants: the number of resolved runs after which each dependant needs a backfill.
        in_doubt: the number of reruns that may repeat an effect.
    """

    def __init__(self, action: BulkAction, form: Mapping[str, str]) -> None:
        """Raise ValueError or TypeError if the form's counts or timeout are malformed."""
        self._action, self._form, self._timeout_ms = action, form, run_timeout_ms(form)
        self._after, self._batch = form.get("after") or None, form.get("batch", "").encode()
        self.states, self.left = _counts(form.get("states", "{}")), _counts(form.get("left", "{}"))
        self.warnings = _counts(form.get("warnings", "{}"))
        self.dependants = _counts(form.get("dependants", "{}"))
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
        counts = {"states": self.states, "left": self.left, "warnings": self.warnings, "dependants": self.dependants}
        return {**self._form, **position, **{name: json.dumps(each) for name, each in counts.items()}}

    @property
    def may_lack_batch(self) -> bool:
        """Whether the counts fall short after a lost reply. A console that has restarted cannot repeat that batch."""
        return "lost_reply" in self._form and str(self.states.total()) != self._form.get("total")

    async def advance(self, key: FormKey, account: Account) -> bool:
        """Send the unconfirmed batch or the next page, and return whether more follow. Raises Failure or Uncertain."""
        if not self._batch:
            selection = selection_of(self._action, self._form)
            fetched = await account.fetch_once(selection.with_query(after=self._after), key)
            if fetched.value is None or fetched.stale:
                raise Failure(fetched.error or "No owner is reachable.")
            page = fetched.value
            self._after = page.next
            matches = self._take_previewed(page)
            if self._action == "rerun":
                matches = await self._without_awaiting(matches, account)
            calls = bulk.batches(selection, matches, self._timeout_ms, self._outcome)
            self._batch = next((call.body for call in calls), b"")
        if self._batch:
            path = _BATCHES[self._action]
            because = self._form.get("because", "").strip()
            batch = (await account.change(Change(path, BatchResult, body=self._batch), key, because)).value
            results = batch.results
            self.states.update(str(each.state) for each in results if each.refusal is None)
            self.left.update(each.refusal.message for each in results if each.refusal is not None)
            self.warnings.update(each.warning for each in results if each.warning)
            self.dependants.update(dependants_of(batch))
            self.in_doubt += sum(each.in_doubt is True for each in results)
            self._batch = b""
        return self._after is not None

    async def _without_awaiting(self, matches: Sequence[MatchForm], account: Account) -> list[MatchForm]:
        """Count as left the manual runs whose upstream was rerun after the preview. The mark does not cover that."""
        run_ids = await find_awaiting_upstream((each.run for each in matches if each.run), account.fetch)
        self.left.update(AWAITS_UPSTREAM.message for _ in run_ids)
        return [each for each in matches if each.run is None or each.run.run_id not in run_ids]

    def _take_previewed(self, page: MatchesForm) -> list[MatchForm]:
        """Return the matches that the preview counted, and count the others as left.

        A refusal can lapse without any change to its run, so `as_of` alone could admit a run that the preview left.
        """
        if self._previewed is None:
            self.left.update(each.refusal.message for each in page.unselected if each.refusal is not None)
            return page.matches
        self.left.update(NOT_PREVIEWED.message for _ in page.unselected)
        taken = []
        for each in page.matches:
            if each.run is not None and each.run.run_id in self._previewed:
                self._previewed.remove(each.run.run_id)
                taken.append(each)
            else:
                self.left[NOT_PREVIEWED.message] += 1
        if page.next is None and self._previewed:  # `as_of` excludes a run that has changed
            self.left[CHANGED_SINCE_PREVIEW] += len(self._previewed)
        return taken
