"""The blocking client and its keep-alive connections."""

import os
import selectors
import time
import weakref
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import datetime
from functools import update_wrapper
from http.client import HTTPConnection
from typing import Concatenate, Final, NamedTuple, ParamSpec, Self, TypeVar

from fencepost.client.application.arguments import Duration
from fencepost.client.application.base import MAX_IDLE_S, BaseClient
from fencepost.client.application.bulk import Filters
from fencepost.client.application.operations import Operations
from fencepost.client.failover import CONNECT_TIMEOUT_S, Request, Response, ResponseLost, Steps
from fencepost.client.sync import open_connection, run_steps, send_request
from fencepost.config.client_file import ClientConfig
from fencepost.models.common import JobStateName
from fencepost.models.jobs import JobChanged, JobForm
from fencepost.models.runs import RunForm
from fencepost.models.schedules import ScheduleForm

# ruff: noqa: SLF001 - the wrappers and the job handle are parts of the client

P = ParamSpec("P")
T = TypeVar("T")

MAX_IDLE_CONNECTIONS: Final = 32
"""Per address."""


@dataclass(frozen=True, slots=True)
class Job:
    """A handle to a one-off job.

    Attributes:
        created: the submission that returned this handle created the job, rather than finding it.
        warnings: why no worker could start the job when it was created, and defaults of its task that it lacks.
        state: as of that submission; None for a handle from `job`. `status` fetches the current one.
        at: the due time in RFC 3339, likewise. Submitting an existing job again does not change it.
        _existed: a submission returned this handle, so a missing job may have run.
    """

    _client: "Client" = field(repr=False, compare=False)
    namespace: str
    id: str
    created: bool = field(default=False, compare=False)
    _existed: bool = field(default=False, repr=False, compare=False)
    warnings: tuple[str, ...] = field(default=(), repr=False, compare=False)
    state: JobStateName | None = field(default=None, repr=False, compare=False)
    at: str | None = field(default=None, repr=False, compare=False)

    def status(self) -> JobForm:
        """Fetch the job's current state, or raise `NotFound`."""
        return self._client._run(self._client._operations.job_status(self.namespace, self.id))

    def reschedule(
        self, *, at: datetime | None = None, delay: Duration | None = None, key: str | None = None
    ) -> JobChanged:
        """Postpone the job to `at`, or `delay` from now. An earlier time or a due or cancelled job raises `Conflict`."""
        return self._client._run(self._client._operations.reschedule_job(self.namespace, self.id, at, delay, key))

    def cancel(self, *, key: str | None = None) -> JobChanged:
        """Cancel the job. The result's state is Cancelling if it has launched; a finished job raises `Conflict`."""
        return self._client._run(self._client._operations.cancel_job(self.namespace, self.id, key=key))

    def wait(self, timeout: Duration | None = None) -> JobForm:
        """Poll until the job finishes, successfully or not. Raises `WaitTimeout`, or `OutcomeUnknown` if Unknown."""
        steps = self._client._operations.wait_for_job(self.namespace, self.id, timeout, existed=self._existed)
        return self._client._run(steps)


def _method(operation: Callable[Concatenate[Operations, P], Steps[T]]) -> "Callable[Concatenate[Client, P], T]":
    """Turn an operation into a client method with the same parameters and docstring."""

    def perform(self: "Client", /, *args: P.args, **kwargs: P.kwargs) -> T:
        return self._run(operation(self._operations, *args, **kwargs))

    update_wrapper(perform, operation)
    return perform


def _job_method(
    operation: Callable[Concatenate[Operations, P], Steps[JobChanged]],
) -> "Callable[Concatenate[Client, P], Job]":
    """Turn a submission into a client method that returns a job handle."""

    def submit(self: "Client", /, *args: P.args, **kwargs: P.kwargs) -> Job:
        job = self._run(operation(self._operations, *args, **kwargs))
        warnings = tuple(job.warnings or ())
        return Job(
            self, job.namespace, job.id, job.created, _existed=True, warnings=warnings, state=job.state, at=job.at
        )

    update_wrapper(submit, operation)
    return submit


class _Idle(NamedTuple):
    """An unused connection, with the process that opened it and the monotonic time of its last response."""

    connection: HTTPConnection
    pid: int
    since_s: float

    def is_reusable(self) -> bool:
        """Return whether the connection is this process's own, recent, and not closed by the server."""
        if self.pid != os.getpid() or time.monotonic() - self.since_s > MAX_IDLE_S:
            return False
        with selectors.DefaultSelector() as selector:
            selector.register(self.connection.sock, selectors.EVENT_READ)
            return not selector.select(0)


class ConnectionPool:
    """Keeps up to `MAX_IDLE_CONNECTIONS` idle HTTP connections per URL, and lends each to one request at a time.

    It uses atomic deque operations, so a fork inherits no held lock.
    """

    def __init__(self, config: ClientConfig) -> None:
        """Start with no connections, and register a finalizer that closes idle ones when the pool is collected."""
        self._config = config
        self._idle = {url: deque[_Idle]() for url in config.management_urls}
        weakref.finalize(self, _close_all, self._idle)

    def send(self, request: Request) -> Response | None:
        """Send a request; return None if the address is unreachable.

        Reuses an idle connection if possible, and returns it to the pool afterwards.

        Raises:
            SSLError: the TLS handshake failed, so nothing was sent.
            ResponseLost: the request may have been sent.
        """
        url, connect_s = request.voter, min(CONNECT_TIMEOUT_S, request.timeout_s)
        connection = self._take_idle(url) or open_connection(url, self._config.tls, connect_s)
        if connection is None:
            return None
        try:
            connection.sock.settimeout(request.timeout_s)
            response = send_request(connection, self._config.token, request)
        except BaseException as error:
            connection.close()
            if isinstance(error, ResponseLost):  # whatever broke this connection probably broke the idle ones too
                _close_all({url: self._idle[url]})
            raise
        if connection.sock is not None and len(self._idle[url]) < MAX_IDLE_CONNECTIONS:
            self._idle[url].append(_Idle(connection, os.getpid(), time.monotonic()))
        else:
            connection.close()
        return response

    def _take_idle(self, url: str) -> HTTPConnection | None:
        """Remove and return the newest reusable connection, closing unusable ones on the way."""
        with suppress(IndexError):
            while not (idle := self._idle[url].pop()).is_reusable():
                idle.connection.close()  # sends nothing while a parent process has it open
            return idle.connection
        return None

    def close(self) -> None:
        _close_all(self._idle)


def _close_all(idle: dict[str, deque[_Idle]]) -> None:
    """Remove and close every connection, tolerating concurrent removals."""
    for connections in idle.values():
        with suppress(IndexError):
            while True:
                connections.pop().connection.close()


class Client(BaseClient[ConnectionPool]):
    """A blocking client that threads and forked processes can share (docs/reference/python-client.md).

    A change returns its result, or raises `NotDone` or `OutcomeUnknown`.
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

    def job(self, id: str, *, namespace: str) -> Job:  # noqa: A002 - as in `submit`
        """Return a handle to a job submitted earlier, without checking that it exists."""
        return Job(self, namespace, id)

    def jobs(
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
    ) -> Iterator[JobForm]:
        """Iterate over one-off jobs by namespace and ID, fetching pages on demand. `prefix` is the start of an ID."""
        filters = Filters(namespace=namespace, task=task, prefix=prefix or None, host=host)
        filters |= Filters(since=since, until=until, ended_since=ended_since)
        cursor: str | None = ""
        while cursor is not None:
            jobs, cursor = self._run(self._operations.page_of_jobs(state, filters, cursor))
            yield from jobs

    def schedules(self, *, namespace: str | None = None) -> Iterator[ScheduleForm]:
        """Iterate over schedules by namespace and name, fetching pages on demand."""
        cursor: str | None = ""
        while cursor is not None:
            schedules, cursor = self._run(self._operations.page_of_schedules(namespace, cursor))
            yield from schedules

    def runs(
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
    ) -> Iterator[RunForm]:
        """Iterate over runs, newest first, fetching pages on demand."""
        filters = Filters(namespace=namespace, task=task, prefix=prefix or None, host=host)
        filters |= Filters(since=since, until=until, ended_since=ended_since)
        cursor: str | None = ""
        while cursor is not None:
            runs, cursor = self._run(self._operations.page_of_runs(schedule, state, filters, cursor))
            yield from runs

    def close(self) -> None:
        """Close idle connections. A later call opens new ones."""
        self._pool.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        """Close idle connections; the client remains usable."""
        self.close()

    def _create_pool(self) -> ConnectionPool:
        return ConnectionPool(self._config)

    def _run(self, steps: Steps[T]) -> T:
        return run_steps(steps, self._pool.send, time.sleep)
