"""Silences the product's logging during simulations."""

import logging
from collections.abc import Iterator
from contextlib import contextmanager
from unittest.mock import patch

import structlog

from fencepost.worker.task_logger import task_logger

_DISCARD = logging.NullHandler()
"""Without any handler, `logging` prints a failed task's traceback to standard error."""


def quiet() -> None:
    """Drop all structlog events and task tracebacks in this process from now on."""
    structlog.configure(processors=[_drop])
    task_logger().addHandler(_DISCARD)


@contextmanager
def logs_silenced() -> Iterator[None]:
    """Drop all structlog events and task tracebacks for the duration of the block."""
    before = structlog.get_config()
    handlers = list(task_logger().handlers)
    quiet()
    try:
        # pytest keeps the records that reach the root logger, and a record's traceback keeps its whole simulation.
        with patch.object(task_logger(), "propagate", new=False):
            yield
    finally:
        structlog.configure(**before)
        task_logger().handlers = handlers


def _drop(*_: object) -> dict[str, object]:
    raise structlog.DropEvent
