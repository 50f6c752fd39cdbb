"""Describes the occurrences of a schedule with `shift`, each with its scheduled and its shifted time."""

from typing import Final

from msgspec.structs import replace

from fencepost.models.schedules import ExplainedForm
from fencepost.models.skip_reasons import SKIP_REASONS
from fencepost.runner.calendar import Timing
from fencepost.runner.calendar.local_clock import format_local_time
from fencepost.runner.calendar.shifting import is_excluded, moved_ms
from fencepost.runner.ids import format_timestamp
from fencepost.runner.planning.shift.moves import Placed

_NOT_MOVED: Final = "not shifted, because one of its two times had passed when `shift` was applied"


def explain_placement(timing: Timing, placed: Placed) -> ExplainedForm:
    zone = timing.in_force(placed.at_ms).zone
    at, local = format_timestamp(placed.at_ms), format_local_time(placed.at_ms, zone)
    if placed.skipped is not None:
        return ExplainedForm(at, local, _rule_of_skip(placed), placed.skipped, _explain_skip(timing, placed.skipped))
    if placed.due_ms == placed.at_ms:
        is_held_back = moved_ms(timing, placed.at_ms) != placed.at_ms
        return ExplainedForm(at, local, None, None, _NOT_MOVED if is_held_back else None)
    form = ExplainedForm(
        at, local, "shift", None, "its date is excluded" if is_excluded(timing, placed.at_ms) else None
    )
    return replace(
        form, shifted_to=format_timestamp(placed.due_ms), shifted_local=format_local_time(placed.due_ms, zone)
    )


def _rule_of_skip(placed: Placed) -> str:
    return {"excluded": "excluded", "dst_gap": "gap"}.get(placed.skipped or "", "shift")


def _explain_skip(timing: Timing, reason: str) -> str | None:
    if reason == "excluded":
        return "its date is excluded" if timing.shift is None else f"its date is excluded, and it is {_NOT_MOVED}"
    if reason == "restored":
        return "it may have run early, before the cluster was restored"
    return None if reason == "dst_gap" else SKIP_REASONS.get(reason)
