"""Deduplicated logging of TLS and HTTP protocol errors."""

from collections.abc import Callable
from typing import Final

import structlog

SUPPRESS_S: Final = 3_600.0
"""How long to suppress a repeated error from one address. Voters redial several times a second."""
MAX_TRACKED: Final = 1_000

_log = structlog.get_logger("cluster.listener")


class ProtocolErrorLog:
    """Logs clients' HTTP and TLS errors, suppressing recent repeats of the same error from the same address."""

    def __init__(self, mono_s: Callable[[], float]) -> None:
        self._mono_s = mono_s
        self._logged_at_s: dict[tuple[str, str], float] = {}

    def log_once(self, address: str, why: str) -> None:
        """Log a client's error at most once per `SUPPRESS_S`, remembering only the latest `MAX_TRACKED` errors."""
        now_s = self._mono_s()
        if now_s - self._logged_at_s.get((address, why), -SUPPRESS_S) < SUPPRESS_S:
            return
        self._logged_at_s.pop((address, why), None)
        if len(self._logged_at_s) >= MAX_TRACKED:  # bounds memory use
            del self._logged_at_s[next(iter(self._logged_at_s))]
        self._logged_at_s[address, why] = now_s
        _log.warning("client protocol error", caller=address, why=why)
