"""Tracks the worker credentials whose requests keep being refused, so that `status` can report them."""

import structlog

from fencepost.runner.workers.redirects import Streak

_log = structlog.get_logger("runner.admission")


class RefusedWorkers:
    """The current series of refusals per credential. Answers to its other instances do not end a series."""

    def __init__(self) -> None:
        self._streaks: dict[str, Streak] = {}

    def record(self, credential: str, reason: str, mono_s: float) -> None:
        """Record a refusal, and log the first of a series. `reason` includes the fix."""
        streak = self._streaks.get(credential)
        if streak is None or not streak.is_current(mono_s):
            _log.warning("worker refused", credential=credential, why=reason)
            streak = Streak(reason, mono_s, mono_s)
        self._streaks[credential] = Streak(reason, streak.first_mono_s, mono_s)

    def persistent(self, mono_s: float) -> dict[str, str]:
        """Return the latest reason of each credential that is still being refused, and has been for some time."""
        return {name: streak.cause for name, streak in self._streaks.items() if streak.is_persistent(mono_s)}
