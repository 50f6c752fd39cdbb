"""Turns a trigger request into an operation, or refuses it for the period of its schedule's `once`."""

import sqlite3
from contextlib import suppress

from msgspec import UNSET, Struct, json
from msgspec.structs import replace

from fencepost.cluster.http.auth import Principal
from fencepost.models.params import MAX_VALUES_BYTES
from fencepost.models.schedules import ManualBody, TriggerPreview
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.ops.schedule_ops import NamedOccurrence, Trigger
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.management.advice.once.trigger_period import (
    Objection,
    TriggerPeriod,
    check_named_occurrence,
    check_params,
    find_objections,
    word_refusal,
)
from fencepost.runner.management.advice.once.trigger_replacement import preview_replacement
from fencepost.runner.management.advice.ports import UNSENT
from fencepost.runner.management.api.access.permissions import live_schedule
from fencepost.runner.management.api.once.named_period import check_not_too_early, check_not_too_far, read_period
from fencepost.runner.management.api.parameters import DECODING_ERRORS, bad_request
from fencepost.runner.management.api.replies import refusal_problem
from fencepost.runner.management.api.request_kinds import Change, DeferredChange, ReadContext
from fencepost.runner.management.api.stored_results import scope_refusal
from fencepost.runner.management.forms import due_times
from fencepost.runner.management.forms.advice import Advice
from fencepost.runner.management.forms.param_text import describe_param_error
from fencepost.runner.params import ParamError


class _ParamsOnly(Struct):
    params: dict[str, object] = {}


def check_lengths(body: bytes) -> None:
    """Raise a 400 that names a parameter which is too long. The decoder's own error cannot name it."""
    with suppress(*DECODING_ERRORS):
        for name, value in json.decode(body, type=_ParamsOnly).params.items():
            if isinstance(value, str) and len(value) > MAX_VALUES_BYTES:
                raise bad_request(f"The parameter {describe_param_error(ParamError(name[:64], 'too_large'))}.")


def parse(body: ManualBody, principal: Principal) -> DeferredChange:
    op = Trigger(UNSENT, body.namespace, body.name, body.overlap == "allow", body.params or UNSET)
    if body.period is not None:
        return _parse_named(replace(op, force=body.force or UNSET), body.period, principal)

    def query(db: sqlite3.Connection, context: ReadContext) -> Change:
        schedule = queries.schedule_named(db, body.namespace, body.name)
        if schedule is None or not schedule.spec.once:
            return _change(op)
        return _check_period(db, replace(op, force=body.force or UNSET), principal, context.commit(db))

    return DeferredChange(query, retry=lambda *_: _change(op))


def _parse_named(op: Trigger, text: str, principal: Principal) -> DeferredChange:
    # The state machine refuses this if it has no better refusal, so it can never run the current period instead.
    unchecked = _change(replace(op, checked_until_ms=0))

    def check(db: sqlite3.Connection, context: ReadContext) -> Change:
        commit = context.commit(db)
        schedule = queries.schedule_named(db, op.namespace, op.name)
        if schedule is None or _is_refused_anyway(commit, schedule, op, principal):
            return unchecked
        return _change(_with_named_period(op, read_period(commit, schedule, text)))

    return DeferredChange(check, retry=lambda *_: unchecked)


def _with_named_period(op: Trigger, period: TriggerPeriod) -> Trigger:
    """Return the operation that runs a named period, or raise the first objection to it."""
    _refuse(period, _first_objection(period, op))
    at_ms = period.occurrence_ms()
    assert at_ms is not None, "it was checked a moment ago"
    occurrence = NamedOccurrence(at_ms, period.offset_at_s(at_ms), period.schedule.definition_revision)
    if (moved_ms := due_times.due_ms(period.root, at_ms)) != at_ms and period.commit.has(Feature.SHIFTED_TRIGGERS):
        occurrence = replace(occurrence, moved_ms=moved_ms)
    return replace(op, occurrence=occurrence, replaces_ms=period.unrecorded_time_ms() or UNSET)


def _first_objection(period: TriggerPeriod, op: Trigger) -> Objection | None:
    """Return why the operation may not run the period. Raises `Problem` if a named one is out of range."""
    if period.is_named:
        check_not_too_far(period)
        if period.recorded_time_ms() is None and not period.is_still_to_come():
            check_not_too_early(period)
        return check_named_occurrence(period) or (None if op.force else next(find_objections(period), None))
    return None if op.force else check_params(period, op.params or {}) or next(find_objections(period), None)


def preview(db: sqlite3.Connection, body: ManualBody, principal: Principal, commit: Commit) -> TriggerPreview:
    """Return the period that a trigger would take, and any objection to it."""
    schedule = live_schedule(db, principal, (body.namespace, body.name))
    if body.period is not None:
        period = read_period(commit, schedule, body.period)
    elif schedule.spec.once:
        period = TriggerPeriod(commit, schedule, schedule.spec.once, commit.now_ms)
    else:
        return TriggerPreview()
    op = Trigger(
        UNSENT, body.namespace, body.name, concurrent=False, params=body.params or UNSET, force=body.force or UNSET
    )
    if (objection := _first_objection(period, op)) is None:
        return preview_replacement(period)
    held_by = next((each.run_id for each in period.holding().holders if each.run_id), None)
    return TriggerPreview(period=period.name, refusal=objection.code, problem=objection.problem, held_by=held_by)


def _refuse(period: TriggerPeriod, objection: Objection | None) -> None:
    if objection is not None:
        raise refusal_problem(objection.code, advice=Advice(word_refusal(period, objection)))


def _is_refused_anyway(commit: Commit, schedule: Schedule, op: Trigger, principal: Principal) -> bool:
    is_stopped = schedule.deleted_ms is not None or schedule.is_held or commit.head.frozen
    return is_stopped or scope_refusal(commit, principal, op) is not None


def _change(op: Trigger) -> Change:
    return Change(lambda operation, _: replace(op, operation=operation))


def _check_period(db: sqlite3.Connection, op: Trigger, principal: Principal, commit: Commit) -> Change:
    """Return the change, or raise the first objection to it."""
    schedule = queries.schedule_named(db, op.namespace, op.name)
    if schedule is None or not schedule.spec.once:
        return _change(op)
    if _is_refused_anyway(commit, schedule, op, principal):
        # The state machine has the better refusal. If that has ended by then, the run must not pass unchecked.
        return _change(op if op.force else replace(op, checked_until_ms=0))
    period = TriggerPeriod(commit, schedule, schedule.spec.once, commit.now_ms)
    if (due_ms := period.unrecorded_time_ms()) is not None:
        op = replace(op, replaces_ms=due_ms)
    if op.force:
        return _change(op)
    _refuse(period, _first_objection(period, op))
    return _change(replace(op, checked_until_ms=period.day_ends_ms))
