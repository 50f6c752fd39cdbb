"""Deduplicated logging of TLS and HTTP protocol errors."""

from collections.abc import Callable
from typing import Final

from fencepost.log import LogThrottle, get_logger

SUPPRESS_S: Final = 3_600.0
"""How long to suppress a repeated error from one address. Voters redial several times a second."""

_log = get_logger("cluster.listener")


class ProtocolErrorLog:
    """Logs clients' HTTP and TLS errors, suppressing recent repeats of the same error from the same address."""

    def __init__(self, mono_s: Callable[[], float]) -> None:
        self._mono_s = mono_s
        self._throttle = LogThrottle(SUPPRESS_S)

    def log_once(self, address: str, why: str) -> None:
        """Log a client's error at most once per `SUPPRESS_S`."""
        if self._throttle.allows(self._mono_s(), (address, why)):
            _log.warning("client protocol error", caller=address, why=why)
