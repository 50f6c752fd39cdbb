"""The groups of errors that a person ticks in the dialog of a bulk rerun or resolution, and their confirmation."""

import json
from collections.abc import Iterator, Mapping, Sequence
from hashlib import sha256
from math import ceil
from typing import Final, NamedTuple

from fencepost.client.chain_rules import doubted_dependants
from fencepost.client.grouping import group_by
from fencepost.client.rerun_preview import Group, count_cautions, count_errors, error_of, kind_of, needed_overrides
from fencepost.models.bulk import BulkAction, MatchForm

OVERRIDES: Final = ("may_have_run", "permanent")
HAS_CHOSEN: Final = "has_chosen"
"""The query parameter of a preview whose errors the person has ticked."""
GROUPS_PER_PAGE: Final = 20
_ERROR_PREFIX: Final = "error_"
_NOT_PREVIEWED: Final = "The preview did not include the choices that you ticked. Check it, and confirm again."


class ErrorChoice(NamedTuple):
    """The matches with one error, or one run of an opened group. `name` is also that of its checkbox."""

    group: Group
    name: str
    is_ticked: bool = True
    has_checkbox: bool = True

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


class Page(NamedTuple):
    """The choices that the dialog shows. `number` starts at 1."""

    number: int
    pages: int
    choices: Sequence[ErrorChoice]


class Choices:
    """What the person has ticked and opened, as the query of a preview carries it from one tick or page to the next.

    The query names only what differs from a default, so that it stays short however many groups there are. It has the
    name of each ticked checkbox, `unticked` and `opened` with further names, and `page`.
    """

    def __init__(self, query: Mapping[str, str]) -> None:
        self._query = query
        self._ticked = {name for name in query if name.startswith(_ERROR_PREFIX)}
        self._unticked = set(query.get("unticked", "").split())
        self._opened = query.get("opened", "").split()
        self._defaults: dict[str, bool] = {}

    def offer(self, action: BulkAction, matches: Sequence[MatchForm]) -> Iterator[ErrorChoice]:
        """Group the matches by error. A group has a checkbox unless it is the only one, and a tick would state nothing more."""
        # The one run that another may already have paid needs its own choice, and comes first.
        citing = [each for each in matches if _cites_other_run(each)]
        others = [each for each in matches if not _cites_other_run(each)]
        kinds = [*group_by(citing, lambda each: bool(_doubted_by([each]))), others]
        groups = [group for alike in kinds for group in count_errors(alike)]
        is_alone = sum(map(_is_eligible, groups)) == 1
        for group in groups:
            name = _checkbox_name(group)
            is_plain = is_alone and not needed_overrides(group.matches[0]) and not _doubted_by(group.matches)
            if is_plain and HAS_CHOSEN not in self._query:  # a group that the others leave alone later is not ticked
                self._ticked.add(name)
            if not _is_eligible(group):
                choice = ErrorChoice(group, name, has_checkbox=False)
            else:
                choice = self._choose(group, name, default=not _needs_decision(action, group))
                choice = choice._replace(has_checkbox=not (is_plain and choice.is_ticked))
            yield from self._open(choice) if name in self._opened else [choice]

    def select_page(self, choices: Sequence[ErrorChoice]) -> Page:
        count = max(1, ceil(len(choices) / GROUPS_PER_PAGE))
        try:
            number = min(max(int(self._query.get("page", "1")), 1), count)
        except ValueError:
            number = 1
        return Page(number, count, choices[(number - 1) * GROUPS_PER_PAGE :][:GROUPS_PER_PAGE])

    def next_query(self, page: Page) -> dict[str, str]:
        """Return the query to which the browser adds the ticked checkboxes of a page. It sends no unticked one."""
        shown = {each.name for each in page.choices if each.has_checkbox}
        query = {HAS_CHOSEN: "true", "page": str(page.number), "opened": " ".join(self._opened)}
        unticked = []
        for name, default in self._defaults.items():
            is_ticked = name not in shown and self._is_ticked(name)
            if default and not is_ticked:
                unticked.append(name)
            elif is_ticked and not default:
                query[name] = "true"
        return query | {"unticked": " ".join(unticked)}

    def _open(self, parent: ErrorChoice) -> Iterator[ErrorChoice]:
        """Yield a choice for each run of a group, which at first is that of the group."""
        for match, run in zip(parent.group.matches, parent.group.runs, strict=True):
            group, name = Group(error_of(match), [match]), _name_of([parent.name, run.run_id])
            if _is_eligible(group):
                yield self._choose(group, name, default=parent.is_ticked)
            else:
                yield ErrorChoice(group, name, has_checkbox=False)

    def _choose(self, group: Group, name: str, *, default: bool) -> ErrorChoice:
        self._defaults[name] = default
        return ErrorChoice(group, name, is_ticked=self._is_ticked(name))

    def _is_ticked(self, name: str) -> bool:
        return name in self._ticked or (self._defaults[name] and name not in self._unticked)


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
    """Name a group by all that sets it apart. If a later preview groups differently, no tick passes to another error."""
    first = group.matches[0]
    return _name_of([kind_of(first), _cites_other_run(first), sorted(_doubted_by(group.matches))])


def _name_of(content: object) -> str:
    return _ERROR_PREFIX + sha256(json.dumps(content).encode()).hexdigest()[:16]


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
