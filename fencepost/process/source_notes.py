"""The notes of `validate`, `apply` and `dev` that need the imported code, which the owner does not have."""

import msgspec

from fencepost.client.application.task_notes import task_notes
from fencepost.models.definitions import ApplyBody
from fencepost.schedules.argument_notes import misplaced_setting_notes
from fencepost.worker.task import registered


def source_notes(body: ApplyBody, *, has_modules: bool) -> list[str]:
    """Return the notes on loaded definitions. `has_modules` means that `--tasks` has imported the application."""
    encoded = msgspec.json.encode(body)
    if not has_modules:
        return [*task_notes(encoded), *misplaced_setting_notes(body, {})]
    # These load the worker's engines, which a plain `apply -f` need not wait for.
    from fencepost.process.code_checks import parameter_names  # noqa: PLC0415
    from fencepost.process.task_settings import invalid_setting_notes  # noqa: PLC0415

    return [
        *invalid_setting_notes(registered()),
        *task_notes(encoded, registered()),
        *misplaced_setting_notes(body, parameter_names()),
    ]
