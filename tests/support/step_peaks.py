"""Finds the code whose work in one iteration of the event loop grows with the size of a site.

Each function is compared with itself, so that a large constant step cannot hide a small one that grows.
"""

import asyncio
import sys
from collections import Counter, defaultdict
from contextlib import ExitStack, contextmanager
from pathlib import Path
from unittest.mock import patch

import fencepost

_PRODUCT = str(Path(fencepost.__file__).parent)
_TOOL = 4
_SQL_STEPS_PER_UNIT = 10
"""A unit of work is a call, a turn of a loop, or this many instructions of SQLite's virtual machine."""


class Peaks:
    """The most work that each of the product's functions did in one iteration, with that of its own SQL."""

    def __init__(self):
        self.steps = []
        self.current = None

    def begin_step(self):
        self.current = defaultdict(int)
        self.steps.append(self.current)
        # The loop runs its callbacks in order, so this one precedes the task's next turn.
        asyncio.get_running_loop().call_soon(setattr, self, "current", None)
        return self.current

    @property
    def largest_step(self):
        return max((sum(step.values()) for step in self.steps), default=0)

    def by_function(self):
        peaks = Counter()
        for step in self.steps:
            for name, units in step.items():
                peaks[name] = max(peaks[name], units)
        return peaks


@contextmanager
def counting_work(db):
    """Yield a function that awaits some work and returns its `Peaks`. Python instruments all code again for each use."""
    monitoring, peaks = sys.monitoring, None

    def count(code, *_):
        if not code.co_filename.startswith(_PRODUCT):
            return monitoring.DISABLE
        if peaks is not None:
            (peaks.current or peaks.begin_step())[code.co_qualname] += 1
        return None

    def on_sql_steps():
        frame = sys._getframe(1)
        while frame is not None and count(frame.f_code) is monitoring.DISABLE:
            frame = frame.f_back

    async def measure(work):
        nonlocal peaks
        peaks = measured = Peaks()
        try:
            await work
        finally:
            peaks = None
        return measured

    monitoring.use_tool_id(_TOOL, "step peaks")
    for event in (monitoring.events.PY_START, monitoring.events.JUMP):
        monitoring.register_callback(_TOOL, event, count)
    monitoring.set_events(_TOOL, monitoring.events.PY_START | monitoring.events.JUMP)
    db.set_progress_handler(on_sql_steps, _SQL_STEPS_PER_UNIT)
    try:
        yield measure
    finally:
        db.set_progress_handler(None, 0)
        monitoring.free_tool_id(_TOOL)


@contextmanager
def shrinking(limits, size):
    """Lower the limits with these names to `size`, in each module of the runner that defines or imports one."""
    modules = [module for name, module in sys.modules.items() if name.startswith("fencepost.runner.")]
    with ExitStack() as stack:
        for module in modules:
            for name in vars(module).keys() & limits:
                stack.enter_context(patch.object(module, name, min(size, getattr(module, name))))
        yield
