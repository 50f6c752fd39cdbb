"""Decides how a worker divides its time between a stop signal and its exit."""

from dataclasses import dataclass, replace
from enum import Enum
from typing import Final

from fencepost.worker.timing import Timing

DEFAULT_GRACE_S: Final = 30.0
"""From SIGTERM to SIGKILL on Kubernetes, ECS and Heroku."""
_HOST_DRAIN_S: Final = 30.0  # where no platform kills the worker
_STOP_S: Final = 10.0  # as after a cancellation
_REPRIEVE_S: Final = 7.0  # of `_STOP_S`, which leaves 3 s for cleanup
_IDEMPOTENT_DRAIN_S: Final = 4.0  # `docker stop` allows only 10 s, and the worker cannot detect it
_MARGIN_S: Final = 3.0  # for the signal to arrive, and for an application to finish its own shutdown


class Stopping(Enum):
    """What is being stopped. Commands and isolated tasks outlive only a stop of the process.

    `APPLICATION` is the process of an embedded worker, which its server may kill after a grace period.
    """

    PROCESS = "process"
    APPLICATION = "application"
    CONTAINER = "container"
    HOST = "host"


@dataclass(frozen=True, slots=True)
class ShutdownPlan:
    """The steps of a shutdown.

    Attributes:
        stops_jobs: commands and isolated tasks would die with the worker, so it stops them.
        drain_s: how long running work continues before `run.cancelled` is set; None for no limit.
        stop_s: from then until processes are killed.
        flush_s: the time for final reports.
        linger_s: how long after the signal to keep waiting for work that survives and is not handed over.
        cleanup_s: a part of `stop_s` that `reprieve_s` must leave.
        early_s: replaces `drain_s` for idempotent work, if the platform may kill the worker sooner than planned.
    """

    stops_jobs: bool
    drain_s: float | None
    stop_s: float
    flush_s: float
    linger_s: float = 0.0
    cleanup_s: float = 0.0
    early_s: float | None = None

    @property
    def idempotent_drain_s(self) -> float | None:
        """How long idempotent work continues before it is interrupted."""
        return self.early_s or self.drain_s

    @property
    def reprieve_s(self) -> float:
        """The part of `stop_s` for which other work continues, because a person must review its interruption."""
        return min(_REPRIEVE_S * min(1.0, self.stop_s / _STOP_S), self.stop_s - self.cleanup_s)

    @property
    def total_s(self) -> float:
        """The sum of the steps, without an unlimited drain."""
        return (self.drain_s or 0.0) + self.stop_s + self.flush_s


def plan_shutdown(timing: Timing, stopping: Stopping, *, hands_over: bool) -> ShutdownPlan:
    """Return the plan for a stop signal.

    A configured `termination_grace_s` declares a platform that kills every process, and bounds every stop except a
    hand-over. Without it, a configured `drain_s` is trusted to suit the platform.
    """
    grace_s, drain_s, flush_s = timing.termination_grace_s, timing.drain_s, timing.flush_s
    if stopping is Stopping.PROCESS and hands_over:
        return ShutdownPlan(stops_jobs=False, drain_s=drain_s or _HOST_DRAIN_S, stop_s=flush_s, flush_s=flush_s)
    if grace_s is not None:
        return _fit(grace_s, flush_s, timing.host_shutdown_s if stopping is Stopping.HOST else drain_s)
    if stopping is Stopping.HOST:
        drain_s = timing.host_shutdown_s
        stop_s = min(_REPRIEVE_S, drain_s) + _STOP_S  # the host waits, so cleanup keeps its usual time
        return ShutdownPlan(stops_jobs=True, drain_s=drain_s, stop_s=stop_s, flush_s=2 * flush_s, cleanup_s=_STOP_S)
    stops_jobs = stopping is Stopping.CONTAINER
    if drain_s is not None:
        return ShutdownPlan(stops_jobs, drain_s, stop_s=flush_s, flush_s=flush_s)
    if stopping is Stopping.PROCESS:
        return ShutdownPlan(stops_jobs=False, drain_s=_HOST_DRAIN_S, stop_s=_STOP_S, flush_s=flush_s)
    early_s = _IDEMPOTENT_DRAIN_S if stopping is Stopping.CONTAINER else None
    return replace(_fit(DEFAULT_GRACE_S, flush_s, None), stops_jobs=stops_jobs, early_s=early_s)


def _fit(grace_s: float, flush_s: float, max_drain_s: float | None) -> ShutdownPlan:
    """Reserve the end of a grace period for stopping and reporting, and give running work the rest."""
    stop_s, flush_s = min(_STOP_S, grace_s / 3), min(flush_s, grace_s / 4)
    drain_s = min(grace_s - stop_s - flush_s - min(_MARGIN_S, grace_s / 10), max_drain_s or grace_s)
    linger_s = min(drain_s + stop_s, max_drain_s or grace_s)
    return ShutdownPlan(stops_jobs=True, drain_s=drain_s, stop_s=stop_s, flush_s=flush_s, linger_s=linger_s)
