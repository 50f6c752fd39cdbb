"""Labels the lines that in-process tasks write to a standalone worker's log, which all of them share."""

import logging
import sys
import threading
from typing import TextIO

from fencepost.worker.engine.python_tasks.escaping import one_line
from fencepost.worker.task import CURRENT_RUN


def current_label() -> str | None:
    """Return the running task's name, its job's ID and the last 8 digits of its run's ID; None outside a task."""
    if (run := CURRENT_RUN.get()) is None:
        return None
    return one_line(" ".join(filter(None, (run.task, run.job_id, run.id[-8:]))))


def label_standard_streams() -> None:
    """Label what `print` and logging handlers write, including the handler that `logging` falls back to."""
    for stream in filter(None, {sys.stdout, sys.stderr, getattr(logging.lastResort, "stream", None)}):
        label_lines(stream)


def label_lines(stream: TextIO) -> None:
    """Begin each message of a task with its label, unless it is a JSON object, which that would make invalid.

    This changes the stream itself, because handlers that Django configured before the worker started hold it.
    """
    write = stream.write
    thread = threading.local()

    def write_labelled(text: str) -> int:
        # Libraries write empty bytes to find out whether a stream is binary.
        if not text or not isinstance(text, str) or (label := current_label()) is None:
            return write(text)
        continues_line = getattr(thread, "open_line", None) == label
        thread.open_line = None if text.endswith("\n") else label
        write(text if continues_line or text.startswith(("{", "\n")) else f"[{label}] {text}")
        return len(text)

    stream.write = write_labelled  # type: ignore[method-assign] # see the docstring
