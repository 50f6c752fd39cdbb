"""`fencepost decisions`."""

from argparse import Namespace
from collections.abc import Iterator, Sequence
from typing import Final

from fencepost.cli.arguments import schedule_or_job_name
from fencepost.cli.output import Page, Part, Verbatim
from fencepost.cli.parser import Commands, text_argument
from fencepost.cli.shell import Shell, add_read
from fencepost.cli.text import outstanding_text
from fencepost.client import api
from fencepost.client.formatting import printable
from fencepost.errors import Exit
from fencepost.models.outstanding.decisions import DecisionForm

_CAUSES: Final = {
    "contradicted": "A worker has contradicted its resolution.",
    "blocked": "A lost run blocked it.",
    "upstream_done": "Its upstream is resolved as done.",
    "awaited": "Other listed work waits for it.",
}
"""Those that an item's state does not explain."""


def register(commands: Commands) -> None:
    description = "List the work that awaits a decision. Each run or range of skips has its errors and commands."
    decisions = add_read(commands, "decisions", description, _list_decisions)
    decisions.add_argument("--namespace", metavar="NS", type=text_argument, help="show only this namespace")
    description = "show only this schedule, and the dependants that no longer wait for it"
    decisions.add_argument("--schedule", metavar="NS/NAME", help=description)


def _list_decisions(arguments: Namespace, shell: Shell) -> Exit:
    schedule = None if arguments.schedule is None else schedule_or_job_name(arguments.schedule)
    result = shell.client.read_all(api.decisions(namespace=arguments.namespace, schedule=schedule))
    return shell.show(arguments, result, _listing)


def _listing(items: Sequence[DecisionForm]) -> Page:
    if not items:
        return ["No matching work awaits a decision."]
    lines = [part for item in items for part in _describe(item)]
    return [*lines, "To answer for many of these at once, run `fencepost recover`."]


def _describe(item: DecisionForm) -> Iterator[Part]:
    if (advice := item.advice) is None:
        return
    yield from outstanding_text.describe(
        advice, f"{outstanding_text.headline(advice)} {_CAUSES.get(item.cause, '')}".rstrip()
    )
    yield from (Verbatim(f"  | {printable(error)}") for error in item.errors)
    if advice.params:
        yield Verbatim(f"  parameters: {advice.params_text}")
    yield from outstanding_text.arguments(advice)
    yield from outstanding_text.commands(advice)
