"""The note on settings that have slipped into a task's arguments, as any line appended below `[schedule.call.args]` does."""

from collections.abc import Iterable, Iterator, Mapping
from functools import cache
from typing import Final

from fencepost.config.toml_types import TypeContext
from fencepost.models.definitions import ScheduleBody
from fencepost.models.file_keys import FILE_KEYS, TRIGGER_KEYS
from fencepost.worker.run_parameter import declared_parameters
from fencepost.worker.task import Function, behind_async_to_sync, registered

_CANNOT_SLIP: Final = frozenset({"namespace", "name", "task", "command", "webhook", "remote", "pod", *TRIGGER_KEYS})
"""A valid schedule already has its name, target and trigger, so an argument with such a name is meant as one."""


def misplaced_setting_notes(schedule: str, task: str, arguments: Iterable[str]) -> Iterator[str]:
    """Yield a note for each argument that is named like a setting, unless the imported task takes it."""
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
