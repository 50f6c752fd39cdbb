"""Moves cluster time back after a wrong future time was trusted (docs/incidents/troubleshooting.md).

History keeps its timestamps. Deadlines move back, and occurrences that the wrong time skipped become due again. Those
that it may have launched form a schedule's *early span*, which is never planned again.

Schedules and jobs are rewound in batches first. Each batch is consistent on its own, so an unfinished rewind is harmless.
"""

# ruff: noqa: S608 -- statements are built from constants; values are always bound

import sqlite3
from functools import partial
from typing import Final

import msgspec
from msgspec.structs import replace

from fencepost.models.facts import Fact
from fencepost.models.once import PERIOD_OMITTED
from fencepost.models.shift import NO_BUSINESS_DAY
from fencepost.runner.checkpoint.apply.dependants.inherited_skips import all_copies, follow_skips
from fencepost.runner.checkpoint.apply.once.retention import rewind_possible
from fencepost.runner.checkpoint.apply.outstanding.outstanding_marks import without_marks
from fencepost.runner.checkpoint.apply.rerun.reopen import reopen_run
from fencepost.runner.checkpoint.apply.runs import skip_ranges
from fencepost.runner.checkpoint.apply.runs.write_run import run_with_history, write_transition
from fencepost.runner.checkpoint.apply.shift import moved_rewind
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.ops.management_ops import PastSkips, RewindClock
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.records import Schedule, SkipRange
from fencepost.runner.checkpoint.states import run as run_states
from fencepost.runner.checkpoint.states.occurrence import DELIBERATE, UNKNOWN_TIMES, is_reproducible
from fencepost.runner.checkpoint.states.outstanding import is_outstanding
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.jobs import job_deadlines
from fencepost.runner.checkpoint.tables.recovery import time_jumps
from fencepost.runner.checkpoint.tables.schedules import coverage
from fencepost.runner.checkpoint.tables.schema import NOT_JOB, RUNS_AFTER
from fencepost.runner.checkpoint.tables.status.schedule_health import EXPECTED_MS
from fencepost.runner.checkpoint.tables.transaction import Cause, Commit, Handlers
from fencepost.runner.ids import JOB_PREFIX, MAX_TIMESTAMP_MS, format_timestamp
from fencepost.runner.schedule_spec import MAX_MOVE_MS, After, max_lateness_ms

MAX_PER_STEP: Final = 200
"""Schedules, and also runs, per command."""

_UNDONE_SKIPS: Final = (run_states.MISSED_WINDOW, NO_BUSINESS_DAY, *DELIBERATE)
"""Skips that follow from the calendar and the time alone."""
IS_AHEAD: Final = (
    "MAX(watermark_ms, IFNULL(json_extract(moves, '$.edited_ms'), 0), IFNULL(json_extract(moves, '$.planned_ms'), 0),"
    " IFNULL(pruned_before_ms, 0)) > ?"
)
"""SQL: the schedule has been planned, pruned or replanned beyond a time. An index would have to be updated for every run."""
_AHEAD: Final = f"SELECT schedule_id FROM schedules WHERE {NOT_JOB} AND {IS_AHEAD} ORDER BY schedule_id LIMIT ?"
_FIRST_RUN: Final = "SELECT MIN(scheduled_for_ms) FROM runs WHERE schedule_id = ? AND scheduled_for_ms > ?"
_REWIND_SCHEDULE: Final = (
    "UPDATE schedules SET watermark_ms = :watermark, pruned_before_ms = MIN(pruned_before_ms, :watermark),"
    " early_spans = :spans, tail_skip_ms = NULL, zone_offsets = NULL, revision = :revision WHERE schedule_id = :id"
)
_CLEAR_PROBLEM: Final = "UPDATE schedules SET job_troubled_by = troubled_by, troubled_by = NULL, revision = :revision"
"""Makes schedules healthy. Their next success still sends `recovered`, which resolves the incident at a receiver."""
_LAST_SUCCESS: Final = (
    "(SELECT IFNULL(MAX(scheduled_for_ms), 0) FROM runs WHERE schedule_id = :id AND state = 'Succeeded'"
    " AND scheduled_for_ms <= :watermark)"
)
_CLEAR_MISSED: Final = (
    f"{_CLEAR_PROBLEM} WHERE schedule_id = :id AND troubled_by = 'missed' AND NOT EXISTS (SELECT 1 FROM skips"
    f" WHERE schedule_id = :id AND reason = '{run_states.MISSED_WINDOW}' AND first_ms <= :watermark AND last_ms > {_LAST_SUCCESS})"
    " AND NOT EXISTS (SELECT 1 FROM runs WHERE schedule_id = :id AND state IN ('Skipped', 'Unknown')"
    f" AND scheduled_for_ms <= :watermark AND scheduled_for_ms > {_LAST_SUCCESS})"
)
_NEVER_PERMITTED: Final = "NOT EXISTS (SELECT 1 FROM attempts WHERE attempts.run_id = runs.run_id AND (token IS NOT NULL OR ended_ms IS NULL))"
_IS_TIMED_JOB: Final = f"(runs.schedule GLOB '{JOB_PREFIX}*' AND NOT {time_jumps.IS_RELATIVE})"
"""SQL: the run is a one-off job whose due time and deadline are right, whatever the clocks were."""
# `:stay_due` is `Feature.DUE_AFTER_REWIND`. Without it, times decide what was due and what predates a restore.
_STAYS_DUE: Final = (
    "(:stay_due AND (overrides IS NOT NULL"
    " OR EXISTS (SELECT 1 FROM attempts WHERE attempts.run_id = runs.run_id AND token IS NOT NULL)"
    f" OR EXISTS (SELECT 1 FROM schedules WHERE schedules.schedule_id = runs.schedule_id AND {RUNS_AFTER} IS NOT NULL)))"
)
"""SQL: the run is a rerun, a retry or a dependant, so its occurrence's time is not what it waits for."""
_WAITING_OCCURRENCES: Final = (
    f"SELECT run_id FROM runs WHERE state = 'Pending' AND schedule NOT GLOB '{JOB_PREFIX}*' AND scheduled_for_ms IS NOT NULL"
    f" AND IFNULL(triggered_ms, scheduled_for_ms) > :to AND {_NEVER_PERMITTED} AND NOT {_STAYS_DUE} ORDER BY run_id LIMIT :limit"
)
_EXPIRED_JOBS: Final = (
    f"SELECT run_id FROM runs WHERE state = 'Skipped' AND resolution IS NULL AND closes_ms > :to AND {_IS_TIMED_JOB}"
    " AND IIF(:stay_due, revision > :restore_revision AND IFNULL(overrides, '') = '', created_ms > IFNULL(:restored, 0))"
    f" AND {_NEVER_PERMITTED} ORDER BY run_id LIMIT :limit"
)
_FORMER_UNTIL_MS: Final = "json_extract(former_times, '$.former[#-1].until_ms')"


def _moved(*columns: str) -> str:
    """Return SQL that moves deadlines back, so that the time left until each stays the same."""
    return ", ".join(
        f"{each} = IIF({each} > :to AND {each} < {MAX_TIMESTAMP_MS}, MAX({each} - (:now - :to), :to), {each})"
        for each in columns
    )


def _capped(*columns: str) -> str:
    """Return SQL that makes events in the future count as having just happened."""
    return ", ".join(f"{each} = MIN({each}, :to)" for each in columns)


_MOVE_BACK: Final = (
    f"UPDATE runs SET {_moved('closes_ms', 'closing_ms')} WHERE ended_ms IS NULL AND NOT {_IS_TIMED_JOB}",
    f"UPDATE runs SET {_moved('not_before_ms')}, revision = :revision WHERE ended_ms IS NULL",
    f"UPDATE runs SET {_capped('first_error_ms', 'last_error_ms')} WHERE ended_ms IS NULL AND last_error_ms > :to",
    (
        "UPDATE runs SET not_before_ms = MAX(not_before_ms, IFNULL(triggered_ms, scheduled_for_ms))"
        f" WHERE ended_ms IS NULL AND {_IS_TIMED_JOB} AND NOT {_STAYS_DUE}"
    ),
    (
        f"UPDATE attempts SET {_capped('claimed_ms', 'admitted_ms', 'cancelling_ms', 'handed_ms')}, revision = :revision"
        " WHERE ended_ms IS NULL"
    ),
    # A job from before a restore may have run since the backup, if an earlier rewind had moved it.
    (
        f"UPDATE schedules SET {_moved('job_due_ms', 'watermark_ms')}, job_delayed_ms = :to, revision = :revision"
        " WHERE job_due_ms IS NOT NULL AND IIF(:stay_due,"
        " IFNULL(job_delayed_ms, IIF(watermark_ms = created_ms, created_ms, 0)) > :to AND revision > :restore_revision,"
        " job_delayed_ms > MAX(:to, IFNULL(:restored, 0)))"
    ),
    (
        f"UPDATE schedules SET {_capped('defined_ms', 'created_ms', 'retimed_ms', 'served_until_ms', 'paused_ms', 'open_pause_ms', 'held_ms', 'predecessor_until_ms')},"
        " anchor_ms = MIN(anchor_ms, :to / 1000 * 1000), overdue_ms = overdue_ms - MAX(IFNULL(well_ms, 0) - :to, 0),"
        f" {_capped('well_ms')} WHERE {NOT_JOB}"
        " AND MAX(anchor_ms, IFNULL(defined_ms, 0), IFNULL(paused_ms, 0), IFNULL(open_pause_ms, 0), IFNULL(held_ms, 0),"
        " IFNULL(well_ms, 0)) > :to"
    ),
    # A change of times that was made under the wrong clock takes effect at once. An earlier one keeps its cutover.
    (
        f"UPDATE schedules SET former_times = NULL, left_out_ms = NULL, {_capped('retimed_ms')}, revision = :revision"
        " WHERE json_extract(former_times, '$.edited_ms') > :to"
    ),
    f"UPDATE schedules SET retimed_ms = {_FORMER_UNTIL_MS} WHERE {_FORMER_UNTIL_MS} > retimed_ms",
    (
        f"UPDATE schedules SET overdue_ms = {EXPECTED_MS}, revision = :revision"
        f" WHERE overdue_ms IS NULL AND deleted_ms IS NULL AND {EXPECTED_MS} > :to"
    ),
    f"{_CLEAR_PROBLEM} WHERE troubled_by = 'overdue' AND overdue_ms > :to",
    f"UPDATE credentials SET {_moved('invited_until_ms', 'older_until_ms')}",
    f"UPDATE endpoints SET {_moved('rests_until_ms')}",
    f"UPDATE notices SET {_moved('quiet_until_ms')}",
    f"UPDATE troubles SET {_capped('since_ms')}",
    f"UPDATE alert_members SET {_capped('seen_ms')}",
    f"UPDATE drained SET {_capped('since_ms')}",
    f"UPDATE removed_jobs SET {_capped('keys_before_ms')} WHERE keys_before_ms > :to",
    "DELETE FROM time_jumps WHERE to_ms > MAX(:to, from_ms)",
)


def rewind(commit: Commit, op: RewindClock) -> OpResult:
    """Rewind a batch of schedules and runs or, once none is left, cluster time itself. That last step is audited.

    It must be the last operation of its command. Refused unless the voters' clocks are behind cluster time.
    """
    if op.to_ms is None or op.to_ms >= commit.now_ms:
        return OpResult("refused", "clock_not_behind")
    values = {"to": op.to_ms, "now": commit.now_ms, "restored": commit.head.restored_ms, "revision": commit.revision}
    values["stay_due"] = commit.has(Feature.DUE_AFTER_REWIND)
    values["restore_revision"] = coverage.restore_revision(commit.tables)
    cause = Cause(op.operation.principal, "rewind_clock")
    waiting, expired = (
        [run_id for (run_id,) in commit.tables.execute(query, values | {"limit": MAX_PER_STEP}).fetchall()]
        for query in (_WAITING_OCCURRENCES, _EXPIRED_JOBS)
    )
    schedule_ids = _schedules_ahead(commit.tables, op.to_ms)
    for past in op.past or ():
        _split_off(commit, past, cause)
    for run_id in waiting:
        _skip_waiting_occurrence(commit, run_id, cause)
    for run_id in expired:
        _reopen_expired_job(commit, run_id, cause)
    for schedule_id in schedule_ids:
        _rewind_schedule(commit, schedule_id, op.to_ms, cause)
    detail = {"before": format_timestamp(commit.now_ms), "now": format_timestamp(op.to_ms)}
    # A skipped run triggers its dependants after this operation, so that step is never the last.
    if waiting or MAX_PER_STEP in {len(expired), len(schedule_ids)}:
        return OpResult("done", detail={**detail, "now": detail["before"], "finished": False})
    for statement in _MOVE_BACK:
        commit.db.execute(statement, values)
    job_deadlines.rewind(commit.tables, op.to_ms)
    time_jumps.record(commit.tables, commit.now_ms, op.to_ms)
    commit.cache.credentials_changed = True
    head = commit.head
    restored_ms = None if head.restored_ms is None else min(head.restored_ms, op.to_ms)
    commit.head = replace(head, now_ms=op.to_ms, restored_ms=restored_ms, forgotten_ms=min(head.forgotten_ms, op.to_ms))
    commit.mark_changed("head")
    # `change_events.CHANGES` is frozen, so only this operation name is listed among the changes.
    commit.audit(replace(cause, op="accept_clock", fact=Fact("clock_rewound", until=detail["now"])))
    return OpResult("done", detail={**detail, "finished": True})


def _schedules_ahead(db: sqlite3.Connection, to_ms: int) -> list[str]:
    """Return the IDs of the schedules that the next step rewinds."""
    return [each for (each,) in db.execute(_AHEAD, (to_ms, MAX_PER_STEP)).fetchall()]


def _split_off(commit: Commit, past: PastSkips, cause: Cause) -> None:
    """Give past occurrences a range of their own, which the rewind leaves alone. Their copies are split likewise."""
    skip = commit.cache.skip_at(past.schedule_id, past.first_ms)
    if skip is None:
        return
    parts = [(past.first_ms, past.last_ms, past.count), (past.next_ms, skip.last_ms, skip.count - past.count)]
    if skip_ranges.is_partition(skip, parts):
        skip_ranges.replace_range(commit, skip, parts, cause)
        follow_skips(commit)


def _skip_waiting_occurrence(commit: Commit, run_id: str, cause: Cause) -> None:
    """Skip a run that was created early and has not started. It would hold its schedule's overlap slot until its time."""
    found = run_with_history(commit, run_id)
    assert found is not None, "it was listed a moment ago"
    run, history = found
    after, _ = run_states.step(history, run_states.Close(), now_ms=commit.now_ms)
    write_transition(commit, run, history, after, replace(cause, why=run_states.MISSED_WINDOW))


def _reopen_expired_job(commit: Commit, run_id: str, cause: Cause) -> None:
    """Make a one-off job wait for its time again, after the wrong time passed its deadline."""
    found = run_with_history(commit, run_id)
    assert found is not None, "it was listed a moment ago"
    run, history = found
    reopen_run(commit, run, history, run_states.Reopen(run.start_deadline_ms, skipped=True), cause)
    reopened = commit.cache.run(run_id)
    assert reopened is not None, "it was stored a moment ago"
    # Only the wrong time made it outstanding.
    commit.cache.put_run(without_marks(commit, replace(reopened, not_before_ms=run.not_before_ms)))


def _rewind_schedule(commit: Commit, schedule_id: str, to_ms: int, cause: Cause) -> None:
    """Move a schedule's watermark back, delete the skips that only the wrong time caused, and add its early span."""
    schedule = commit.cache.schedule(schedule_id)
    assert schedule is not None, "it was listed a moment ago"
    skips, first_run_ms, kept_spans = _early_records(commit, schedule, to_ms)
    early_ms = _first_early_ms(commit, schedule, skips, first_run_ms, to_ms)
    rewind_possible(commit, schedule, moved_rewind.decided_until_ms(commit, schedule, to_ms), early_ms)
    watermark_ms = min(schedule.watermark_ms, to_ms)
    # How long before its nominal time an occurrence may have fallen due.
    lead_ms = MAX_MOVE_MS if schedule.spec.shift and schedule.spec.shift.to == "previous" else 0
    for skip in skips:
        if _is_undone(skip) and (early_ms is None or skip.first_ms < early_ms):
            copies = list(all_copies(commit, schedule, skip))
            is_owed = skip.first_ms - lead_ms <= to_ms and any(map(is_outstanding, (skip, *copies)))
            is_planned_again = _can_plan_again(commit, schedule, skip, to_ms) and (schedule.enabled or not is_owed)
            if is_planned_again:
                watermark_ms = min(watermark_ms, skip.first_ms - 1)
            if is_owed and not is_planned_again:
                for each in (skip, *copies) if skip.first_ms <= to_ms else ():
                    _keep_past_part(commit, each, to_ms, cause)
            else:
                _drop_with_copies(commit, skip, copies)
    obsolete_until_ms = watermark_ms
    if commit.has(Feature.LASTING_EARLY_SPANS):
        # Until pruning passes a span again, only the span keeps a backfill from repeating its pruned runs.
        obsolete_until_ms = min(watermark_ms, schedule.pruned_before_ms or 0)
    spans = [span for span in schedule.early_spans_ms if span[1] > obsolete_until_ms]
    spans += kept_spans  # they have records, even if an edit brings their times back
    early_until_ms = max(commit.now_ms, schedule.watermark_ms) if lead_ms else commit.now_ms
    if moved_rewind.waits(commit, schedule):
        # The later occurrences are still waiting, even by the wrong clock.
        early_until_ms = max(moved_rewind.last_possible_run_ms(commit, schedule), early_ms or 0)
    spans += [] if early_ms is None else [(early_ms, early_until_ms)]
    encoded = msgspec.json.encode(sorted(spans)).decode() if spans else None
    values = {"id": schedule_id, "watermark": watermark_ms, "spans": encoded, "revision": commit.revision}
    commit.db.execute(_REWIND_SCHEDULE, values)
    moved_rewind.rewind_moves(commit, schedule, to_ms, watermark_ms)
    if any(skip.reason == run_states.MISSED_WINDOW for skip in skips):
        commit.db.execute(_CLEAR_MISSED, values)
    commit.mark_changed(f"schedule:{schedule_id}")


def _early_records(
    commit: Commit, schedule: Schedule, to_ms: int
) -> tuple[list[SkipRange], int | None, list[tuple[int, int]]]:
    """Return the skips that the wrong clock may have caused, and the time of its first run.

    The spans are those of records that a right clock would make too: omissions, and times skipped for a restore.
    """
    if moved_rewind.has_moved_times(commit, schedule):
        skips, after_ms = moved_rewind.early_skips(commit, schedule, to_ms), to_ms - MAX_MOVE_MS
        first_run_after = partial(moved_rewind.first_early_run_ms, commit, schedule, to_ms)
    else:
        skips, after_ms = (
            coverage.skips_within(commit.tables, schedule.schedule_id, to_ms + 1, MAX_TIMESTAMP_MS, -1),
            to_ms,
        )
        first_run_after = partial(_first_run_ms, commit, schedule)
    run_ms = first_run_after(after_ms)
    if not commit.has(Feature.REPEATED_REWINDS):
        return skips, run_ms, []
    # A span that began in an earlier rewind's span, or at such a record, would hide the skips that follow.
    spans = []
    while run_ms is not None:
        if (until_ms := schedule.early_until_ms(run_ms)) is None:
            if not _is_omitted(commit, schedule, run_ms):
                break
            spans.append((run_ms, run_ms))
        run_ms = first_run_after(until_ms or run_ms)
    root = coverage.root_of(commit.tables, schedule)
    skips = [skip for skip in skips if schedule.early_until_ms(skip.first_ms) is None]
    lost_ms = schedule.move_state.lost_until_ms
    lost = [skip for skip in skips if to_ms < skip.first_ms and skip.last_ms <= lost_ms and not _is_undone(skip)]
    spans += ((skip.first_ms, skip.last_ms) for skip in lost)
    return [skip for skip in skips if skip not in lost and not _is_omitted(commit, root, skip.first_ms)], run_ms, spans


def _is_omitted(commit: Commit, schedule: Schedule, at_ms: int) -> bool:
    record = queries.run_or_skip_at(commit.tables, schedule.schedule_id, at_ms)
    return record is not None and record.reason == PERIOD_OMITTED


def _first_run_ms(commit: Commit, schedule: Schedule, after_ms: int) -> int | None:
    found: int | None = commit.tables.execute(_FIRST_RUN, (schedule.schedule_id, after_ms)).fetchone()[0]
    return found


def _is_undone(skip: SkipRange) -> bool:
    """Return whether only the wrong time caused a skip. One that a person has resolved must never be planned again."""
    return skip.reason in _UNDONE_SKIPS and skip.resolution is None


def _drop_with_copies(commit: Commit, skip: SkipRange, copies: list[SkipRange]) -> None:
    """Delete a skip and its copies, so that the dependants wait for its occurrences again."""
    commit.cache.drop_skip(skip)
    for copy in copies:
        commit.cache.drop_skip(copy)
        commit.mark_changed(f"skip:{copy.schedule_id}.{copy.first_ms}")


def _keep_past_part(commit: Commit, skip: SkipRange, to_ms: int, cause: Cause) -> None:
    """Cut a range off at `to_ms`, although no calendar can locate the times inside it any more.

    Its first time is known. The period after that becomes a range with `UNKNOWN_TIMES`, which a person must resolve.
    """
    has_run = commit.cache.has_run(skip.schedule_id, skip.first_ms)
    skip_ranges.replace_range(commit, skip, [] if has_run else [(skip.first_ms, skip.first_ms, 1)], cause)
    since_ms, until_ms = skip.first_ms + 1_000, to_ms // 1_000 * 1_000
    inner_count = skip.count - (1 if has_run else 2)
    if inner_count <= 0 or until_ms < since_ms:
        return
    # This assumes even spacing. Other calendars may have had an occurrence where that gives none.
    estimate = (skip.count - 1) * (until_ms - skip.first_ms) // (skip.last_ms - skip.first_ms)
    period = (since_ms, until_ms, max(estimate, 1))
    # The new revision makes it page: the commands in any earlier page no longer apply.
    revision = None if skip.outstanding_revision is None else commit.revision
    skip_ranges.insert_part(commit, replace(skip, reason=UNKNOWN_TIMES, outstanding_revision=revision), period, cause)


def _first_early_ms(
    commit: Commit, schedule: Schedule, skips: list[SkipRange], first_run_ms: int | None, to_ms: int
) -> int | None:
    """Return the start of the early span, or None if there is none.

    That is the first time after `to_ms` that may have had a run, or has a skip that the rewind keeps.
    """
    found = [max(skip.first_ms, to_ms + 1) for skip in skips if not _is_undone(skip) and skip.last_ms > to_ms]
    # A pruned run was created after the jump, and not later than its window allows.
    pruned_ms = time_jumps.landing_ms(commit.tables, to_ms) - max_lateness_ms(schedule.spec) - 1
    resumed_ms = to_ms
    if moved_rewind.waits(commit, schedule):  # planning meets again whatever follows the first skip that is undone
        pruned_ms -= MAX_MOVE_MS
        resumed_ms = min([to_ms, *(skip.first_ms for skip in skips if _is_undone(skip))])
    if (schedule.pruned_before_ms or 0) > max(pruned_ms, resumed_ms):
        found.append(max(pruned_ms, resumed_ms + 1))
    # Under `shift`, a run that fell due after `to_ms` can have an earlier nominal time.
    return min(found if first_run_ms is None else [*found, first_run_ms], default=None)


def _can_plan_again(commit: Commit, schedule: Schedule, skip: SkipRange, to_ms: int) -> bool:
    """Return whether the occurrences of a deleted range are still the calendar's, and none was backfilled."""
    if schedule.splice is not None and schedule.splice.edited_ms > to_ms:
        schedule = replace(schedule, former_times=None)  # as `_MOVE_BACK` will leave it
    first_run_ms = _first_run_ms(commit, schedule, skip.first_ms - 1)
    is_untouched = first_run_ms is None or first_run_ms > skip.last_ms
    return is_untouched and is_reproducible(schedule, skip) and not isinstance(schedule.spec.trigger, After)


CHANGES: Final[Handlers] = {RewindClock: rewind}
