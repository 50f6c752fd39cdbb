"""`fencepost decisions`."""

from argparse import Namespace
from collections import Counter
from collections.abc import Hashable, Iterator, Sequence
from itertools import chain
from typing import Final

from fencepost.cli.arguments import schedule_or_job_name
from fencepost.cli.output import Bad, Part, Verbatim
from fencepost.cli.parser import Commands, text_argument
from fencepost.cli.shell import Shell, add_read
from fencepost.cli.text import outstanding_text
from fencepost.client import api
from fencepost.client.formatting import plural, printable
from fencepost.client.grouping import group_by
from fencepost.error_digest import digest_stored_error, find_identifiers
from fencepost.errors import Exit
from fencepost.models.outstanding.decisions import DecisionForm
from fencepost.models.wording import abbreviate

_CAUSES: Final = {
    "contradicted": "A worker has contradicted its resolution.",
    "blocked": "A lost run blocked it.",
    "upstream_done": "Its upstream is resolved as done.",
    "awaited": "Other listed work waits for it.",
}
"""Those that an item's state does not explain."""


def register(commands: Commands) -> None:
    description = "List the work that awaits a decision. A terminal gets one entry for each kind of failure, and a pipe every item."
    decisions = add_read(commands, "decisions", description, _list_decisions)
    decisions.add_argument("--namespace", metavar="NS", type=text_argument, help="show only this namespace")
    description = "show only this schedule, and the dependants that no longer wait for it"
    decisions.add_argument("--schedule", metavar="NS/NAME", help=description)


def _list_decisions(arguments: Namespace, shell: Shell) -> Exit:
    schedule = None if arguments.schedule is None else schedule_or_job_name(arguments.schedule)
    call = api.decisions(namespace=arguments.namespace, schedule=schedule)
    if not shell.streams:
        return shell.show(arguments, shell.client.read_all(call), lambda items: [*_describe_all(items), _footer(items)])
    if arguments.json:
        return shell.stream_json(call)
    items: list[DecisionForm] = []
    if "stdout" in shell.pipes():
        for page in shell.read_pages(call):
            if page.value:
                items = page.value
                shell.write(shell.render(_describe_all(items), arguments.local), page.json)
    else:
        items = [item for page in shell.read_pages(call.with_query(fold=True)) for item in page.value]
        groups = group_by(items, lambda item: (item.group or item.key, item.cause))
        for alike in group_by(groups, lambda group: _failure_of(group[0])):
            shell.write(shell.render(list(_describe_group([*chain(*alike)])), arguments.local), None)
    shell.write(shell.render([_footer(items)], arguments.local), None)
    return Exit.DONE


def _failure_of(item: DecisionForm) -> Hashable:
    """Return a key that is equal for the same failure of the same work in any namespace. A group has only one."""
    identifiers = find_identifiers(item.job_id, item.call.args if item.call else {})
    errors = tuple(digest_stored_error(each, identifiers) for each in item.errors)
    if not errors or None in errors or item.advice is None:
        return item.key, item.cause
    work = item.schedule, item.task, item.endpoint
    return work, item.cause, item.state, item.reason, errors, item.advice.verdict_text, *item.advice.assessment.rows


def _footer(items: Sequence[DecisionForm]) -> str:
    return (
        "To answer for many of these at once, run `fencepost recover`."
        if items
        else "No matching work awaits a decision."
    )


def _describe_all(items: Sequence[DecisionForm]) -> list[Part]:
    return [part for item in items for part in _describe(item)]


def _describe_group(group: Sequence[DecisionForm]) -> Iterator[Part]:
    """Yield what items with the same failure have in common. Their commands differ, so none is printed."""
    first = group[0]
    if (len(group) == 1 and not first.alike) or first.advice is None:
        yield from _describe(first)
        return
    noun = "job" if first.job_id else "run" if first.run_id else "scheduled run"
    names = (f"{item.namespace}/{item.task or item.endpoint}" if item.job_id else item.name for item in group)
    work = abbreviate(list(dict.fromkeys(names)))
    count = plural(sum(item.count + len(item.alike) for item in group), noun)
    until = max(at for item in group for at in (item.until, *(each.at for each in item.alike)))
    yield Bad(f"{count} of {work}, due {first.at} to {until}: {outstanding_text.outcome(first.advice)}.")
    yield f"For each: {first.advice.verdict_text}"
    rows = Counter(row for item in group if item.advice for row in item.advice.assessment.rows)
    yield from (f"- {row}" for row, times in rows.items() if times >= len(group))
    if any(times < len(group) for times in rows.values()):
        yield "- Some have further evidence, which `fencepost recover` shows."
    yield from (Verbatim(f"  | {printable(error)}") for error in first.errors)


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
