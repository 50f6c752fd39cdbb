"""The worker's timeouts and intervals, in seconds.

The guarantees depend on one of them, `grant_expiry_s`. Voters assume that a permit to launch is unusable after
`GRANT_EXPIRY_S`, and then let an operator attest that its attempt is stopped. With a longer value the work could start
after that, so the configuration loader rejects one. The other values can delay or interrupt work, or make its outcome
unknown, but cannot launch an attempt twice.

The worker times a permit on its monotonic clock, and voters in cluster time, so the two need not agree. But a forward
step of cluster time shortens the voters' wait (runner/SAFETY.md).
"""

from dataclasses import dataclass
from typing import Final

from fencepost.worker.protocol import GRANT_EXPIRY_S

DAY_S: Final = 86_400.0


@dataclass(frozen=True, slots=True)
class Timing:
    """The `[timing]` table of a worker's configuration, as shown in docs/reference/timing.md.

    Attributes:
        poll_wait_s: how long a poll for work may wait for an answer, at most 5. Keep it below proxy idle timeouts.
        poll_pause_s: the delay between polls that repeatedly return faster than this with no new work.
        backoff_first_s: the delay after the first failed request.
        backoff_most_s: the maximum retry delay.
        denied_repeat_s: the delay before a job's report is sent again after the owner has rejected it.
        grant_expiry_s: how long after asking for a permit the worker may still launch the job, at most 60. It gives
            back a permit that is older.
        termination_grace_s: the platform's time from SIGTERM to SIGKILL. Unset, 30 s is assumed for a container or
            an embedded worker.
        drain_s: how long shutdown waits before it asks running work to stop, instead of the wait derived from the grace
            period. Without a configured grace period, allow `drain_s` + 2 * `flush_s` before SIGKILL.
        host_shutdown_s: how long running work may continue when the whole host shuts down, before it is asked to stop.
        flush_s: how long the end of a shutdown waits for the cluster to acknowledge the last results.
        engine_missing_s: how long a remote engine may answer "not found", or a pod's node may be unresponsive, before the
            outcome is unknown. The submission may still be in flight, or a proxy may be answering while the engine starts.
        engine_silent_s: how long requests to a remote engine or the Kubernetes API may fail before the outcome is unknown.
        retention_s: how often the worker asks whether a finished attempt's run has been pruned, so that it can delete
            its own record and output. It counts from when the result was acknowledged. A compacted record without
            output is checked only every eighth time.
        prune_every_s: the interval between scans for old records of attempts, and for attested pods, to delete.
    """

    poll_wait_s: float = 5.0
    poll_pause_s: float = 0.2
    backoff_first_s: float = 0.1
    backoff_most_s: float = 5.0
    denied_repeat_s: float = 2.0
    grant_expiry_s: float = GRANT_EXPIRY_S
    drain_s: float | None = None
    flush_s: float = 5.0
    engine_missing_s: float = 60.0
    engine_silent_s: float = 300.0
    retention_s: float = DAY_S
    prune_every_s: float = 60.0
    host_shutdown_s: float = 300.0
    termination_grace_s: float | None = None
