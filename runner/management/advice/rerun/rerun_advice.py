"""Chooses the rerun to suggest for a finished run."""

import sqlite3
from typing import Final, NamedTuple

from msgspec.structs import replace

from fencepost.models.common import ActionForm
from fencepost.models.rerun.verdicts import Assessment, ReasonForm
from fencepost.runner.checkpoint.apply.rerun.follow_edit import current_target, has_earlier_definition
from fencepost.runner.checkpoint.apply.rerun.reopen import check_rerun
from fencepost.runner.checkpoint.ops.management_ops import Rerun
from fencepost.runner.checkpoint.records import Run, Schedule
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.management.advice.offers import offer
from fencepost.runner.management.advice.ports import UNSENT
from fencepost.runner.management.advice.rerun.edit_history import edited_keys
from fencepost.runner.management.advice.rerun.repeat_evidence import assess_run
from fencepost.runner.management.advice.rerun.verdict import describe_edit
from fencepost.worker.protocol.kinds import kind_of

_OLD_DEFINITION: Final = ReasonForm("edited", "A rerun uses the old definition, and --current the new one.")


class RerunAdvice(NamedTuple):
    """A rerun without any override.

    Attributes:
        doubt: the verdict, with the evidence that holds for either definition.
        choice: the command for each definition, if an edit changed the work. No script may then be given `action`,
            which runs the old definition.
    """

    action: ActionForm
    doubt: Assessment
    choice: str | None = None


def rerun_action(commit: Commit, run: Run) -> RerunAdvice:
    """Return the rerun of a run. After an edit of limits alone it has `--current`, because they may be why it failed.

    A job is never edited, so the rows that a bulk rerun has cached are enough for it. Other runs are read again.
    """
    if not run.is_job:
        commit = Commit.read_only(commit.cache.db, 0, commit.version)
    doubt = assess_run(commit, run)
    action = offer(commit, ActionForm(verb="rerun", run_id=run.run_id).assessed(doubt))
    if not has_earlier_definition(commit, run):
        return RerunAdvice(action, doubt)
    with_current = offer(commit, replace(action, current=True))
    keys = tuple(_edited_keys(commit.tables, run, commit.cache.schedule_of(run)))
    if not keys:
        return RerunAdvice(with_current, doubt)
    choice = f"To run the old definition: `{action.command}`."
    refusal = check_rerun(commit, Rerun(UNSENT, run.run_id, succeeded=False, despite=None, current=True))
    if refusal is not None and refusal.reason == "incompatible_definition":
        doubt = doubt.adding(describe_edit(keys, "check that the old definition is right, since no other can run"))
        return RerunAdvice(action.assessed(doubt), doubt, choice)
    doubt = doubt.adding(describe_edit(keys, "check which definition is right for this work"))
    choice = f"To run the new one: `{with_current.command}`. {choice}"
    # Clients introduce an action with "if it was not done", which does not say which definition it runs.
    return RerunAdvice(action.assessed(doubt.adding(_OLD_DEFINITION)), doubt, choice)


def _edited_keys(db: sqlite3.Connection, run: Run, schedule: Schedule) -> list[str]:
    """Return the keys by which the current definition would make a run execute or receive something else."""
    old = queries.verified_target(db, run.schedule_id, run.digest)
    if old is None:
        return ["its target"]  # the run's copy is damaged
    new = current_target(db, run, schedule)
    if new is not None:
        return edited_keys(old, new)
    if run.is_notification or schedule.spec.is_rule:
        return ["its rule"]  # a notification's target holds its events, so it cannot be compared
    has_same_kind = kind_of(schedule.spec.target) == run.kind
    return ["params"] if has_same_kind else edited_keys(old, schedule.spec.target)
