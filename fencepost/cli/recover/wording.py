"""The texts that the questions on runs and on skipped occurrences share."""

import shlex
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
