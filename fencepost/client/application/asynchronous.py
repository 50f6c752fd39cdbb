"""The asyncio client and its keep-alive connections."""

import asyncio
import os
import ssl
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Coroutine
from dataclasses import dataclass, field
from datetime import datetime
from functools import update_wrapper
from typing import Any, Concatenate, Final, ParamSpec, Self, TypeAlias, TypeVar

import aiohttp

from fencepost.client.aio import run_steps, send_request
from fencepost.client.application.arguments import Duration
from fencepost.client.application.base import MAX_IDLE_S, BaseClient
from fencepost.client.application.bulk import Filters
from fencepost.client.application.operations import Operations
from fencepost.client.failover import CONNECT_TIMEOUT_S, Request, Response, ResponseLost, Steps
from fencepost.config.client_file import ClientConfig
from fencepost.models.common import JobStateName
from fencepost.models.jobs import JobChanged, JobForm
from fencepost.models.runs import RunForm
from fencepost.models.schedules import ScheduleForm

# ruff: noqa: SLF001 - the wrappers and the job handle are parts of the client

P = ParamSpec("P")
T = TypeVar("T")

_Owner: TypeAlias = tuple[int, asyncio.AbstractEventLoop]
"""A process ID and an event loop."""
_Lifetime: TypeAlias = AsyncGenerator[aiohttp.ClientSession, None]

MAX_STOPPED_LOOPS: Final = 8
"""How many event loops that are neither running nor closed keep their connections."""


@dataclass(frozen=True, slots=True)
class AsyncJob:
    """A handle to a one-off job.

    Attributes:
        created: the submission that returned this handle created the job, rather than finding it.
        warnings: why no worker could start the job when it was created, and defaults of its task that it lacks.
        state: as of that submission; None for a handle from `job`. `status` fetches the current one.
        at: the due time in RFC 3339, likewise. Submitting an existing job again does not change it.
        _existed: a submission returned this handle, so a missing job may have run.
    """

    _client: "AsyncClient" = field(repr=False, compare=False)
    namespace: str
    id: str
    created: bool = field(default=False, compare=False)
    _existed: bool = field(default=False, repr=False, compare=False)
    warnings: tuple[str, ...] = field(default=(), repr=False, compare=False)
    state: JobStateName | None = field(default=None, repr=False, compare=False)
    at: str | None = field(default=None, repr=False, compare=False)

    async def status(self) -> JobForm:
        """Fetch the job's current state, or raise `NotFound`."""
        return await self._client._run(self._client._operations.job_status(self.namespace, self.id))

    async def reschedule(
        self, *, at: datetime | None = None, delay: Duration | None = None, key: str | None = None
    ) -> JobChanged:
        """Postpone the job to `at`, or `delay` from now. An earlier time or a due or cancelled job raises `Conflict`."""
        return await self._client._run(self._client._operations.reschedule_job(self.namespace, self.id, at, delay, key))

    async def cancel(self, *, key: str | None = None) -> JobChanged:
        """Cancel the job. The result's state is Cancelling if it has launched; a finished job raises `Conflict`."""
        return await self._client._run(self._client._operations.cancel_job(self.namespace, self.id, key=key))

    async def wait(self, timeout: Duration | None = None) -> JobForm:  # noqa: ASYNC109 - mirrors `Job.wait`
        """Poll until the job finishes, successfully or not. Raises `WaitTimeout`, or `OutcomeUnknown` if Unknown."""
        steps = self._client._operations.wait_for_job(self.namespace, self.id, timeout, existed=self._existed)
        return await self._client._run(steps)


def _method(
    operation: Callable[Concatenate[Operations, P], Steps[T]],
) -> "Callable[Concatenate[AsyncClient, P], Coroutine[Any, Any, T]]":
    """Turn an operation into a client method with the same parameters and docstring."""

    async def perform(self: "AsyncClient", /, *args: P.args, **kwargs: P.kwargs) -> T:
        return await self._run(operation(self._operations, *args, **kwargs))

    update_wrapper(perform, operation)
    return perform


def _job_method(
    operation: Callable[Concatenate[Operations, P], Steps[JobChanged]],
) -> "Callable[Concatenate[AsyncClient, P], Coroutine[Any, Any, AsyncJob]]":
    """Turn a submission into a client method that returns a job handle."""

    async def submit(self: "AsyncClient", /, *args: P.args, **kwargs: P.kwargs) -> AsyncJob:
        job = await self._run(operation(self._operations, *args, **kwargs))
        warnings = tuple(job.warnings or ())
        return AsyncJob(
            self, job.namespace, job.id, job.created, _existed=True, warnings=warnings, state=job.state, at=job.at
        )

    update_wrapper(submit, operation)
    return submit


class SessionPool:
    """One HTTP session per process and event loop. A forked child never uses or closes its parent's."""

    def __init__(self, config: ClientConfig) -> None:
        """Start with no sessions; `send` opens one per process and event loop."""
        self._config = config
        self._sessions: dict[_Owner, tuple[aiohttp.ClientSession, _Lifetime]] = {}

    async def send(self, request: Request) -> Response | None:
        """Send a request; return None if the address is unreachable.

        Opens and keeps a session for this process and event loop on first use.

        Raises:
            SSLError: the TLS handshake failed, so nothing was sent.
            ResponseLost: the request may have been sent.
        """
        owner = os.getpid(), asyncio.get_running_loop()
        if (entry := self._sessions.get(owner)) is None:  # `entry` keeps the session open until this call ends
            lifetime = self._open_session(owner)
            entry = self._sessions[owner] = await anext(lifetime), lifetime
            await self._release_finished_loops(keep_stopped=MAX_STOPPED_LOOPS)
        limit_s = request.timeout_s
        timeout = aiohttp.ClientTimeout(
            total=3 * limit_s, connect=limit_s, sock_connect=CONNECT_TIMEOUT_S, sock_read=limit_s
        )
        try:
            return await send_request(entry[0], self._config.token, request, timeout)
        except aiohttp.ClientSSLError as error:
            raise ssl.SSLError(0, str(error.__cause__)) from error
        except ResponseLost:
            # The idle connections are probably broken too. The session closes once its last request has finished.
            if self._sessions.get(owner) is entry:
                del self._sessions[owner]
            raise

    async def _open_session(self, owner: _Owner) -> _Lifetime:
        """Yield a new session, then unregister and close it. `asyncio.run` closes this generator with its loop."""
        connector = aiohttp.TCPConnector(ssl=self._config.tls or True, keepalive_timeout=MAX_IDLE_S)
        async with aiohttp.ClientSession(connector=connector, cookie_jar=aiohttp.DummyCookieJar()) as session:
            try:
                yield session
            finally:
                if self._sessions.get(owner, (None,))[0] is session:
                    self._sessions.pop(owner, None)

    async def _release_finished_loops(self, *, keep_stopped: int) -> None:
        """Give up the sessions of closed loops, and of all but the newest stopped ones, which may never run again.

        Once a stopped loop's generator is unreferenced, asyncio closes it on that loop, or collects both.
        """
        for owner in reversed(self._sessions.copy()):
            pid, loop = owner
            if pid != os.getpid() or loop.is_running():
                continue
            if loop.is_closed():
                if found := self._sessions.pop(owner, None):
                    await found[1].aclose()
            elif (keep_stopped := keep_stopped - 1) < 0:
                self._sessions.pop(owner, None)

    async def close(self) -> None:
        if found := self._sessions.get((os.getpid(), asyncio.get_running_loop())):
            await found[1].aclose()
        await self._release_finished_loops(keep_stopped=0)


class AsyncClient(BaseClient[SessionPool]):
    """An asyncio client that tasks, event loops and forked processes can share (docs/reference/python-client.md).

    A change returns its result, or raises `NotDone` or `OutcomeUnknown`. Cancelling it leaves its outcome unknown.
    """

    submit = _job_method(Operations.submit)
    submit_webhook = _job_method(Operations.submit_webhook)
    put_schedule = _method(Operations.put_schedule)
    apply = _method(Operations.apply)
    pause = _method(Operations.pause)
    resume = _method(Operations.resume)
    delete = _method(Operations.delete)
    trigger = _method(Operations.trigger)
    cancel = _method(Operations.cancel)
    rerun = _method(Operations.rerun)
    rerun_many = _method(Operations.rerun_many)
    cancel_many = _method(Operations.cancel_many)
    get_run = _method(Operations.get_run)
    wait = _method(Operations.wait)

    def job(self, id: str, *, namespace: str) -> AsyncJob:  # noqa: A002 - as in `submit`
        """Return a handle to a job submitted earlier, without checking that it exists."""
        return AsyncJob(self, namespace, id)

    async def jobs(
        self,
        *,
        namespace: str | None = None,
        prefix: str | None = None,
        state: JobStateName | None = None,
        task: str | None = None,
        host: str | None = None,
        since: datetime | None = None,
        until: datetime | None = None,
        ended_since: datetime | None = None,
    ) -> AsyncIterator[JobForm]:
        """Iterate over one-off jobs by namespace and ID, fetching pages on demand. `prefix` is the start of an ID."""
        filters = Filters(namespace=namespace, task=task, prefix=prefix or None, host=host)
        filters |= Filters(since=since, until=until, ended_since=ended_since)
        cursor: str | None = ""
        while cursor is not None:
            jobs, cursor = await self._run(self._operations.page_of_jobs(state, filters, cursor))
            for job in jobs:
                yield job

    async def schedules(self, *, namespace: str | None = None) -> AsyncIterator[ScheduleForm]:
        """Iterate over schedules by namespace and name, fetching pages on demand."""
        cursor: str | None = ""
        while cursor is not None:
            schedules, cursor = await self._run(self._operations.page_of_schedules(namespace, cursor))
            for schedule in schedules:
                yield schedule

    async def runs(
        self,
        schedule: str | None = None,
        *,
        state: str | None = None,
        since: datetime | None = None,
        until: datetime | None = None,
        namespace: str | None = None,
        task: str | None = None,
        prefix: str | None = None,
        host: str | None = None,
        ended_since: datetime | None = None,
    ) -> AsyncIterator[RunForm]:
        """Iterate over runs, newest first, fetching pages on demand."""
        filters = Filters(namespace=namespace, task=task, prefix=prefix or None, host=host)
        filters |= Filters(since=since, until=until, ended_since=ended_since)
        cursor: str | None = ""
        while cursor is not None:
            runs, cursor = await self._run(self._operations.page_of_runs(schedule, state, filters, cursor))
            for run in runs:
                yield run

    async def close(self) -> None:
        """Close the connections of this event loop and of those that have stopped. A later call opens new ones."""
        await self._pool.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        """Close the running event loop's connections; the client remains usable."""
        await self.close()

    def _create_pool(self) -> SessionPool:
        return SessionPool(self._config)

    async def _run(self, steps: Steps[T]) -> T:
        return await run_steps(steps, self._pool.send)
