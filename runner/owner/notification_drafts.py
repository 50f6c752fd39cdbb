"""Reads the drafts of notifications, with what the owner adds for rendering."""

import sqlite3
from collections.abc import Sequence

from msgspec.structs import replace

from fencepost.runner.checkpoint.apply.recovery.attestation import is_retried_once_attested
from fencepost.runner.checkpoint.apply.runs.new_run import repeat_policy
from fencepost.runner.checkpoint.ops import VERSION
from fencepost.runner.checkpoint.ops.results import NotificationEvent
from fencepost.runner.checkpoint.records import RunState
from fencepost.runner.checkpoint.states.completion import is_declared_permanent
from fencepost.runner.checkpoint.states.repeats import has_outdated_request, ran_without_asking
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.alerts.event_queue import Entry
from fencepost.runner.checkpoint.tables.alerts.notifications import Draft, drafts
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.workers.repeated_losses import has_run_out_of_attempts, needs_isolation
from fencepost.worker.protocol import INTERRUPTED


def read_drafts(db: sqlite3.Connection, run_ids: Sequence[str]) -> dict[str, Draft]:
    """Return `drafts`, with the facts about retries set in their entries."""
    return {
        run_id: replace(draft, entries=[_with_retry_facts(db, each) for each in draft.entries])
        for run_id, draft in drafts(db, run_ids).items()
    }


def _with_retry_facts(db: sqlite3.Connection, entry: Entry) -> Entry:
    entry = _with_exhaustion(db, entry)
    return replace(entry, will_retry=_will_retry(db, entry.event), may_be_done=_may_be_done(db, entry.event))


def _with_exhaustion(db: sqlite3.Connection, entry: Entry) -> Entry:
    """Mark the report of a problem whose run has used up its attempts without a result."""
    event = entry.event
    if event.run_id is None or event.is_over or event.kind == "recovered":
        return entry
    run = queries.run(db, event.run_id)
    if run is None or run.state is not RunState.QUIESCED:
        return entry
    attempts = queries.attempts(db, run.run_id)
    if not has_run_out_of_attempts(run, attempts):
        return entry
    return replace(entry, is_exhausted=True, needs_isolation=needs_isolation(attempts))


def _may_be_done(db: sqlite3.Connection, event: NotificationEvent) -> bool:
    """Return whether an event reports a failure that was not retried because a repeat could double its effect."""
    if event.kind != "failed" or event.run_id is None or event.reason == INTERRUPTED:
        return False  # the text of an interruption already says so
    run = queries.run(db, event.run_id)
    if run is None or run.state is not RunState.FAILED or run.idempotent is not False:
        return False
    attempts = queries.attempts(db, run.run_id)
    if is_declared_permanent(run, attempts):
        return False  # the task itself ruled out a retry
    policy, current = repeat_policy(run), [each for each in attempts if each.n > run.reopened_after]
    return any(ran_without_asking(policy, each) or has_outdated_request(policy, each) for each in current)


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
