"""The errors and overrides that a person ticks in the dialog of a bulk rerun or resolution, and their confirmation."""

import json
from collections.abc import Iterator, Mapping, Sequence
from hashlib import sha256
from typing import Final, NamedTuple

from fencepost.client.rerun_preview import Group, count_errors, needed_overrides
from fencepost.models.bulk import BulkAction, MatchForm

OVERRIDES: Final = ("may_have_run", "permanent")
HAS_CHOSEN: Final = "has_chosen"
"""The query parameter of a preview whose errors the person has ticked. A browser sends no unticked checkbox."""
_ERROR_PREFIX: Final = "error_"
_NOT_PREVIEWED: Final = "The preview does not include the choices that you ticked."


class ErrorChoice(NamedTuple):
    """The matches with one error. `name` is that of their checkbox; None if there is nothing to choose."""

    group: Group
    name: str | None = None
    is_ticked: bool = True


class OverrideChoice(NamedTuple):
    """The checkbox of an override.

    Attributes:
        runs: how many matches need it.
        ticked_runs: how many of those have a ticked error.
        needing_other: how many of the latter also need an override that is not ticked.
    """

    name: str
    is_ticked: bool
    runs: int
    ticked_runs: int
    needing_other: int


def ticked_overrides(form: Mapping[str, str]) -> set[str]:
    return {name for name in OVERRIDES if form.get(name) == "true"}


def offer_errors(action: BulkAction, matches: Sequence[MatchForm], query: Mapping[str, str]) -> Iterator[ErrorChoice]:
    """Group the matches by error, with a checkbox for each group if the action can change several."""
    groups = count_errors(matches)
    eligible = [group for group in groups if _is_eligible(group)]
    # Whether work was done depends on how it failed, so one answer must not cover several errors by default.
    decisions = sum(_needs_decision(action, group) for group in eligible)
    for group in groups:
        name = _checkbox_name(group)
        if not _is_eligible(group):
            yield ErrorChoice(group)
        elif HAS_CHOSEN in query:
            yield ErrorChoice(group, name, is_ticked=name in query)
        elif len(eligible) == 1:
            yield ErrorChoice(group)
        else:
            yield ErrorChoice(group, name, is_ticked=decisions == 1 or not _needs_decision(action, group))


def _is_eligible(group: Group) -> bool:
    first = group.matches[0]
    return first.refusal is None or bool(needed_overrides(first))


def _needs_decision(action: BulkAction, group: Group) -> bool:
    return action == "resolve" or bool(needed_overrides(group.matches[0]))


def _checkbox_name(group: Group) -> str:
    """Name a group by its messages. If a later preview groups them differently, no tick passes to another error."""
    content = json.dumps([needed_overrides(group.matches[0]), sorted(group.errors)])
    return _ERROR_PREFIX + sha256(content.encode()).hexdigest()[:16]


def offer_overrides(errors: Sequence[ErrorChoice], ticked: set[str]) -> Iterator[OverrideChoice]:
    """Yield the overrides that a match needs or that are ticked."""
    needs = [needed_overrides(match) for each in errors for match in each.group.matches]
    ticked_needs = [needed_overrides(match) for each in errors if each.is_ticked for match in each.group.matches]
    for name in OVERRIDES:
        runs = sum(name in each for each in needs)
        if runs or name in ticked:
            concerned = [each for each in ticked_needs if name in each]
            needing_other = sum(not {name, *ticked}.issuperset(each) for each in concerned)
            yield OverrideChoice(name, name in ticked, runs, len(concerned), needing_other)


def check_confirmation(form: Mapping[str, str]) -> str | None:
    """Return why a form must not be sent, or None. It can be submitted before the preview of its last tick arrives."""
    ticked_errors = {name for name in form if name.startswith(_ERROR_PREFIX)}
    if ticked_errors != set(form.get("previewed_errors", "").split()):
        return _NOT_PREVIEWED
    if not ticked_overrides(form):
        return None
    if "previewed" not in form or "typed_count" not in form:
        return _NOT_PREVIEWED
    if form["typed_count"].strip() != form.get("total"):
        return f"The preview has {form.get('total')} to rerun, which is not the number that you typed."
    return None
