"""The receipts and outcomes that engines return.

The cluster may retry a failure, so an outcome must keep three cases apart: work with a definite result, work that
definitely did not start (`refused_outcome`), and work that stopped but may have had its effect (`is_interrupted`,
`RESULT_LOST`). The last counts as a failure only for a webhook, which may be delivered twice. Work that
may still be running has no outcome.

The ledger stores both classes, so their field names are part of its format. Timestamps are Unix milliseconds.
"""

from typing import Final

from msgspec import UNSET, Struct, UnsetType

from fencepost.worker.protocol import INTERRUPTED, MAX_TAIL_BYTES
from fencepost.worker.protocol.returned import Returned

RESULT_LOST: Final = "result_lost"
"""The `reason` of a pod that stopped by itself and left no result. Only the fact that it stopped is stored."""


class Receipt(Struct, frozen=True, omit_defaults=True):
    """Confirmation that the engine accepted the work.

    Attributes:
        execution_id: the engine's ID for the work, at most 256 characters. For a command it is the boot ID, PID and
            start time, by which a later incarnation identifies the process.
        started_ms: this host's wall clock just before submission.
        process_lock: for an in-process task, the lock that its process holds until it exits (`engine.linux.process_lock`).
        pid_namespace: for a command or isolated task, where its PID is valid (`engine.linux.host.pid_namespace`).
    """

    execution_id: str
    started_ms: int
    process_lock: str = ""
    pid_namespace: str = ""


class Outcome(Struct, frozen=True):
    """The outcome of work that has fully stopped, as `engine.outcome_table` decides it.

    Attributes:
        reason: None on success. A newer release may have stored a reason that this one does not know.
        exit_code: a command's exit status, or -N for signal N; None if it never started.
        tail: for failed work, the end of its output or traceback, or the start of the webhook response.
        evidence: further details for the operator.
        before_stop: a cancellation did not decide the outcome, so it stands even if one was recorded.
        retry_after_ms: the delay before a retry that an HTTP response requested.
        result: what the work itself reported, a `protocol.WorkResult`; None if an earlier release stored the outcome.
        output_sizes: the bytes that the work wrote to stdout and stderr, so that missing files are not read as silence.
        output_loss: why the stored output is, or may be, incomplete.
        permanent: the failure must not be retried.
        host: a pod's node; "" for other work.
        retry_in_ms: the delay before a retry that a task chose, instead of the backoff.
        in_flight: the task gave up while work that it had started, such as a thread, ran on. `result` covers that work.
        retry_excluded: the failure is `permanent` only because the task's `retry_on` does not list it, or because the
            task declares `idempotent=False` and did not ask for a retry.
        failure_kind: as in `protocol.Finish`, like `forbids_repeat`, `retry_request`, `killed_processes` and
            `stop_cause`.
        returned: likewise. The ledger keeps it only until the report is acknowledged.
    """

    succeeded: bool
    reason: str | None
    exit_code: int | None
    ended_ms: int
    tail: str = ""
    evidence: str = ""
    before_stop: bool = False
    http_status: int | None = None
    retry_after_ms: int | None = None
    result: str | None = None
    output_sizes: tuple[int, int] = (0, 0)
    output_loss: str = ""
    permanent: bool = False
    host: str = ""
    retry_in_ms: int | None = None
    in_flight: bool = False
    retry_excluded: bool = False
    failure_kind: str | None = None
    forbids_repeat: bool = False
    retry_request: str | None = None
    killed_processes: int = 0
    stop_cause: str | None = None
    returned: Returned | UnsetType = UNSET

    @property
    def is_interrupted(self) -> bool:
        """Whether the work may or may not have finished, so that it is neither a success nor a failure.

        `ledger.row.outcome_command` then stores it as stopped without a result, because a failure could be retried.
        """
        return self.reason == INTERRUPTED


def refused_outcome(why: str, now_ms: int, *, job_at_fault: bool = True, retry_after_ms: int | None = None) -> Outcome:
    """Return the outcome of work that definitely did not start, so that another attempt cannot repeat it.

    Nothing here checks that. The caller must know that the work cannot start later either.

    Args:
        job_at_fault: the job itself was rejected, which is an ordinary failure. Otherwise the cause lies elsewhere,
            such as a lack of resources or an expired permit, and the attempt is repeated without using a retry.
    """
    # The limit is in bytes, and may cut a character in two.
    tail = why.encode(errors="replace")[:MAX_TAIL_BYTES].decode(errors="ignore")
    return Outcome(
        succeeded=False,
        reason="refused" if job_at_fault else "not_started",
        exit_code=None,
        ended_ms=now_ms,
        tail=tail,
        evidence="the engine refused the job; it was not started",
        retry_after_ms=retry_after_ms,
        result="not_started",
    )
