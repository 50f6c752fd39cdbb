"""Lists the groups of a task or schedule by the page, if there are too many to ask about them in turn."""

from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from fencepost.cli.output import Bad, Table, Verbatim
from fencepost.cli.recover.dialog import LATER, SOME
from fencepost.cli.recover.prompts import Kind, Subject
from fencepost.cli.recover.run_details import shorten
from fencepost.cli.recover.run_groups import count_runs, work_of
from fencepost.cli.recover.screens import Screen
from fencepost.cli.recover.session import Session
from fencepost.client.formatting import printable
from fencepost.models.outstanding.decisions import DecisionForm

Group = Sequence[DecisionForm]

GROUPS_PER_PAGE: Final = 10
EXCERPT_CHARS: Final = 48
"""With a short job ID, a row then fits in 80 columns, and a page in 24 lines."""
_ANSWER: Final = "answer"
_NEXT: Final = "next"


def page_through(session: Session, groups: Sequence[Group]) -> Iterator[Group]:
    """Yield the groups that the person wants to be asked about."""
    if len(groups) <= GROUPS_PER_PAGE:
        yield from groups
        return
    runs = [run for group in groups for run in group]
    headline = Bad(
        f"{count_runs(runs):,} runs of {work_of(runs).name} are in {len(groups):,} groups, each with its own answer."
    )
    for start in range(0, len(groups), GROUPS_PER_PAGE):
        page = dict(enumerate(groups[start : start + GROUPS_PER_PAGE], start + 1))
        dialog = session.dialog.about(Subject(n, group[0].name, None, None, None) for n, group in page.items())
        errors = {n: " then ".join(group[0].errors) for n, group in page.items()}
        rows = [
            (n, count_runs(group), Verbatim(_label(group[0])), Verbatim(_excerpt(errors[n], errors.values())))
            for n, group in page.items()
        ]
        screen: Screen = [session.take_heading(), headline, Table(("#", "RUNS", "FIRST", "ERROR"), rows)]
        choices = {_ANSWER: "open each of these groups in turn", SOME: "open only some of them"}
        if max(page) < len(groups):
            choices[_NEXT] = "leave these for later, and list the next groups"
        choice = dialog.choose(Kind.GROUPS, f"Open groups {min(page)} to {max(page)}?", choices, screen, headline)
        if choice == LATER:
            dialog.show(f"Left groups {min(page)} to {len(groups)} for later.")
            return
        if choice != _NEXT:
            yield from (page[n] for n in sorted(dialog.pick() if choice == SOME else page))


def _label(run: DecisionForm) -> str:
    return shorten(run.job_id or f"{run.schedule}, due {run.at}")


def _common_start(text: str, other: str) -> str:
    differences = (index for index, (one, another) in enumerate(zip(text, other, strict=False)) if one != another)
    return text[: next(differences, len(other))]


def _excerpt(error: str, errors: Iterable[str]) -> str:
    """Shorten an error to its first word, and the place where it departs from the most similar of the others."""
    if len(error) <= EXCERPT_CHARS:
        return printable(error)
    shared = max((_common_start(error, each) for each in errors if each != error), key=len, default="")
    head = f"{error.partition(' ')[0][: EXCERPT_CHARS // 2]} ... "
    room = EXCERPT_CHARS - len(head)
    if len(shared) < room:
        return printable(_cut(error, EXCERPT_CHARS))
    # Begin with the word that differs, unless the difference is so far into it that it would be cut off.
    start = max(shared.rfind(" ") + 1, len(shared) - room // 2)
    return printable(head + _cut(error[start:], room))


def _cut(text: str, limit: int) -> str:
    return text if len(text) <= limit else f"{text[: limit - 3]}..."
