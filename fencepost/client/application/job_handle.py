"""The fields and operations that the blocking and the asyncio handle of a job share."""

from __future__ import annotations  # `help` then shows the public names of types

from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any, Self

from fencepost.client import api
from fencepost.client.application.arguments import Duration, to_timestamp, to_whole_units
from fencepost.client.application.base import BaseClient
from fencepost.client.application.errors import BatchError, WaitTimeout
from fencepost.client.application.job_result import value_of
from fencepost.client.application.operations import Operations
from fencepost.client.application.results import JobChange, JobStatus
from fencepost.client.messages import Steps
from fencepost.models.calls import Read
from fencepost.models.common import JobStateName
from fencepost.models.jobs import CANCEL_JOB, RESCHEDULE_JOB, JobChanged, JobName, RescheduleBody


@dataclass(frozen=True)
class BaseJob[ClientT: BaseClient[Any]]:
    """A job's name, and the result of its submission.

    Attributes:
        created: the submission that returned this handle created the job, rather than finding it.
        warnings: problems found at submission: no worker can start the job, it lacks defaults that its task declares,
            or its ID belongs to a job that ended without success. Each is also logged once, to `fencepost.client`.
        state: the state at submission; None for a handle from `Client.job`. `status` fetches the current one.
        at: the due time in RFC 3339; None like `state`. Submitting an existing job again does not change it.
        _existed: a submission returned this handle, so a missing job may have run.
    """

    _client: ClientT = field(repr=False, compare=False)
    namespace: str
    id: str
    created: bool = field(default=False, compare=False)
    _existed: bool = field(default=False, repr=False, compare=False)
    warnings: tuple[str, ...] = field(default=(), repr=False, compare=False)
    state: JobStateName | None = field(default=None, repr=False, compare=False)
    at: str | None = field(default=None, repr=False, compare=False)

    @classmethod
    def _submitted(cls, client: ClientT, job: JobChange) -> Self:
        warnings = tuple(job.warnings or ())
        serving = client._serving  # noqa: SLF001 - the handle is a part of the client
        return cls(
            serving, job.namespace, job.id, job.created, _existed=True, warnings=warnings, state=job.state, at=job.at
        )

    @classmethod
    def _all_submitted(cls, client: ClientT, results: Mapping[str, JobChange | Exception]) -> dict[str, Self]:
        """Return the handle of each job, or raise `BatchError` if any has an error."""
        jobs = {
            job_id: cls._submitted(client, each) for job_id, each in results.items() if isinstance(each, JobChanged)
        }
        if errors := {job_id: each for job_id, each in results.items() if isinstance(each, Exception)}:
            job_id, first = next(iter(errors.items()))
            message = f"{len(errors)} of {len(results)} jobs have an error, and the others were submitted; {job_id!r}: {first}"
            raise BatchError(message, jobs=jobs, errors=errors)
        return jobs

    @property
    def _operations(self) -> HandleOperations:
        operations = self._client._operations  # noqa: SLF001 - the handle is a part of the client
        return HandleOperations(operations, JobName(self.namespace, self.id), self._existed)


@dataclass(frozen=True, slots=True)
class HandleOperations:
    """The methods of a handle, in the form of `Operations`."""

    operations: Operations
    name: JobName
    existed: bool = False

    def status(self) -> Steps[JobStatus]:
        """Fetch the job's current state, or raise `NotFound`."""
        return (yield from self.operations.retrier.read(self._read())).value

    def reschedule(
        self, *, at: datetime | None = None, delay: Duration | None = None, key: str | None = None
    ) -> Steps[JobChange]:
        """Postpone the job to `at`, or `delay` from now. An earlier time or a due or cancelled job raises `Conflict`."""
        if (at is None) == (delay is None):
            raise TypeError("pass exactly one of at and delay")
        delay_ms = to_whole_units("delay", delay, per_second=1_000)
        body = RescheduleBody(self.name.namespace, self.name.id, at=to_timestamp("at", at), delay_ms=delay_ms)
        return self.operations.retrier.change(RESCHEDULE_JOB.call(body), key)

    def cancel(self, *, key: str | None = None) -> Steps[JobChange]:
        """Cancel the job. The result's state is Cancelling if it has launched; a finished job raises `Conflict`."""
        return self.operations.retrier.change(CANCEL_JOB.call(self.name), key)

    def wait(self, timeout: Duration | None = None) -> Steps[JobStatus]:
        """Wait until the job finishes, successfully or not. It waits and raises as `Client.wait` does."""
        return self.operations.poll(self._read(), f"job {self.name.id!r}", timeout, existed=self.existed)

    def result(self, timeout: Duration | None = None) -> Steps[Any]:
        """Wait for a confirmed success, and return what the task returned. The task needs `store_result=True`.

        The value has the type of the task's return annotation, or is plain JSON if this process has not imported the
        task. Unlike `wait`, it keeps waiting while the job is Unknown.

        Raises:
            JobUnsuccessful: the job finished in another state, even if it was then resolved as done.
            ResultUnavailable: the job succeeded, but its value was not stored or cannot be read.
            WaitTimeout: `timeout` has passed. The job is not cancelled, and may still run.
            OutcomeUnknown: the job was pruned or lost in a restore, and may have run.

        Example:
            cart = client.submit(fencepost.call(add, 7), namespace="shop", id=request_id).result(timeout="5s")
        """
        subject = f"job {self.name.id!r}"
        try:
            job = yield from self.operations.poll(
                self._read(), subject, timeout, existed=self.existed, through_unknown=True
            )
        except WaitTimeout as error:
            raise WaitTimeout(f"{error}. The job is not cancelled, and may still run") from None
        return value_of(job)

    def _read(self) -> Read[JobStatus]:
        return api.job(namespace=self.name.namespace, id=self.name.id)
