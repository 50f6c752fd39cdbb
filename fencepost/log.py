"""Loggers for code that may run inside another application, and therefore must not configure structlog."""

import logging
from typing import Final, cast

import structlog

ROOT: Final = "fencepost"


def get_logger(name: str) -> structlog.typing.FilteringBoundLogger:
    """Return a logger that uses structlog's configuration if the process has one, and `logging` otherwise."""
    return cast("structlog.typing.FilteringBoundLogger", _Logger(name))


class _Logger:
    """A logger proxy that chooses between structlog and standard `logging` at each call."""

    def __init__(self, name: str) -> None:
        """Create both a structlog logger and a fallback to `logging`, the latter named under `ROOT`."""
        self._configured = structlog.get_logger(name)
        self._standard = structlog.stdlib.BoundLogger(
            logging.getLogger(name if name.startswith(ROOT) else f"{ROOT}.{name}"),
            [structlog.processors.format_exc_info, _render],
            {},
        )

    def __getattr__(self, method: str) -> object:
        """Delegate to structlog if it is configured, otherwise to the standard logging module."""
        return getattr(self._configured if structlog.is_configured() else self._standard, method)


def _render(_: object, __: str, event: structlog.typing.EventDict) -> str:
    """Format an event as one line followed by any traceback, removing its `event` and `exception` keys."""
    message, traceback = event.pop("event"), event.pop("exception", None)
    fields = " ".join(f"{name}={value!r}" for name, value in event.items())
    return "\n".join(filter(None, (f"{message}: {fields}" if fields else message, traceback)))
