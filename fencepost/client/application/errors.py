"""Exceptions of the public client. `NotDone` and `OutcomeUnknown` never overlap."""

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from fencepost.client.application.results import JobStatus


class ClientError(Exception):
    """Base class of the client's errors.

    Attributes:
        code: the server's error code, such as `job_conflict`, if it sent one.
        status: the HTTP status of the response that caused the error, if any.
    """

    def __init__(self, message: str, *, code: str | None = None, status: int | None = None) -> None:
        super().__init__(message)
        self.code = code
        self.status = status


class ConfigError(ClientError, ValueError):
    """The configuration file, a URL, the token or the CA file is invalid."""


class NotDone(ClientError):
    """The call definitely had no effect."""


class Unavailable(NotDone):
    """No connection, no owner, a TLS failure or a rate limit lasted until the timeout."""


class Refused(NotDone):
    """The server rejected the request or its credential."""


class NotFound(Refused):
    """The job, run or schedule does not exist, or the credential cannot see it."""


class Conflict(Refused):
    """The request conflicts with the current state, such as a job ID in use with other arguments, or a removed job's."""


class QuotaExceeded(Conflict):
    """The namespace retains as many jobs as its quota allows, so the new job was not created."""


class OutcomeUnknown(ClientError):
    """A change may have taken effect or may still do so, or an awaited run is in the state Unknown.

    Attributes:
        key: pass it as `key`, with the same arguments, to repeat the change safely; None if raised by `wait`.
            A repeat cannot help if `code` is `job_outcome_unknown`, `key_before_restore` or `key_too_old`.
    """

    def __init__(
        self, message: str, *, key: str | None = None, code: str | None = None, status: int | None = None
    ) -> None:
        super().__init__(message, code=code, status=status)
        self.key = key


class BatchError(ClientError):
    """Some jobs of `submit_many` have an error. All the others were submitted.

    Attributes:
        jobs: the handles of the others, by ID.
        errors: by job ID, what `submit` would have raised. An `OutcomeUnknown` among them stays so if you repeat the call.
    """

    def __init__(
        self, message: str, *, jobs: Mapping[str, Any] | None = None, errors: Mapping[str, Exception] | None = None
    ) -> None:
        super().__init__(message)
        self.jobs, self.errors = dict(jobs or {}), dict(errors or {})


class WaitTimeout(ClientError, TimeoutError):
    """The job or run was not seen to finish in time. It has not been cancelled."""


class JobUnsuccessful(ClientError):
    """The job finished without a confirmed success, so it has no result. It may still have had its effect.

    Attributes:
        job: its `JobStatus`, with the `state`, `error` and any `resolution`.
    """

    if TYPE_CHECKING:
        job: JobStatus


class ResultUnavailable(ClientError):
    """The job succeeded, so do not repeat it, but its return value was not stored or cannot be read. See its `code`.

    Attributes:
        job: its `JobStatus`.
    """

    if TYPE_CHECKING:
        job: JobStatus
