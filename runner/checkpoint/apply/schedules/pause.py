"""Disables and enables the planning of a schedule. Unfinished runs continue unless the pause holds them."""

from typing import Any, Final

from msgspec import UNSET
from msgspec.structs import replace

from fencepost.models.facts import Fact
from fencepost.runner.checkpoint.apply.alerts import notifications
from fencepost.runner.checkpoint.apply.schedules.schedule_changes import (
    DELETED,
    NO_SUCH_SCHEDULE,
    RUNS_AFTER,
    count_runs,
)
from fencepost.runner.checkpoint.apply.shift import moves
from fencepost.runner.checkpoint.apply.shift.lost_moves import store_moves
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.ops.schedule_ops import EndPause, SetEnabled
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.schedules import coverage
from fencepost.runner.checkpoint.tables.transaction import Cause, Commit, Handlers
from fencepost.runner.ids import format_timestamp
from fencepost.runner.schedule_spec import After

_SET_ENABLED: Final = (
    "UPDATE schedules SET enabled = ?, watermark_ms = ?, tail_skip_ms = NULL, well_ms = ?, overdue_ms = ?,"
    " paused_ms = ?, resume_ms = ?, held_ms = ?, revision = ? WHERE schedule_id = ?"
)
_SET_OPEN_PAUSE: Final = "UPDATE schedules SET open_pause_ms = ? WHERE schedule_id = ?"


def set_enabled(commit: Commit, op: SetEnabled) -> OpResult:
    """Enable or disable a schedule. Disabling a disabled one replaces or clears the time at which it resumes.

    A change is audited. Enabling drops the occurrences of the pause unless `op.catch_up` is set. A hold lasts
    until the schedule is enabled, whatever later requests to disable it say.
    """
    schedule = queries.schedule_named(commit.tables, op.namespace, op.name)
    if schedule is None:
        return OpResult("refused", NO_SUCH_SCHEDULE)
    resume_ms = None if op.until_ms is UNSET or op.enabled else op.until_ms
    if (refusal := _refusal_reason(commit, schedule, op, resume_ms)) is not None:
        return OpResult("refused", refusal)
    held = not op.enabled and (bool(op.hold) or schedule.is_held)
    detail: dict[str, Any] = {"schedule_id": schedule.schedule_id, "enabled": op.enabled}
    detail |= count_runs(commit, schedule.schedule_id)
    if held:
        detail["held"] = True
    if resume_ms is not None:
        detail["until"] = format_timestamp(resume_ms)
    if (schedule.enabled, schedule.resume_ms, schedule.is_held) == (op.enabled, resume_ms, held):
        return OpResult("done", detail={**detail, "unchanged": True})
    if op.enabled and commit.has(Feature.RECORDED_DEPENDANTS):
        detail |= _left_out(commit, schedule)
    detail |= _replace_end(commit, schedule, op, resume_ms)
    # Occurrences that fell due while it was disabled are planned only on request.
    from_ms = (schedule.pruned_before_ms or 0) if op.catch_up or not op.enabled else commit.now_ms
    _store_enabled(commit, schedule, from_ms, resume_ms, enabled=op.enabled, held=held)
    if _needs_replanning(schedule, op) and op.replanned:
        moves.store_replanned(commit, op.replanned, schedule)
    elif op.enabled and schedule.is_shifted:  # the occurrences of the pause are to come again
        store_moves(commit, schedule, replace(schedule.move_state, paused_until_ms=0, pause_start=UNSET))
    action = "enable" if op.enabled else "disable"
    reason = "catch_up" if op.enabled and op.catch_up else "hold" if held else None
    fact = Fact("schedule", reason, op.namespace, op.name, until=detail.get("until"))
    commit.audit(Cause(op.operation.principal, action, fact=fact), to_state=f"{action}d")
    return OpResult("done", detail={**detail, "unchanged": False})


def _refusal_reason(commit: Commit, schedule: Schedule, op: SetEnabled, resume_ms: int | None) -> str | None:
    violations = {
        DELETED: schedule.deleted_ms is not None,
        RUNS_AFTER: op.catch_up and isinstance(schedule.spec.trigger, After),
        "until_has_passed": resume_ms is not None and resume_ms <= commit.now_ms,
        "stale_plan": _needs_replanning(schedule, op) and not moves.is_current(op.replanned, schedule),
    }
    return next((reason for reason, applies in violations.items() if applies), None)


def _replace_end(commit: Commit, schedule: Schedule, op: SetEnabled, resume_ms: int | None) -> dict[str, str | None]:
    """Store when a person's pause without an end began, and return the result's field `replaced_until`, if any."""
    if not commit.has(Feature.OPEN_PAUSES) or (schedule.enabled, schedule.resume_ms) == (op.enabled, resume_ms):
        return {}
    is_open = not op.enabled and resume_ms is None and not op.is_withdrawal
    commit.db.execute(_SET_OPEN_PAUSE, (commit.now_ms if is_open else None, schedule.schedule_id))
    if schedule.enabled or op.enabled:
        return {}
    return {"replaced_until": None if schedule.resume_ms is None else format_timestamp(schedule.resume_ms)}


def _needs_replanning(schedule: Schedule, op: SetEnabled) -> bool:
    """Return whether a resumption leaves out occurrences by their moved times."""
    return schedule.is_shifted and op.enabled and not schedule.enabled and not op.catch_up


def _left_out(commit: Commit, schedule: Schedule) -> dict[str, Any]:
    """Return the result's field `skipped`, if the pause that is ending left out occurrences of a dependant."""
    first_ms, last_ms, count = coverage.left_by_pause_since(
        commit.tables, schedule.schedule_id, schedule.paused_ms or 0
    )
    if not count:
        return {}
    span = {"from": format_timestamp(first_ms), "to": format_timestamp(last_ms)}
    return {"skipped": {"schedule": schedule.spec.qualified_name, **span, "count": count}}


def end_pause(commit: Commit, op: EndPause) -> OpResult:
    """Enable a schedule as of its `until`, however late the owner is: an occurrence at that time is due.

    The change is audited. Refused with `not_yet` unless the schedule has an expired pause.
    """
    schedule = commit.cache.schedule(op.schedule_id)
    if schedule is None or schedule.resume_ms is None or schedule.resume_ms > commit.now_ms:
        return OpResult("refused", "not_yet")
    # An edit in the same command may have outdated it. The owner proposes it again.
    if schedule.is_shifted and (schedule.revision == commit.revision or not moves.is_current(op.replanned, schedule)):
        return OpResult("refused", "stale_plan")
    _store_enabled(commit, schedule, schedule.resume_ms - 1, None, enabled=True)
    if schedule.is_shifted and op.replanned:
        moves.store_replanned(commit, op.replanned, schedule)
    fact = Fact("schedule", "pause_expired", schedule.spec.namespace, schedule.spec.name)
    commit.audit(Cause(commit.voter, "enable", fact=fact), to_state="enabled")
    return OpResult("done")


def _store_enabled(
    commit: Commit, schedule: Schedule, from_ms: int, resume_ms: int | None, *, enabled: bool, held: bool = False
) -> None:
    """Store the enabled flag and pause times, reset the expect deadline and advance the watermark to `from_ms`."""
    paused_ms = None
    if not enabled and commit.has(Feature.COVERAGE):
        paused_ms = commit.now_ms if schedule.enabled else schedule.paused_ms
    expected = notifications.expect_deadline(schedule.spec, commit.now_ms, enabled=enabled)
    held_ms = (schedule.held_ms if schedule.is_held else commit.now_ms) if held else None
    planning = (enabled, max(schedule.watermark_ms, from_ms), *expected.values(), paused_ms, resume_ms, held_ms)
    commit.db.execute(_SET_ENABLED, (*planning, commit.revision, schedule.schedule_id))
    commit.mark_changed(f"schedule:{schedule.schedule_id}")


CHANGES: Final[Handlers] = {SetEnabled: set_enabled}
