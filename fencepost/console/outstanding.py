"""Chooses the dialog that runs outstanding work."""

import re
from typing import Final, NamedTuple

from fencepost.models.outstanding import OutstandingForm

_RUN_COMMAND: Final = re.compile(r"fencepost (rerun|redeliver) (\S+)")
_BACKFILL_COMMAND: Final = re.compile(r"fencepost backfill (\S+) --from (\S+) --to (\S+) --include-skipped")


class RunButton(NamedTuple):
    """An action, which is named after its route, and the fields that open its dialog."""

    action: str
    label: str
    fields: dict[str, str]


def run_button(work: OutstandingForm) -> RunButton | None:
    """Return the equivalent of `run_command`; None if there is none.

    The voters choose that command, because they know what would be refused. For a dependant it may run the upstream.
    """
    command = work.run_command or ""
    if found := _RUN_COMMAND.fullmatch(command):
        action, run_id = found.groups()
        label = action.capitalize() if run_id == work.run_id else "Run the upstream"
        return RunButton(action, label, {"run_id": run_id})
    if found := _BACKFILL_COMMAND.fullmatch(command):
        schedule, first, last = found.groups()
        label = "Backfill" if schedule == work.name else "Run the upstream"
        return RunButton(
            "backfill", label, {"schedule": schedule, "from": first, "to": last, "include_skipped": "true"}
        )
    return None
