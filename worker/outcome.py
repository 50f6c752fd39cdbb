"""What an engine states of work: that it accepted it, and how it ended. Instants in milliseconds since the epoch, UTC."""

from msgspec import Struct

from fencepost.worker.protocol import MAX_TAIL_BYTES


class Receipt(Struct, frozen=True):
    """The engine accepted the work.

    Attributes:
        execution_id: the engine's own name for it, at most 256 characters; for a command it holds boot id, pid and
            start time, so that a later life of the worker can tell whether this very process is alive.
        started_ms: this host's wall clock just before the engine was asked.
    """

    execution_id: str
    started_ms: int


class Outcome(Struct, frozen=True):
    """The definite end of work: nothing of it is alive.

    Attributes:
        reason: None on success; else as in `protocol.Finish`. A later program may have kept one that this one does not know.
        exit_code: exit status of a command, -N if signal N ended it, None if it never started.
        tail: as in `protocol.Finish`.
        evidence: what else there is to say, in words.
        before_stop: the engine saw this end, or what brought it about, before any stop reached the work.
        http_status: as in `protocol.Finish`, like `retry_after_ms`.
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


def refusal(why: str, now_ms: int, *, by_work: bool = True, retry_after_ms: int | None = None) -> Outcome:
    """Return the outcome of work that was not started, for certain: for what it asks for, or for no fault of it."""
    return Outcome(
        succeeded=False,
        reason="refused" if by_work else "not_started",
        exit_code=None,
        ended_ms=now_ms,
        tail=why.encode(errors="replace")[:MAX_TAIL_BYTES].decode(errors="ignore"),
        evidence="the engine refused it: nothing was started",
        retry_after_ms=retry_after_ms,
    )
