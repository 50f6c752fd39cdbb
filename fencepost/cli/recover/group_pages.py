"""Lists the groups of a task or schedule by the page, if there are too many to ask about them in turn."""

from collections.abc import Iterator, Sequence
from typing import Final

from fencepost.cli.output import Bad, Table, Verbatim
from fencepost.cli.recover.dialog import LATER, SOME
from fencepost.cli.recover.prompts import Kind, Subject
from fencepost.cli.recover.run_details import shorten
from fencepost.cli.recover.run_groups import work_of
from fencepost.cli.recover.screens import Screen
from fencepost.cli.recover.session import Session
from fencepost.models.decisions import DecisionForm

Group = Sequence[DecisionForm]

GROUPS_PER_PAGE: Final = 10
_ANSWER: Final = "answer"
_NEXT: Final = "next"


def page_through(session: Session, groups: Sequence[Group]) -> Iterator[Group]:
    """Yield the groups that the person wants to be asked about."""
    if len(groups) <= GROUPS_PER_PAGE:
        yield from groups
        return
    runs = [run for group in groups for run in group]
    headline = Bad(
        f"{len(runs):,} runs of {work_of(runs).name} are in {len(groups):,} groups, each with its own answer."
    )
    for start in range(0, len(groups), GROUPS_PER_PAGE):
        page = dict(enumerate(groups[start : start + GROUPS_PER_PAGE], start + 1))
        dialog = session.dialog.about(Subject(n, group[0].name, None, None, None) for n, group in page.items())
        rows = [(n, len(group), Verbatim(_summarize(group[0]))) for n, group in page.items()]
        screen: Screen = [session.take_heading(), headline, Table(("#", "RUNS", "FIRST RUN"), rows)]
        choices = {_ANSWER: "open each of these groups in turn", SOME: "open only some of them"}
        if max(page) < len(groups):
            choices[_NEXT] = "leave these for later, and list the next groups"
        choice = dialog.choose(Kind.GROUPS, f"Open groups {min(page)} to {max(page)}?", choices, screen, headline)
        if choice == LATER:
            dialog.show(f"Left groups {min(page)} to {len(groups)} for later.")
            return
        if choice != _NEXT:
            yield from (page[n] for n in sorted(dialog.pick() if choice == SOME else page))


def _summarize(run: DecisionForm) -> str:
    return shorten(f"{run.job_id or f'{run.schedule}, due {run.at}'}  {'; then: '.join(run.errors)}".rstrip())
