"""The overrides that the dialog of a bulk rerun offers, and their confirmation."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from fencepost.client.rerun_preview import needed_overrides
from fencepost.models.bulk import MatchForm

OVERRIDES: Final = ("may_have_run", "permanent")


class Choice(NamedTuple):
    """A checkbox.

    Attributes:
        runs: how many matches need it.
        needing_other: how many of those also need an override that is not ticked.
        toggled: the query of the same preview with this choice reversed.
    """

    name: str
    is_ticked: bool
    runs: int
    needing_other: int
    toggled: Mapping[str, str]


def ticked_overrides(form: Mapping[str, str]) -> set[str]:
    return {name for name in OVERRIDES if form.get(name) == "true"}


def offer_choices(matches: Sequence[MatchForm], ticked: set[str], query: Mapping[str, str]) -> Iterator[Choice]:
    """Yield the overrides that a match needs or that are ticked. `query` selects the matches, without overrides."""
    needs = [set(needed_overrides(each)) for each in matches]
    for name in OVERRIDES:
        concerned = [each for each in needs if name in each]
        if concerned or name in ticked:
            needing_other = sum(not each <= {name, *ticked} for each in concerned)
            toggled = {**query, **dict.fromkeys(sorted(ticked ^ {name}), "true")}
            yield Choice(name, name in ticked, len(concerned), needing_other, toggled)


def check_confirmation(form: Mapping[str, str]) -> str | None:
    """Return why a form with an override must not be sent; None if it is confirmed or has no override."""
    if not ticked_overrides(form):
        return None
    if "previewed" not in form or "typed_count" not in form:
        return "The preview does not include the choices that you ticked."
    if form["typed_count"].strip() != form.get("total"):
        return f"The preview has {form.get('total')} to rerun, which is not the number that you typed."
    return None
