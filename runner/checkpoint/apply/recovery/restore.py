"""Starts a new generation in tables restored from a backup.

This runs before any voter opens the tables, so no owner can act on a backup as if it were current.
"""

import sqlite3
from collections import Counter
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from fencepost.models.facts import Fact
from fencepost.runner.checkpoint.apply.dependants.inherited_skips import follow_skips
from fencepost.runner.checkpoint.apply.jobs import create_run_if_due
from fencepost.runner.checkpoint.apply.once.permit import skip_if_another_launched
from fencepost.runner.checkpoint.apply.once.recording import record_lost_dependants
from fencepost.runner.checkpoint.apply.once.skips import judge_skips
from fencepost.runner.checkpoint.apply.recovery.freeze import current_rollback, set_frozen
from fencepost.runner.checkpoint.apply.runs.materialise import count_lost_runs_downstream
from fencepost.runner.checkpoint.apply.runs.write_run import run_with_history, write_transition
from fencepost.runner.checkpoint.apply.shift import lost_moves
from fencepost.runner.checkpoint.ops import VERSION
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.ops.management_ops import Operation, SetFrozen
from fencepost.runner.checkpoint.records import RunState
from fencepost.runner.checkpoint.states import run as run_states
from fencepost.runner.checkpoint.states.attempt_numbers import next_attempt_number
from fencepost.runner.checkpoint.tables.alerts import open_alerts
from fencepost.runner.checkpoint.tables.cache import Cache
from fencepost.runner.checkpoint.tables.jobs import job_rows
from fencepost.runner.checkpoint.tables.runs.open_attempts import OpenAttempts
from fencepost.runner.checkpoint.tables.runs.run_counts import RunCounts
from fencepost.runner.checkpoint.tables.transaction import Cause, Commit
from fencepost.runner.ids import format_timestamp

_OPEN: Final = "SELECT run_id FROM runs WHERE ended_ms IS NULL ORDER BY run_id"


class Restore(Struct, frozen=True):
    """The parameters and attestation of a restore.

    Attributes:
        generation: the new generation; higher than any that the cluster has had.
        now_ms: unrecorded occurrences up to this time may have run.
        attester: states that no voter of an earlier generation is left.
        statement: recorded in the audit log.
        version: the cluster version whose rules apply.
        freeze: also freeze the cluster, so that lost cancellations can be repeated before any work starts.
        backup_ms: when the backup was taken; defaults to its newest change.
    """

    generation: int
    now_ms: int
    attester: str
    statement: str
    version: int = VERSION
    freeze: bool = False
    backup_ms: int | None = None


def restore(db: sqlite3.Connection, declared: Restore) -> dict[str, int]:
    """Start a restored backup's new generation in the caller's transaction; count unfinished runs by their new state.

    Deliveries continue. Other unfinished runs become Unknown(restored) or stay Cancelling. The owner later records past
    occurrences without a run as Skipped(restored), because they may have run after the backup.

    One-off jobs that are due by now get their run first, so they become Unknown too. Those that had not started hold no
    pool slot, because thousands of them would block the pool.
    """
    cache = Cache(db, OpenAttempts(), RunCounts())
    before, rollback = cache.head(), current_rollback(db)
    assert declared.generation > before.generation, "generations must increase"
    now_ms = max(before.now_ms, declared.now_ms)
    head = replace(
        before, generation=declared.generation, restored_ms=now_ms, revision=before.revision + 1, now_ms=now_ms
    )
    commit = Commit(cache, head, declared.attester, declared.version)
    cause = Cause(declared.attester, "restore", fact=Fact("restored", generation=declared.generation))
    stated = replace(cause, evidence=declared.statement)
    if commit.has(Feature.BACKUP_TIMES):
        backup_at = format_timestamp(declared.backup_ms or before.now_ms)
        fact = Fact("restored", generation=declared.generation, backup_at=backup_at)
        stated = replace(stated, fact=fact)
    commit.audit(stated, from_state=f"generation {before.generation}", to_state=f"generation {declared.generation}")
    operation = Operation(declared.attester, "", "")
    if rollback is not None:
        set_frozen(commit, SetFrozen(operation, frozen=False))
    if declared.freeze or (rollback is not None and rollback.keeps_freeze):
        set_frozen(commit, SetFrozen(operation, frozen=True))
    lost_moves.on_restore(commit)
    for schedule_id in job_rows.due(db, now_ms):
        create_run_if_due(commit, schedule_id)
    _skip_repeats(commit)
    states: Counter[str] = Counter()
    for (run_id,) in commit.tables.execute(_OPEN).fetchall():
        found = run_with_history(commit, run_id)
        assert found is not None, "it was listed a moment ago"
        run, history = found
        schedule = commit.cache.schedule(run.schedule_id)
        assert schedule is not None, "a schedule's row outlives its runs"
        if commit.has(Feature.RESTORE_COUNTS_RUNS) and run.scheduled_for_ms is not None:
            count_lost_runs_downstream(commit, schedule, 1)
        if commit.has(Feature.ONCE_ACROSS_EDITS) and run.scheduled_for_ms is not None:
            record_lost_dependants(commit, schedule, (run.scheduled_for_ms, run.scheduled_for_ms))
        if run.is_job and run.state is RunState.PENDING:
            history = replace(history, releases=True)
        command = run_states.Restore(
            run_id=run_id,
            n=next_attempt_number(before, run, history.attempts),
            pool=run.pool,
            digest=run.digest,
            generation=before.generation,
            start_deadline_ms=now_ms + schedule.spec.deadline_s * 1_000 + 1,
        )
        after, status = run_states.step(history, command, now_ms=now_ms)
        assert status is not None, "every run that has not ended can be restored"
        states[write_transition(commit, run, history, after, cause).state.value] += 1
    judge_skips(commit)
    follow_skips(commit)
    if commit.has(Feature.REPAIRED_RULES):
        # An alert that is open in the backup may have been ended since, and its problem is now back.
        open_alerts.mark_all_for_resend(commit.tables)
    cache.finish_command(commit.head)
    cache.flush()
    return dict(sorted(states.items()))


def _skip_repeats(commit: Commit) -> None:
    """Skip the runs that `once` has kept from launching since the backup too.

    An Unknown run counts as having had a permit, so `once` would not check its rerun.
    """
    if not commit.has(Feature.SETTLED_FAILURES):
        return
    for (run_id,) in commit.tables.execute(_OPEN).fetchall():
        run = commit.cache.run(run_id)
        assert run is not None, "it was listed a moment ago"
        if run.state in {RunState.PENDING, RunState.ACTIVE}:
            skip_if_another_launched(commit, run)
