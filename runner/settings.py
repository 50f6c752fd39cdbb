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
        acquire_s: a leader steps down if it cannot acquire the checkpoint in this time. Raise it for many schedules on
            slow hosts.
        stalled_s: an owner steps down if a turn hangs, or fails to start after a pulse, for this long.
        propose_s: proposal timeout. A command still queued is not applied; an appended one has an unknown outcome.
        pulse_s: maximum interval between turns.
        poll_s: maximum time that a poll is held; the workers' largest `poll_wait_s`.
        repeat_s: the same while the worker has outstanding claims or stop requests.
        claim_s: a claim without a permit is fenced this long after the claim, last permit request or takeover.
        contact_s: silence after which a worker is lost and its attempts become Unknown, counted only while the owner can
            commit. Higher values tolerate longer partitions but detect failures later.
        stop_grace_s: assumed time between SIGTERM and SIGKILL. Does not change the worker's 10 s.
        stop_deadline_s: further time after which an unconfirmed stop is unresolved. Raise it for slow remote engines.
        retry_elsewhere_s: how long a retry that is due waits for a worker on which its run has not failed.
        drain_s: how long an owner without a successor waits for running attempts at shutdown. Keep it below the
            service manager's timeout.
        clock_seen_s: maximum age of a peer's clock reading. Scale it with `heartbeat_s`.
        clock_step_s: a larger step of the median clock suspends run creation.
        clock_steady_s: how long the clocks must agree before it resumes.
        operation_kept_s: retention of operation keys and their results.
        sweep_s: delay between retention sweeps; the first waits half as long.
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
