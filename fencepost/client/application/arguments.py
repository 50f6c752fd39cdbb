"""Converts Python arguments to their API form. Invalid ones raise TypeError or ValueError before anything is sent."""

import math
from collections.abc import Mapping, Sequence
from datetime import UTC, date, datetime, timedelta
from typing import Final, TypeAlias, get_args

from fencepost.client.application.encoding.task_arguments import base64_arguments, encode_arguments
from fencepost.client.application.encoding.unset_fields import with_unset_fields
from fencepost.client.application.task_call import TaskCall, check_current, check_task, encoded_arguments
from fencepost.models.outstanding.resolutions import Decision
from fencepost.worker.engine.python_tasks.encoding.values import keeping_order, to_json
from fencepost.worker.task_policy import duration_seconds, exception_names

Duration: TypeAlias = timedelta | float | str
"""A timedelta, a number of seconds, or text as in a schedule file, such as "1h30m"."""
RetryOn: TypeAlias = type[BaseException] | Sequence[type[BaseException] | str]
"""Exception classes, or their qualified names."""

_UNITS_PER_SECOND: Final = {
    **dict.fromkeys(("backoff", "jitter", "max", "timeout"), 1_000),
    **dict.fromkeys(("cpu", "deadline", "every", "expect", "required_within", "retention", "window"), 1),
}
"""The duration keys of definitions, with the resolution of each."""
_TABLES: Final = frozenset(
    {"schedules", "endpoints", "notify", "trigger", "triggers", "retry", "catch_up"}
    | {"call", "command", "limits", "pod", "remote", "webhook"}
)
"""The keys whose values can hold duration keys. Others, such as `args` and `env`, hold the user's own data."""


def to_seconds(name: str, duration: Duration) -> float:
    """Convert a duration to seconds; `name` labels the argument in errors.

    Raises TypeError for another type, and ValueError if it is invalid text, negative or not finite.
    """
    seconds = duration_seconds(name, duration, allow_infinite=True)
    if not 0 <= seconds < math.inf:
        raise ValueError(f"{name} must be finite and not negative, but is {seconds} seconds")
    return float(seconds)


def to_whole_units(name: str, duration: Duration | None, *, per_second: int = 1) -> int | None:
    """Return a duration as a count of 1/`per_second` seconds, rounded up, or None; raises like `to_seconds`."""
    return None if duration is None else math.ceil(round(to_seconds(name, duration) * per_second, 6))


def with_durations(definition: Mapping[str, object], *, allow_null: bool = False) -> dict[str, object]:
    """Return a definition in which each duration given as a timedelta or in seconds is a string, such as `60s`.

    Also encodes the arguments of its calls. `allow_null` is for a job.
    """
    return {key: _convert_member(key, value, allow_null=allow_null) for key, value in definition.items()}


def _convert_member(key: str, value: object, *, allow_null: bool = False) -> object:
    if key in _UNITS_PER_SECOND and isinstance(value, timedelta | int | float):
        per_second = _UNITS_PER_SECOND[key]
        return f"{to_whole_units(key, value, per_second=per_second)}{'s' if per_second == 1 else 'ms'}"
    if key == "call" and isinstance(value, TaskCall):
        raise TypeError(
            f"call must be a dictionary, such as {{'task': {value.task!r}}}, not fencepost.call(...);"
            " in put_schedule or fencepost.schedule, write task=fencepost.call(...) instead"
        )
    if key == "call" and isinstance(value, Mapping) and isinstance(value.get("args"), Mapping):
        call = {**value, "args": encode_arguments(str(value.get("task")), value["args"])}
        if names := base64_arguments(call["args"]):
            call["base64_args"] = sorted(names)
        call = with_unset_fields(call, allow_null=allow_null)
        value = {**call, "args": {name: keeping_order(each) for name, each in call["args"].items()}}
    if key in _TABLES and isinstance(value, list | tuple):
        return [_convert_member(key, each) for each in value]
    return with_durations(value) if key in _TABLES and isinstance(value, Mapping) else value


def to_timestamp(name: str, moment: object) -> str | None:
    """Format an optional datetime in RFC 3339, in UTC to the millisecond; raise ValueError if it is naive."""
    if moment is None:
        return None
    if not isinstance(moment, datetime):
        raise TypeError(f"{name} must be a datetime, not {type(moment).__name__}")
    if moment.utcoffset() is None:
        raise ValueError(f"{name} has no time zone; pass tzinfo, as in datetime.now(UTC)")
    return moment.astimezone(UTC).isoformat(timespec="milliseconds")


def to_time_range(since: date, until: date) -> tuple[str, str]:
    """Like `to_timestamp`, for two required bounds of a schedule's times, which may also be whole dates."""
    return _to_bound("since", since), _to_bound("until", until)


def _to_bound(name: str, bound: date) -> str:
    if not isinstance(bound, date):
        raise TypeError(f"{name} must be a datetime or a date, not {type(bound).__name__}")
    return str(to_timestamp(name, bound)) if isinstance(bound, datetime) else bound.isoformat()


def checked_run_id(run_id: str) -> str:
    if not run_id:
        raise ValueError("run_id is empty; for skipped occurrences, which have no run, use backfill or resolve_range")
    return run_id


def split_name(schedule: str) -> tuple[str, str]:
    """Split `NAMESPACE/NAME` at the first slash; raise ValueError if either part is empty."""
    namespace, _, name = schedule.partition("/")
    if not (namespace and name):
        raise ValueError(f"invalid schedule name {schedule!r}; use NAMESPACE/NAME, such as 'shop/report'")
    return namespace, name


def to_webhook_body(body: object) -> str:
    """Return a string or UTF-8 bytes as the same text, and any other value as JSON."""
    if not isinstance(body, bytes | bytearray | memoryview):
        return body if isinstance(body, str) else to_json(body)
    try:
        return str(body, "utf-8")
    except UnicodeDecodeError:
        raise ValueError("body is not valid UTF-8; encode binary data as text, such as Base64") from None


def to_retry_on(retry_on: object) -> dict[str, object]:
    """Return the `retry_on` key of a task target, or nothing for None."""
    return {} if retry_on is None else {"retry_on": exception_names(retry_on)}


def to_call(task: object, args: object) -> dict[str, object]:
    """Return a request's task target, `{"task": NAME, "args": {...}}`; raise TypeError for a wrong argument type."""
    if isinstance(task, TaskCall):
        if args is not None:
            raise TypeError("fencepost.call already holds the arguments; remove args")
        check_current(task)
        return {"task": task.task, "args": encoded_arguments(task)}
    if not isinstance(task, str):
        kind = type(task).__name__
        raise TypeError(f"task must be the task's name, such as 'billing.charge', or fencepost.call(...), not {kind}")
    if args is not None and not isinstance(args, Mapping):
        raise TypeError(f"args must map parameter names to values, such as {{'order': 42}}, not {type(args).__name__}")
    check_task(task)
    return {"task": task, "args": encode_arguments(task, args or {})}


def without_none(fields: Mapping[str, object]) -> dict[str, object]:
    """Return the fields that are set."""
    return {name: value for name, value in fields.items() if value is not None}


def check_resolution(outcome: object, because: object) -> None:
    """Raise ValueError unless a resolution has one of the outcomes and a reason."""
    if outcome not in get_args(Decision):
        raise ValueError(f"outcome is {outcome!r}; use 'done', 'not_needed' or 'undo'")
    if not isinstance(because, str) or not because.strip():
        raise ValueError("because must say how you know, such as 'paid by hand, ticket 4711'")
