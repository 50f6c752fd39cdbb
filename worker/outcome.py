"""The receipts and outcomes that engines return. Timestamps are Unix milliseconds."""

from msgspec import Struct

from fencepost.worker.protocol import MAX_TAIL_BYTES


class Receipt(Struct, frozen=True):
    """Confirmation that the engine accepted the work.

    Attributes:
        execution_id: the engine's ID for the work, at most 256 characters. For a command it is the boot ID, PID and
            start time, by which a later incarnation identifies the process.
        started_ms: this host's wall clock just before submission.
    """

    execution_id: str
    started_ms: int


class Outcome(Struct, frozen=True):
    """The definite result of work that has fully stopped. Fields not listed here are as in `protocol.Finish`.

    Attributes:
        reason: None on success. A newer release may have stored a reason that this one does not know.
        exit_code: a command's exit status, or -N for signal N; None if it never started.
        evidence: further details for the operator.
        before_stop: the result, or its cause, preceded any stop request.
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


def refused_outcome(why: str, now_ms: int, *, job_at_fault: bool = True, retry_after_ms: int | None = None) -> Outcome:
    """Return the outcome of work that definitely did not start: `refused` if the job is at fault, else `not_started`."""
    return Outcome(
        succeeded=False,
        reason="refused" if job_at_fault else "not_started",
        exit_code=None,
        ended_ms=now_ms,
        tail=why.encode(errors="replace")[:MAX_TAIL_BYTES].decode(errors="ignore"),
        evidence="the engine refused the job; it was not started",
        retry_after_ms=retry_after_ms,
    )
