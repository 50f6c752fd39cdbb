"""The logger through which an application learns of its tasks' problems."""

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    import logging


def task_logger() -> logging.Logger:
    """Return the logger `fencepost.tasks`, enabled: by default, `dictConfig` disables every logger that exists already."""
    import logging  # noqa: PLC0415 - defining a task must not load it

    logger = logging.getLogger("fencepost.tasks")
    logger.disabled = False
    return logger
