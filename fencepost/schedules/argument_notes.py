"""The note on settings that have slipped into a task's arguments, as any line appended below `[schedule.call.args]` does."""

from collections.abc import Collection, Iterator, Mapping
from typing import Final

from fencepost.config.toml_types import TypeContext
from fencepost.models.definitions import ApplyBody, ScheduleBody
from fencepost.runner.management.definitions.spelling import FILE_KEYS
from fencepost.schedules.schedule_file import TRIGGER_KEYS

_CANNOT_SLIP: Final = frozenset({"namespace", "name", "task", "command", "webhook", "remote", "pod", *TRIGGER_KEYS})
"""A valid schedule already has its name, target and trigger, so an argument with such a name is meant as one."""


def misplaced_setting_notes(body: ApplyBody, parameters: Mapping[str, Collection[str]]) -> Iterator[str]:
    """Yield a note for each argument that is named like a setting, unless its task is known to take it.

    Args:
        parameters: the parameter names of each imported task.
    """
    settings = TypeContext(ScheduleBody, ("schedule", 0), FILE_KEYS).enclosing_keys(("call", "args"))
    for schedule in body.schedules:
        if schedule.call is None:
            continue
        task = schedule.call.task
        for key in schedule.call.args:
            if key not in settings or key in _CANNOT_SLIP or key in parameters.get(task, ()):
                continue
            note = (
                f"{schedule.namespace}/{schedule.name}: {key} is under args, so it is an argument of {task} and not a"
                f" setting; the setting belongs {settings[key]}"
            )
            yield note if task in parameters else f"{note}. If the task takes it, import the task with --tasks"
