"""The asyncio client. `operations/` has the signature, docstring and logic of each of its methods."""

from __future__ import annotations  # `help` then shows the public names of types

import asyncio
from collections.abc import AsyncIterator, Callable, Coroutine, Mapping
from typing import TYPE_CHECKING, Any, Concatenate, Self, Unpack

from fencepost.client.aio import run_steps
from fencepost.client.application.arguments import Duration
from fencepost.client.application.base import BaseClient
from fencepost.client.application.call_queue import CallQueues
from fencepost.client.application.job_handle import BaseJob, HandleOperations
from fencepost.client.application.operations import Operations
from fencepost.client.application.operations.base import Pages
from fencepost.client.application.options import JobOptions
from fencepost.client.application.session_pool import SessionPool
from fencepost.client.application.signatures import check_options, describe_as
from fencepost.client.application.submissions import NewJob
from fencepost.client.application.task_call import TaskCall
from fencepost.client.messages import Steps

# ruff: noqa: SLF001 - the job handle and these functions are parts of the client
# ruff: noqa: A002 - `id` is a released parameter name


def _method[**P, T](
    operation: Callable[Concatenate[Any, P], Steps[T]],
) -> Callable[Concatenate[Any, P], Coroutine[Any, Any, T]]:
    """Return a method that performs an operation's steps."""
    return _submission(operation, lambda _, result: result, "{}")


def _submission[**P, T, Handle](
    operation: Callable[Concatenate[Any, P], Steps[T]], to_handle: Callable[[Any, T], Handle], returns: str
) -> Callable[Concatenate[Any, P], Coroutine[Any, Any, Handle]]:
    """Like `_method`, and pass the client and the result to `to_handle`."""

    async def method(self: AsyncClient, /, *args: P.args, **kwargs: P.kwargs) -> Handle:
        check_options(operation, kwargs)
        return to_handle(self, await self._run(operation(self._operations, *args, **kwargs)))

    return describe_as(method, operation, returns)


def _listing[**P, T](
    operation: Callable[Concatenate[Any, P], Pages[T]],
) -> Callable[Concatenate[Any, P], AsyncIterator[T]]:
    """Return a method that iterates over an operation's pages."""

    async def method(self: AsyncClient, /, *args: P.args, **kwargs: P.kwargs) -> AsyncIterator[T]:
        check_options(operation, kwargs)
        read_page, cursor = operation(self._operations, *args, **kwargs), None
        while True:
            rows, cursor = await self._run(read_page(cursor))
            for row in rows:
                yield row
            if cursor is None:
                return

    return describe_as(method, operation, "AsyncIterator[{}]")


class AsyncJob[T = Any](BaseJob["AsyncClient"]):
    """A handle to a one-off job whose task returns a `T`."""

    status = _method(HandleOperations.status)
    reschedule = _method(HandleOperations.reschedule)
    cancel = _method(HandleOperations.cancel)
    wait = _method(HandleOperations.wait)
    if TYPE_CHECKING:  # `_method` would lose `T`

        def result(self, timeout: Duration | None = None) -> Coroutine[Any, Any, T]: ...

    else:
        result = _method(HandleOperations.result)

    async def _run[R](self, steps: Steps[R]) -> R:
        return await self._client._run(steps)


class AsyncClient(BaseClient[SessionPool]):
    """An asyncio client that tasks, event loops and forked processes can share.

    A change returns its result, or raises `NotDone` or `OutcomeUnknown`. Cancelling it leaves its outcome unknown.
    """

    if TYPE_CHECKING:  # `_submission` would lose the type of the task's result

        async def submit[T = Any](
            self,
            task: TaskCall[T] | str,
            *,
            namespace: str,
            id: str,
            args: Mapping[str, object] | None = None,
            **options: Unpack[JobOptions],
        ) -> AsyncJob[T]: ...

        async def submit_many[T = Any](
            self, jobs: Mapping[str, TaskCall[T] | NewJob[T]], *, namespace: str, **options: Unpack[JobOptions]
        ) -> dict[str, AsyncJob[T]]: ...

    else:
        submit = _submission(Operations.submit, AsyncJob._submitted, "AsyncJob")
        submit_many = _submission(Operations.submit_many, AsyncJob._all_submitted, "dict[str, AsyncJob]")
    submit_webhook = _submission(Operations.submit_webhook, AsyncJob[Any]._submitted, "AsyncJob")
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

    def job(self, id: str, *, namespace: str) -> AsyncJob:
        """Return a handle to a job submitted earlier, without checking that it exists."""
        return AsyncJob(self, namespace, id)

    async def close(self) -> None:
        """Close the connections of this event loop and of those that have stopped. A later call opens new ones."""
        await self._pool.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        """Close the running event loop's connections; the client remains usable."""
        await self.close()

    def _create_pool(self) -> SessionPool:
        return SessionPool(self._config, self._operations.retrier.selector)

    def _create_queues(self) -> CallQueues:
        return CallQueues(asyncio.get_running_loop)

    async def _run[T](self, steps: Steps[T]) -> T:
        return await run_steps(steps, self._pool.send)
