"""Calls a task's function inside its hooks, and passes stop requests to it, in the worker or an isolated process.

A hook is a function registered with `around_task`, which returns a context manager. `call_blocking` and `call_async`
take the same steps, and let no exception escape:

1. Enter the hooks in order. If one raises, the function is not called.
2. Call the function, and turn its return or exception into a `Result`.
3. Exit the entered hooks in reverse order. One that raises after a success may have failed to commit the task's work,
   so the attempt is interrupted, and the hooks around it see that exception. After a failure, it only adds a note.

Hooks are exited by hand, because `ExitStack` would let a hook suppress or replace the task's exception.

A function can hand work to a thread or subprocess, which its `Tracker` follows. Work that is running when a stop
request reaches the function is marked as *in flight*. It may complete although the function raises, so the attempt
then counts as possibly complete, and not as an ordinary failure.
"""

import os
from collections.abc import Callable, Iterable
from types import TracebackType
from typing import TYPE_CHECKING, Any, Final

from fencepost.worker.engine.python_tasks import task_log, task_result
from fencepost.worker.engine.python_tasks.attempt_context import separate_context
from fencepost.worker.engine.python_tasks.task_result import Result
from fencepost.worker.engine.python_tasks.validation_errors import hide_arguments
from fencepost.worker.protocol import HOOK
from fencepost.worker.task import (
    CURRENT_RUN,
    CURRENT_TRACKER,
    EXITING_HOOKS,
    Hook,
    Run,
    count_hooks_and_lifespans,
    stop_request,
)
from fencepost.worker.withheld_secrets import WITHHELD

if TYPE_CHECKING:
    import asyncio

    from fencepost.worker.engine.tracked_work.tracking import Tracker

ExcInfo = tuple[type[BaseException], BaseException, TracebackType | None] | tuple[None, None, None]

_NO_EXCEPTION: Final = (None, None, None)
_DELIVERY_TURNS: Final = 24
"""The iterations of the event loop for which a cancellation waits, so that finished work can deliver its result.

A result takes up to three to pass each `gather`, `shield` or task group on its way to the function.
"""


def call_blocking(function: Callable[[], object], run: Run, hooks: Iterable[Hook]) -> Result:
    """Call a blocking task inside its hooks in this thread. Exceptions become the result; a forked child exits."""
    original_pid, registrations = os.getpid(), count_hooks_and_lifespans()
    entered = []
    called = False
    exc_info: ExcInfo = _NO_EXCEPTION
    reset_token = CURRENT_RUN.set(run)
    try:
        for hook in (separate_context, *hooks):
            manager = hook(run)
            is_async_only = hasattr(manager, "__aenter__") and not hasattr(manager, "__enter__")
            if not is_async_only:
                manager.__enter__()
                entered.append(manager)
        _begin_call()
        called = True
        result = task_result.from_value(function(), run)
    except BaseException as fault:  # noqa: BLE001 - even SystemExit stops only the task
        result, exc_info = _handle_exception(fault, run, original_pid, called=called)
    _exit_if_forked(original_pid, 0)
    _begin_hook_exit(run)
    while entered:
        try:
            entered.pop().__exit__(*exc_info)
        except BaseException as fault:  # noqa: BLE001 - as an ordinary failure, it would retry finished work
            result, exc_info = _handle_hook_failure(result, fault, exc_info, run)
    EXITING_HOOKS.set(None)
    CURRENT_RUN.reset(reset_token)
    del exc_info  # its traceback refers to this frame, and would keep the task's locals alive
    return _check_registrations(result, registrations)


async def call_async(function: Callable[[], Any], run: Run, hooks: Iterable[Hook]) -> Result:
    """Await a task inside its hooks in this asyncio task. Exceptions become the result; a forked child exits."""
    original_pid, registrations = os.getpid(), count_hooks_and_lifespans()
    entered = []
    called = False
    exc_info: ExcInfo = _NO_EXCEPTION
    CURRENT_RUN.set(run)
    try:
        for hook in (separate_context, *hooks):
            manager = hook(run)
            if hasattr(manager, "__aenter__"):
                await manager.__aenter__()
            else:
                manager.__enter__()
            entered.append(manager)
        _begin_call()
        called = True
        result = task_result.from_value(await function(), run)
    except BaseException as fault:  # noqa: BLE001 - cancellation is a result too
        result, exc_info = _handle_exception(fault, run, original_pid, called=called)
    _exit_if_forked(original_pid, 0)
    _begin_hook_exit(run)
    while entered:
        manager = entered.pop()
        try:
            if hasattr(manager, "__aexit__"):
                await manager.__aexit__(*exc_info)
            else:
                manager.__exit__(*exc_info)
        except BaseException as fault:  # noqa: BLE001 - as in `call_blocking`
            result, exc_info = _handle_hook_failure(result, fault, exc_info, run)
    del exc_info  # as in `call_blocking`
    return _check_registrations(result, registrations)


def cancel_blocking(run: Run, tracker: Tracker) -> None:
    """Set `run.cancelled`. A thread cannot be interrupted, so the request reaches the task when it reads the flag."""
    if not stop_request(run).is_set:
        stop_request(run).on_first_read = tracker.mark_in_flight
        run.cancel()


def cancel_async(body: asyncio.Task[Any], run: Run, tracker: Tracker) -> None:
    """Set `run.cancelled` and cancel the asyncio task that runs `call_async`, from its loop.

    A function that is still running gets CancelledError at its `await`, so it has seen the request even if it returns.
    The loop first delivers the results of work that has already finished, which that error would otherwise discard.
    """
    request = stop_request(run)

    def cancel_now() -> None:
        request.on_first_read = None
        run.cancel()
        was_running = body.cancel()
        if was_running and not request.has_returned:
            request.was_seen = True
            tracker.mark_in_flight(and_new_work=False)  # the function starts any later work knowing of the request

    def cancel_after(turns: int) -> None:
        if turns == 0:
            cancel_now()
        else:
            body.get_loop().call_soon(cancel_after, turns - 1)

    if not request.has_returned:
        tracker.mark_in_flight(and_new_work=True)  # the function may hand off more work during the delay
    may_await_result = tracker.has_had_work and not request.has_returned
    cancel_after(_DELIVERY_TURNS if may_await_result else 0)


def _begin_call() -> None:
    """Prepare to call the function, once all of its hooks are entered."""
    WITHHELD.withhold_again()  # a hook may have put the worker's secrets back into the environment


def _begin_hook_exit(run: Run) -> None:
    """Record that the function has finished, and that only hooks run in this context from now on."""
    stop_request(run).has_returned = True
    EXITING_HOOKS.set(stop_request(run))


def _handle_exception(fault: BaseException, run: Run, original_pid: int, *, called: bool) -> tuple[Result, ExcInfo]:
    """Return an exception's result and the info for the hooks, logging a failure. A forked child exits instead."""
    _exit_if_forked(original_pid, task_result.exit_status(fault))
    fault = hide_arguments(fault)
    request = stop_request(run)
    tracker = CURRENT_TRACKER.get()
    gave_up = called and request.is_set and tracker is not None
    if gave_up:
        # The function raised after a stop request, but the work that it handed off continues without it.
        tracker.mark_in_flight(and_new_work=True)
        if tracker.possibly_completed():
            request.fails_for = ""  # the outcome is still open, so the engine logs any failure later
    result = task_result.from_exception(fault, run, called=called)
    result = result._replace(gave_up=gave_up and not result.succeeded)
    if not called:
        result = result.with_note("a hook raised this before the task was called")._replace(called=False)
    if result.succeeded:  # the function called `sys.exit(0)`
        return result, _NO_EXCEPTION
    return result, (type(fault), fault, fault.__traceback__)


def _handle_hook_failure(result: Result, fault: BaseException, exc_info: ExcInfo, run: Run) -> tuple[Result, ExcInfo]:
    """Log the exception of a hook's exit; return the result with it, and the info for the remaining hooks."""
    _, earlier_exception, _ = exc_info
    if fault is earlier_exception:  # the hook only raised it again
        return result, exc_info
    note = f"a hook failed after the task: {task_result.describe_exception(fault)}"
    result = result.with_note(note)
    if earlier_exception is not None:
        task_log.log(run, note, fault=fault)
        return result, exc_info
    logged = task_log.log_failure(run, "interrupted", result.evidence, fault=fault)
    return result._replace(unfinished=HOOK, logged=logged), (type(fault), fault, fault.__traceback__)


def _check_registrations(result: Result, count_at_start: int) -> Result:
    """Interrupt a success if another thread has registered a hook or lifespan, such as a commit, that the call lacked."""
    if not result.succeeded or count_hooks_and_lifespans() <= count_at_start:
        return result
    note = "a hook or lifespan was registered during the attempt, which ran without it; import its module at startup"
    return result.with_note(note)._replace(unfinished=HOOK)


def _exit_if_forked(original_pid: int, status: int) -> None:
    """Exit a child of `os.fork()` that leaves the task function: it would otherwise continue as a second worker."""
    if os.getpid() != original_pid:
        os._exit(status)
