"""The settings that a task declares, such as its retry policy, timeout and pool.

They are copied into each job and schedule by the process that defines it, so the cluster stores and shows the policy
that applies. The worker evaluates `retry_on`, unless the call replaces it with class names.
"""

import math
import re
import sys
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, field, replace
from datetime import timedelta
from inspect import getattr_static
from types import LazyImportType
from typing import Any, Final, TypeAlias, cast

MAX_RETRY_IN_MS: Final = 7 * 86_400_000
NOT_REQUIRED: Final = "not_required"
"""The name of `required=False` among the defaults that a worker advertises."""
NOT_IDEMPOTENT: Final = "not_idempotent"
"""Likewise for `idempotent=False`."""
DROPPED_DECORATOR: Final = (
    "workers would call it without the decorator above @fencepost.task; put @fencepost.task first"
)
_POOL_NAME: Final = re.compile(r"[a-z0-9]([a-z0-9._-]{0,62}[a-z0-9])?")
_ON_UNKNOWN: Final = ("hold", "prove", "release")
_RETRY_DURATIONS: Final = ("backoff", "max", "jitter")
_RETRY_KEYS: Final = ("attempts", "factor", *_RETRY_DURATIONS)

Exceptions = tuple[type[BaseException], ...]
Duration: TypeAlias = timedelta | float | str
"""A timedelta, a number of seconds, or text as in a schedule file, such as "1h30m"."""


class RetryLater(Exception):
    """Raise it in a task to fail this attempt and start the next after a chosen delay.

    `RetryLater` uses up one of the `attempts` in the retry policy of a schedule, or of a one-off job that sets them.
    Any other one-off job may raise it 300 times within 24 hours.

    The retry starts the function from the top. Unless the task is idempotent, raise it only where that repeats no effect.

    Attributes:
        after_ms: the delay, which replaces the backoff.
    """

    after_ms: int | None = None

    def __init__(self, after: Duration) -> None:
        """`after` is a timedelta, seconds or text such as "2m", up to 7 days. A negative one counts as 0."""
        seconds = duration_seconds("RetryLater: after", after)
        if seconds * 1000 > MAX_RETRY_IN_MS:
            raise ValueError(f"RetryLater: after is {seconds:g} s, but the maximum is 7 days; submit a new job instead")
        super().__init__(after)
        self.after_ms = _to_ms(max(seconds, 0))

    def __str__(self) -> str:
        """Describe the request, for the attempt's evidence."""
        return super().__str__() if self.after_ms is None else f"asked for a retry after {self.after_ms / 1000:g} s"


@dataclass(frozen=True, slots=True)
class TaskPolicy:
    """What `@task` declares. `retry` and the durations are spelled as in a schedule file.

    Attributes:
        retry_on: the exceptions that may be retried; None for any failure.
        idempotent: whether a repeat is harmless; None if the task does not say.
    """

    retry: Mapping[str, object] = field(default_factory=dict)
    retry_on: Exceptions | None = None
    timeout: str | None = None
    required: bool | None = None
    idempotent: bool | None = None
    required_within: str | None = None
    pool: str | None = None
    on_unknown: str | None = None
    store_result: bool = False

    @property
    def defaults(self) -> tuple[str, ...]:
        """The names of the defaults that it has for jobs and schedules."""
        settings = ("retry", "timeout", "required", "required_within", "idempotent", "on_unknown")
        names = tuple(name for name in settings if getattr(self, name))
        negated = {NOT_REQUIRED: self.required, NOT_IDEMPOTENT: self.idempotent}
        return (*names, *(name for name, value in negated.items() if value is False))


_NO_POLICY: Final = TaskPolicy()
_policies: Final[dict[str, TaskPolicy]] = {}


def build_policy(
    task: str,
    retry: object,
    retry_on: object,
    timeout: object,
    *,
    required: object = None,
    required_within: object = None,
    idempotent: object = None,
    store_result: object = None,
) -> TaskPolicy:
    """Check the types of `@task`'s arguments, or raise TypeError or ValueError. Ranges are checked on submission."""
    if not isinstance(retry, Mapping | None):
        raise TypeError(f'task {task}: retry must be a dictionary, such as {{"attempts": 5}}, not {retry!r}')
    required, idempotent = _checked_flag(task, "required", required), _checked_flag(task, "idempotent", idempotent)
    store_result = _checked_flag(task, "store_result", store_result)
    if required_within is not None:
        if required is False:
            raise ValueError(f"task {task}: required_within applies only to required work; remove it or required=False")
        required = True
    table = dict(retry or {})
    for key, value in table.items():
        if key not in _RETRY_KEYS:
            raise ValueError(f"task {task}: retry has the unknown key {key!r}; use {', '.join(_RETRY_KEYS)}")
        if key in _RETRY_DURATIONS:
            table[key] = _duration_text(f"task {task}: retry {key}", value)
        elif type(value) not in ({int} if key == "attempts" else {int, float}) or value < 1:
            raise ValueError(f"task {task}: retry {key} is {value!r}; use a number of at least 1")
    timeout_text = None if timeout is None else _duration_text(f"task {task}: timeout", timeout)
    exceptions = None if retry_on is None else _exception_classes(f"task {task}: retry_on", retry_on)
    within_text = None if required_within is None else _duration_text(f"task {task}: required_within", required_within)
    return TaskPolicy(
        table, exceptions, timeout_text, required, idempotent, within_text, store_result=bool(store_result)
    )


def _checked_flag(task: str, name: str, value: object) -> bool | None:
    if not isinstance(value, bool | None):
        raise TypeError(f"task {task}: {name} must be True, False or None, not {value!r}")
    return value


def with_placement(policy: TaskPolicy, task: str, pool: str | None, on_unknown: str | None) -> TaskPolicy:
    """Return a policy with `@task`'s `pool` and `on_unknown`, or raise ValueError."""
    if pool is not None and not (isinstance(pool, str) and _POOL_NAME.fullmatch(pool)):
        raise ValueError(f'task {task}: pool is {pool!r}; use the name of a pool, such as "mail"')
    if on_unknown is not None and on_unknown not in _ON_UNKNOWN:
        raise ValueError(f"task {task}: on_unknown is {on_unknown!r}; use {', '.join(_ON_UNKNOWN)} or None")
    return replace(policy, pool=pool, on_unknown=on_unknown)


def set_policy(task: str, policy: TaskPolicy) -> None:
    """Register a task's policy, replacing any earlier one."""
    _policies[task] = policy


def policy_of(task: object) -> TaskPolicy:
    """Return a task's policy, which is empty if this process has not imported the task."""
    return _policies.get(task, _NO_POLICY) if isinstance(task, str) else _NO_POLICY


def with_task_defaults(definition: Any) -> Any:  # noqa: ANN401 - not validated yet
    """Return a job or schedule with its task's settings and `retry` keys, wherever it does not set them.

    Raises:
        ValueError: it claims to be idempotent, and its task declares the opposite.
    """
    call = definition.get("call") if isinstance(definition, Mapping) else None
    if not isinstance(call, Mapping):
        return definition
    policy = policy_of(call.get("task"))
    merged = {**definition, **_placement(policy, definition)}
    if policy.timeout is not None and call.get("timeout") is None and call.get("timeout_ms") is None:
        merged["call"] = {key: each for key, each in call.items() if key != "timeout_ms"} | {"timeout": policy.timeout}
    if policy.retry and isinstance(own := definition.get("retry") or {}, Mapping):
        merged["retry"] = {**{key: each for key, each in policy.retry.items() if f"{key}_ms" not in own}, **own}
    has_limit = any(definition.get(key) is not None for key in ("required_within", "required_within_s"))
    if policy.required is not None and definition.get("required") is None:
        merged["required"] = policy.required or has_limit  # a limit of its own implies `required`
    if policy.required_within is not None and merged.get("required") and not has_limit:
        merged["required_within"] = policy.required_within
    if policy.idempotent is False and definition.get("idempotent") is True:
        raise ValueError(
            f"task {call['task']} declares idempotent=False, which a job or schedule cannot override;"
            " leave the setting out, or change the task"
        )
    if definition.get("idempotent") is None:
        merged.pop("idempotent", None)
        if policy.idempotent is not None:
            merged["idempotent"] = policy.idempotent
    return merged


def _placement(policy: TaskPolicy, definition: Mapping[str, object]) -> dict[str, str]:
    """Return the task's `pool` and `on_unknown`, as far as they apply. Naming the default pool is naming none."""
    settings = {}
    if policy.pool is not None and definition.get("pool") in (None, "default"):
        settings["pool"] = policy.pool
    if policy.on_unknown is not None and definition.get("on_unknown") is None:
        settings["on_unknown"] = policy.on_unknown
    return settings


def exception_names(retry_on: object) -> list[str]:
    """Return the `retry_on` of a job or schedule as names; raise TypeError unless it lists classes or their names."""
    members = retry_on if isinstance(retry_on, tuple | list) else (retry_on,)
    return [each if isinstance(each, str) else _names(*_exception_classes("retry_on", [each]))[0] for each in members]


def has_retry_on(task: str, override: Collection[str] | None) -> bool:
    """Return whether a call or its task lists the exceptions to retry."""
    return override is not None or policy_of(task).retry_on is not None


def is_listed(fault: BaseException, task: str, override: Collection[str] | None) -> bool:
    """Return whether an exception may be retried, by the names that a call lists or else by its task's `retry_on`."""
    if isinstance(fault, RetryLater):
        return True
    if override is not None:
        resolved = [*map(_loaded_exception, override)]
        return any(kind in resolved or any(name in override for name in _names(kind)) for kind in type(fault).__mro__)
    listed = policy_of(task).retry_on
    return listed is None or isinstance(fault, listed)


def listed_failures(retry_on: Collection[type[BaseException] | str]) -> list[str]:
    """Return the names of the members of a `retry_on`, except for `RetryLater` and its subclasses."""
    names = []
    for each in retry_on:
        kind = _loaded_exception(each) if isinstance(each, str) else each
        is_request = each in _names(RetryLater) or (kind is not None and issubclass(kind, RetryLater))
        if not is_request:
            names.append(each if isinstance(each, str) else _names(each)[0])
    return names


def unresolved_names(retry_on: Collection[str]) -> list[str]:
    """Return the names that match no exception class of the modules loaded so far."""
    missing = [each for each in retry_on if _loaded_exception(each) is None]
    known = {name for kind in _subclasses(BaseException) for name in _names(kind)} if missing else ()
    return [each for each in missing if each not in known]


def describe_unresolved(names: Collection[str]) -> str:
    """Return the warning for a result of `unresolved_names`."""
    return (
        f"retry_on lists {', '.join(names)}, which no loaded module defines as an exception class; check the spelling"
    )


def _loaded_exception(name: str, followed: tuple[object, ...] = ()) -> type[BaseException] | None:
    """Return the class that a dotted name refers to. It never imports, not even through a module's `__getattr__`.

    Args:
        followed: the lazy imports that led to this name.
    """
    parts = name.split(".")
    for split in range(len(parts) - 1, -1, -1):
        found: object = sys.modules.get(".".join(parts[:split]) or "builtins")
        for end, part in enumerate(parts[split:], split + 1):
            found = getattr_static(found, part, None)
            if type(found) is LazyImportType and found not in followed:
                target = repr(found).split("'")[1]  # it has no attribute for that
                found = _loaded_exception(".".join([target, *parts[end:]]), (*followed, found))
                break
        if issubclass(type(found), type) and issubclass(cast("type", found), BaseException):
            return cast("type[BaseException]", found)
    return None


def _subclasses(kind: type) -> Iterator[type]:
    yield kind
    for each in cast("list[type]", type.__subclasses__(kind)):
        yield from _subclasses(each)


def _names(kind: type) -> tuple[str, ...]:
    """Return a class's full name, and its name in its top-level package, which usually exports it."""
    if kind.__module__ == "builtins":
        return (kind.__qualname__,)
    return f"{kind.__module__}.{kind.__qualname__}", f"{kind.__module__.partition('.')[0]}.{kind.__qualname__}"


def _exception_classes(label: str, retry_on: object) -> Exceptions:
    classes = tuple(retry_on) if isinstance(retry_on, tuple | list) else (retry_on,)
    for each in classes:
        if not (isinstance(each, type) and issubclass(each, BaseException)):
            raise TypeError(f"{label} must list exception classes, such as OSError, not {each!r}")
    return classes


def _duration_text(label: str, duration: object) -> str:
    if isinstance(duration, str) and duration:
        return duration
    if (seconds := duration_seconds(label, duration)) < 0:
        raise ValueError(f"{label} must not be negative, but is {seconds:g} seconds")
    return f"{_to_ms(seconds)}ms"


def duration_seconds(label: str, duration: object, *, allow_infinite: bool = False) -> float:
    """Convert any `Duration`, which may be negative. Raises ValueError for invalid text, and TypeError for other types."""
    if isinstance(duration, str):
        from fencepost.duration import BadDuration, parse_duration_ms  # noqa: PLC0415 - slow to import

        try:
            return parse_duration_ms(duration, min_ms=0) / 1000
        except BadDuration as error:
            raise ValueError(f"{label} is {duration[:100]!r}: {error}") from None
    seconds = duration.total_seconds() if isinstance(duration, timedelta) else duration
    if isinstance(seconds, bool) or not isinstance(seconds, int | float):
        kind = type(duration).__name__
        raise TypeError(f'{label} must be a timedelta, a number of seconds or text such as "30s", not {kind}')
    if not (allow_infinite or math.isfinite(seconds)):
        raise TypeError(f"{label} must be a timedelta or a finite number of seconds, not {seconds}")
    return seconds


def _to_ms(seconds: float) -> int:
    return math.ceil(round(seconds * 1000, 6))
