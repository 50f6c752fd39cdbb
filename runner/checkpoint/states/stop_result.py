"""What the work of a cancelled attempt reported about itself. The attempt's `reason` stores it.

Cancelled means only that the work has stopped. Before a rerun, an operator must also know whether it never started,
quit early or may be complete.
"""

import re
from collections.abc import Mapping
from typing import Final

from msgspec import UNSET, UnsetType

from fencepost.runner.checkpoint.states.attempt_commands import NOT_STARTED
from fencepost.worker.protocol import POSSIBLY_COMPLETE, WorkResult

STOPPED_EARLY: Final = "stopped_early"

_REASONS: Final[Mapping[str | UnsetType | None, str]] = {
    "succeeded": POSSIBLY_COMPLETE,  # a job may also exit with 0 because it was asked to stop
    "failed": STOPPED_EARLY,
    "not_started": NOT_STARTED,
}
_LEGACY_SENTENCE: Final = re.compile(r"finished after the stop request; its own result was (success|failure \(\w+\))")
_LEGACY_RESULTS: Final[Mapping[str, WorkResult]] = {
    "success": "succeeded",
    "failure (not_started)": "not_started",
    "failure (refused)": "not_started",
    "failure (no_answer)": "unknown",
}


def cancelled_reason(result: str | UnsetType | None) -> str | None:
    """Return the reason of an attempt that was cancelled with this `WorkResult`.

    A missing or unrecognized result gives None, which claims nothing about how far the work got.
    Of these reasons, only `POSSIBLY_COMPLETE` makes a rerun need an override.
    """
    return _REASONS.get(result)


def result_from_evidence(evidence: str, exit_code: int | None) -> WorkResult | UnsetType:
    """Recover the result of a confirmed stop from the fixed sentence in which releases before 0.3 report it.

    Without it, work that succeeded on such a worker could be rerun without an override. Other text gives UNSET.
    """
    found = _LEGACY_SENTENCE.match(evidence)
    if found is None:
        return UNSET
    if exit_code == 0:
        return "succeeded"  # whatever the sentence calls it, the command may have completed its work
    return _LEGACY_RESULTS.get(found[1], "failed")
