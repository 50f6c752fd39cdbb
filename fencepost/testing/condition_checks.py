"""Runs the owner's checks of conditions on virtual time, so that a test can see their pages."""

from typing import Final

from fencepost.conditions.definition import LASTING_S
from fencepost.runner.management.api.alerts.condition_monitor import ConditionMonitor
from fencepost.runner.owner.problems import CHECK_EVERY_S
from fencepost.testing.memory_voter import MemoryVoter

_MIN_GAP_MS: Final = round(CHECK_EVERY_S * 1000)
_MAX_GAP_S: Final = 86_400
"""Time alone makes work late, and makes a reminder due."""
_LONGEST_DELAY_MS: Final = round(LASTING_S * 1000) + _MIN_GAP_MS
"""From the check that finds a problem until its page."""


class ConditionChecks:
    """Checks only when the result may have changed. Checking every 10 seconds would make a month take many minutes."""

    def __init__(self, voter: MemoryVoter) -> None:
        epoch = voter.management.owner.epoch
        assert epoch is not None, "the only voter stays the owner"
        self._voter = voter
        self._monitor = ConditionMonitor(voter.management, epoch)
        self._checked_ms = self._due_ms = voter.clock.now_ms
        self._checked_index = voter.last_index

    def next_ms(self, until_ms: int) -> int | None:
        """Return the time of the next check on the way to `until_ms`; None if no rule subscribes to conditions."""
        if not self._voter.notifies_conditions():
            return None
        earliest_ms = self._checked_ms + _MIN_GAP_MS
        if self._voter.last_index != self._checked_index:
            return earliest_ms
        # The test looks at `until_ms`, so a problem that began unnoticed must be found in time to page by then.
        last_ms = (each for each in (until_ms - _LONGEST_DELAY_MS, until_ms) if each >= earliest_ms)
        return min([self._due_ms, *last_ms])

    def check(self) -> None:
        voter = self._voter
        voter.update_cluster_time()
        voter.run(self._monitor.check())
        self._checked_ms, self._checked_index = voter.clock.now_ms, voter.last_index
        gap_s = min(self._monitor.next_due_s, _MAX_GAP_S)
        self._due_ms = self._checked_ms + max(round(gap_s * 1000), _MIN_GAP_MS)
