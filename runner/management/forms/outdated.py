"""Words the refusal of a command whose mark is out of date."""

from collections.abc import Mapping
from typing import Any, Final

from fencepost.runner.management.forms.advice import Advice

_CHANGES: Final = {
    "attempt": "this work has had another attempt, or one was requested, since it was printed",
    "resolution": "this work of {} has been resolved, or its resolution changed, since it was printed",
    "edit": "{} has been created, edited or revived since it was printed",
    "removal": "{} has been removed since it was printed",
    "same_period": "since it was printed, {} has had a run for the same period at its old or new time",
    "manual_run": "a manual run of {} has been triggered, attempted or resolved since it was printed",
    "occurrence": "a scheduled run of {} has succeeded since it was printed, and may have done this work",
    "pruned": "history of {} has been deleted since it was printed, and may have included this work",
    "restore": "the cluster has been restored from a backup since it was printed",
    "unknown_mark": "its mark is not from this cluster's history",
}
_SEE: Final = "for the current advice, see {}"


def explain_outdated(detail: Mapping[str, Any]) -> Advice:
    """Say what has changed, and where the current advice is. Never suggest the command without its mark."""
    change = _CHANGES.get(detail.get("change", ""), "its work has changed since it was printed")
    summary = f"the command is out of date: {change.format(detail.get('changed_schedule', 'a schedule'))}"
    if "from" in detail:
        return Advice(summary, _SEE, f"fencepost why {detail['schedule']} --from {detail['from']} --to {detail['to']}")
    if "run_id" in detail:
        return Advice(summary, _SEE, f"fencepost show {detail['run_id']}")
    return Advice(summary, f"{_SEE} or `fencepost show RUN`", "fencepost status")  # for many runs of a bulk rerun
