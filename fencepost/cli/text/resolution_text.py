"""Output of `fencepost resolve`."""

from collections.abc import Iterable, Iterator
from typing import Final

from fencepost.cli.output import Bad, Good, Page, Part, ShellCommand
from fencepost.client.formatting import cell, plural
from fencepost.models.common import cautioned_commands
from fencepost.models.outstanding.resolutions import (
    OccurrencesForm,
    PeriodResolved,
    RangePreview,
    RangeResolved,
    Resolved,
    outcome_text,
)

# The upstream of such an occurrence may still be running, but the code reads as if it had failed.
_CHANGED: Final = {"not_succeeded": "it was waiting for its upstream to succeed"}
_LEFT: Final = {
    "has_run": "it has a run; give its ID, {run_id}",
    "resolved": "already resolved with this outcome",
    "not_resolved": "not resolved",
    "indivisible": "the times within this skipped range are unknown; give the whole range",
}


def format_resolved(result: Resolved | RangeResolved) -> Page:
    """Format a committed resolution, and the commands that run the dependants."""
    hints = dependant_hints(cautioned_commands(result.actions, result.commands))
    again = " (earlier request with this key)" if result.again else ""
    if isinstance(result, PeriodResolved):
        return [Good(f"done{again}"), *_period_lines(result), *_warnings(result), *hints]
    if isinstance(result, RangeResolved):
        status = Good(f"done{again}") if result.changed else Bad(f"nothing was changed{again}")
        return [status, *_range_lines(result, "changed", "left"), *hints]
    change = "is no longer resolved" if result.resolution is None else f"is {result.resolution.summary}"
    return [Good(f"done{again}"), f"run {result.run_id} ({result.state}) {change}", *hints]


def range_preview(preview: RangePreview) -> Page:
    lines = list(_range_lines(preview, "would change", "would leave"))
    return lines if preview.changed else [Bad("nothing would be changed"), *lines]


def dependant_hints(commands: Iterable[tuple[str | None, str]]) -> list[Part]:
    """Introduce the backfills of dependants, each after its caution, if there are any."""
    listed: list[Part] = []
    for caution, command in commands:
        listed += [Bad(caution)] if caution else []
        listed.append(ShellCommand(f"  {cell(command)}"))
    return ["No dependant was started. To run those that are still needed:", *listed] if listed else []


def _period_lines(result: PeriodResolved) -> Iterator[Part]:
    yield f"period: {result.period}"
    if result.skips:
        yield f"will be skipped: the occurrence due {result.skips}"
    if result.outstanding:
        yield f"now outstanding: the occurrence due {result.outstanding}; see `fencepost runs --outstanding`"
    if result.changed or result.left:
        yield from _range_lines(result, "changed", "left")
    for run_id in result.manual_runs:
        yield f"changed: manual run {run_id}"


def _range_lines(result: RangePreview | RangeResolved, changed: str, left: str) -> Iterator[Part]:
    for each in result.changed:
        earlier = f"; it was resolved as {outcome_text(each.replaces)}" if each.replaces else ""
        run = f"run {each.run_id}, " if each.run_id else ""
        yield f"{changed}: {_describe_times(each)} ({run}{_CHANGED.get(each.why, each.why)}{earlier})"
    for each in result.left:
        yield f"{left}: {_describe_times(each)} ({_LEFT.get(each.why, '{why}').format(why=each.why, run_id=each.run_id)})"
    if not result.changed and not result.left:
        yield "no unsuccessful occurrences in this range"


def _warnings(result: PeriodResolved) -> list[Part]:
    return [Bad(f"warning: {warning}") for warning in result.warnings or ()]


def _describe_times(occurrences: OccurrencesForm) -> str:
    if occurrences.first == occurrences.last:
        return occurrences.first
    return f"{plural(occurrences.count, 'occurrence')} from {occurrences.first} to {occurrences.last}"
