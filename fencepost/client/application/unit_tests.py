"""Tells the real clients whether `fencepost.testing` is running a task, without importing that package."""

import os
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Final, Protocol

from fencepost.client.application.arguments import Duration
from fencepost.client.application.errors import ConfigError
from fencepost.config.client_file import TEST_PROCESS_VARIABLE
from fencepost.worker.task import CURRENT_RUN


class InMemoryCluster(Protocol):
    """A test's cluster, as its tasks see it."""

    def client_from_env[C](self, kind: type[C], timeout: Duration) -> C:
        """Return the result of `kind.from_env` in a task."""

    def client_like(self, other: object) -> object:
        """Return a test client of this cluster that is blocking if `other` is."""


_GET_CALLER: Final[ContextVar[Callable[[], InMemoryCluster] | None]] = ContextVar("fencepost_cluster", default=None)
"""Holds a function, because the warning about mutable objects that attempts share would report the cluster itself."""
_running: Final[list[InMemoryCluster]] = []
"""One entry for each task in progress, in any thread."""
_running_lock: Final = threading.Lock()
_INHERITED_PID: Final = os.environ.get(TEST_PROCESS_VARIABLE)
"""Set if this process is itself a subprocess of a test's task, which it stays for life."""


@contextmanager
def running_task(cluster: InMemoryCluster) -> Iterator[None]:
    """Mark a block in which a test's cluster calls a task, for this process and any that it starts meanwhile."""
    token = _GET_CALLER.set(lambda: cluster)
    with _running_lock:
        _running.append(cluster)
        os.environ[TEST_PROCESS_VARIABLE] = _INHERITED_PID or str(os.getpid())
    try:
        yield
    finally:
        with _running_lock:
            _running.remove(cluster)
            if not _running and _INHERITED_PID is None:
                os.environ.pop(TEST_PROCESS_VARIABLE, None)
        _GET_CALLER.reset(token)


def current_test_cluster() -> InMemoryCluster | None:
    """Return the test cluster whose task the calling code belongs to; raise `ConfigError` if several may be."""
    clusters = _possible_clusters()
    if len(clusters) > 1:
        raise ConfigError(
            "several test clusters are running tasks, and this thread belongs to none of them; start it with"
            " contextvars.copy_context().run"
        )
    return next(iter(clusters), None)


def _possible_clusters() -> set[InMemoryCluster]:
    get_caller = _GET_CALLER.get()
    running = set(_running)
    if get_caller is None:
        is_on_real_worker = CURRENT_RUN.get() is not None
        return set() if is_on_real_worker else running  # a task's threads do not inherit its context
    caller = get_caller()
    if caller in running or not running:
        return {caller}
    return running  # a helper that an earlier test's task started now works for a later test


def refuse_in_test_task(urls: Sequence[str]) -> None:
    """Raise `ConfigError` if a unit test's task is about to change the real cluster at `urls`."""
    if _possible_clusters():
        raise ConfigError(
            f"a task that fencepost.testing runs may not change the real cluster at {', '.join(urls)}; call from_env()"
            " inside the task to get the test's cluster, or patch this client"
        )
