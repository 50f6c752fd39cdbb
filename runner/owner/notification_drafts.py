"""Reads the drafts of notifications, with what the owner adds for rendering."""

import sqlite3
from collections.abc import Sequence

from msgspec.structs import replace

from fencepost.runner.checkpoint.apply.attestation import is_retried_once_attested
from fencepost.runner.checkpoint.ops import VERSION
from fencepost.runner.checkpoint.ops.results import NotificationEvent
from fencepost.runner.checkpoint.records import RunState
from fencepost.runner.checkpoint.tables.notifications import Draft, drafts
from fencepost.runner.checkpoint.tables.transaction import Commit


def read_drafts(db: sqlite3.Connection, run_ids: Sequence[str]) -> dict[str, Draft]:
    """Return `drafts`, with `will_retry` set in their entries."""
    return {
        run_id: replace(
            draft, entries=[replace(each, will_retry=_will_retry(db, each.event)) for each in draft.entries]
        )
        for run_id, draft in drafts(db, run_ids).items()
    }


def _will_retry(db: sqlite3.Connection, event: NotificationEvent) -> bool:
    """Return whether an event reports an Unknown attempt whose confirmed stop is followed by a retry."""
    if event.kind != "unknown" or event.run_id is None:
        return False
    commit = Commit.read_only(db, 0, VERSION)
    run = commit.cache.run(event.run_id)
    if run is None or not run.idempotent:
        return False
    if is_retried_once_attested(commit, run):
        return True
    # The stop may have been confirmed while the notification waited.
    current = [each for each in commit.cache.attempts(run.run_id) if each.n > run.reopened_after]
    was_rerun_since = not current or current[0].claimed_ms > event.at_ms
    if was_rerun_since:
        return False
    return run.state is RunState.PENDING or current[-1].claimed_ms > event.at_ms
