"""Silences the product's logging during simulations."""

from collections.abc import Iterator
from contextlib import contextmanager

import structlog


def quiet() -> None:
    """Drop all structlog events in this process from now on."""
    structlog.configure(processors=[_drop])


@contextmanager
def logs_silenced() -> Iterator[None]:
    """Drop all structlog events for the duration of the block."""
    before = structlog.get_config()
    quiet()
    try:
        yield
    finally:
        structlog.configure(**before)


def _drop(*_: object) -> dict[str, object]:
    raise structlog.DropEvent
