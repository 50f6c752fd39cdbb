"""The owner's settings: job quotas, and its timeouts and intervals (docs/reference/timing.md)."""

from dataclasses import dataclass
from typing import Annotated, Final

from msgspec import Meta, Struct

ANY_NAMESPACE: Final = "*"

_Limit = Annotated[int, Meta(ge=0, le=10**12)]


class JobQuotaForm(Struct, frozen=True, forbid_unknown_fields=True):
    """An entry of `[job_quota]`: the number of retained jobs, and the size of their targets and results."""

    jobs: _Limit | None = None  # Retained jobs, finished ones included.
    mib: _Limit | None = None  # Total size of their arguments, bodies and results.


@dataclass(frozen=True, slots=True)
class Timing:
    """The owner's timeouts and intervals, as shown by `status` and in docs/reference/timing.md.

    Attributes:
        acquire_s: a newly elected voter steps down if it cannot take over as the owner in this time. Raise it for many
            schedules on slow hosts.
        stalled_s: an owner steps down if a pass of its scheduling loop hangs, or is overdue, for this long.
        propose_s: how long a change may take to replicate. It then fails, or has an unknown outcome if it is in the log.
        pulse_s: maximum interval between passes of the owner's scheduling loop.
        poll_s: how long a voter may hold a worker's request for work open; the workers' largest `poll_wait_s`.
        repeat_s: how soon a job assignment or stop request that is still open is sent to its worker again.
        claim_s: how long a worker has to get the permit for an assigned job, before the job is taken back. It counts
            from the assignment, the last permit request or a change of owner.
        contact_s: silence after which a worker is lost and its attempts become Unknown, counted only while the owner can
            commit. Higher values tolerate longer partitions but detect failures later.
        stop_grace_s: how long the owner assumes that a job has between SIGTERM and SIGKILL. Workers always allow 10 s.
        stop_deadline_s: time after `stop_grace_s` until an unconfirmed stop needs a person. Raise it for slow remote jobs.
        retry_elsewhere_s: how long a retry that is due waits for a worker on which its run has not failed.
        drain_s: how long an owner without a successor waits for running attempts at shutdown. Keep it below the
            service manager's timeout.
        clock_seen_s: how long a reading of another voter's clock counts toward their median. Scale it with `heartbeat_s`.
        clock_step_s: if the median of the voters' clocks jumps by more than this, scheduling is paused.
        clock_steady_s: how long the clocks must agree before scheduling resumes.
        operation_kept_s: how long a request's `--key` or Idempotency-Key is remembered, with its result.
        sweep_s: delay between searches for records that are past their retention; the first waits half as long.
        linger_s: minimum retention of a finished run, since callers may be waiting for its result.
    """

    acquire_s: float = 2.0
    stalled_s: float = 1.0
    propose_s: float = 5.0
    pulse_s: float = 1.0
    poll_s: float = 5.0
    repeat_s: float = 1.0
    claim_s: float = 15.0
    contact_s: float = 30.0
    stop_grace_s: float = 10.0
    stop_deadline_s: float = 30.0
    retry_elsewhere_s: float = 60.0
    drain_s: float = 30.0
    clock_seen_s: float = 2.0
    clock_step_s: float = 5.0
    clock_steady_s: float = 10.0
    operation_kept_s: float = 7 * 86_400.0
    sweep_s: float = 60.0
    linger_s: float = 60.0
