"""The receipts and outcomes that engines return. Timestamps are Unix milliseconds."""

from typing import Final

from msgspec import Struct

from fencepost.worker.protocol import INTERRUPTED, MAX_TAIL_BYTES

RESULT_LOST: Final = "result_lost"
"""The reason of work that stopped without a request or a result. It is stored and reported only as a host proof."""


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
    """The outcome of work that has fully stopped (`engine.outcome_table`). Other fields are as in `protocol.Finish`.

    Attributes:
        reason: None on success. A newer release may have stored a reason that this one does not know.
        exit_code: a command's exit status, or -N for signal N; None if it never started.
        evidence: further details for the operator.
        before_stop: a cancellation did not decide the outcome, so it stands even if one was recorded.
        result: what the work itself reported, a `protocol.WorkResult`; None if an earlier release stored the outcome.
        output_sizes: the bytes that the work wrote to stdout and stderr, so that missing files are not read as silence.
        output_loss: why the stored output is, or may be, incomplete.
        permanent: the failure must not be retried.
        host: a pod's node; "" for other work.
        in_flight: the task gave up while its tracked work ran on. Its `result` stands for that work.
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

    @property
    def is_interrupted(self) -> bool:
        """Whether the work may or may not have finished, so that it is neither a success nor a failure."""
        return self.reason == INTERRUPTED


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
        result="not_started",
    )
