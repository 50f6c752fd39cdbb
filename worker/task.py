"""The API for task authors. Importing it loads no client, worker or third-party package."""

import inspect
import re
import sys
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import AbstractAsyncContextManager, AbstractContextManager, contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field
from datetime import datetime, timedelta, timezone
from types import MappingProxyType
from typing import Any, Final, Literal
from urllib.parse import unquote

from fencepost.worker.task_policy import (
    Duration,
    RetryLater,
    build_policy,
    has_retry_on,
    is_listed,
    policy_of,
    set_policy,
    unresolved_names,
    with_placement,
)
from fencepost.worker.task_registrations import module_frame, record_registration

_NAME: Final = re.compile(r"[a-z0-9]([a-z0-9._-]{0,62}[a-z0-9])?")

StopReason = Literal["cancellation", "timeout", "shutdown"]


class PermanentError(Exception):
    """Raise it, or a subclass, in a task to fail the run without further retries. `rerun` can still repeat the run."""


class StopRequest:
    """Whether an attempt was asked to stop, and whether its task found out. The latter decides what a return means.

    Nothing waits for it, and a `threading.Event` is far more expensive to create.

    Attributes:
        is_announced: something outside Fencepost sent SIGTERM, so a request follows unless the task finishes first.
        reason: what made the request. Set it before `is_set`, which the task's thread may read at once.
        was_seen: the task read `Run.cancelled` as true, or got `CancelledError`.
        reached_subprocesses: its SIGTERM may have killed a subprocess. That casts doubt on a return, but does not mean
            that the task gave up if it raises.
        has_returned: the function has finished; only its hooks and tracked work can still be running.
        fails_for: `timeout` or `shutdown`, if the request is known to be one of those and so fails the attempt.
        on_first_read: called when the task first reads `Run.cancelled` as true, unless it was cancelled before that.
        poll: called when the task reads `Run.cancelled` before it is set. It may set it.
    """

    is_set = False
    is_announced = False
    reason: StopReason = "shutdown"
    was_seen = False
    reached_subprocesses = False
    has_returned = False
    fails_for = ""
    on_first_read: Callable[[], None] | None = None
    poll: Callable[[], None] | None = None

    @property
    def has_reached_task(self) -> bool:
        """Whether it may have cut the task short."""
        return self.was_seen or self.reached_subprocesses


EXITING_HOOKS: Final[ContextVar[StopRequest | None]] = ContextVar("fencepost_exiting_hooks", default=None)
"""The request of the attempt whose hooks are exiting. They cannot cut its function short, so their reads do not count.

It names the attempt because the garbage collector may close an abandoned task in another attempt's context.
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class Run:
    """The current attempt, from `current_run` or as a task's optional first parameter.

    Attributes:
        id: the run ID, the same on every attempt.
        instant: when the run was scheduled or triggered, UTC. For its date, use `local_time`.
        idempotency_key: the same on every attempt, so that a receiver can drop duplicates.
        fencing_token: increases with every attempt; a resource that stores the highest one can reject a stale attempt.
        attempt: the attempt number, from 1. It jumps by a million if the cluster is restored from a backup.
        deadline: when the timeout expires, UTC; None without a timeout.
        task: the name given to `@task`.
        job_id: the `id` given to `submit`; None for a run of a schedule.
        utc_offset: the UTC offset of `local_time`; None if the cluster did not supply it.
    """

    id: str
    instant: datetime
    idempotency_key: str
    fencing_token: int
    attempt: int = 1
    deadline: datetime | None = None
    task: str = ""
    job_id: str | None = None
    utc_offset: timedelta | None = timedelta(0)
    _shifted_time: datetime | None = field(default=None, repr=False)
    _cancelled: StopRequest = field(default_factory=StopRequest, repr=False)
    _retry_on: Collection[str] | None = field(default=None, repr=False, compare=False)
    _is_last_attempt: bool | None = field(default=None, repr=False, compare=False)
    _excused_delay_ms: int | None = field(default=None, repr=False, compare=False)
    _idempotent: bool | None = field(default=None, repr=False, compare=False)
    _arguments: Mapping[str, object] = field(default_factory=dict, repr=False, compare=False)
    _store_result: bool = field(default=False, repr=False, compare=False)

    @property
    def local_time(self) -> datetime:
        """`instant` in the schedule's time zone, with a fixed offset. It is the same on every attempt and rerun.

        Raises:
            RuntimeError: the cluster did not supply the offset.
        """
        if self.utc_offset is None:
            raise RuntimeError(
                f"run {self.id} has no local time: the time zone that its schedule had then is unknown;"
                " convert run.instant where run.utc_offset is None"
            )
        return self.instant.astimezone(timezone(self.utc_offset))

    @property
    def shifted_to(self) -> datetime:
        """The local time to which the schedule's `shift` moved this run, or `local_time` if it was not moved.

        Raises:
            RuntimeError: as for `local_time`.
        """
        return self._shifted_time or self.local_time

    @property
    def cancelled(self) -> bool:
        """Whether the task should stop: the run was cancelled, it timed out, or the worker is shutting down.

        A long blocking function should check this regularly, and give up by raising, as `raise_if_cancelled` describes.
        A task that reads this as true and then returns may or may not have finished, so it does not succeed, and is
        retried only if it is idempotent.
        """
        request = self._cancelled
        if not request.is_set and request.poll is not None:
            request.poll()
        if not request.is_set:
            return False
        if EXITING_HOOKS.get() is not request:
            notify, request.on_first_read, request.was_seen = request.on_first_read, None, True
            if notify is not None:
                notify()
        return True

    @property
    def stop_reason(self) -> Literal["cancellation", "timeout", "shutdown"] | None:
        """What first asked the task to stop; None until something does.

        Reading it counts as reading `cancelled`: a task that sees a reason and then returns does not succeed.
        """
        return self._cancelled.reason if self.cancelled else None

    def raise_if_cancelled(self) -> None:
        """Raise `asyncio.CancelledError` if the task should stop.

        After a cancellation, the run is then Cancelled. After a timeout or shutdown, it is retried if it is idempotent,
        and otherwise ends as Quiesced. A task that records its finished items, and skips them on a retry, can ask for
        that retry instead, with `if run.cancelled: raise RetryLater(after=0)`.
        """
        if self.cancelled:
            from asyncio import CancelledError  # noqa: PLC0415 - slow to import, and blocking tasks rarely need it

            raise CancelledError

    def cancel(self, *, timed_out: bool = False) -> None:
        """Set `cancelled`, as a shutdown does or, with `timed_out`, a timeout. For the worker, and for tests of a task."""
        if timed_out and not self._cancelled.is_set:
            self._cancelled.reason = "timeout"
        self._cancelled.is_set = True


def job_id_of(schedule: str) -> str | None:
    """Return the caller's ID if a schedule name is that of a one-off job, as `runner.ids.job_name` builds it."""
    return unquote(schedule.removeprefix("job:")) if schedule.startswith("job:") else None


def stop_request(run: Run) -> StopRequest:
    """Return a run's stop request, which the worker can inspect without marking it as seen."""
    return run._cancelled  # noqa: SLF001 - hidden from task authors


def is_last_attempt(run: Run, delay_ms: int) -> bool | None:
    """Return whether a `RetryLater` would use up a run's attempts; None if the owner is too old to report that."""
    excused_ms = run._excused_delay_ms  # noqa: SLF001 - hidden from task authors
    if excused_ms is not None and delay_ms <= excused_ms:
        return False
    return run._is_last_attempt  # noqa: SLF001 - hidden from task authors


def has_free_postponements(run: Run) -> bool:
    """Return whether a run's job sets no `attempts`, so that `RetryLater` has limits of its own."""
    return run._excused_delay_ms is not None  # noqa: SLF001 - hidden from task authors


def arguments_of(run: Run) -> Mapping[str, object]:
    """Return the arguments of an attempt's task, as JSON values."""
    return run._arguments  # noqa: SLF001 - hidden from task authors


def stores_result(run: Run) -> bool:
    """Return whether a run's call or its task declares `store_result`."""
    return run._store_result or policy_of(run.task).store_result  # noqa: SLF001 - hidden from task authors


def idempotent_setting(run: Run) -> bool | None:
    """Return a run's setting at its claim, unless the task declares False. Only the cluster can allow a retry."""
    return False if policy_of(run.task).idempotent is False else run._idempotent  # noqa: SLF001 - hidden from task authors


def asks_for_retry(run: Run, fault: BaseException, *, by_listing: bool = False) -> bool:
    """Return whether an exception asks for a retry, even under `idempotent=False`. Of a group, every part must.

    A `CancelledError` does not, and neither does an exception that merely wraps one that does.

    Args:
        by_listing: also count what `retry_on` lists. Without `retry_on`, that is nothing.
    """
    if isinstance(fault, RetryLater):
        return True
    override = run._retry_on  # noqa: SLF001 - hidden from task authors
    if by_listing and has_retry_on(run.task, override) and is_listed(fault, run.task, override):
        return True
    if not isinstance(fault, BaseExceptionGroup):
        return False
    return all(asks_for_retry(run, each, by_listing=by_listing) for each in fault.exceptions)


def may_retry(run: Run, fault: BaseException) -> bool:
    """Return whether the `retry_on` of a run's call or task lists an exception. Of a group, it must list every part.

    Giving up at a stop request needs no listing.
    """
    if _has_given_up(stop_request(run), fault):
        return True
    if is_listed(fault, run.task, run._retry_on):  # noqa: SLF001 - hidden from task authors
        return True
    return isinstance(fault, BaseExceptionGroup) and all(may_retry(run, each) for each in fault.exceptions)


def _has_given_up(request: StopRequest, fault: BaseException) -> bool:
    """Return whether an exception only means that the task obeyed a stop request."""
    from asyncio import CancelledError  # noqa: PLC0415 - slow to import, and only failures need it

    if request.is_set and isinstance(fault, CancelledError):
        return True
    if not request.was_seen:
        return False
    if request.reason != "timeout":
        return True  # whatever the exception, or every deployment would fail running jobs for good
    # A timeout recurs on every attempt, and so would the effects that preceded the exception.
    return isinstance(fault.__cause__, CancelledError) and not _is_raised_by_asyncio(fault)


def _is_raised_by_asyncio(fault: BaseException) -> bool:
    """Recognize the error of `asyncio.timeout` and `wait_for`, whose cause is a cancellation of their own."""
    trace = fault.__traceback__
    while trace is not None and trace.tb_next is not None:
        trace = trace.tb_next
    return trace is not None and trace.tb_frame.f_globals.get("__package__") == "asyncio"


def unresolved_retry_on(run: Run) -> list[str]:
    """Return the names in the `retry_on` of a run's call that are no exception class of this process."""
    return unresolved_names(run._retry_on or ())  # noqa: SLF001 - hidden from task authors


Function = Callable[..., object]
Hook = Callable[[Run], Any]

CURRENT_TRACKER: Final[ContextVar[Any]] = ContextVar("fencepost_tracker", default=None)
"""The `engine.tracked_work.tracking.Tracker` of the in-process attempt that the running code belongs to, or None."""

CURRENT_RUN: Final[ContextVar[Run | None]] = ContextVar("fencepost_run", default=None)

_tasks: Final[dict[str, Function]] = {}
_isolated: Final[dict[str, str]] = {}
_hooks: Final[dict[Hook, None]] = {}
_lifespans: Final[dict[object, Function]] = {}
_setups: Final[dict[Function, None]] = {}


def task[F: Callable[..., object]](
    name: str,
    *,
    isolation: Literal["process"] | None = None,
    retry: Mapping[str, object] | None = None,
    retry_on: type[BaseException] | tuple[type[BaseException], ...] | None = None,
    timeout: Duration | None = None,
    aliases: str | Collection[str] = (),
    required: bool | None = None,
    required_within: Duration | None = None,
    idempotent: bool | None = None,
    pool: str | None = None,
    on_unknown: Literal["hold", "prove", "release"] | None = None,
    store_result: bool = False,
) -> Callable[[F], F]:
    """Register a function under the name that schedules call it by, and return it unchanged.

    A task's first parameter can be `run: Run`, which receives the current attempt. The others are the task's arguments.

    By default an `async def` runs on one shared event loop and any other function in its own thread. With
    `isolation="process"` each attempt runs in a new process, which can be killed and survives a worker restart.

    Args:
        retry: default keys of the retry policy, such as `{"attempts": 5, "backoff": 30}`.
        retry_on: retry only these exceptions and `RetryLater`; by default any, or none if `idempotent` is False.
        timeout: the default limit on each attempt.
        aliases: earlier names, by which stored jobs and schedules may still call it.
        required: whether a job or occurrence that fails or is skipped stays outstanding until it succeeds or is
            resolved. By default, that applies to one-off jobs, and to schedules that are due at most once a day.
        required_within: the default time after which unfinished work is reported as late. It implies `required`.
        idempotent: whether a repeat is harmless. If True, an attempt that was cut off or lost is retried once it has
            stopped. By default, only the task's own failures are retried. If False, only an attempt that asks for it
            is retried, and no job or schedule can override that.
        pool: the pool in which its jobs and schedules run, unless they name one besides `default`. An operator defines it.
        on_unknown: the default for how long a run with an unknown outcome blocks its schedule and keeps its slot.
        store_result: keep the return value of each one-off job, for `Job.result`.

    Raises:
        ValueError: an argument is invalid, or another function has the name.
        TypeError: an argument has the wrong type, or the function is a generator.
    """
    if not isinstance(name, str):
        raise TypeError('a task needs a name: write @fencepost.task("app.name")')
    names = _checked_names(name, aliases)
    if isolation not in {None, "process"}:
        raise ValueError(f'task {name}: invalid isolation {isolation!r}; use "process" or leave it out')
    policy = build_policy(
        name,
        retry,
        retry_on,
        timeout,
        required=required,
        required_within=required_within,
        idempotent=idempotent,
        store_result=store_result,
    )
    policy = with_placement(policy, name, pool, on_unknown)

    def register(function: F) -> F:
        """Register and return the function; reject a generator or a name used elsewhere."""
        if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
            raise TypeError(f"task {name} is a generator, so calling it would run none of its code; remove `yield`")
        for each in names:
            other = _tasks.get(each, function)
            if _location(other) != _location(function):
                raise ValueError(
                    f"two tasks are named {each}: {_location(other)} and {_location(function)}; rename one"
                )
        for each in names:
            record_registration(each, function, _tasks.get(each))
            _tasks[each] = function
            set_policy(each, policy)
            _isolated.pop(each, None)
            if isolation is not None:
                _isolated[each] = _importing_module()
        return function

    return register


def _checked_names(name: str, aliases: object) -> list[str]:
    """Return a task's aliases and then its name: the last one registered is current. Raises TypeError or ValueError."""
    listed = [aliases] if isinstance(aliases, str) else aliases
    if not isinstance(listed, Collection) or not all(isinstance(each, str) for each in listed):
        raise TypeError(f'task {name}: aliases must list names, such as ["app.old_name"], not {aliases!r}')
    names = [*listed, name]
    for each in names:
        if _NAME.fullmatch(each) is None:
            raise ValueError(
                f"invalid task name {each!r}: use up to 64 lower-case letters, digits, '.', '_' and '-', beginning and"
                " ending with a letter or digit"
            )
    return names


def current_run() -> Run:
    """Return the attempt that the calling code belongs to.

    Raises:
        RuntimeError: no worker called this code, or it runs in `detached` or in a thread without the task's context.
    """
    if (run := CURRENT_RUN.get()) is None:
        raise RuntimeError(
            "current_run() was called outside a task, or in one of its threads; submit the task instead of calling it,"
            " and pass the run to a thread as an argument"
        )
    return run


def around_task[H: Hook](hook: H) -> H:
    """Register a hook that wraps every task. Hooks nest in registration order, the first outermost.

    `hook(run)` returns a context manager, which is entered in the task's own thread or asyncio task. An `async def`
    task enters it with `async with` if it can; other tasks skip a hook that is only asynchronous. If entering fails,
    the attempt fails and the task is not called. A hook sees the task's exception but cannot suppress it. If the hook
    raises after the task has succeeded, the run ends as interrupted, so a hook that only observes or cleans up should
    catch its own errors.

    Raises:
        TypeError: the hook is a bare generator or coroutine function.
        RuntimeError: a running task registers it.
    """
    _check_returns_manager(hook, "hook", "around_task")
    if hook not in _hooks:
        _refuse_during_attempt(hook, "hook")
    _hooks[hook] = None
    return hook


def process_setup[S: Callable[[], object]](setup: S) -> S:
    """Register a module-level function that each isolated process calls before it imports the task's module.

    Raises:
        TypeError: the function is an `async def`.
    """
    if inspect.iscoroutinefunction(setup):
        raise TypeError(f"process setup {_location(setup)} runs before any event loop exists; remove `async`")
    _setups[setup] = None
    return setup


def lifespan[L: Callable[[], AbstractContextManager[object] | AbstractAsyncContextManager[object]]](function: L) -> L:
    """Register a function without parameters that returns a context manager, plain or async, for shared resources.

    A worker enters the context manager once before it takes work, and leaves it after its last task. So does an
    isolated task's process, if its imports register it. An async one runs on the tasks' event loop, and a plain one in
    its own thread. No run waits for threads or processes that it starts. Several nest in registration order. A failure
    on entry stops the worker.

    Raises:
        TypeError: the function has a required parameter, or is a bare generator or coroutine function.
        RuntimeError: a running task registers it.
    """
    if not callable(function):
        raise TypeError(f"a lifespan is a function that returns a context manager, not {type(function).__name__}")
    _check_returns_manager(function, "lifespan", "fencepost.lifespan")
    try:
        inspect.signature(function).bind()
    except TypeError as error:
        raise TypeError(f"lifespan {_location(function)} is called without arguments: {error}") from None
    except ValueError:
        pass  # a C callable may have no signature
    inner = inspect.unwrap(function)
    # As for tasks, the later copy of a module that is loaded twice replaces the earlier one.
    is_top_level = inspect.isfunction(inner) and inner.__qualname__.isidentifier()
    key = (_location(inner), inner.__code__.co_firstlineno) if is_top_level else function
    if key not in _lifespans:
        _refuse_during_attempt(function, "lifespan")
    _lifespans[key] = function
    return function


def _refuse_during_attempt(function: Function, kind: str) -> None:
    """Fail the import that registers a function too late, before the task can use a module that depends on it."""
    if CURRENT_RUN.get() is not None or CURRENT_TRACKER.get() is not None:
        raise RuntimeError(
            f"{kind} {_location(inspect.unwrap(function))} cannot be registered while a task runs;"
            " import its module at the top of the task's module"
        )


def _check_returns_manager(function: Function, kind: str, decorator: str) -> None:
    kinds = (inspect.isgeneratorfunction, inspect.isasyncgenfunction, inspect.iscoroutinefunction)
    if any(is_kind(function) for is_kind in kinds):
        raise TypeError(
            f"{kind} {_location(function)} must return a context manager;"
            f" add @contextmanager or @asynccontextmanager below @{decorator}"
        )


@contextmanager
def detached() -> Iterator[None]:
    """Keep the current run from waiting for what this block starts, such as a helper process that tasks share."""
    token, run_token = CURRENT_TRACKER.set(None), CURRENT_RUN.set(None)
    try:
        yield
    finally:
        CURRENT_TRACKER.reset(token)
        CURRENT_RUN.reset(run_token)


def interruptible_run() -> Run | None:
    """Return the run whose stop request should interrupt a wait that begins now, if any.

    A task that has already seen the request is cleaning up, and may wait for the jobs that it has just cancelled.
    """
    run = CURRENT_RUN.get()
    if run is None or stop_request(run).has_reached_task or EXITING_HOOKS.get() is stop_request(run):
        return None
    return run


def registered() -> Mapping[str, Function]:
    """Return the tasks of all modules imported so far, by name."""
    return MappingProxyType(_tasks)


def drop_isolation() -> None:
    """Make every registered task an in-process task, for development on a system that cannot isolate them."""
    _isolated.clear()


def isolated_modules() -> Mapping[str, str]:
    """Return, by task name, the module whose import registers each isolated task."""
    return MappingProxyType(_isolated)


def registered_hooks() -> Collection[Hook]:
    """Return the `around_task` hooks, outermost first."""
    return tuple(_hooks)


def registered_lifespans() -> tuple[Function, ...]:
    """Return the `lifespan` functions, outermost first."""
    return tuple(_lifespans.values())


def count_hooks_and_lifespans() -> int:
    return len(_hooks) + len(_lifespans)


def registered_setups() -> Collection[Function]:
    """Return the `process_setup` functions in registration order."""
    return tuple(_setups)


def behind_async_to_sync(function: Function) -> Function:
    """Return the `async def` that asgiref's `async_to_sync` runs, whose signature it hides; else the function itself."""
    inner = inspect.unwrap(function)
    is_adapter = isinstance(inner, getattr(sys.modules.get("asgiref.sync"), "AsyncToSync", ()))
    return inner.awaitable if is_adapter else function


def _importing_module() -> str:
    """Return the module whose top-level code is running; a wrapped function's `__module__` may name another one."""
    frame = module_frame()
    return "__main__" if frame is None else str(frame.f_globals.get("__name__", "__main__"))


def _location(function: Function) -> str:
    """Return where a function is defined. A module loaded twice, as `__main__` or by a reload, gives the same result."""
    code = getattr(function, "__code__", None)
    file = getattr(code, "co_filename", getattr(function, "__module__", "?"))
    return f"{getattr(function, '__qualname__', function)} in {file}"
