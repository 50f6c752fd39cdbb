"""Reads from a report's message what workers before 0.10.0, and cluster versions before 10, record in no field."""

import re
from typing import Final

from fencepost.models.facts import Fact

_NEVER_LAUNCHED: Final = re.compile(
    r"(?:^|; before that: )(?:reserved_only:|consumed_without_receipt; the task was never called)"
)


def says_never_launched(report: Fact) -> bool:
    """Return whether a restarted worker described a ledger row that precedes the launch."""
    return report.code in {"lost", "quiet"} and _NEVER_LAUNCHED.search(report.message or "") is not None
