"""What is known about work whose worker was lost. It selects advice and delays pages, and never changes a state."""

import re
from collections.abc import Sequence
from typing import Final

from fencepost.models.facts import Fact
from fencepost.runner.checkpoint.records import Attempt, AttemptState, Head
from fencepost.runner.checkpoint.states.attempt import was_attested
from fencepost.runner.checkpoint.states.attempt_commands import PROCESS_EXITED, PROVED_STOPPED
from fencepost.runner.checkpoint.states.evidence import reports_of
from fencepost.runner.checkpoint.states.new_attempt import RESTORED
from fencepost.runner.workers.liveness import is_restored

REVIEW_MS: Final = 15 * 60_000
"""How long after an attestation its runs do not page. The attester knows of them, and needs time to check their effects."""
_NEVER_LAUNCHED: Final = re.compile(
    r"(?:^|; before that: )(?:reserved_only:|consumed_without_receipt; the task was never called)"
)


def is_reported_unlaunched(attempt: Attempt) -> bool:
    """Return whether the attempt's own ledger shows that it never launched.

    The attempt still becomes Unknown and needs an attestation, because a granted permit is never taken back.
    """
    if attempt.execution_id is not None or attempt.reason == RESTORED:
        return False
    own_reports = (each for each in reports_of(attempt) if each.same_ledger is not False and each.attempt is None)
    return any(each.never_launched or says_never_launched(each) for each in own_reports)


def never_launched(head: Head, attempts: Sequence[Attempt]) -> bool:
    """Return whether a run has a lost attempt, and neither that nor any other attempt launched."""
    if is_restored(head, attempts):
        return False  # it may have been rerun after the backup
    permitted = [each for each in attempts if each.state is not AttemptState.NOT_LAUNCHED]
    return bool(permitted) and all(map(is_reported_unlaunched, permitted))


def is_under_review(attempts: Sequence[Attempt], now_ms: int) -> bool:
    """Return whether a person attested the run's last attempt less than `REVIEW_MS` ago."""
    if not attempts:
        return False
    last = attempts[-1]
    is_by_person = was_attested(last) and last.reason not in {PROVED_STOPPED, PROCESS_EXITED}
    return is_by_person and last.ended_ms is not None and now_ms - last.ended_ms < REVIEW_MS


def says_never_launched(report: Fact) -> bool:
    """Return whether a restarted worker described a ledger row that precedes the launch.

    Workers before 0.10.0, and cluster versions before 10, record that in no field.
    """
    return report.code in {"lost", "quiet"} and _NEVER_LAUNCHED.search(report.message or "") is not None
