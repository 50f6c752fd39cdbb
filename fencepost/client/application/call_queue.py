"""Limits how many calls of one client use the network at once. The others wait in order, without timers."""

import os
import threading
from collections import OrderedDict
from collections.abc import Callable
from concurrent.futures import Future
from typing import Final
from weakref import WeakKeyDictionary

MAX_ACTIVE_CALLS: Final = 100
MAX_HELD_READS: Final = 100
"""In addition, so that waiting for jobs delays no other call."""


class CallQueue:
    """A fair semaphore that threads and coroutines can wait for. Each call brings a future, which is its turn."""

    def __init__(self) -> None:
        # Reentrant, because the garbage collector may close an abandoned call while this thread holds the lock.
        self._lock = threading.RLock()
        self._active = set[Future[None]]()
        self._held = set[Future[None]]()
        self._waiting = OrderedDict[Future[None], None]()

    def join(self, turn: Future[None]) -> bool:
        """Return whether the call may start at once. If not, `turn` completes when it may."""
        with self._lock:
            if len(self._active) < MAX_ACTIVE_CALLS:
                self._active.add(turn)
                return True
            self._waiting[turn] = None
            return False

    def join_held(self, turn: Future[None]) -> bool:
        """Return whether a read may be held. If so, it starts at once."""
        with self._lock:
            if len(self._held) >= MAX_HELD_READS:
                return False
            self._held.add(turn)
            return True

    def leave(self, turn: Future[None]) -> None:
        """Stop waiting, or pass the turn to the call that has waited longest."""
        with self._lock:
            self._waiting.pop(turn, None)
            self._held.discard(turn)
            self._active.discard(turn)
            if not self._waiting or len(self._active) >= MAX_ACTIVE_CALLS:
                return
            following, _ = self._waiting.popitem(last=False)
            self._active.add(following)
        following.set_result(None)


class CallQueues:
    """One queue per process and scope, so that no call waits for those of a parent process or a stopped event loop."""

    def __init__(self, find_scope: Callable[[], object]) -> None:
        """`find_scope` returns the object whose calls share a queue, such as the running event loop."""
        self._find_scope = find_scope
        self._by_process: dict[int, WeakKeyDictionary[object, CallQueue]] = {}

    def current(self) -> CallQueue:
        by_scope = self._by_process.setdefault(os.getpid(), WeakKeyDictionary())
        return by_scope.setdefault(self._find_scope(), CallQueue())
