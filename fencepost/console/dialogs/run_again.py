"""Chooses the dialog that runs past work."""

from typing import NamedTuple

from fencepost.models.common import ActionForm
from fencepost.models.outstanding.outstanding_work import OutstandingForm


class RunButton(NamedTuple):
    """An action, which is named after its route, and the fields that open its dialog."""

    action: str
    label: str
    fields: dict[str, str]


def run_button(work: OutstandingForm) -> RunButton | None:
    """Return the button for an item's action; None if it has none.

    The voters choose the action, because they know what would be refused. For a dependant it may run the upstream.
    """
    if not (action := work.action):
        return None
    is_own = action.run_id == work.run_id if action.run_id else action.schedule == work.name
    if not is_own:
        return RunButton(action.verb, "Run the upstream", dialog_fields(action) | {"upstream": "true"})
    label = "Run" if (action.verb, work.state) == ("rerun", "Skipped") else action.verb.capitalize()
    return RunButton(action.verb, label, dialog_fields(action))


def dialog_fields(action: ActionForm) -> dict[str, str]:
    fields = {
        "run_id": action.run_id,
        "schedule": action.schedule,
        "from": action.first,
        "to": action.last,
        "mark": action.mark or None,
        "include_skipped": "true" if action.include_skipped else None,
        "prefer_current": "true" if action.current else None,  # it ticks a box, which the user can clear
    }
    return {name: value for name, value in fields.items() if value is not None}
