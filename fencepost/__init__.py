"""The command line, the configuration files and the composition roots; the only package that imports all three others.

Applications register functions with `task` and run them with `serving`. Only the names in `__all__` are public.
"""

from importlib import import_module
from typing import TYPE_CHECKING

from fencepost.worker.task import Run, around_task, detached, process_setup, task

if TYPE_CHECKING:
    from fencepost.process.serving import serving

__all__ = ["Run", "around_task", "detached", "process_setup", "serving", "task"]


def __getattr__(name: str) -> object:
    """Load what a worker needs only where one is run."""
    if name == "serving":
        import_module("structlog")  # first: `fencepost.process` would load it without the application's rich tracebacks
        from fencepost.process.serving import serving  # noqa: PLC0415 - a program that only names its tasks loads no worker

        return serving
    raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
