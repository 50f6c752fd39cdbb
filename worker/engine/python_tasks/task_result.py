"""Turns a task's return value or exception into text that is safe to store. Formatting never changes an outcome."""

import inspect
import logging
import reprlib
import traceback
from contextlib import suppress
from types import AsyncGeneratorType, CoroutineType, GeneratorType, TracebackType
from typing import TYPE_CHECKING, Final, NamedTuple, override

from fencepost.error_digest import MAX_WHOLE_BYTES, find_identifiers, truncation_note
from fencepost.worker.engine.python_tasks import task_log
from fencepost.worker.engine.python_tasks.encoding.return_values import encode_result
from fencepost.worker.engine.python_tasks.escaping import MAX_LINE, escape, one_line
from fencepost.worker.engine.python_tasks.short_traceback import short_traceback
from fencepost.worker.errors import port_fix
from fencepost.worker.protocol import MAX_TAIL_BYTES
from fencepost.worker.protocol.returned import NOT_ENCODABLE, Returned
from fencepost.worker.task import (
    CURRENT_TRACKER,
    PermanentError,
    Run,
    arguments_of,
    asks_for_retry,
    has_free_postponements,
    idempotent_setting,
    is_last_attempt,
    isolated_modules,
    may_retry,
    stop_request,
    stores_result,
    unresolved_retry_on,
)
from fencepost.worker.task_policy import MAX_RETRY_IN_MS, RetryLater, describe_unresolved, policy_of

if TYPE_CHECKING:
    from fencepost.worker.engine.tracked_work.tracking import Tracker

_DEFERRED: Final = (CoroutineType, GeneratorType, AsyncGeneratorType)
_REQUESTS: Final = (RetryLater, BaseExceptionGroup)
_PAST_LIMITS: Final = "; a job may postpone itself 300 times within 24 hours, unless it sets retry.attempts"
_MAX_PARTS: Final = MAX_LINE // 2
_NEEDS_MAIN_THREAD: Final = ("only works in main thread", "There is no current event loop in thread")
"""The errors of `signal` and `asyncio` outside the main thread. They have no exception type of their own."""


class _ShortRepr(reprlib.Repr):
    """Prints a value whole if it can fit in a line, and otherwise gives up after a bounded amount of work."""

    def __init__(self) -> None:
        super().__init__()
        for limit in [name for name in vars(self) if name.startswith("max")]:
            setattr(self, limit, MAX_LINE)
        self._parts_left = _MAX_PARTS

    @override
    def repr1(self, x: object, level: int) -> str:
        self._parts_left -= 1
        if self._parts_left < 0:
            raise OverflowError
        return super().repr1(x, level)


class Result(NamedTuple):
    """How a function finished.

    Attributes:
        evidence: one line about the return value or exception.
        tail: the traceback, shortened if necessary.
        called: False only if a hook raised before the function was called.
        logged: the failure is already in the application's log.
        permanent: it raised `PermanentError`, or an exception that `retry_on` does not list.
        gave_up: it raised after a stop request.
        possibly_completed: names tracked work that was then in flight and did not fail (`tracking.Tracker`).
        retry_in_ms: the delay of the `RetryLater` that it raised.
        postponed: it raised only `RetryLater`, and has an attempt left.
        retry_excluded: it is `permanent` only because of `retry_on`.
        asked_for_retry: it raised only `RetryLater`.
        is_listed: it raised only that, or what an explicit `retry_on` lists.
        was_stopped: a stop request preceded its exception. The engine may know of one that the function did not.
        forbids_repeat: its task declares `idempotent=False`.
        stops_retries: it is idempotent and raised `PermanentError`. An interruption would be retried in spite of that.
        unfinished: why a success may not have completed the work: `protocol.HOOK` or `protocol.BACKGROUND`.
        returned: the value to store, if it is a job that has `store_result`.
    """

    succeeded: bool
    evidence: str = ""
    tail: str = ""
    called: bool = True
    logged: bool = False
    permanent: bool = False
    gave_up: bool = False
    possibly_completed: str = ""
    retry_in_ms: int | None = None
    postponed: bool = False
    retry_excluded: bool = False
    asked_for_retry: bool = False
    is_listed: bool = False
    was_stopped: bool = False
    forbids_repeat: bool = False
    stops_retries: bool = False
    unfinished: str = ""
    returned: Returned | None = None

    @property
    def requests_retry(self) -> bool:
        """Whether the task asks for a retry. A stop request can cause a listed exception at any point."""
        return self.asked_for_retry or (self.is_listed and not self.was_stopped)

    def with_work_of(self, tracker: Tracker) -> Result:
        """Return the result with what is now known of the work that was in flight when the function gave up."""
        if not self.gave_up or self.stops_retries:
            return self
        return self._replace(possibly_completed=one_line(tracker.possibly_completed()))

    def with_note(self, note: str) -> Result:
        """Return the same outcome with more evidence."""
        return self._replace(evidence="; ".join(filter(None, (self.evidence, one_line(note)))))


_RETURNED_NONE: Final = Result(succeeded=True)


def from_value(value: object, run: Run) -> Result:
    """Return a successful result, with the returned value as evidence unless it is None. A long one is abbreviated.

    With `store_result`, the value is no evidence, which more people may read. That of a schedule's run is dropped.

    Raises:
        TypeError: the value is a coroutine or generator, so the task's code has not run.
    """
    if issubclass(type(value), _DEFERRED):  # `isinstance` would evaluate a lazy proxy
        _reject_unstarted(value)
    if stores_result(run):
        return Result(succeeded=True, returned=None if run.job_id is None else _value_to_store(value, run))
    if value is None:
        return _RETURNED_NONE
    text = "a value that cannot be printed"
    with suppress(BaseException):
        text = one_line(_whole_repr(value) or reprlib.repr(value))
    return Result(succeeded=True, evidence=f"returned {text}")


def _value_to_store(value: object, run: Run) -> Returned:
    try:
        returned = encode_result(run.task, value)
    except BaseException as fault:  # noqa: BLE001 - as a failure, it would retry finished work
        returned = Returned(problem=NOT_ENCODABLE, detail=describe_exception(fault))
    if returned.problem is not None:  # its detail may quote the value
        note = f"its result cannot be stored ({returned.problem}); see `fencepost show {run.id}`"
        task_log.log(run, note, level=logging.WARNING)
    return returned


def _whole_repr(value: object) -> str | None:
    with suppress(OverflowError, RecursionError):
        text = _ShortRepr().repr(value)
        return text if len(text) < MAX_LINE else None
    return None


def from_exception(fault: BaseException, run: Run, *, called: bool = True) -> Result:
    """Return the result of a function that raised, and log the traceback. `sys.exit(0)` is a success.

    Unless the task was `called`, it is a failure. The engine logs instead if the task postponed itself, or after a stop
    request that may be a cancellation.
    """
    if called and exit_status(fault) == 0:
        return Result(succeeded=True, evidence="called sys.exit(0)")
    summary = describe_exception(fault)
    tail = _fitted(summary)
    with suppress(BaseException):
        trace = fault.__traceback__ and fault.__traceback__.tb_next  # skip the caller's frame
        tracker = CURRENT_TRACKER.get()
        tail = _format_traceback(fault, trace, "" if tracker is None else tracker.package, run)
    request = stop_request(run)
    evidence = f"was asked to stop, and raised {summary}" if request.is_set else f"raised {summary}"
    if any(each in summary for each in _NEEDS_MAIN_THREAD) and run.task not in isolated_modules():
        evidence += '; a worker calls tasks in other threads, so give this one isolation="process"'
    if not called and (fix := port_fix(fault)):
        evidence += fix
    is_failure = not request.is_set or bool(request.fails_for)
    members = _members(fault)
    permanent = any(issubclass(type(each), PermanentError) for each in members)
    if excluded := called and not permanent and not _is_listed(fault, run):
        permanent, evidence = True, f"{evidence}; not listed in retry_on{_note_unresolved(run)}"
    is_retry_later = called and not permanent and all(issubclass(type(each), _REQUESTS) for each in members)
    delay_ms = _requested_delay_ms(members)
    is_last = is_last_attempt(run, delay_ms or 0)
    if is_retry_later and is_last and has_free_postponements(run):
        evidence, tail = evidence + _PAST_LIMITS, _fitted(summary + _PAST_LIMITS)
    elif is_retry_later and is_last:
        evidence += "; no attempts are left"
    postponed = is_retry_later and is_last is False
    result = Result(succeeded=False, evidence=evidence, tail=tail, permanent=permanent, retry_excluded=excluded)
    if called:
        result = result._replace(
            retry_in_ms=delay_ms,
            postponed=postponed,
            asked_for_retry=_asks_for_retry(fault, run, by_listing=False),
            is_listed=_asks_for_retry(fault, run, by_listing=True),
            was_stopped=request.is_set or request.is_announced,
            forbids_repeat=policy_of(run.task).idempotent is False,
            stops_retries=permanent and not excluded and idempotent_setting(run) is True,
        )
    if is_failure and not postponed:
        result = result._replace(logged=_log_exception(fault, run, result, called=called))
    return result


def _fitted(tail: str) -> str:
    return tail.encode()[:MAX_TAIL_BYTES].decode(errors="ignore")


def _format_traceback(fault: BaseException, trace: TracebackType | None, package: str, run: Run) -> str:
    """Format an exception as Python does if that fits. Otherwise shorten it, and add the digest of the whole."""
    whole = escape("".join(traceback.format_exception(type(fault), fault, trace)).rstrip())
    if len(whole.encode()) <= MAX_WHOLE_BYTES and not isinstance(fault, BaseExceptionGroup):
        return whole
    short = escape(short_traceback(fault, trace, package, MAX_WHOLE_BYTES))
    fitted = short.encode()[:MAX_WHOLE_BYTES].decode(errors="ignore")  # escaping can lengthen it
    return f"{fitted}\n{truncation_note(whole, find_identifiers(run.job_id, arguments_of(run)))}"


def _log_exception(fault: BaseException, run: Run, result: Result, *, called: bool) -> bool:
    """Log a failure, and return as `task_log.log_failure`."""
    reason, detail = stop_request(run).fails_for or "raised", result.evidence
    if result.permanent and not result.retry_excluded:
        reason = "permanent"
    elif called and not result.requests_retry:
        idempotent = idempotent_setting(run)
        reason, detail = task_log.describe_unrequested(
            reason, detail, idempotent=idempotent, is_cut_off=result.was_stopped, is_excluded=result.retry_excluded
        )
    return task_log.log_failure(run, reason, detail, fault=fault)


def _members(fault: BaseException) -> list[BaseException]:
    """Return an exception and, if it is a group as a `TaskGroup` raises, all that it contains."""
    with suppress(BaseException):
        if isinstance(fault, BaseExceptionGroup):
            return [fault, *(member for each in fault.exceptions for member in _members(each))]
    return [fault]


def _is_listed(fault: BaseException, run: Run) -> bool:
    """Return whether `retry_on` allows a retry after an exception, which may run application code to find out."""
    with suppress(BaseException):
        return may_retry(run, fault)
    return False


def _asks_for_retry(fault: BaseException, run: Run, *, by_listing: bool) -> bool:
    with suppress(BaseException):  # as in `_is_listed`
        return asks_for_retry(run, fault, by_listing=by_listing)
    return False


def _note_unresolved(run: Run) -> str:
    with suppress(BaseException):
        if names := unresolved_retry_on(run):
            return f"; {one_line(describe_unresolved(names))}"
    return ""


def _requested_delay_ms(members: list[BaseException]) -> int | None:
    """Return the longest delay of any `RetryLater` among the exceptions."""
    with suppress(BaseException):
        delays_ms = (each.after_ms for each in members if isinstance(each, RetryLater))
        return max((min(max(int(each), 0), MAX_RETRY_IN_MS) for each in delays_ms if each is not None), default=None)
    return None


def exit_status(fault: BaseException) -> int:
    """Return the exit status of a script that raised this exception; never 0 for a failure."""
    with suppress(BaseException):
        if isinstance(fault, SystemExit) and isinstance(fault.code, int | None):
            return (fault.code % 256 or 1) if fault.code else 0
    return 1


def describe_exception(fault: BaseException) -> str:
    """Return an exception's type and message as one line."""
    text = "an exception that cannot be printed"
    with suppress(BaseException):
        kind = type(fault)
        text = f"{kind.__module__}.{kind.__qualname__}".removeprefix("builtins.")
        text = f"{text}: {fault!s}".removesuffix(": ")
    return one_line(text)


def _reject_unstarted(value: object) -> None:
    """Raise TypeError for an unstarted coroutine, which is closed, or generator. Generator expressions pass."""
    if inspect.iscoroutine(value) and inspect.getcoroutinestate(value) == inspect.CORO_CREATED:
        value.close()
        raise TypeError("the task returned a coroutine that was never awaited; await it in an `async def`")
    unstarted = inspect.isgenerator(value) and inspect.getgeneratorstate(value) == inspect.GEN_CREATED
    if (unstarted or inspect.isasyncgen(value)) and getattr(value, "__name__", "") != "<genexpr>":
        raise TypeError("the task returned a generator whose code has not run; iterate over it, or remove `yield`")
