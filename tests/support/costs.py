"""Counts work instead of timing it."""

import gc
import sys
from contextlib import contextmanager
from dataclasses import astuple, dataclass
from pathlib import Path

import fencepost.runner

STEPS_PER_CALL = 10
_RUNNER = str(Path(fencepost.runner.__file__).parent)


@dataclass
class Cost:
    """SQL statements, steps of SQLite's virtual machine, and executed lines of the runner's Python."""

    statements: int = 0
    steps: int = 0
    lines: int = 0

    def ratio_to(self, other):
        """Return the largest ratio among the three counts."""
        return max(mine / theirs for mine, theirs in zip(astuple(self), astuple(other), strict=True))


@contextmanager
def on_each_call(count):
    """Call `count` for each call of a Python or built-in function, and each resumption of a generator."""

    def on_event(_frame, event, _argument):
        if event in {"call", "c_call"}:
            count()

    gc.disable()  # a collection would add the finalizers of earlier tests' garbage
    sys.setprofile(on_event)
    try:
        yield
    finally:
        sys.setprofile(None)
        gc.enable()


@contextmanager
def counting(db):
    cost, tracer = Cost(), sys.gettrace()

    def on_statement(_):
        cost.statements += 1

    def on_steps():
        cost.steps += STEPS_PER_CALL

    def on_line(_frame, event, _arg):
        cost.lines += event == "line"
        return on_line

    db.set_trace_callback(on_statement)
    db.set_progress_handler(on_steps, STEPS_PER_CALL)
    sys.settrace(lambda frame, *_: on_line if frame.f_code.co_filename.startswith(_RUNNER) else None)
    try:
        yield cost
    finally:
        sys.settrace(tracer)
        db.set_progress_handler(None, 0)
        db.set_trace_callback(None)
