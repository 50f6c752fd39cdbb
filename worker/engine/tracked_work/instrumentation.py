"""Reports the work that a task hands off to the attempt's `Tracker`.

Cancelling an `await` abandons the thread or process behind it without a trace, so the calls that start work are wrapped.
Other libraries wrap, replace and inspect the same things. To coexist with them in any order, a wrapper only forwards
the call outside a task, and `Thread.run` and the loop's task factory and default executor are never replaced.
"""
# ruff: noqa: ANN401 - the wrappers forward arbitrary arguments

import asyncio
import inspect
import os
import socket
import subprocess
import sys
import threading
from asyncio.base_subprocess import BaseSubprocessTransport
from collections.abc import Callable, Iterator
from concurrent.futures import Executor, Future, ProcessPoolExecutor, ThreadPoolExecutor
from contextlib import nullcontext
from functools import cache, partial, wraps
from multiprocessing.pool import TERMINATE, ApplyResult, IMapIterator, ThreadPool
from multiprocessing.process import BaseProcess
from queue import Queue
from types import CodeType, SimpleNamespace
from typing import Any, Final

from fencepost.worker.application_code import is_application_code
from fencepost.worker.engine.python_tasks.task_result import exit_status
from fencepost.worker.engine.tracked_work import anyio_threads, thread_context
from fencepost.worker.engine.tracked_work.builtin_wrapper import BuiltinWrapper
from fencepost.worker.engine.tracked_work.tracking import Role, Tracker
from fencepost.worker.task import CURRENT_TRACKER, detached

Original = Callable[..., Any]

_MARK: Final = "_fencepost_tracker"
"""Set on every thread that a task starts: the tracker if the thread is tracked, otherwise None."""
_FORWARDERS: Final = (
    *("asyncio.", "wrapt.", "fencepost.process.worker.embedded", __name__),
    *("sentry_sdk.integrations.", "sentry_sdk.utils", "opentelemetry.instrumentation.", "ddtrace.contrib."),
)
"""Modules that start work on their caller's behalf. The rest of a tracing library starts its own permanent threads."""
_LOOP_MODULES: Final = frozenset({"asyncio.events", "asyncio.runners"})
"""These call the loop's callbacks. The frames above them only started the loop."""
_MAX_THREADS: Final = 1_000
_CHANGED_ANYIO: Final = (
    "Fencepost cannot track the threads of this version of anyio; upgrade Fencepost, or use an earlier anyio"
)
_WAITING_CALLS: Final = frozenset({("subprocess", "run"), ("subprocess", "call")})
"""These wait for their process, so it is never a library's long-lived helper. A timeout orphans its children."""


class ChildTaskExit(BaseException):
    """Replaces SystemExit or KeyboardInterrupt in a child asyncio task, where either would stop the event loop."""


@cache
def install() -> None:
    """Patch thread, process and pool APIs process-wide, once, so that work started by a task is tracked.

    Children that a task forks also get the default SIGTERM and SIGINT handling.
    """
    thread_context.install()  # first, or its wrapper would pass for the caller of `Thread.start`
    _patch_with_tracking(ThreadPoolExecutor, "submit", _submit_to_thread)
    _patch_with_tracking(ProcessPoolExecutor, "submit", partial(_submit_and_track, "process pool job"))
    _patch_with_tracking(Future, "add_done_callback", _add_callback)
    _patch_with_tracking(threading.Thread, "start", _start_thread)
    _patch_with_tracking(ApplyResult, "__init__", _submit_to_pool)
    _patch_with_tracking(IMapIterator, "__init__", _submit_to_pool)
    if sys.platform != "win32":  # `fencepost.testing` also runs on Windows
        _install_for_processes()
    _install_for_anyio()


def _install_for_anyio() -> None:
    """Import anyio now, because a task may do so only when it runs."""
    try:
        owner, name = anyio_threads.find_entry_point()
    except Exception:  # noqa: BLE001 - a changed anyio matters only to the tasks that use it
        if "anyio" in sys.modules:  # otherwise it is not installed
            _patch_with_tracking(threading.Thread, "start", _refuse_anyio_thread)
            _patch_with_tracking(Queue, "put", _refuse_anyio_job)
    else:
        _patch_with_tracking(owner, name, _run_in_anyio_thread)


def _install_for_processes() -> None:
    from fencepost.worker.engine.tracked_work import forks  # noqa: PLC0415 - only for Unix

    # `multiprocessing.Pool` forks replacement workers from an untracked thread.
    forks.reset_signals_in_children(
        lambda: CURRENT_TRACKER.get() is not None or hasattr(threading.current_thread(), _MARK)
    )
    _patch_with_tracking(subprocess.Popen, "__init__", _start_process)
    _patch_with_tracking(BaseProcess, "start", _start_process)
    _patch_with_tracking(asyncio.subprocess.Process, "__init__", _start_asyncio_process)  # uvloop does not use Popen
    _patch_with_tracking(os, "system", _run_shell)
    os.system = BuiltinWrapper(os.system, "os")


def install_on_loop(loop: asyncio.AbstractEventLoop) -> None:
    """Track child asyncio tasks on a loop, and give tasks their own default executor. Idempotent.

    anyio recognizes an eager task factory by its code object, so the factory must stay the application's own.
    """
    if not hasattr(loop, _MARK):
        setattr(loop, _MARK, None)
        pool = ThreadPoolExecutor(_MAX_THREADS, "fencepost-task")
        vars(loop).update(
            create_task=partial(_create_task, _method_of(loop, "create_task")),
            run_in_executor=partial(_run_in_executor, _method_of(loop, "run_in_executor"), pool),
        )


def _method_of(loop: asyncio.AbstractEventLoop, name: str) -> Original:
    """Return a loop's method before it is overridden. Later patches of the loop's class still take effect."""
    return vars(loop).get(name) or (lambda *args, **kwargs: getattr(type(loop), name)(loop, *args, **kwargs))


def _current_tracker() -> Tracker | None:
    """Return the tracker of the current context or, as a thread starts with an empty context, of the thread."""
    tracker: Tracker | None = CURRENT_TRACKER.get(getattr(threading.current_thread(), _MARK, None))
    return tracker


def _patch_with_tracking(owner: object, name: str, tracked: Original) -> None:
    """Patch `owner.name` to call `tracked(tracker, original, ...)` while an attempt is active."""
    original = getattr(owner, name)

    @wraps(original)
    def wrapper(*args: Any, **kwargs: Any) -> Any:
        """Call `tracked` if the current context has an open tracker, otherwise the original function."""
        tracker = _current_tracker()
        if tracker is None or tracker.is_closed:
            return original(*args, **kwargs)
        return tracked(tracker, original, *args, **kwargs)

    setattr(owner, name, staticmethod(wrapper) if inspect.ismethod(original) else wrapper)


def _run_with_tracker(tracker: Tracker, function: Original, /, *args: Any, **kwargs: Any) -> Any:
    """Call a function in this thread with `tracker` as the current one, so that work it starts is tracked too."""
    token, thread_id = CURRENT_TRACKER.set(tracker), threading.get_ident()
    tracker.threads.add(thread_id)
    try:
        return function(*args, **kwargs)
    finally:
        tracker.threads.discard(thread_id)
        CURRENT_TRACKER.reset(token)


def _submit_to_thread(tracker: Tracker, submit: Original, pool: Any, job: Any, /, *args: Any, **kwargs: Any) -> Any:
    """Submit a thread pool job and track its future; the job inherits the tracker if it shares memory.

    A pool that cannot start a thread raises after queuing the job. That job is then dropped, or tracked if it began.
    """
    gate = Future[None]()
    if not any(each.__name__ == "InterpreterPoolExecutor" for each in type(pool).__mro__):
        call = partial(_call_for_application, job) if _called_by_application(tracker) else job
        job = partial(_run_with_tracker, tracker, _run_unless_cancelled, gate, call)
    try:
        future = submit(pool, job, *args, **kwargs)
    except BaseException:
        if not gate.cancel():
            tracker.add_future(gate, "thread pool job")
        raise
    tracker.add_future(future, "thread pool job")
    return future


def _call_for_application(job: Original, /, *args: Any, **kwargs: Any) -> Any:
    """Call a job that application code submitted. This frame stands in for the submitter's on the pool's thread."""
    return job(*args, **kwargs)


def _run_unless_cancelled(gate: Future[None], job: Original, /, *args: Any, **kwargs: Any) -> Any:
    """Call `job` unless `gate` was cancelled, and resolve `gate` even if the job raises."""
    if not gate.set_running_or_notify_cancel():
        return None
    try:
        result = job(*args, **kwargs)
    except BaseException:
        gate.set_exception(RuntimeError("the job raised"))  # the original would keep the job's frames alive
        raise
    gate.set_result(None)
    return result


def _submit_and_track(name: str, tracker: Tracker, submit: Original, /, *args: Any, **kwargs: Any) -> Any:
    """Submit a job that may run in another process, and track its future."""
    future = submit(*args, **kwargs)
    tracker.add_future(future, name)
    return future


def _add_callback(tracker: Tracker, add: Original, future: Future[Any], /, fn: Original) -> None:
    """Track the application's callback of a tracked job. The job's future is done before its callbacks run."""
    is_plumbing = any(module in {"asyncio.futures", Tracker.__module__} for module, _ in _callers())
    if tracker.has_future(future) and not is_plumbing and _called_by_application(tracker):
        gate = Future[None]()
        tracker.add_future(gate, "callback of a job")
        fn = partial(_run_with_tracker, tracker, _run_unless_cancelled, gate, partial(_call_for_application, fn))
    add(future, fn)


def _submit_to_pool(tracker: Tracker, init: Original, result: Any, pool: Any, /, *args: Any, **kwargs: Any) -> None:
    """Initialize a `multiprocessing` pool's result with `init`, and track its job.

    Terminating a `ThreadPool` does not stop its threads.
    """
    init(result, pool, *args, **kwargs)
    is_running = partial(_pool_job_is_running, pool, result._job, list(pool._pool))  # noqa: SLF001 - no public API
    tracker.add_pool_job(is_running, partial(_pool_job_has_failed, pool, result))


def _pool_job_is_running(pool: Any, job: int, first_workers: list[Any]) -> bool:
    """Return whether a `multiprocessing` pool's job may be running; a crash among `first_workers` means it is not.

    In a terminated pool, any live worker counts. Reads private state, as such jobs' results never become ready.
    """
    if job not in pool._cache:  # noqa: SLF001 - no public API
        return False
    if pool._state == TERMINATE:  # noqa: SLF001 - no public API
        return any(each.exitcode is None for each in pool._pool)  # noqa: SLF001 - no public API
    return not any(each.exitcode for each in first_workers)


def _pool_job_has_failed(pool: Any, result: Any) -> bool:
    """Return whether a `multiprocessing` pool's finished job raised, or was killed with its process."""
    if result._job in pool._cache:  # noqa: SLF001 - no public API
        return not isinstance(pool, ThreadPool)
    return isinstance(result, ApplyResult) and result.ready() and not result.successful()


async def _run_in_anyio_thread(tracker: Tracker, run_sync: Original, job: Any, /, *args: Any, **kwargs: Any) -> Any:
    """Run a job in an anyio thread and track it until it returns, even if the caller is cancelled."""
    future = Future[None]()
    tracker.add_future(future, "anyio thread job")
    try:
        return await run_sync(partial(_run_with_tracker, tracker, _run_unless_cancelled, future, job), *args, **kwargs)
    finally:
        future.cancel()  # a job that has not started by now never will


def _refuse_anyio_thread(_tracker: Tracker, start: Original, /, *args: Any, **kwargs: Any) -> Any:
    """Start a thread, unless it is for anyio's jobs. Untracked, those could still be running during a retry."""
    if _called_by_anyio():
        raise RuntimeError(_CHANGED_ANYIO)
    return start(*args, **kwargs)


def _refuse_anyio_job(_tracker: Tracker, put: Original, queue: Any, /, item: Any, *args: Any, **kwargs: Any) -> Any:
    """Queue an item, unless it is a job for an idle thread of anyio. None tells such a thread to exit."""
    if item is not None and _called_by_anyio():
        put(queue, None)  # anyio has taken the thread out of its pool, and would never use it again
        raise RuntimeError(_CHANGED_ANYIO)
    return put(queue, item, *args, **kwargs)


def _called_by_anyio() -> bool:
    modules = (module for module, _ in _callers() if module != "queue" and not module.startswith(_FORWARDERS))
    return next(modules, "").startswith("anyio.")


def _start_thread(tracker: Tracker, start: Original, thread: Any, /, *args: Any, **kwargs: Any) -> Any:
    """Start a thread; if application code started it, track it and the work that it starts."""
    reaps_a_child = any(module == "asyncio.unix_events" for module, _ in _callers())  # the child itself is tracked
    is_tracked = not reaps_a_child and _called_by_application(tracker)
    vars(thread).setdefault(_MARK, tracker if is_tracked else None)
    if not is_tracked:
        return start(thread, *args, **kwargs)
    has_failed = _observe_failure(thread)
    result = start(thread, *args, **kwargs)
    tracker.add_thread(thread, has_failed)
    return result


def _observe_failure(thread: threading.Thread) -> Callable[[], bool]:
    """Return a test of whether a thread ended with an exception. `threading.excepthook` stays the application's own."""
    failed, report = threading.Event(), vars(thread).get("_invoke_excepthook")

    def note_and_report(itself: threading.Thread) -> None:
        if (fault := sys.exception()) is not None and exit_status(fault):
            failed.set()
        if report is not None:
            report(itself)

    vars(thread)["_invoke_excepthook"] = note_and_report
    return failed.is_set


def _start_process(tracker: Tracker, start: Original, process: Any, /, *args: Any, **kwargs: Any) -> None:
    """Start a process, and track it if application code started it or one of `_WAITING_CALLS` did."""
    with tracker.starting_process() as circumstances:
        start(process, *args, **kwargs)
        _observe_signals()
        handle = getattr(process, "_popen", process)  # `exitcode` would reap it, and fails after `close`
        tracker.watch_exit(process.pid, handle, circumstances)
    role = Role.POSSIBLE_HELPER if _called_by_application(tracker) else Role.LIBRARY
    if role is not Role.LIBRARY or any((module, code.co_name) in _WAITING_CALLS for module, code in _callers()):
        is_joined = isinstance(process, BaseProcess) and not process.daemon
        tracker.add_process(process.pid, handle, lambda: role, delays_exit=is_joined)


def _run_shell(tracker: Tracker, system: Original, /, *args: Any, **kwargs: Any) -> Any:
    """Call `os.system`, and record how its shell exited."""
    if tracker.exits is None:
        return system(*args, **kwargs)
    with tracker.exits.starting() as start:
        status = system(*args, **kwargs)
        if status > 0:  # -1 is no wait status: the shell could not be started
            tracker.exits.record(os.waitstatus_to_exitcode(status), start)
    return status


def _start_asyncio_process(
    tracker: Tracker, init: Original, process: Any, transport: Any, /, *args: Any, **kwargs: Any
) -> None:
    """Initialize an asyncio subprocess and track it, unless it belongs to anyio's process pool.

    A library's delays no success while it can be sent more input. It then looks like a helper that later tasks share,
    such as Playwright's driver.
    """
    init(process, transport, *args, **kwargs)
    # anyio keeps its pool workers for reuse, and itself kills and awaits one whose job is cancelled.
    if all(module != "anyio.to_process" for module, _ in _callers()):
        _observe_signals()
        if not isinstance(transport, BaseSubprocessTransport):
            _wrap_native_signals()
        with tracker.starting_process() as circumstances:
            tracker.watch_exit(process.pid, process, circumstances)
        is_of_library = _called_by_library(tracker)
        tracker.add_process(
            process.pid, process, lambda: Role.LIBRARY if is_of_library and _accepts_input(process) else Role.WORK
        )


def _accepts_input(process: asyncio.subprocess.Process) -> bool:
    """Return whether a process's standard input is a pipe that has not been closed."""
    if process.stdin is None or process.stdin.is_closing():
        return False
    try:
        process.stdin.write(b"")  # sends nothing; on uvloop, only this reveals an earlier `write_eof`
    except RuntimeError:
        return False
    return True


@cache
def _observe_signals() -> None:
    """Track the descendants of a process just before a task signals it, which could orphan them.

    An audit hook cannot be removed and runs for every audited call, so it is added only once a task starts a process.
    """

    def audit(event: str, args: tuple[Any, ...]) -> None:
        if event in {"os.kill", "os.killpg"} and args[1] != 0 and (tracker := _current_tracker()) is not None:
            tracker.before_signal(args[0], orphans=event == "os.kill")

    sys.addaudithook(audit)


@cache
def _wrap_native_signals() -> None:
    """Do what `_observe_signals` does for uvloop, which signals its subprocesses from C without an audit event."""

    def signal_process(tracker: Tracker, send: Original, process: Any, /, *args: Any, **kwargs: Any) -> None:
        tracker.before_signal(process.pid, orphans=True)
        send(process, *args, **kwargs)

    for name in ("send_signal", "terminate", "kill"):
        _patch_with_tracking(asyncio.subprocess.Process, name, signal_process)


def _run_in_executor(run: Original, pool: Executor, /, executor: Executor | None, func: Original, *args: Any) -> Any:
    """Use `pool` as a task's default executor, so that tasks and the application never queue behind each other.

    The job of an executor whose `submit` is not patched is tracked here.
    """
    tracker = _current_tracker()
    if tracker is None or isinstance(executor, ThreadPoolExecutor | ProcessPoolExecutor):
        return run(executor, func, *args)
    if executor is None:
        with detached() if func is socket.getaddrinfo else nullcontext():  # a name lookup has no effects
            return run(pool, func, *args)
    return run(
        SimpleNamespace(submit=partial(_submit_and_track, "executor job", tracker, executor.submit)), func, *args
    )


def _create_task(create: Original, /, coro: Any, **options: Any) -> Any:
    """Create an asyncio task and register it with the current attempt, if there is one.

    Within an attempt, SystemExit and KeyboardInterrupt in the task become ChildTaskExit.
    """
    tracker = _current_tracker()
    if tracker is None or not asyncio.iscoroutine(coro):
        return create(coro, **options)
    guarded: Any = _await_converting_exit(coro)
    guarded.__name__ = getattr(coro, "__name__", "coroutine")
    guarded.__qualname__ = name = getattr(coro, "__qualname__", "coroutine")
    task = create(guarded, **options)
    task.add_done_callback(lambda _: coro.close())  # never awaited if the task is cancelled before its first step
    is_plumbing = name == "BaseSubprocessTransport._connect_pipes"  # the process itself is tracked
    tracker.add_task(task, name, tracked=not is_plumbing and _called_by_application(tracker))
    return task


async def _await_converting_exit(coro: Any) -> Any:
    """Await a coroutine, converting SystemExit and KeyboardInterrupt to ChildTaskExit."""
    try:
        return await coro
    except (SystemExit, KeyboardInterrupt) as fault:
        raise ChildTaskExit(f"{type(fault).__name__} in a child asyncio task") from fault


def _called_by_application(tracker: Tracker) -> bool:
    """Return whether the nearest caller, skipping `_FORWARDERS`, is in the task's package or outside any library.

    Libraries start threads, processes and asyncio tasks that never finish, such as the workers of a connection pool.
    """
    for module, code in _callers():
        if code is _call_for_application.__code__:
            return True
        if module in _LOOP_MODULES:
            break
        if not module.startswith(_FORWARDERS) and module != "subprocess":
            return is_application_code(module, code, tracker.package)
    return False


def _called_by_library(tracker: Tracker) -> bool:
    """Return whether the nearest caller is known to be a library. A coroutine that is its own task has no caller."""
    for module, code in _callers():
        if module in _LOOP_MODULES:
            break
        if not module.startswith((*_FORWARDERS, "anyio.")):
            return not is_application_code(module, code, tracker.package)
    return False


def _callers() -> Iterator[tuple[str, CodeType]]:
    """Yield the module and code of each calling frame, innermost first."""
    frame = inspect.currentframe()
    while frame is not None and (frame := frame.f_back) is not None:
        yield str(frame.f_globals.get("__name__")), frame.f_code
