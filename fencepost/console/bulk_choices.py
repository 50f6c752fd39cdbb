"""The groups of errors that a person ticks in the dialog of a bulk rerun or resolution, and their confirmation."""

import json
from collections.abc import Iterator, Mapping, Sequence
from hashlib import sha256
from typing import Final, NamedTuple

from fencepost.client.chain_rules import doubted_dependants
from fencepost.client.grouping import group_by
from fencepost.client.rerun_preview import Group, count_cautions, count_errors, needed_overrides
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

    @property
    def overrides(self) -> tuple[str, ...]:
        """What a tick also stands for. The matches of a group need the same."""
        return needed_overrides(self.group.matches[0])

    @property
    def cautions(self) -> list[Group]:
        return count_cautions(self.group.matches)

    @property
    def doubted(self) -> list[str]:
        """The dependants of which a tick for a rerun also states that they were not done."""
        return _doubted_by(self.group.matches)


def offer_errors(action: BulkAction, matches: Sequence[MatchForm], query: Mapping[str, str]) -> Iterator[ErrorChoice]:
    """Group the matches by error. A group has a checkbox unless it is the only one, and a tick would state nothing more."""
    # The one run that another may already have paid needs its own choice, and comes first.
    citing = [each for each in matches if _cites_other_run(each)]
    others = [each for each in matches if not _cites_other_run(each)]
    kinds = [*group_by(citing, lambda each: bool(_doubted_by([each]))), others]
    groups = [group for alike in kinds for group in count_errors(alike)]
    eligible = sum(map(_is_eligible, groups))
    for group in groups:
        name = _checkbox_name(group)
        if not _is_eligible(group):
            yield ErrorChoice(group)
        elif HAS_CHOSEN in query:
            yield ErrorChoice(group, name, is_ticked=name in query)
        elif eligible == 1 and not needed_overrides(group.matches[0]) and not _doubted_by(group.matches):
            yield ErrorChoice(group)
        else:
            yield ErrorChoice(group, name, is_ticked=not _needs_decision(action, group))


def _cites_other_run(match: MatchForm) -> bool:
    return any(each.is_about_other_runs and each.text for each in match.reasons or ())


def _doubted_by(matches: Sequence[MatchForm]) -> list[str]:
    return doubted_dependants(reason for each in matches for reason in each.reasons or ())


def _is_eligible(group: Group) -> bool:
    first = group.matches[0]
    return first.refusal is None or bool(needed_overrides(first))


def _needs_decision(action: BulkAction, group: Group) -> bool:
    """Whether work was done depends on how it failed, so one answer must not cover several errors by default."""
    return action == "resolve" or bool(needed_overrides(group.matches[0]) or count_cautions(group.matches))


def _checkbox_name(group: Group) -> str:
    """Name a group by its messages. If a later preview groups them differently, no tick passes to another error."""
    first = group.matches[0]
    kind = [needed_overrides(first), _cites_other_run(first), bool(first.cancelled)]
    content = json.dumps([*kind, sorted(_doubted_by(group.matches)), sorted(group.errors)])
    return _ERROR_PREFIX + sha256(content.encode()).hexdigest()[:16]


def check_confirmation(form: Mapping[str, str]) -> str | None:
    """Return why a form must not be sent, or None. It can be submitted before the preview of its last tick arrives."""
    ticked_errors = {name for name in form if name.startswith(_ERROR_PREFIX)}
    if ticked_errors != set(form.get("previewed_errors", "").split()):
        return _NOT_PREVIEWED
    if not any(form.get(name) == "true" for name in OVERRIDES):
        return None
    if "previewed" not in form or "typed_count" not in form:
        return _NOT_PREVIEWED
    if form["typed_count"].strip() != form.get("total"):
        return f"The preview has {form.get('total')} to rerun, which is not the number that you typed."
    return None
