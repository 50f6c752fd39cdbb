"""The notes of `validate`, `apply` and `dev` that need the imported code, which the owner does not have."""

import msgspec

from fencepost.client.application.task_notes import task_notes
from fencepost.models.definitions import ApplyBody
from fencepost.schedules.task_settings import invalid_setting_notes
from fencepost.worker.task import registered


def source_notes(body: ApplyBody, *, has_modules: bool) -> list[str]:
    """Return the notes on loaded definitions. `has_modules` means that `--tasks` has imported the application."""
    tasks = tuple(registered()) if has_modules else ()
    return [*invalid_setting_notes(tasks), *task_notes(msgspec.json.encode(body), tasks)]
