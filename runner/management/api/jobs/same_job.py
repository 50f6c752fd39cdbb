"""Recognizes a repeated submission that differs from its job only in omitted defaults.

Clients up to 0.3 send every field of a model, 0.4 leaves out the unset ones, and later ones send and mark them. The state
machine compares digests, so the owner reviews its conflicts.
"""

import sqlite3
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from datetime import datetime, time
from decimal import Decimal
from typing import Any, NamedTuple

import msgspec
from msgspec import UNSET
from msgspec.structs import replace

from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.jobs import job_rows
from fencepost.runner.schedule_spec import ScheduleSpec
from fencepost.runner.workers.fleet import Fleet
from fencepost.worker.protocol import TaskTarget
from fencepost.worker.protocol.shared_defaults import without_defaults
from fencepost.worker.protocol.task_form import NestedField, TaskForm, ValueType, default_digest


class _Side(NamedTuple):
    """A part of one call's arguments, with the corresponding part of its `unset`."""

    value: Any
    unset: object

    def member(self, key: str | int) -> _Side:
        return _Side(self.value[key], self.unset.get(str(key)) if isinstance(self.unset, Mapping) else None)

    @property
    def is_unset(self) -> bool:
        return isinstance(self.unset, str)


def find_same_job(db: sqlite3.Connection, spec: ScheduleSpec, fleet: Fleet) -> job_rows.Job | None:
    """Return the job with a submission's ID if it is the same call; otherwise None."""
    job = job_rows.by_name(db, spec.namespace, spec.name)
    stored = None if job is None else queries.verified_target(db, job.spec.schedule_id, job.digest)
    if job is None or not isinstance(stored, TaskTarget) or not isinstance(spec.target, TaskTarget):
        return None
    forms = fleet.task_forms(stored.task, job.spec.pool, spec.namespace)
    return job if is_same_call(stored, spec.target, forms) else None


def may_be_same_job(db: sqlite3.Connection, spec: ScheduleSpec) -> bool:
    """Return whether a call differs from its job's only in the timeout, or in how numbers and times are written.

    That is a conflict, but a Python client may accept the job: it knows the arguments' types and who set the timeout.
    """
    job = job_rows.by_name(db, spec.namespace, spec.name)
    stored = None if job is None else queries.verified_target(db, job.spec.schedule_id, job.digest)
    if not isinstance(stored, TaskTarget) or not isinstance(spec.target, TaskTarget):
        return False
    one, other = ((each.task, each.retry_on, _parsed(each.args)) for each in (stored, spec.target))
    return one == other


def _parsed(value: object) -> object:
    """Return JSON with each string that is a decimal number or a time replaced by that value."""
    if isinstance(value, list):
        return [_parsed(each) for each in value]
    if isinstance(value, dict):
        return {_parsed(key): _parsed(each) for key, each in value.items()}
    for kind in (Decimal, datetime, time) if isinstance(value, str) else ():
        with suppress(msgspec.ValidationError):
            parsed = msgspec.convert(value, kind)
            is_nan = isinstance(parsed, Decimal) and parsed.is_nan()  # it equals nothing, and comparing it can raise
            return value if is_nan else parsed
    return value


def is_same_call(one: TaskTarget, other: TaskTarget, forms: Iterable[TaskForm]) -> bool:
    """Return whether two calls differ only in fields that one omits and the other holds at their default.

    Args:
        forms: versions of the task. They know the defaults in a call that does not mark them.
    """
    one, other = (replace(without_defaults(each), base64_args=UNSET, store_result=UNSET) for each in (one, other))
    if replace(one, args={}, unset=UNSET) != replace(other, args={}, unset=UNSET) or {*one.args} != {*other.args}:
        return False
    first, second = _Side(one.args, one.unset), _Side(other.args, other.unset)
    return any(
        all(_is_same(first.member(name), second.member(name), types.get(name, ()), 0) for name in one.args)
        for types in ({}, *({each.name: each.types for each in form.parameters} for form in forms))
    )


def _is_same(one: _Side, other: _Side, types: Sequence[Sequence[ValueType]], index: int | None) -> bool:
    if one.is_unset and other.is_unset:
        return True  # the default itself may have changed between the two
    if type(one.value) is not type(other.value):
        return False
    if isinstance(one.value, list):
        kind = _only_type(types, index, "array")
        indexes = [*kind.positions, *[kind.items] * len(one.value)]
        return len(one.value) == len(other.value) and all(
            _is_same(one.member(n), other.member(n), types, indexes[n]) for n in range(len(one.value))
        )
    if not isinstance(one.value, dict):
        return bool(one.value == other.value)
    kind = _only_type(types, index, "object")
    declared = {each.name: each for each in kind.fields}

    def is_same_field(key: str) -> bool:
        field = declared.get(key, NestedField(key, kind.items))
        if key in one.value and key in other.value:
            return _is_same(one.member(key), other.member(key), types, field.type)
        present = (one if key in one.value else other).member(key)
        return present.is_unset or field.default == default_digest(present.value)

    return all(map(is_same_field, {*one.value, *other.value}))


def _only_type(types: Sequence[Sequence[ValueType]], index: int | None, shape: str) -> ValueType:
    """Return the type of an array or object, unless it is a union of several: a default may then select the member."""
    alternatives = () if index is None or index >= len(types) else types[index]
    fitting = [each for each in alternatives if each.shapes is None or shape in each.shapes]
    return fitting[0] if len(fitting) == 1 else ValueType()
