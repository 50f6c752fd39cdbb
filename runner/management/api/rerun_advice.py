"""Chooses the rerun to suggest for a finished run."""

import sqlite3
from typing import Final, NamedTuple

from fencepost.models.common import ActionForm
from fencepost.runner.checkpoint.apply.follow_edit import has_earlier_definition
from fencepost.runner.checkpoint.apply.reopen import check_rerun
from fencepost.runner.checkpoint.ops import VERSION
from fencepost.runner.checkpoint.ops.management_ops import Rerun
from fencepost.runner.checkpoint.records import Run
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.management.api.dry_run import UNSENT
from fencepost.runner.management.api.repeat_evidence import doubt_of_run

EDITED: Final = "The schedule has been edited since; --current runs the new definition in place of the old one."
_KEEPS_DEFINITION: Final = "The schedule has been edited since, but this run can only repeat the old definition."


class RerunAdvice(NamedTuple):
    """A rerun without any override, and whether the work may have run; see `forms.caution.Doubt`."""

    action: ActionForm
    may_have_run: bool


def rerun_action(db: sqlite3.Connection, run: Run) -> RerunAdvice:
    """Return the rerun of a run. After an edit it has `--current`, because the old definition may be why it failed."""
    commit, (caution, may_have_run) = Commit.read_only(db, 0, VERSION), doubt_of_run(db, run)
    current = False
    if has_earlier_definition(commit, run):
        refusal = check_rerun(commit, Rerun(UNSENT, run.run_id, succeeded=False, despite=None, current=True))
        current = refusal is None or refusal.reason != "incompatible_definition"
        if not current:
            caution = f"{caution or ''} {_KEEPS_DEFINITION}".lstrip()
    return RerunAdvice(ActionForm(verb="rerun", run_id=run.run_id, caution=caution, current=current), may_have_run)
