"""Chooses the rerun to suggest for a finished run."""

import sqlite3
from typing import Final, NamedTuple

from msgspec.structs import replace

from fencepost.models.common import ActionForm
from fencepost.models.rerun.reason_codes import EDITED_SINCE
from fencepost.models.rerun.reasons import ReasonForm
from fencepost.runner.checkpoint.apply.rerun.follow_edit import current_target, has_earlier_definition
from fencepost.runner.checkpoint.apply.rerun.reopen import check_rerun
from fencepost.runner.checkpoint.ops.management_ops import Rerun
from fencepost.runner.checkpoint.records import Run, Schedule
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.management.advice.offers import offer
from fencepost.runner.management.advice.ports import UNSENT
from fencepost.runner.management.advice.rerun.caution import CautionReasons
from fencepost.runner.management.advice.rerun.edit_history import edited_keys
from fencepost.runner.management.advice.rerun.repeat_evidence import caution_reasons_of_cached_run
from fencepost.worker.protocol.kinds import kind_of

EDITED: Final = f"{EDITED_SINCE}; --current runs the new definition in place of the old one."


class RerunAdvice(NamedTuple):
    """A rerun without any override.

    Attributes:
        doubt: the reasons that hold for either definition.
        choice: a note with the command for each definition, if an edit changed the work. No script may then be given
            `action`. That runs the old definition, and its caution has the command for the new one.
    """

    action: ActionForm
    doubt: CautionReasons
    choice: str | None = None


def rerun_action(commit: Commit, run: Run) -> RerunAdvice:
    """Return the rerun of a run. After an edit of limits alone it has `--current`, because they may be why it failed.

    Args:
        commit: from `Commit.read_only`.
    """
    doubt = caution_reasons_of_cached_run(commit, run)
    action = _offer_rerun(commit, run, doubt)
    if not has_earlier_definition(commit, run):
        return RerunAdvice(action, doubt)
    with_current = offer(commit, replace(action, current=True))
    keys = tuple(_edited_keys(commit.tables, run, commit.cache.schedule_of(run)))
    if not keys:
        return RerunAdvice(with_current, doubt)
    choice = f"To run the old definition: `{action.command}`."
    refusal = check_rerun(commit, Rerun(UNSENT, run.run_id, succeeded=False, despite=None, current=True))
    if refusal is not None and refusal.reason == "incompatible_definition":
        edit, alternative = ReasonForm("incompatible_definition", keys=keys), None
    else:
        edit, alternative = ReasonForm("two_definitions", keys=keys), with_current.command
        choice = f"To run the new one: `{alternative}`. {choice}"
    doubt = CautionReasons.of([*doubt.reasons, edit])
    # Clients introduce an action with "if it was not done", which does not say which definition it runs.
    labelled = CautionReasons.of([*doubt.reasons, ReasonForm("old_definition", command=alternative)])
    return RerunAdvice(action.with_reasons(labelled.reasons), doubt, choice)


def rerun_action_of_cached_run(commit: Commit, run: Run) -> RerunAdvice:
    """Return `rerun_action`. A job is never edited, so the rows that a bulk rerun has cached are enough for it."""
    if not run.is_job:
        return rerun_action(Commit.read_only(commit.cache.db, 0, commit.version), run)
    doubt = caution_reasons_of_cached_run(commit, run)
    return RerunAdvice(_offer_rerun(commit, run, doubt), doubt)


def _offer_rerun(commit: Commit, run: Run, doubt: CautionReasons) -> ActionForm:
    return offer(commit, ActionForm(verb="rerun", run_id=run.run_id).with_reasons(doubt.reasons))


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
