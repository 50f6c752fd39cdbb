"""The texts that the questions on runs and on skipped occurrences share."""

import shlex
from collections.abc import Mapping
from typing import Final

from fencepost.cli.output import Part, ShellCommand
from fencepost.cli.recover.prompts import Answer
from fencepost.manual import cite
from fencepost.models.outstanding.resolutions import outcome_text
from fencepost.models.outstanding.resolve_commands import format_resolve

OVERRIDES: Final = cite("docs/jobs/run-work-again.md#overrides")
ONCE_GUIDE: Final = cite("docs/jobs/once.md#a-second-run")
RESTORE_GUIDE: Final = cite("docs/incidents/disaster-recovery.md#after-the-restore")
DONE_MEANS: Final = 'Answer "done" only if a person or another run did this work.'
_SKIP_REASONS: Final[Mapping[str | None, str]] = {
    "overlap": "an earlier run had not finished",
    "queue_full": "too many runs were already waiting",
    "superseded": "a later run took the place in the queue",
    "missed_window": "the latest time to start had passed",
    "frozen": "the schedule was edited while the cluster was frozen",
    "not_succeeded": "the schedule before it had not succeeded",
    "redefined": "the schedule was edited",
    "retimed": "the schedule's times changed",
    "restored": "a restore lost the record of that period",
    "pruned": "the record of that period was pruned",
    "earlier_definition": "an earlier definition covered that period",
    "period_held": "its period was held, or possibly held",
    "period_omitted": "an edit left its period without a run",
    "no_business_day": "there was no business day within 31 days",
    "partly_paused": "a pause covered only one of its scheduled and its shifted time",
    "shift_removed": "`shift` or the schedule was removed while it waited for a business day",
    "upstream_settled": "the work of the schedule before it was done in another way",
    "unrecorded": "the schedule before it did not start it",
    "unknown_times": "a wrong clock passed over that period",
}


def describe_skip(reason: str | None) -> str:
    """Return what follows "because"."""
    return _SKIP_REASONS.get(reason, f'of "{reason}"')


def describe_answer(answer: Answer) -> str:
    return "Queued to run" if answer.outcome is None else f"Recorded as {outcome_text(answer.outcome)}"


def describe_undo(*works: str) -> list[Part]:
    """Return how to remove resolutions, given the `work` of `format_resolve`."""
    return ["If that was a mistake:", *(ShellCommand(f"  {format_resolve(each, 'undo')}") for each in works)]


def describe_bulk_undo(*filters: str) -> list[Part]:
    """Return how to remove more resolutions than anyone would undo one at a time."""
    return [
        "If that was a mistake, preview the undo. It also matches work that was resolved earlier, so narrow it first:",
        ShellCommand(f"  {format_resolve(shlex.join(filters), 'undo')} --dry-run"),
    ]
