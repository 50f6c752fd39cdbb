"""The blocking client. `operations/` has the signature, docstring and logic of each of its methods."""

from __future__ import annotations  # `help` then shows the public names of types

import threading
import time
from collections.abc import Callable, Iterator, Mapping
from typing import TYPE_CHECKING, Any, Concatenate, Self, Unpack

from fencepost.client.application.arguments import Duration
from fencepost.client.application.base import BaseClient
from fencepost.client.application.call_queue import CallQueues
from fencepost.client.application.connection_pool import ConnectionPool
from fencepost.client.application.job_handle import BaseJob, HandleOperations
from fencepost.client.application.operations import Operations
from fencepost.client.application.operations.base import Pages
from fencepost.client.application.options import JobOptions
from fencepost.client.application.signatures import check_options, describe_as
from fencepost.client.application.submissions import NewJob
from fencepost.client.application.task_call import TaskCall
from fencepost.client.messages import Steps
from fencepost.client.sync import run_steps

# ruff: noqa: SLF001 - the job handle and these functions are parts of the client
# ruff: noqa: A002 - `id` is a released parameter name


def _method[**P, T](operation: Callable[Concatenate[Any, P], Steps[T]]) -> Callable[Concatenate[Any, P], T]:
    """Return a method that performs an operation's steps."""
    return _submission(operation, lambda _, result: result, "{}")


def _submission[**P, T, Handle](
    operation: Callable[Concatenate[Any, P], Steps[T]], to_handle: Callable[[Any, T], Handle], returns: str
) -> Callable[Concatenate[Any, P], Handle]:
    """Like `_method`, and pass the client and the result to `to_handle`."""

    def method(self: Client, /, *args: P.args, **kwargs: P.kwargs) -> Handle:
        check_options(operation, kwargs)
        return to_handle(self, self._run(operation(self._operations, *args, **kwargs)))

    return describe_as(method, operation, returns)


def _listing[**P, T](operation: Callable[Concatenate[Any, P], Pages[T]]) -> Callable[Concatenate[Any, P], Iterator[T]]:
    """Return a method that iterates over an operation's pages."""

    def method(self: Client, /, *args: P.args, **kwargs: P.kwargs) -> Iterator[T]:
        check_options(operation, kwargs)
        read_page, cursor = operation(self._operations, *args, **kwargs), None
        while True:
            rows, cursor = self._run(read_page(cursor))
            yield from rows
            if cursor is None:
                return

    return describe_as(method, operation, "Iterator[{}]")


class Job[T = Any](BaseJob["Client"]):
    """A handle to a one-off job whose task returns a `T`."""

    status = _method(HandleOperations.status)
    reschedule = _method(HandleOperations.reschedule)
    cancel = _method(HandleOperations.cancel)
    wait = _method(HandleOperations.wait)
    if TYPE_CHECKING:  # `_method` would lose `T`

        def result(self, timeout: Duration | None = None) -> T: ...

    else:
        result = _method(HandleOperations.result)

    def _run[R](self, steps: Steps[R]) -> R:
        return self._client._run(steps)


class Client(BaseClient[ConnectionPool]):
    """A blocking client that threads and forked processes can share.

    A change returns its result, or raises `NotDone` or `OutcomeUnknown`. Interrupting it leaves its outcome unknown.
    Arguments that cannot be encoded raise `TypeError` or `ValueError` before anything is sent.

    Connections are kept alive until `close` or the end of a `with` block. Proxy environment variables are ignored.
    """

    if TYPE_CHECKING:  # `_submission` would lose the type of the task's result

        def submit[T = Any](
            self,
            task: TaskCall[T] | str,
            *,
            namespace: str,
            id: str,
            args: Mapping[str, object] | None = None,
            **options: Unpack[JobOptions],
        ) -> Job[T]: ...

        def submit_many[T = Any](
            self, jobs: Mapping[str, TaskCall[T] | NewJob[T]], *, namespace: str, **options: Unpack[JobOptions]
        ) -> dict[str, Job[T]]: ...

    else:
        submit = _submission(Operations.submit, Job._submitted, "Job")
        submit_many = _submission(Operations.submit_many, Job._all_submitted, "dict[str, Job]")
    submit_webhook = _submission(Operations.submit_webhook, Job[Any]._submitted, "Job")
    put_schedule = _method(Operations.put_schedule)
    apply = _method(Operations.apply)
    pause = _method(Operations.pause)
    resume = _method(Operations.resume)
    delete = _method(Operations.delete)
    trigger = _method(Operations.trigger)
    backfill = _method(Operations.backfill)
    cancel = _method(Operations.cancel)
    rerun = _method(Operations.rerun)
    rerun_many = _method(Operations.rerun_many)
    cancel_many = _method(Operations.cancel_many)
    resolve = _method(Operations.resolve)
    resolve_many = _method(Operations.resolve_many)
    resolve_period = _method(Operations.resolve_period)
    resolve_range = _method(Operations.resolve_range)
    get_run = _method(Operations.get_run)
    wait = _method(Operations.wait)
    jobs = _listing(Operations.jobs)
    schedules = _listing(Operations.schedules)
    runs = _listing(Operations.runs)
    decisions = _listing(Operations.decisions)

    def job(self, id: str, *, namespace: str) -> Job:
        """Return a handle to a job submitted earlier, without checking that it exists."""
        return Job(self, namespace, id)

    def close(self) -> None:
        """Close idle connections. A later call opens new ones."""
        self._pool.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        """Close idle connections; the client remains usable."""
        self.close()

    def _create_pool(self) -> ConnectionPool:
        return ConnectionPool(self._config, self._operations.retrier.selector)

    def _create_queues(self) -> CallQueues:
        return CallQueues(threading.main_thread)  # the same for all threads

    def _run[T](self, steps: Steps[T]) -> T:
        return run_steps(steps, self._pool.send, time.sleep)
