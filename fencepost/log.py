"""Loggers for code that may run inside another application, and therefore must not configure structlog."""

import logging
from collections.abc import Hashable
from typing import Final, cast

import structlog

ROOT: Final = "fencepost"
MAX_THROTTLED_KEYS: Final = 1_000

_own_logger: structlog.typing.FilteringBoundLogger | None = None


def use_own_logger(logger: structlog.typing.FilteringBoundLogger | None) -> None:
    """Send the events of every `get_logger` logger to this one, whatever an application configures; None undoes it."""
    global _own_logger  # noqa: PLW0603 - a process has one log
    _own_logger = logger


def get_logger(name: str) -> structlog.typing.FilteringBoundLogger:
    """Return a logger that uses the first of: the process's own logger, structlog if configured, and `logging`."""
    return cast("structlog.typing.FilteringBoundLogger", _Logger(name))


class _Logger:
    """A logger proxy that chooses its destination at each call."""

    def __init__(self, name: str) -> None:
        """Create both a structlog logger and a fallback to `logging`, the latter named under `ROOT`."""
        self._configured = structlog.get_logger(name)
        self._logger = logging.getLogger(name if name.startswith(ROOT) else f"{ROOT}.{name}")
        self._standard = structlog.stdlib.BoundLogger(self._logger, [structlog.processors.format_exc_info, _render], {})

    def __getattr__(self, method: str) -> object:
        if _own_logger is not None:
            return getattr(_own_logger, method)
        self._logger.disabled = False  # by default, `dictConfig` disables every logger that exists already
        return getattr(self._configured if structlog.is_configured() else self._standard, method)


def _render(_: object, __: str, event: structlog.typing.EventDict) -> str:
    """Format an event as one line followed by any traceback, removing its `event` and `exception` keys."""
    message, traceback = event.pop("event"), event.pop("exception", None)
    fields = " ".join(f"{name}={value!r}" for name, value in event.items())
    return "\n".join(filter(None, (f"{message}: {fields}" if fields else message, traceback)))


class LogThrottle:
    """Limits a repeated log line to one per interval and key. It remembers the `MAX_THROTTLED_KEYS` latest keys."""

    def __init__(self, interval_s: float) -> None:
        self._interval_s = interval_s
        self._next_s: dict[Hashable, float] = {}

    def allows(self, mono_s: float, key: Hashable = None) -> bool:
        """Return whether to log now. If so, the key's next interval begins."""
        if mono_s < self._next_s.get(key, mono_s):
            return False
        self._next_s.pop(key, None)
        if len(self._next_s) >= MAX_THROTTLED_KEYS:
            del self._next_s[next(iter(self._next_s))]
        self._next_s[key] = mono_s + self._interval_s
        return True
