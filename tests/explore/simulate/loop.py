"""A virtual-time asyncio loop that can kill or pause simulated processes.

Each callback's context names its process incarnation. A dead incarnation's callbacks never run, as after SIGKILL. A
stalled one's callbacks wait in order while its clocks keep running.
"""

import asyncio
import contextvars
import heapq
from collections import deque
from collections.abc import Callable, Coroutine
from itertools import count
from typing import Any

LIFETIME: contextvars.ContextVar[Lifetime | None] = contextvars.ContextVar("lifetime", default=None)
MAX_STEPS_WITHOUT_TIME = 100_000  # more indicates a busy loop


class Stuck(Exception):
    """A deadlock or busy loop, in either the product or the simulator."""


class Task(asyncio.Task):
    """A task with a deterministic hash, so that set order is the same on every replay."""

    serials = count()

    def __init__(self, *args: Any, **options: Any) -> None:
        self.serial = next(Task.serials)
        super().__init__(*args, **options)

    def __hash__(self) -> int:
        return self.serial


class Lifetime:
    """One process from start to death, and its tasks.

    Attributes:
        step_countdown: loop steps until it is killed, or None.
        died: called once when the countdown expires.
    """

    def __init__(self, name: str) -> None:
        self.name = name
        self.alive = True
        self.stalled_until_s = 0.0
        self.held: deque[asyncio.Handle] = deque()
        self.step_countdown: int | None = None
        self.died: Callable[[], None] = lambda: None
        self.tasks: list[Task] = []
        self._kept = 64
        self.context = contextvars.Context()
        self.context.run(LIFETIME.set, self)

    def own(self, task: Task) -> None:
        """Keep a task referenced, since garbage collection would run a dead process's `finally` blocks."""
        self.tasks.append(task)
        if len(self.tasks) > self._kept:
            self.tasks = [each for each in self.tasks if not each.done()]
            self._kept = 2 * len(self.tasks) + 64


class Loop(asyncio.BaseEventLoop):
    """Runs ready callbacks, and skips to the next timer when there are none."""

    def __init__(self) -> None:
        super().__init__()
        self.now_s = 1000.0
        self.slow_callback_duration = 1e9
        self.steps = 0
        self._at_once = 0
        self.set_task_factory(_create_task)
        self.set_exception_handler(lambda *_: None)  # each simulated process checks its own tasks

    def time(self) -> float:
        return self.now_s

    def spawn(self, lifetime: Lifetime, coroutine: Coroutine[Any, Any, Any]) -> asyncio.Task[Any]:
        """Start a task of a process."""
        return self.create_task(coroutine, context=lifetime.context.copy())

    def at(self, when_s: float, lifetime: Lifetime | None, callback: Callable[..., object], *args: object) -> None:
        """Schedule a callback at a virtual time, in a process or, if `lifetime` is None, outside any."""
        context = contextvars.Context() if lifetime is None else lifetime.context
        self.call_at(when_s, callback, *args, context=context)

    def after(
        self, duration_s: float, lifetime: Lifetime | None, callback: Callable[..., object], *args: object
    ) -> None:
        """Schedule a callback like `at`, `duration_s` from now."""
        self.at(self.now_s + duration_s, lifetime, callback, *args)

    def stall(self, lifetime: Lifetime, duration_s: float) -> None:
        """Hold a process's callbacks for at least `duration_s`."""
        lifetime.stalled_until_s = max(lifetime.stalled_until_s, self.now_s + duration_s)
        self.at(lifetime.stalled_until_s, None, self._resume, lifetime)

    def _resume(self, lifetime: Lifetime) -> None:
        """Release a process's held callbacks, unless its stall has been extended."""
        if lifetime.stalled_until_s <= self.now_s:
            self._ready.extend(lifetime.held)
            lifetime.held.clear()

    def _run_once(self) -> None:
        """Run one batch of callbacks, advancing time if none is ready. Raise `Stuck` on a deadlock or busy loop."""
        timers, ready = self._scheduled, self._ready
        if not ready:
            while timers and timers[0]._cancelled:
                heapq.heappop(timers)._scheduled = False
            if not timers:
                raise Stuck("every task waits for something that no timer will bring")
            if timers[0]._when > self.now_s:
                self.now_s, self._at_once = timers[0]._when, 0
        while timers and timers[0]._when <= self.now_s:
            timer = heapq.heappop(timers)
            timer._scheduled = False
            if not timer._cancelled:
                ready.append(timer)
        self._at_once += len(ready)
        if self._at_once > MAX_STEPS_WITHOUT_TIME:
            raise Stuck(f"{MAX_STEPS_WITHOUT_TIME} steps and no time goes by; next: {ready[0]!r}")
        for _ in range(len(ready)):
            handle = ready.popleft()
            if not handle._cancelled and self._may_run(handle):
                self.steps += 1
                handle._run()

    def _may_run(self, handle: asyncio.Handle) -> bool:
        """Return whether a callback may run. Hold it if its process is stalled, or count the step, which may kill it."""
        lifetime = handle._context.get(LIFETIME)
        if lifetime is None:
            return True
        if lifetime.alive and lifetime.stalled_until_s > self.now_s:
            lifetime.held.append(handle)
            return False
        if lifetime.alive and lifetime.step_countdown is not None:
            lifetime.step_countdown -= 1
            if lifetime.step_countdown <= 0:
                lifetime.step_countdown = None
                lifetime.died()
        return lifetime.alive

    def _write_to_self(self) -> None:
        """Do nothing: the loop never blocks, so it needs no wakeup."""

    def _process_events(self, event_list: object) -> None:
        """Do nothing: there is no I/O."""

    def _asyncgen_finalizer_hook(self, agen: object) -> None:
        """Do nothing: a dead process's async generators must not be finalized."""


def _create_task(loop: Loop, coroutine: Coroutine[Any, Any, Any], **options: Any) -> Task:
    """Create a `Task` and register it with its context's incarnation."""
    task = Task(coroutine, loop=loop, **options)
    context = options.get("context")
    lifetime = LIFETIME.get() if context is None else context.get(LIFETIME)
    if lifetime is not None:
        lifetime.own(task)
    return task


def close_tasks(lifetime: Lifetime) -> None:
    """Close a dead process's coroutines after the simulation, ignoring their errors."""
    for task in lifetime.tasks:
        task._log_destroy_pending = False
        if not task.done():
            try:
                task.get_coro().close()
            except BaseException:  # noqa: BLE001 - cleanup in a dead process is irrelevant
                continue
    lifetime.tasks.clear()
