"""Detects a voter that is connected but does not catch up, from the statuses that voters exchange every second."""

from dataclasses import dataclass
from typing import Final

STALLED_SAMPLES: Final = 3
"""A log that lacks committed entries and has not grown for this many samples is behind."""
SLOW_SAMPLES: Final = 10
"""A growing log is behind if it still lacks an entry that was committed this many samples ago."""
FAR_ENTRIES: Final = 4_096
"""A log that lacks this many entries on connection is behind at once, so a restarted voter is not briefly ready."""


@dataclass(slots=True)
class Lag:
    """Compares one voter's log with what another has applied.

    It counts samples instead of seconds, so that a pause of this process does not make a peer seem behind.

    Attributes:
        is_behind: the log cannot be relied on to acknowledge the next entry.
    """

    is_behind: bool = False
    _target: int | None = None
    _last_index: int = 0
    _waited: int = 0
    _stalled: int = 0

    def sample(self, last_index: int, applied_index: int) -> None:
        """Record the end of the voter's log and the other's applied index."""
        if self._target is None or last_index >= min(self._target, applied_index):
            if self._target is None:
                self.is_behind = applied_index - last_index > FAR_ENTRIES
            elif last_index >= applied_index or self._waited == 0:
                self.is_behind = False
            self._target, self._waited, self._stalled = applied_index, 0, 0
        else:
            self._waited += 1
            self._stalled = self._stalled + 1 if last_index <= self._last_index else 0
            self.is_behind |= self._stalled >= STALLED_SAMPLES or self._waited >= SLOW_SAMPLES
        self._last_index = last_index
