"""Warns about work that is submitted inside one of the application's transactions.

Such a job can start before its rows are committed, and runs even after a rollback. A unit test shows neither, because
its tasks run later and share its connection.
"""

import logging
import sys
import threading
from collections.abc import Iterator, Sequence
from itertools import dropwhile, takewhile
from types import FrameType
from typing import Any, Final
from weakref import WeakKeyDictionary, WeakSet

from asgiref.sync import AsyncToSync
from django import db
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.backends.signals import connection_created

from fencepost.client.application.submission_checks import add_submission_check
from fencepost.manual import cite
from fencepost.worker.engine.python_tasks.integrations import optional

# ruff: noqa: SLF001 - Django and asgiref have no public names for these, and those of `sys` are documented

_INTERMEDIARIES: Final = sys.stdlib_module_names | {"fencepost", "asgiref", "django", "uvloop"}
"""The packages whose frames lie between the application's call and the check."""
_ENTRY_POINTS: Final = ("django.core.handlers.", "django.core.management.", "fencepost.", "unittest.case", "_pytest.")
"""The modules that call a view, command, task or test. Middleware and servers lie beyond them."""
MAX_CALLERS: Final = 8
"""The lines that one warning names."""
MAX_WARNINGS: Final = 100

_connections: Final[WeakKeyDictionary[threading.Thread, WeakSet[Any]]] = WeakKeyDictionary()
"""`db.connections` hides a thread's connections from the coroutines that it runs or waits for."""
_warned_paths: Final[set[tuple[str, ...]]] = set()


def watch_transactions() -> None:
    """Check every later submission of this process."""
    connection_created.connect(_remember_connection)
    for connection in db.connections.all(initialized_only=True):  # an earlier app may have connected
        _remember_connection(connection)
    add_submission_check(_warn_in_transaction)


def _remember_connection(connection: object, **_: object) -> None:
    thread = threading.current_thread()
    # Replaced instead of changed, because a coroutine in another thread may be reading it.
    _connections[thread] = WeakSet([*_connections.get(thread, ()), connection])


@optional("warn about submissions inside a transaction", "Django or asgiref")
def _warn_in_transaction() -> None:
    thread = _calling_thread()
    connections = [*_connections.get(thread, ()), *db.connections.all(initialized_only=True)]
    aliases = sorted(each.alias for each in connections if _is_in_application_block(each))
    if not aliases or len(_warned_paths) >= MAX_WARNINGS:
        return
    frames = _calling_frames(thread)
    # A callback can run inside a block: ATOMIC_REQUESTS commits one database while the next one's is still open.
    if _callback_runners() & {each.f_code.co_name for each in frames}:
        return
    # The innermost line may be in a helper that the whole application shares.
    path = _call_path(frames)
    if path in _warned_paths:
        return
    _warned_paths.add(path)
    site, *callers = path
    logging.getLogger("fencepost.client").warning(
        "%s submits work inside a transaction of the database %r (atomic() or ATOMIC_REQUESTS), so it can start before"
        " the commit and runs even after a rollback; submit it from transaction.on_commit(), and see %s%s%s",
        site,
        aliases[0],
        cite("docs/jobs/django.md#submit-after-the-commit"),
        "".join(f"; called from {each}" for each in callers),
        "; further callers are not reported" if len(_warned_paths) >= MAX_WARNINGS else "",
    )


def _is_in_application_block(connection: Any) -> bool:  # noqa: ANN401 - Django has no annotations
    """Ignore the blocks that `TestCase` opens, by the mark that `atomic(durable=True)` reads for the same purpose."""
    return any(not block._from_testcase for block in connection.atomic_blocks)


def _calling_thread() -> threading.Thread:
    """Return the thread that waits for this code in `async_to_sync`, or else the current one."""
    _require_current_executor()
    executor = getattr(AsyncToSync.executors, "current", None)
    if executor is None or executor._broken:  # it has returned
        return threading.current_thread()
    waiting: threading.Thread = executor._work_thread
    return waiting


def _require_current_executor() -> None:
    """Raise if asgiref has renamed `executors.current`. Its absence is normal outside `async_to_sync`, so read the code."""
    names = AsyncToSync.__call__.__code__.co_names
    if "executors" in names and "current" not in names:  # another library's wrapper has neither
        raise AttributeError(name="current")


def _callback_runners() -> set[str]:
    """Return the names of Django's functions that call `on_commit` callbacks, in production and in a `TestCase`."""
    runners = [BaseDatabaseWrapper.run_and_clear_commit_hooks]
    if test_case := getattr(sys.modules.get("django.test"), "TestCase", None):
        runners.append(test_case.captureOnCommitCallbacks)
    return {each.__name__ for each in runners}


def _calling_frames(thread: threading.Thread) -> list[FrameType]:
    """Return the calls that led here, innermost first, continuing in `thread` if that is waiting for them."""
    own = _stack(sys._getframe())
    if thread is threading.current_thread():
        return list(own)
    coroutines = takewhile(lambda frame: _package(frame) != "asyncio", own)  # the rest is whatever started the loop
    waiting = sys._current_frames().get(thread.ident or 0)
    return [*coroutines, *_stack(waiting)]


def _call_path(frames: Sequence[FrameType]) -> tuple[str, ...]:
    """Return the application's lines that led to the submission, innermost first, and each once despite recursion."""
    from_submission = dropwhile(_is_intermediary, frames)
    up_to_entry = takewhile(lambda frame: not _module(frame).startswith(_ENTRY_POINTS), from_submission)
    own = [each for each in up_to_entry if not _is_intermediary(each)] or [frames[-1]]
    lines = dict.fromkeys(f"{each.f_code.co_filename}:{each.f_lineno}" for each in own)
    return tuple(lines)[:MAX_CALLERS]


def _is_intermediary(frame: FrameType) -> bool:
    return _package(frame) in _INTERMEDIARIES


def _stack(frame: FrameType | None) -> Iterator[FrameType]:
    while frame is not None:
        yield frame
        frame = frame.f_back


def _package(frame: FrameType) -> str:
    return _module(frame).partition(".")[0]


def _module(frame: FrameType) -> str:
    return str(frame.f_globals.get("__name__"))
