"""The blocking client."""

import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from datetime import datetime
from functools import update_wrapper
from typing import Concatenate, ParamSpec, Self, TypeVar

from fencepost.client.application.arguments import Duration
from fencepost.client.application.base import BaseClient
from fencepost.client.application.connections import ConnectionPool
from fencepost.client.application.operations import Operations
from fencepost.client.failover import Steps
from fencepost.client.sync import run_steps
from fencepost.models.jobs import JobChanged, JobForm
from fencepost.models.runs import RunForm

# ruff: noqa: SLF001 - the wrappers and the job handle are parts of the client

P = ParamSpec("P")
T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class Job:
    """A handle to a one-off job.

    Attributes:
        created: the submission that returned this handle created the job, rather than finding it.
        _existed: a submission returned this handle, so a missing job may have run.
    """

    _client: "Client" = field(repr=False, compare=False)
    namespace: str
    id: str
    created: bool = field(default=False, compare=False)
    _existed: bool = field(default=False, repr=False, compare=False)

    def status(self) -> JobForm:
        """Fetch the job's current state, or raise `NotFound`."""
        return self._client._run(self._client._operations.job_status(self.namespace, self.id))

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
        return Job(self, job.namespace, job.id, job.created, _existed=True)

    update_wrapper(submit, operation)
    return submit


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
    get_run = _method(Operations.get_run)
    wait = _method(Operations.wait)

    def job(self, id: str, *, namespace: str) -> Job:  # noqa: A002 - as in `submit`
        """Return a handle to a job submitted earlier, without checking that it exists."""
        return Job(self, namespace, id)

    def runs(
        self,
        schedule: str | None = None,
        *,
        state: str | None = None,
        since: datetime | None = None,
        until: datetime | None = None,
    ) -> Iterator[RunForm]:
        """Iterate over runs, newest first, fetching pages on demand."""
        cursor: str | None = ""
        while cursor is not None:
            runs, cursor = self._run(self._operations.page_of_runs(schedule, state, since, until, cursor))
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
