"""Calls a task inside its hooks, in the worker or in an isolated process. No exception escapes.

Hooks are exited by hand, because `ExitStack` would let a hook suppress or replace the task's exception.
"""

import os
from collections.abc import Callable, Iterable
from types import TracebackType
from typing import TYPE_CHECKING, Any, Final

from fencepost.worker.engine import task_log, task_result
from fencepost.worker.engine.attempt_context import separate_context
from fencepost.worker.engine.task_result import Result
from fencepost.worker.engine.validation_errors import hide_arguments
from fencepost.worker.task import CURRENT_RUN, CURRENT_TRACKER, EXITING_HOOKS, Hook, Run, current_caller, stop_request
from fencepost.worker.withheld_secrets import WITHHELD

if TYPE_CHECKING:
    import asyncio

    from fencepost.worker.engine.tracking import Tracker

ExcInfo = tuple[type[BaseException], BaseException, TracebackType | None] | tuple[None, None, None]

_DELIVERY_TURNS: Final = 24
"""A result takes up to three turns of the loop to pass each `gather`, `shield` or task group on its way to the task."""


def call_blocking(function: Callable[[], object], run: Run, hooks: Iterable[Hook]) -> Result:
    """Call a blocking task inside its hooks in this thread. Exceptions become the result; a forked child exits."""
    pid, entered, called = os.getpid(), [], False
    raised: ExcInfo = (None, None, None)
    outer_run = CURRENT_RUN.set(run)
    try:
        for hook in (separate_context, *hooks):
            manager = hook(run)
            if hasattr(manager, "__enter__") or not hasattr(manager, "__aenter__"):
                manager.__enter__()
                entered.append(manager)
        WITHHELD.withhold_again()
        stop_request(run).caller = current_caller()
        called = True
        result = task_result.from_value(function())
    except BaseException as fault:  # noqa: BLE001 - even SystemExit stops only the task
        result, raised = _handle_exception(fault, run, pid, called=called)
    _exit_if_forked(pid, 0)
    _begin_hook_exit(run)
    while entered:
        try:
            entered.pop().__exit__(*raised)
        except BaseException as fault:  # noqa: BLE001 - failed cleanup must not cause finished work to be retried
            result = _note_hook_failure(result, fault, raised, run)
    EXITING_HOOKS.set(None)
    CURRENT_RUN.reset(outer_run)
    del raised  # its traceback refers to this frame, and would keep the task's locals alive
    return result


async def call_async(function: Callable[[], Any], run: Run, hooks: Iterable[Hook]) -> Result:
    """Await a task inside its hooks in this asyncio task. Exceptions become the result; a forked child exits."""
    pid, entered, called = os.getpid(), [], False
    raised: ExcInfo = (None, None, None)
    CURRENT_RUN.set(run)
    try:
        for hook in (separate_context, *hooks):
            manager = hook(run)
            if hasattr(manager, "__aenter__"):
                await manager.__aenter__()
            else:
                manager.__enter__()
            entered.append(manager)
        WITHHELD.withhold_again()
        stop_request(run).caller = current_caller()
        called = True
        result = task_result.from_value(await function())
    except BaseException as fault:  # noqa: BLE001 - cancellation is a result too
        result, raised = _handle_exception(fault, run, pid, called=called)
    _exit_if_forked(pid, 0)
    _begin_hook_exit(run)
    while entered:
        manager = entered.pop()
        try:
            if hasattr(manager, "__aenter__"):
                await manager.__aexit__(*raised)
            else:
                manager.__exit__(*raised)
        except BaseException as fault:  # noqa: BLE001 - as in `call_blocking`
            result = _note_hook_failure(result, fault, raised, run)
    del raised
    return result


def cancel_blocking(run: Run, tracker: "Tracker") -> None:
    """Set `run.cancelled`. The request reaches the task when it reads that."""
    if not stop_request(run).is_set:
        stop_request(run).on_first_read = tracker.mark_in_flight
        run.cancel()


def cancel_async(body: "asyncio.Task[Any]", run: Run, tracker: "Tracker") -> None:
    """Set `run.cancelled` and cancel the asyncio task that runs `call_async`, from its loop.

    A function that is still running gets CancelledError at its `await`, so it has seen the request even if it returns.
    The loop first delivers the results of work that has already finished, which that error would otherwise discard.
    """
    request = stop_request(run)

    def cancel_after(turns: int) -> None:
        if turns:
            body.get_loop().call_soon(cancel_after, turns - 1)
            return
        request.on_first_read = None
        run.cancel()
        if body.cancel() and not request.has_returned:
            request.was_seen = True
            tracker.mark_in_flight(and_new_work=False)

    if not request.has_returned:
        tracker.mark_in_flight(and_new_work=True)
    cancel_after(_DELIVERY_TURNS if tracker.has_had_work and not request.has_returned else 0)


def _begin_hook_exit(run: Run) -> None:
    """Record that the function has finished, and that only hooks run in this context from now on."""
    stop_request(run).has_returned = True
    EXITING_HOOKS.set(stop_request(run))


def _handle_exception(fault: BaseException, run: Run, pid: int, *, called: bool) -> tuple[Result, ExcInfo]:
    """Return an exception's result and the info for the hooks, logging a failure. A forked child exits instead."""
    _exit_if_forked(pid, task_result.exit_status(fault))
    fault = hide_arguments(fault)
    request, tracker = stop_request(run), CURRENT_TRACKER.get()
    gave_up = called and request.is_set and tracker is not None
    if gave_up:
        tracker.mark_in_flight(and_new_work=True)
        if tracker.possibly_completed():
            request.fails_for = ""  # the outcome is still open, so the engine logs any failure later
    result = task_result.from_exception(fault, run, called=called)
    result = result._replace(gave_up=gave_up and not result.succeeded)
    if not called:
        result = result.with_note("a hook raised this before the task was called")._replace(called=False)
    return result, (None, None, None) if result.succeeded else (type(fault), fault, fault.__traceback__)


def _note_hook_failure(result: Result, fault: BaseException, raised: ExcInfo, run: Run) -> Result:
    """Log a hook's exception and note it in the result, unless the hook only re-raised the task's own."""
    if fault is raised[1]:
        return result
    note = f"a hook failed after the task: {task_result.describe_exception(fault)}"
    task_log.log(run, note, fault=fault)
    return result.with_note(note)


def _exit_if_forked(pid: int, status: int) -> None:
    """Exit a child of `os.fork()` that leaves the task function: it would otherwise continue as a second worker."""
    if os.getpid() != pid:
        os._exit(status)
