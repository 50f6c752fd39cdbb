"""What the work of a cancelled attempt reported about itself. The attempt's `reason` stores it."""

import re
from collections.abc import Mapping
from typing import Final

from msgspec import UNSET, UnsetType

from fencepost.runner.checkpoint.states.attempt_commands import NOT_STARTED
from fencepost.worker.protocol import POSSIBLY_COMPLETE, WorkResult

STOPPED_EARLY: Final = "stopped_early"

_REASONS: Final[Mapping[str | UnsetType | None, str]] = {
    "succeeded": POSSIBLY_COMPLETE,
    "failed": STOPPED_EARLY,
    "not_started": NOT_STARTED,
}
_RELEASED_EVIDENCE: Final = re.compile(r"finished after the stop request; its own result was (success|failure \(\w+\))")
_RELEASED_RESULTS: Final[Mapping[str, WorkResult]] = {
    "success": "succeeded",
    "failure (not_started)": "not_started",
    "failure (refused)": "not_started",
    "failure (no_answer)": "unknown",
}


def cancelled_reason(result: str | UnsetType | None) -> str | None:
    """Return the reason of an attempt that was cancelled with this `WorkResult`; None if its result is unknown."""
    return _REASONS.get(result)


def result_from_evidence(evidence: str, exit_code: int | None) -> WorkResult | UnsetType:
    """Recover the result of a confirmed stop from the fixed sentence in which releases before 0.3 report it."""
    found = _RELEASED_EVIDENCE.match(evidence)
    if found is None:
        return UNSET
    return "succeeded" if exit_code == 0 else _RELEASED_RESULTS.get(found[1], "failed")
