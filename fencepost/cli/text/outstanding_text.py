"""Formats outstanding work for `runs --outstanding` and `show`."""

from collections.abc import Iterator, Sequence
from typing import Final

from fencepost.cli.output import Bad, Page, Part, ShellCommand, Verbatim
from fencepost.client.manual_reruns import combined_reruns
from fencepost.client.records import describe_reason
from fencepost.models.outstanding.outstanding_work import OutstandingForm
from fencepost.models.queries import RunOrRange

_WITHOUT_RESULT: Final = {"Unknown": "may still be running", "Quiesced": "stopped without a result"}
_NOT_NEEDED: Final = "To resolve work that no longer has to run, write --not-needed in place of --done."


def listing(rows: Sequence[RunOrRange]) -> Page:
    """Format a page of `runs --outstanding`."""
    return list(items([row.outstanding for row in rows if row.outstanding])) or ["No matching work is outstanding."]


def items(forms: Sequence[OutstandingForm]) -> Iterator[Part]:
    """Yield each item with its commands."""
    for each in forms:
        yield from describe(each, headline(each))
        if each.params:
            yield Verbatim(f"  parameters: {each.params_text}")
        yield from arguments(each)
        yield from commands(each)
    for bulk in combined_reruns(forms):
        yield f"{bulk.caution} To rerun them together:"
        yield ShellCommand(f"  {bulk.command}")
    if any(each.resolve_command for each in forms):
        yield _NOT_NEEDED


def describe(form: OutstandingForm, lead: str) -> Iterator[Part]:
    """Yield an item's verdict after a sentence that names it, and then its evidence and guidance as rows."""
    yield Bad(f"{lead} {form.verdict_text}".rstrip())
    steps = f"{form.guidance} {form.next_step}".strip()
    yield from (f"- {row}" for row in (*form.assessment.rows, steps, form.range_warning) if row)


def outcome(form: OutstandingForm) -> str:
    reason = f" ({describe_reason(form.reason)})" if form.reason else ""
    return _WITHOUT_RESULT.get(form.state, f"{form.state}{reason}")


def headline(form: OutstandingForm) -> str:
    due = form.at if form.until is None else f"{form.at} to {form.until}, {form.count:,} times"
    return f"{form.name}, due {due}: {outcome(form)}."


def arguments(form: OutstandingForm) -> Iterator[Part]:
    """Yield the arguments of work that was skipped for its period, and those of the run that holds it."""
    if form.arguments:
        yield Verbatim(f"  its arguments: {form.arguments}")
    if form.holder_arguments:
        yield Verbatim(f"  the holder's:  {form.holder_arguments}")


def commands(form: OutstandingForm) -> Iterator[Part]:
    """Yield the commands that run and resolve an item."""
    yield from (ShellCommand(f"  {each}") for each in (form.offered_command, form.resolve_command) if each)
