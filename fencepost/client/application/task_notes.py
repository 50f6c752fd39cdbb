"""The notes that need the application's code. The owner, which lacks it, returns the other notes."""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from functools import cache
from typing import Final

from msgspec import Raw, Struct, json

from fencepost.config.toml_types import TypeContext
from fencepost.models.definitions import ScheduleBody
from fencepost.models.file_keys import FILE_KEYS, TRIGGER_KEYS
from fencepost.worker.run_parameter import declared_parameters
from fencepost.worker.task import Function, behind_async_to_sync, registered
from fencepost.worker.task_policy import listed_failures, policy_of
from fencepost.worker.task_warnings import current_names

_CANNOT_SLIP: Final = frozenset({"namespace", "name", "task", "command", "webhook", "remote", "pod", *TRIGGER_KEYS})
"""A valid schedule already has its name, target and trigger, so an argument with such a name is meant as one."""


class _Call(Struct):
    task: str
    args: dict[str, Raw] = {}
    retry_on: list[str] | None = None


class _Schedule(Struct):
    namespace: str
    name: str
    idempotent: bool | None = None
    call: _Call | None = None


class _Definitions(Struct):
    """A part of `ApplyBody`, which cannot decode every spelling that a client may send."""

    schedules: list[_Schedule] = []


def called_tasks(body: bytes) -> set[str]:
    """Return the names of the tasks that a valid apply's schedules call."""
    return {each.call.task for each in json.decode(body, type=_Definitions).schedules if each.call}


def task_notes(body: bytes, other_tasks: Collection[str] = ()) -> Iterator[str]:
    """Yield the notes on a valid apply's schedules, and on the imported tasks that they call or `other_tasks` names."""
    schedules = json.decode(body, type=_Definitions).schedules
    tasks = {*other_tasks, *called_tasks(body)}
    for task in current_names():
        policy = policy_of(task)
        if task in tasks and policy.idempotent is False:
            yield from _describe_listed(f"task {task}", listed_failures(policy.retry_on or ()))
    for each in schedules:
        if each.idempotent is not False or each.call is None:
            continue
        policy, name = policy_of(each.call.task), f"{each.namespace}/{each.name}"
        if each.call.retry_on is not None:
            yield from _describe_listed(name, listed_failures(each.call.retry_on))
        elif policy.idempotent is not False:  # otherwise the task has its own note
            yield from _describe_listed(name, listed_failures(policy.retry_on or ()))
    for each in schedules:
        if each.call is not None:
            yield from misplaced_setting_notes(f"{each.namespace}/{each.name}", each.call.task, each.call.args)


def _describe_listed(subject: str, exceptions: Sequence[str]) -> Iterator[str]:
    if exceptions:
        yield (
            f"{subject} is not idempotent, but is retried after {', '.join(exceptions)}; list only what cannot follow"
            " an effect, or raise RetryLater where you know that there was none"
        )


def misplaced_setting_notes(schedule: str, task: str, arguments: Iterable[str]) -> Iterator[str]:
    """Yield a note for each argument that is named like a setting, unless the imported task takes it.

    Any line that is appended below `[schedule.call.args]` becomes an argument.
    """
    locations = _setting_locations()
    function = registered().get(task)
    for key in arguments:
        if key not in locations or key in _CANNOT_SLIP:
            continue
        note = (
            f"{schedule}: {key} is under args, so it is an argument of {task} and not a setting;"
            f" in a file, the setting belongs {locations[key]}"
        )
        if function is None:
            yield f"{note}. If the task takes it, import the task, in Python or with --tasks"
        elif not _takes(task, function, key):
            yield note


@cache
def _setting_locations() -> Mapping[str, str]:
    return TypeContext(ScheduleBody, ("schedule", 0), FILE_KEYS).enclosing_keys(("call", "args"))


def _takes(task: str, function: Function, argument: str) -> bool:
    try:
        parameters = declared_parameters(task, behind_async_to_sync(function))
    except TypeError:  # no worker starts with such a task, but the apply is committed and must not raise
        return False
    return any(each.name == argument and each.kind is not each.VAR_KEYWORD for each in parameters)
